"""Shuts an agent down cleanly: stops the server, runs on_stop, publishes the end of its WAL, releases the leader key, and
publishes the member as stopped.

A synchronous standby first asks the leader to release it, so that no commit waits for a stopped server. The change of the
member key wakes the leader, which answers at once. The agent waits two loops at most and then stops the server anyway, as it
must when the DCS is unreachable.

Invariant: the leader key is released only after the server is proven stopped; the fence then has nothing left to guard.
Without that proof key and fence stay, and the fence stops the server. A member that is still the leader here found no
candidate (`exit_switchover`). Its key is left to expire, which gives a returning member time to save WAL that the others
lack. In a paused cluster the server and the key are left alone.
"""

import logging
from collections.abc import Callable
from dataclasses import replace

from pgctl.agent import leadership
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
from pgctl.model.event_history.events import AT_AGENT_EXIT
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import ServerState
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_JOB_WITHIN = 30.0
_STOP_WITHIN = 60.0
_CALL_BUDGET = Seconds(3.0)
_SYNC_RELEASE_BUDGET = Seconds(2.0)
_POLL_INTERVAL = Seconds(0.5)
"""The longest time between two reads of the DCS, in case the watch misses `/sync`, and between two signs of progress."""


def shut_down(services: Services, driver: Driver, lease_renewer: LeaseRenewer) -> None:
    """Runs all steps in order. Raises no PgctlError, because an agent that was asked to stop must end."""

    def wait_for_job(longest: float) -> None:
        """Waits until the job has ended, or has made no progress for so many seconds."""
        begun = services.clock.now()
        while services.clock.now() < max(begun, services.jobs.progressed_at) + longest and not services.jobs.wait(
            _POLL_INTERVAL
        ):
            show_progress()

    def wait_for_change() -> None:
        """Waits briefly. The DCS watcher still runs, so a change in the DCS ends the wait."""
        services.wakeup.wait(_POLL_INTERVAL)
        services.wakeup.clear()
        show_progress()

    def show_progress() -> None:
        now = services.clock.now()
        lease_renewer.note_progress(LoopProgress(driver.settings, now, now))

    if driver.settings.pause:
        log.info("paused: the server and the leader key are left as they are")
        leadership.disarm(services)
        _restore_withheld_upstream(services, driver)
        return
    show_progress()
    interrupted = services.jobs.running is not None
    services.jobs.cancel("the agent ends")
    wait_for_job(_JOB_WITHIN)
    last_job = services.jobs.latest()
    request_sync_release(services, driver, wait_for_change)
    stopped = _stop_server(services, driver, wait_for_job)
    if stopped is None:
        log.error("the server could not be stopped: the leader key is left to expire, and the fence stays")
        return
    services.watchdog.close()
    _run_on_stop(services, driver)
    try:
        _release_leader_lock(services, stopped)
        services.fence.disarm()
        _publish_stopped_member(services, driver, stopped, last_job, interrupted=interrupted)
    except PgctlError as error:
        log.warning("the DCS was not notified that this agent stops: %s", error)


def _restore_withheld_upstream(services: Services, driver: Driver) -> None:
    """Lets a standby connect that waits for its upstream to be compared (`reset_guard`), because no agent will do that."""
    decision = services.published_state.read().decision
    conf = decision.memory.conf if decision is not None else None
    if conf is not None and conf.withheld is not None:
        driver.begin()
        driver.perform(WriteConf(replace(conf, upstream=conf.withheld, withheld=None)))


def request_sync_release(services: Services, driver: Driver, pause: Callable[[], object]) -> None:
    """Returns once no commit waits for this server, or after long enough. Raises no PgctlError.

    `pause` waits for a change of the DCS, for a moment at most.
    """
    settings = driver.settings
    begun = services.clock.now()
    until = Instant(begun + sync_release.release_timeout(settings))
    requested = False
    try:
        while services.clock.now() < until:
            cluster = services.store.read(budget=_SYNC_RELEASE_BUDGET)
            if not sync_release.may_hold_up_commits(cluster, settings, services.name):
                if requested:
                    log.info("no longer a synchronous standby  took=%.2fs", services.clock.now() - begun)
                return
            if not requested:
                own = member_key.member(with_reading(services.published_state.read().view, cluster))
                services.store.write_member(
                    own._replace(tags=sync_release.release_tags(own.tags)),
                    ttl=Seconds(settings.ttl),
                    budget=_SYNC_RELEASE_BUDGET,
                )
                requested = True
            pause()
        log.warning("the leader did not release this synchronous standby in time: commits may wait for a moment")
    except PgctlError as error:
        log.warning("this synchronous standby was not released: %s", error)


def _stop_server(services: Services, driver: Driver, wait_for_job: Callable[[float], None]) -> ServerState | None:
    """Stops the server while the lease is still renewed. Returns its state, or None if it still runs."""
    patience = driver.settings.primary_stop_timeout or _STOP_WITHIN
    if services.server.probe(_CALL_BUDGET).running:
        services.jobs.forget(services.jobs.latest())
        stop = Stop(
            rule=AT_AGENT_EXIT, mode=StopMode.FAST, checkpoint=True, checkpoint_timeout=patience / 2, timeout=patience
        )
        services.jobs.start(replace(stop, firm=bool(driver.settings.primary_stop_timeout)))
        wait_for_job(1.5 * patience + 20.0)
    server = services.server.probe(_CALL_BUDGET)
    return None if server.running else server


def _run_on_stop(services: Services, driver: Driver) -> None:
    """Runs the callback before the leader key is given up, and before a service manager ends remaining processes."""
    decision = services.published_state.read().decision
    for called in callbacks.at_exit(decision.memory) if decision is not None else ():
        driver.perform(called)
    services.server.wait_for_callback(Seconds(CALLBACK_WITHIN))


def _release_leader_lock(services: Services, stopped: ServerState) -> None:
    """Writes the status and releases the key, if this member is the leader and the end of its WAL is known."""
    if not services.lease.read().held:
        return
    cluster = services.store.read(budget=_CALL_BUDGET)
    if cluster.leader is None or cluster.leader.name != services.name:
        return
    if stopped.control is None or not stopped.control.cleanly_stopped:
        log.warning("the server did not stop cleanly: the leader key is left to expire")
        return
    services.store.write_status(cluster.status._replace(optime=stopped.control.checkpoint_lsn), budget=_CALL_BUDGET)
    if any(member.name != services.name for member in cluster.members):
        log.warning("no other member is known to have all WAL: the leader key is left to expire")
        return
    services.lease.give_up()
    outcome = services.store.release_leader(cluster.leader.revision, budget=_CALL_BUDGET)
    log.info(
        "the leader key is released"
        if not isinstance(outcome, Rejected)
        else f"the leader key was lost before: {outcome.reason}"
    )


def _publish_stopped_member(
    services: Services, driver: Driver, stopped: ServerState, last_job: JobState | None, *, interrupted: bool
) -> None:
    """Writes the member key, with the events that no cycle has seen. That of a handover gives its downtime."""
    published = services.published_state.read()
    view = as_last_read(published.view) or with_reading(published.view, services.store.read(budget=_CALL_BUDGET))
    memory = view.memory if published.decision is None else view.memory.put(published.decision.memory.of(OwnEvents))
    view = replace(view, server=stopped, job=None, memory=memory)
    now = replace(view, now=services.clock.now(), wall=services.clock.wall(), job=last_job)
    latest_job = services.jobs.latest()
    last_stop = latest_job if latest_job is not None and latest_job.job.rule == AT_AGENT_EXIT else None
    view = replace(view, memory=memory.put(own_events.at_exit(now, last_stop, interrupted=interrupted)))
    services.store.write_member(member_key.member(view), ttl=Seconds(driver.settings.ttl), budget=_CALL_BUDGET)
