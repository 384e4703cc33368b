"""Shuts an agent down cleanly.

The agent stops the server, runs the callback on_stop, publishes the end of the server's WAL, releases the leader key, and
publishes the member as stopped.

A synchronous standby first asks the leader to release it, so that no commit waits for a stopped server. The change of the
member key wakes the leader, which answers at once. The agent waits two `loop_wait` at most, and then stops the server
anyway, as it must when the DCS is unreachable.

Invariant: the leader key is released only after the server is proven stopped; the fence then has nothing left to guard.
Without that proof the key and the fence stay, and the fence stops the server.

A member that is still the leader at this point has found no candidate for a switchover (`exit_switchover`). If the cluster
has other members, its key is left to expire. That gives a returning member time to save WAL that the others lack. In a
paused cluster the server and the key are left alone.

In failsafe mode no time is spent on a DCS that does not answer: the leader needs this member's next agent within its lease.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from pgctl.agent import lanes, leadership
from pgctl.agent.driver import CALLBACK_WITHIN, Driver
from pgctl.agent.services import Services
from pgctl.agent.workers.lease_renewal import LeaseRenewer, LoopProgress
from pgctl.dcs.store import Rejected
from pgctl.ha.reporting import callbacks, member_key, own_events
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.effects import WriteConf
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import JobState, as_last_read, with_reading
from pgctl.model.event_history import retention
from pgctl.model.event_history.events import AT_AGENT_EXIT, Event, EventKind
from pgctl.model.members.member import State
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import ServerState
from pgctl.primitives.errors import PgctlError, ServerError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_JOB_WITHIN = 30.0
_STOP_WITHIN = 60.0
_CALL_BUDGET = Seconds(3.0)
_SYNC_RELEASE_BUDGET = Seconds(2.0)
_POLL_INTERVAL = Seconds(0.5)
"""The longest time between two reads of the DCS, in case the watch misses `/sync`, and between two signs of progress."""


class _Waiter:
    """Waits during the shutdown, and meanwhile keeps the lease renewed and the member key true.

    Cycles usually write that key, and show the progress without which the lease is not renewed. But none runs any more.
    """

    def __init__(self, services: Services, driver: Driver, lease_renewer: LeaseRenewer) -> None:
        self._services = services
        self._driver = driver
        self._lease_renewer = lease_renewer
        self._published_state: str | None = None

    def wait_for_job(self, stall_timeout: float) -> None:
        """Waits until the job has ended, or has made no progress for `stall_timeout` seconds."""
        clock = self._services.clock
        jobs = self._services.jobs
        waiting_since = clock.now()
        while clock.now() < max(waiting_since, jobs.progressed_at) + stall_timeout:
            if jobs.wait(_POLL_INTERVAL):
                return
            self.show_progress()
            self._publish_state()

    def _publish_state(self) -> None:
        """Writes the member key if the server's state has changed. A stop may take long, as when a standby is lost."""
        services = self._services
        view = as_last_read(services.published_state.read().view)
        if view is None or is_awaited_in_outage(services):
            return
        member = member_key.member(replace(view, server=services.server.probe(_CALL_BUDGET), job=services.jobs.latest()))
        if member.state not in (self._published_state, State.RUNNING):
            with suppress(PgctlError):  # the next poll tries again
                services.store.write_member(member, ttl=Seconds(self._driver.settings.ttl), budget=_POLL_INTERVAL)
                self._published_state = member.state

    def wait_for_dcs_change(self) -> None:
        """Waits briefly. The DCS watcher still runs, so a change in the DCS ends the wait."""
        self._services.wakeup.wait(_POLL_INTERVAL)
        self._services.wakeup.clear()
        self.show_progress()

    def show_progress(self) -> None:
        """Keeps the lease renewed during the shutdown, which has a time limit of its own."""
        now = self._services.clock.now()
        self._lease_renewer.note_progress(LoopProgress(self._driver.settings, now, now, now))


def shut_down(services: Services, driver: Driver, lease_renewer: LeaseRenewer) -> None:
    """Stops the server, and then tells the DCS. Raises no PgctlError, because an agent that was asked to stop must end."""
    if driver.settings.pause:
        log.info("paused: the server and the leader key are left as they are")
        leadership.disarm(services)
        _restore_withheld_upstream(services, driver)
        return
    waiter = _Waiter(services, driver, lease_renewer)
    waiter.show_progress()
    was_job_interrupted = services.jobs.running is not None
    services.jobs.cancel("the agent ends")
    waiter.wait_for_job(_JOB_WITHIN)
    last_job = services.jobs.latest()
    skips_dcs = is_awaited_in_outage(services)
    if not skips_dcs:
        request_sync_release(services, driver, waiter.wait_for_dcs_change)
    stopped_server = _stop_server(services, driver, waiter.wait_for_job)
    if stopped_server is None:
        log.error("the server could not be stopped: the leader key is left to expire, and the fence stays")
        return
    services.watchdog.close()
    _run_stop_callback(services, driver)
    if skips_dcs:
        services.fence.disarm()
        return
    try:
        _release_leader_lock(services, stopped_server)
        services.fence.disarm()
        _publish_stopped_member(services, driver, stopped_server, last_job, interrupted=was_job_interrupted)
    except PgctlError as error:
        log.warning("the DCS was not notified that this agent stops: %s", error)


def is_awaited_in_outage(services: Services) -> bool:
    """Returns whether this member cannot read the DCS, and writes in failsafe mode depend on its agent's quick return."""
    snapshot = services.published_state.read()
    return snapshot.view.cluster is None and snapshot.is_failsafe_active(services.clock.now())


def _restore_withheld_upstream(services: Services, driver: Driver) -> None:
    """Writes a standby's upstream back into its configuration, if the cycles have withheld it (`reset_guard`).

    They withhold it until the agent has compared the two servers' WAL. Without an agent, the standby would never connect.
    """
    decision = services.published_state.read().decision
    conf = decision.memory.conf if decision is not None else None
    if conf is not None and conf.withheld is not None:
        driver.begin()
        driver.perform(WriteConf(replace(conf, upstream=conf.withheld, withheld=None)))


def request_sync_release(services: Services, driver: Driver, wait_for_change: Callable[[], object]) -> None:
    """Asks the leader to stop using this server as a synchronous standby. Raises no PgctlError.

    Returns once no commit can wait for this server, or after a timeout. `wait_for_change` is called between two reads.
    """
    settings = driver.settings
    started_at = services.clock.now()
    deadline = Instant(started_at + sync_release.release_timeout(settings))
    has_requested = False
    try:
        while services.clock.now() < deadline:
            cluster = services.store.read(budget=_SYNC_RELEASE_BUDGET)
            if not sync_release.may_hold_up_commits(cluster, settings, services.name):
                if has_requested:
                    log.info("no longer a synchronous standby  took=%.2fs", services.clock.now() - started_at)
                return
            if not has_requested:
                # The request is a change of the tags in this member's key.
                member = member_key.member(with_reading(services.published_state.read().view, cluster))
                services.store.write_member(
                    member._replace(tags=sync_release.release_tags(member.tags)),
                    ttl=Seconds(settings.ttl),
                    budget=_SYNC_RELEASE_BUDGET,
                )
                has_requested = True
            wait_for_change()
        log.warning("the leader did not release this synchronous standby in time: commits may wait for a moment")
    except PgctlError as error:
        log.warning("this synchronous standby was not released: %s", error)


def _stop_server(services: Services, driver: Driver, wait_for_job: Callable[[float], None]) -> ServerState | None:
    """Stops the server while the lease is still renewed. Returns its state, or None if it may still commit."""
    stop_timeout = driver.settings.primary_stop_timeout or _STOP_WITHIN
    if services.server.probe(_CALL_BUDGET).running:
        services.jobs.forget(services.jobs.latest())  # no cycle is left to take the ended job's result
        stop = Stop(
            rule=AT_AGENT_EXIT,
            mode=StopMode.FAST,
            checkpoint=True,
            checkpoint_timeout=stop_timeout / 2,
            timeout=stop_timeout,
        )
        # A timeout that the operator has set is `firm`: it also ends a shutdown checkpoint that makes progress.
        services.jobs.start(replace(stop, firm=bool(driver.settings.primary_stop_timeout)))
        wait_for_job(1.5 * stop_timeout + 20.0)  # the limits of the checkpoint and of the stop, and some slack
    server = services.server.probe(_CALL_BUDGET)
    if server.may_have_orphans:
        try:
            driver.wait_for(lanes.ORPHANS, partial(services.server.end_orphans, must_end=False))
        except ServerError as error:
            log.warning("backends of the crashed server may still commit: %s", error)
            return None
    return None if server.running else server


def _run_stop_callback(services: Services, driver: Driver) -> None:
    """Runs the callback before the leader key is given up, and before a service manager ends remaining processes."""
    decision = services.published_state.read().decision
    if decision is not None:
        for callback in callbacks.at_exit(decision.memory):
            driver.perform(callback)
    services.server.wait_for_callback(Seconds(CALLBACK_WITHIN))


def _release_leader_lock(services: Services, stopped_server: ServerState) -> None:
    """Publishes the end of the WAL, if this member is the leader and its server has stopped cleanly.

    The leader key is then released only if the cluster has no other member. Otherwise it is left to expire.
    """
    if not services.lease.read().held:
        return
    cluster = services.store.read(budget=_CALL_BUDGET)
    if cluster.leader is None or cluster.leader.name != services.name:
        return
    if stopped_server.control is None or not stopped_server.control.cleanly_stopped:
        log.warning("the server did not stop cleanly: the leader key is left to expire")
        return
    services.store.write_status(cluster.status._replace(optime=stopped_server.control.checkpoint_lsn), budget=_CALL_BUDGET)
    if any(member.name != services.name for member in cluster.members):
        log.warning("no other member is known to have all WAL: the leader key is left to expire")
        return
    services.lease.give_up()
    outcome = services.store.release_leader(cluster.leader.revision, budget=_CALL_BUDGET)
    if isinstance(outcome, Rejected):
        log.info("the leader key was lost before: %s", outcome.reason)
    else:
        log.info("the leader key is released")


def _publish_stopped_member(
    services: Services, driver: Driver, stopped_server: ServerState, last_job: JobState | None, *, interrupted: bool
) -> None:
    """Writes the member key a last time, with the stopped server and with the events that no cycle has published.

    Those are the events of the server's stop and of `last_job`, which the shutdown may have `interrupted`. If that job was
    the stop for a switchover, its event is needed to compute the write downtime.
    """
    published = services.published_state.read()
    last_view = as_last_read(published.view) or with_reading(published.view, services.store.read(budget=_CALL_BUDGET))
    memory = last_view.memory
    if published.decision is not None:
        # The decision has the newer list of this member's own events, because the view is from before the cycle decided.
        memory = memory.put(published.decision.memory.of(OwnEvents))
    stopped_view = replace(last_view, server=stopped_server, job=None, memory=memory)

    view_at_exit = replace(stopped_view, now=services.clock.now(), wall=services.clock.wall(), job=last_job)
    final_events = own_events.at_exit(view_at_exit, _stop_job_of_shutdown(services), interrupted=interrupted)
    final_view = replace(stopped_view, memory=memory.put(final_events))
    services.store.write_member(member_key.member(final_view), ttl=Seconds(driver.settings.ttl), budget=_CALL_BUDGET)
    last_event = final_events.recent_events[-1] if final_events.recent_events else None
    if last_event is not None and (last_event.what, last_event.rule) == (EventKind.DEMOTION, AT_AGENT_EXIT):
        _record_in_history(services, last_event)


def _record_in_history(services: Services, stop: Event) -> None:
    """Adds the primary's stop to the event history, because the member key may expire before there is another leader."""
    cluster = services.store.read(budget=_CALL_BUDGET)
    event_history = retention.with_event(cluster.event_history, stop)
    if event_history != cluster.event_history:
        services.store.write_event_history(event_history, expect=cluster.revision("events"), budget=_CALL_BUDGET)


def _stop_job_of_shutdown(services: Services) -> JobState | None:
    """Returns the job with which this shutdown has stopped the server, or None if the server was stopped already."""
    latest_job = services.jobs.latest()
    return latest_job if latest_job is not None and latest_job.job.rule == AT_AGENT_EXIT else None
