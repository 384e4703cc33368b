"""The driver carries out the requests of a cycle. For each it calls a service, and answers applied, rejected or unknown.

It never chooses, retries or skips a request. One that may block runs in one of the `lanes`. A request's *budget* is the time
that it may take. The *margin* is how long before the end of the lease the fence begins to stop the server.

Invariant: a request that can make the server writable is refused unless a live fence is armed and more than the margin of
the lease is left (`may_write`). Acquiring the leader lock arms the fence first. A write that gets no reply is answered
`unknown`; the next read of the DCS shows its outcome.

Invariant: no request takes longer than its budget. All requests of a cycle but its first trial write share a third of the
TTL, and a call that could hang runs in its own thread (`workers.timed_calls`). So a leader keeps the lock when its disk or
name server hangs. A call that timed out keeps running, and no other call in its lane starts before it ends. Its result is a
*late answer*, which a later request for the same work gets.
"""

import logging
import re
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from pgctl.agent import lanes, leadership, store_writes
from pgctl.agent.services import Services
from pgctl.agent.workers.timed_calls import StillRunning, TimedCalls
from pgctl.ha.outage import leader_records
from pgctl.ha.types.effects import (
    APPLIED,
    Answer,
    AskMembers,
    AskPeers,
    CancelJob,
    EffectOutcome,
    EndPromise,
    EndReplayBlockers,
    ExtendLease,
    FindMissingWal,
    HoldLease,
    KeepLeaderRecord,
    KeepLogicalSlots,
    KillServer,
    MarkData,
    MoveFence,
    NudgeStandbys,
    PublishMember,
    Quit,
    ReadActivity,
    ReadClock,
    ReadCluster,
    ReadJobOwnership,
    ReadLeaderLease,
    ReadLeaderSyncNames,
    ReadLeaseDeadline,
    ReadPredecessor,
    ReadPromise,
    ReadServer,
    ReadUpstreamHistory,
    ReclaimLease,
    RefuseRequest,
    ReleaseLease,
    RemoveReplacedData,
    Request,
    RequestCheckpoint,
    Resign,
    ResumeLease,
    RunCallback,
    SetSlots,
    StartJob,
    TryWrite,
    Unreadable,
    WriteConf,
)
from pgctl.ha.types.jobs import Job, Rebuild, Stop
from pgctl.ha.types.view import Lease, ShowView
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.postgresql.failures import TOLERATED_S
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, ServerError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema

log = logging.getLogger(__name__)

A = TypeVar("A")

CALLBACK_WITHIN = 3.0
"""A running callback may delay the release of the leader lock by this many seconds."""
_WAL_POSITION = re.compile(r"[0-9A-F]+/[0-9A-F]+")
_SMALLEST_BUDGET = 0.5
"""A request gets this many seconds even when the cycle's time is used up, or a twentieth of the TTL if that is less."""
_HURRIED_READ = Seconds(0.2)
"""A read of the DCS that a cycle marks as `hurried` gets only this much time."""
_LEASE_QUESTION_WITHIN = 1.0
"""The question about the leader's lease gets this many seconds, because it must not delay a failover."""
_TRIAL_TTL_SHARE = 1 / 8
"""The trial write that follows a leader's reading may take this share of the TTL, which leaves time to ask the members."""
_TRIALS_TOLERATED_S = 1.0
"""Trial writes must fail for this many seconds before that is published."""
_COMPARISON_WITHIN = Seconds(15.0)
"""The seconds for comparing the WAL here with another server's. That takes several logins, perhaps at a distant site."""
_CYCLE_WAITS_FOR_COMPARISON_S = 2.0
"""A cycle waits this many seconds for such a comparison. A later cycle gets the answer to a slower one."""
_TASK_NAMES: dict[type, str] = {WriteConf: "configuration files", SetSlots: "replication slots"}
"""The cycles repeat these effects until they succeed. Their failures are reported like those of tasks with these names."""


class Driver:
    """The loop's thread uses one driver for all of its cycles."""

    def __init__(self, services: Services, settings: Settings, calls: TimedCalls | None = None) -> None:
        self._services = services
        self.settings = settings
        """These are the settings from the last read of the DCS."""
        self.dcs_read_at = Instant(0)
        """That read was answered at this time, even if the cycle has not used it."""
        self._calls = calls or TimedCalls(services.clock)
        self._server_state = ServerState(Phase.HUNG)
        """The last state that was read. Before the first reading the server counts as hung."""
        self._server_read_at = Instant(0)
        self._cycle_deadline = Instant(0)
        self._orphan_search_began_at = Instant(0)
        self._promise_at_begin = services.promise.read()
        self._has_passed_trial = False
        """A trial write has succeeded in this cycle."""
        self._logged_warnings: dict[str, str] = {}
        """The last warning by subject, which is the class name of a failed request or a note about the slots."""
        self._logged_notes: tuple[str, ...] = ()
        self._due_callbacks: deque[RunCallback] = deque()
        """These wait for their lane. No later cycle asks for them again, so the call that is late there runs them."""
        self.quit_reason = ""
        """Once a cycle has decided to end the agent, this says why."""
        self.conf_write_timed_out = False
        """The cycle continues after such a timeout, so the next cycle must request the write again."""

    def begin(self) -> None:
        """Starts a cycle's budget, which is a third of the TTL."""
        self._promise_at_begin = self._services.promise.read()
        self._has_passed_trial = False
        self._set_cycle_deadline(self._services.clock.now() + self.settings.ttl / 3)

    def _set_cycle_deadline(self, deadline: float) -> None:
        """Ends the cycle's budget at that time, or earlier if a leader needs the time for an orderly stop."""
        lease = self._services.lease.read()
        self._cycle_deadline = Instant(deadline)
        if self._has_unexpired_lease(lease):
            # The rules stop a primary when two margins of its lease are left, which is one margin before the fence would.
            must_stop_at = lease.deadline - 2 * leadership.margin(lease, self.settings)
            self._cycle_deadline = Instant(min(self._cycle_deadline, must_stop_at))

    def _has_unexpired_lease(self, lease: Lease) -> bool:
        """Returns whether the lease has time left. Only then are the budgets shortened to protect the lease.

        After the lease's deadline the fence has stopped the server. Short budgets would then only keep a slow DCS from
        ever being read again.
        """
        return lease.seconds_left(self._services.clock.now()) > 0

    def may_write(self) -> bool:
        """Returns whether a server may be made writable now. Any thread may ask."""
        return leadership.may_write(self._services, self.settings)

    def perform(self, request: Request[A]) -> A:
        """Performs a request within the cycle's budget, and returns its answer.

        A request that may block runs in its lane. If it times out or fails there, `_answer_after_error` gives the answer.
        """
        if self._unguards_server(request) and (refusal := self._end_orphans()):
            return Answer(EffectOutcome.REJECTED, refusal)  # type: ignore[return-value]
        if isinstance(request, leader_records.CHANGES_OF_LEADERSHIP) and (refusal := self._stop_vouching(request)):
            return Answer(EffectOutcome.REJECTED, refusal)  # type: ignore[return-value]
        if isinstance(request, lanes.DIRECT_REQUESTS):
            return self._perform(request)  # type: ignore[no-any-return]
        if isinstance(request, ReleaseLease):
            self._await_callback()
        if isinstance(request, WriteConf):
            self.conf_write_timed_out = False
        if isinstance(request, RunCallback):
            self._due_callbacks.append(request)

        lane = lanes.BY_REQUEST.get(type(request), lanes.DCS)
        budget = self._lane_budget(lane)
        if lane in lanes.WAL_COMPARISONS:
            # A late answer that no cycle has asked for lately is dropped, because the other server may have changed since.
            self._calls.forget(lane, unasked_for=_COMPARISON_WITHIN + self.settings.loop_wait)
        work_key = self._work_key(request, lane)
        try:
            answer = self._run_in_lane(lane, partial(self._perform, request), budget, work_key)
        except (StillRunning, ServerError) as error:
            return self._answer_after_error(request, error)  # type: ignore[no-any-return]

        # The call has succeeded, so an earlier failure of this kind of request is over.
        last_warning = self._logged_warnings.pop(type(request).__name__, None)
        if last_warning and type(request) in _TASK_NAMES:
            self._services.server.failures.clear(Subject.TASK, _TASK_NAMES[type(request)])
        return answer  # type: ignore[no-any-return]

    def read_replication(self) -> ServerState:
        """Reads the server between two cycles: see `Server.probe_replication`. Raises ServerError."""
        return self._with_prober_results(
            self._read_server(partial(self._services.server.probe_replication, self._server_state))
        )

    def wait_for(self, lane: str, work: Callable[[], A], work_key: object = None) -> A:
        """Runs work outside a cycle, for a third of the TTL at most. Raises ServerError, also on a timeout.

        If work with an equal `work_key` has timed out before, its result is returned and `work` does not run.
        """
        try:
            return self._run_in_lane(lane, work, Seconds(self.settings.ttl / 3), work_key)
        except StillRunning as error:
            raise ServerError(str(error), hint="Try again later, and check the load of this host.") from error

    def forget_configuration(self) -> None:
        """Discards the result of a write that timed out, so that the configuration is written again."""
        self._calls.forget(lanes.CONFIGURATION)

    def _stop_vouching(self, change: Request[Any]) -> str | None:
        """Removes the leader record if the change would make it false. Returns why the change must not be made, or None.

        A member vouches after it has promised. So a promise either finds no record, or is noticed after the removal.
        The record is not given up for a change that the DCS would refuse.
        """
        promise = self._services.promise
        if promise.read() is self._promise_at_begin and self._may_falsify_record(change):
            needs_trial = self._services.leader_record.read() is not None and not isinstance(change, Resign)
            if needs_trial and not self._has_passed_trial and (problem := self._try_write(self._budget())) is not None:
                return problem
            removal = self.perform(KeepLeaderRecord(None))
            if removal.outcome is not EffectOutcome.APPLIED:
                return removal.reason
        has_promised = promise.read() is not self._promise_at_begin
        return "this member has just promised a leader in failsafe mode not to take over" if has_promised else None

    def _may_falsify_record(self, change: Request[Any]) -> bool:
        shared = self._services.leader_record
        is_being_written = self._calls.busy(lanes.RECORD)  # this is read first, because that write may end at any moment
        record = shared.read()
        if record is None:
            return is_being_written or (self.settings.failsafe_mode and not shared.is_removed)
        return not leader_records.survives(record, change, is_fenced=self._services.fence.armed)

    def _unguards_server(self, request: Request[Any]) -> bool:
        """Returns whether the request gives up the leadership or the fence, after which the server must not commit."""
        if isinstance(request, MoveFence) and not request.armed and self._services.fence.armed:
            # A job that starts a server kills the orphans itself, and its own process may look like one.
            running = self._services.jobs.running
            return running is None or isinstance(running.job, Stop)
        return isinstance(request, (ReleaseLease, Resign))

    def _end_orphans(self) -> str | None:
        """Kills the backends that a crashed server has left. Returns why one of them may still commit, or None.

        Their end is awaited only briefly, because a killed process that hangs on its disk commits nothing. If the search
        itself hangs for a TTL, so does the data directory that they would need, and the failover waits no longer.
        """
        state = self._server_state
        if not state.may_have_orphans or self.settings.pause:  # in a pause, the server's processes belong to the operator
            return None
        clock = self._services.clock
        if not self._calls.busy(lanes.ORPHANS):
            self._orphan_search_began_at = clock.now()
        kill = partial(self._services.server.end_orphans, must_end=False)
        try:
            self._run_in_lane(lanes.ORPHANS, kill, self._budget(2.0), work_key=(state.control,))
        except (StillRunning, ServerError) as error:
            self._warn_once(lanes.ORPHANS, f"backends of the crashed server may still commit: {error}")
            is_overdue = isinstance(error, StillRunning) and clock.now() >= self._orphan_search_began_at + self.settings.ttl
            return None if is_overdue else str(error)
        self._logged_warnings.pop(lanes.ORPHANS, None)
        return None

    def _await_callback(self) -> None:
        """Gives a running callback a moment to end before another member may become the leader."""
        budget = self._budget(CALLBACK_WITHIN)
        with suppress(StillRunning):
            self._run_in_lane(lanes.CALLBACK, partial(self._services.server.wait_for_callback, budget), budget)

    def _work_key(self, request: Request[Any], lane: str) -> object:
        """Returns what identifies the request's work, or None if the request takes no late answer.

        A request gets the late answer of an earlier call only if their keys are equal.
        """
        if isinstance(request, WriteConf):
            return request  # if the same configuration is still being written, that write counts for this request
        if isinstance(request, KeepLeaderRecord) and request.record is None:
            return request  # on a slow disk a second removal would be late again
        if lane in lanes.WAL_COMPARISONS:
            state = self._server_state  # a late answer holds only for the data that were compared
            return request, state.postmaster, state.phase, state.timeline, state.control
        return None

    def _run_in_lane(self, lane: str, work: Callable[[], A], budget: Seconds, work_key: object = None) -> A:
        """Returns the result of `work`, or raises StillRunning.

        It waits a little longer than `budget`, so that work with its own timeout can report a better error first.
        """
        return self._calls.call(lane, work, Seconds(budget * 1.1), work_key)

    def _answer_after_error(self, request: Request[Any], error: Exception) -> Any:
        """Returns the answer to a request that timed out, or that failed on the local server.

        A reading gets the value that stands for "not known". An effect gets `unknown`, except for a callback, and in the
        lane CONFIGURATION.
        """
        timed_out = isinstance(error, StillRunning)
        match request:
            case ReadUpstreamHistory() | ReadLeaderLease() | ReadLeaderSyncNames() | ReadPredecessor():
                return None
            case FindMissingWal():
                return ""  # no WAL segment is known to be missing
            case ReadActivity():
                return f"could not read the server's activity: {error}"
            case KeepLeaderRecord() | MarkData():
                self._report_failure(request, error)
            case WriteConf():
                self.conf_write_timed_out = timed_out
        if lanes.BY_REQUEST.get(type(request)) not in (lanes.CONFIGURATION, lanes.CALLBACK):
            return Answer(EffectOutcome.UNKNOWN, str(error))
        # In these lanes only a failed write of the configuration ends the cycle. Any other error is reported, and is
        # answered `applied` so that the cycle goes on.
        self._report_failure(request, error)
        write_failed = isinstance(request, WriteConf) and not timed_out
        return Answer(EffectOutcome.REJECTED if write_failed else EffectOutcome.APPLIED, str(error))

    def _publish_opening(self, conf: ServerConfig) -> None:
        """Publishes it as a promotion if `conf` lets the new primary of a major upgrade accept writes."""
        published = self._services.published_state
        if published.last_view.server.is_read_only_subscriber and not (conf.standby or conf.closed or conf.read_only):
            published.note_promotion(self._services.clock.now())

    def _report_failure(self, request: Request[Any], error: Exception) -> None:
        """Logs the error. If the server has failed an effect of `_TASK_NAMES`, this also publishes that for the verdict."""
        self._warn_once(type(request).__name__, str(error))
        if isinstance(error, ServerError) and (task_name := _TASK_NAMES.get(type(request))):
            expires_after = TOLERATED_S + self.settings.loop_wait
            self._services.server.failures.note(
                Subject.TASK, task_name, error, tolerated=TOLERATED_S, expires_after=expires_after
            )

    def _perform(self, request: Request[Any]) -> Any:
        """Calls the service that carries out the request, in the present thread, and returns its answer."""
        services = self._services
        match request:
            case ReadCluster(hurried):
                return self._read_cluster(_HURRIED_READ if hurried else self._dcs_read_budget())
            case TryWrite():
                return self._try_write_after_reading()
            case ReadServer():
                return self._with_prober_results(self._read_server(services.server.probe))
            case ReadJobOwnership():
                return services.jobs.owns
            case ReadLeaseDeadline():
                return services.lease.read().deadline
            case ReadPromise():
                return services.promise.read()
            case ReadLeaderLease():
                return services.store.leader_lease_until(budget=self._budget(_LEASE_QUESTION_WITHIN))
            case ReadClock():
                return services.clock.now()
            case ShowView():
                return services.published_state.set_view(request.view)
            case AskPeers():
                return self._ask_peers(request)
            case AskMembers():
                return leadership.ask_members(services, request, self._member_budget())
            case ReadUpstreamHistory(upstream, replayed):
                return services.server.upstream_history(upstream, _COMPARISON_WITHIN, replayed=replayed)
            case FindMissingWal(leader, lsn):
                return services.server.missing_wal(leader, lsn, _COMPARISON_WITHIN)
            case ReadLeaderSyncNames(leader):
                return services.server.sync_names_of(leader, self._budget(2.0))
            case ReadPredecessor(server, identifier, wal_end):
                return services.server.state_of(server, identifier, wal_end, self._budget(2.0))
            case ReadActivity():
                return services.server.activity(self._budget(1.0))
            case KeepLogicalSlots(plan):
                services.logical_slots.submit(plan)
            case HoldLease() | ReclaimLease():
                return leadership.acquire(services, request, self.settings, self._budget())
            case RefuseRequest():
                pass  # the command executor finds this effect in the decision, and replies
            case ReleaseLease():
                return leadership.release(services, request, self._budget())
            case StartJob(job):
                return self._start_job(job)
            case KillServer(postmaster):
                services.server.kill_at_once(postmaster)
            case CancelJob(why):
                services.jobs.cancel(why)
            case MoveFence(armed):
                return leadership.set_guards(services, self.settings, armed=armed)
            case ExtendLease():
                return leadership.extend_without_store(services, request, self.settings)
            case ResumeLease():
                return leadership.resume(services, request, self.settings, self._member_budget())
            case KeepLeaderRecord(record):
                services.leader_record.keep(record, services.clock.now(), self.settings.ttl)
            case MarkData(yields_to):
                services.server.mark_data(yields_to)
            case Resign():
                self._await_callback()
                services.lease.give_up()
            case EndPromise(promise):
                return leadership.end_promise(services, promise)
            case Quit(reason):
                self.quit_reason = reason
            case WriteConf(conf):
                services.jobs.note_conf(conf)
                services.server.write_conf(conf, reload=True, on_reload=partial(self._publish_opening, conf))
            case NudgeStandbys():
                services.server.nudge_standbys(self._budget(1.0))
            case RequestCheckpoint():
                services.server.request_checkpoint(self._budget(2.0))
            case EndReplayBlockers():
                for client in services.server.end_replay_blockers():
                    log.warning("disconnected %s: it held up replay, which the cluster's writes wait for", client)
            case SetSlots(slots):
                for note in slots.notes:
                    self._warn_once(note, note)
                services.server.change_slots(slots)
            case RemoveReplacedData(permission):
                with suppress(StillRunning):  # no cycle waits for it
                    self._calls.call(lanes.REMOVAL, partial(services.server.remove_replaced_data, permission), Seconds(0))
            case RunCallback():
                while self._due_callbacks:
                    callback = self._due_callbacks.popleft()
                    services.server.run_callback(callback.action, callback.role)
                    services.poolers.tell(callback.action, callback.role)
            case PublishMember(corrects=revision) if revision is not None:
                return store_writes.perform(services, request, Seconds(self.settings.ttl), self._budget(_SMALLEST_BUDGET))
            case _:
                return store_writes.perform(services, request, Seconds(self.settings.ttl), self._budget())
        return APPLIED

    # --- budgets ------------------------------------------------------------------------------------------------------

    def _budget(self, limit: float | None = None) -> Seconds:
        """Returns what is left of the cycle's time, but no more than `limit`, which is `retry_timeout` by default."""
        smallest = min(_SMALLEST_BUDGET, self.settings.ttl / 20)
        time_left = max(smallest, self._cycle_deadline - self._services.clock.now())
        return Seconds(min(time_left, self.settings.retry_timeout if limit is None else limit))

    def _lane_budget(self, lane: str) -> Seconds:
        """Returns the time for a request in this lane. Only work on the DCS may take more than half of a cycle's time."""
        if lane == lanes.DCS:
            return self._budget()
        budget = self._budget(self.settings.ttl / 6)
        if lane in lanes.WAL_COMPARISONS:
            return Seconds(min(budget, _CYCLE_WAITS_FOR_COMPARISON_S))
        return budget

    def _member_budget(self) -> Seconds:
        """Returns the time that other members have for their answers. A short TTL leaves less time for them."""
        return self._budget(1.0 if self.settings.ttl <= 10 else 2.0)

    def _dcs_read_budget(self) -> Seconds:
        """Returns the time for reading the DCS. In failsafe mode, a leader keeps half a cycle's time to ask the members."""
        may_ask_members = self.settings.failsafe_mode and self._has_unexpired_lease(self._services.lease.read())
        if may_ask_members:
            return self._budget(min(self.settings.retry_timeout, self.settings.ttl / 6))
        return self._budget()

    # --- readings -----------------------------------------------------------------------------------------------------

    def _read_cluster(self, budget: Seconds) -> Cluster | Unreadable:
        """Reads the DCS, adopts the cluster's settings, and ends this member's leadership if its lock is gone."""
        try:
            cluster = self._run_in_lane(lanes.DCS, partial(self._services.store.read, budget=budget), budget)
        except StoreUnreachable as error:
            return Unreadable(str(error))
        except StillRunning:
            return Unreadable("no answer in time")
        self.settings = cluster.settings
        self.dcs_read_at = self._services.clock.now()
        self._log_notes(self._services.store.notes)
        if cluster.config is not None:
            self._services.server.set_dynamic_section(cluster.settings.postgresql)
        leadership.end_if_lock_lost(self._services, cluster.leader)
        return cluster

    def _try_write_after_reading(self) -> str | None:
        """Tries a write in addition to the cycle's budget, so that a DCS which is only slow still gets the real writes."""
        services = self._services
        began_at = services.clock.now()
        budget = self._budget()
        if self._has_unexpired_lease(services.lease.read()):
            budget = Seconds(min(budget, self.settings.ttl * _TRIAL_TTL_SHARE))
        problem = self._try_write(budget)
        self._set_cycle_deadline(self._cycle_deadline + services.clock.now() - began_at)
        return problem

    def _try_write(self, budget: Seconds) -> str | None:
        """Returns why the DCS accepts no write, or None if it does. A lasting failure is published for the verdict."""
        services = self._services
        try:
            self._run_in_lane(lanes.DCS, partial(services.store.try_write, budget=budget), budget)
        except (StoreUnreachable, OutcomeUnknown, StillRunning) as error:
            failure = error if isinstance(error, PgctlError) else PgctlError("no answer in time")
            services.server.failures.note(
                Subject.DCS, "writes", failure, tolerated=_TRIALS_TOLERATED_S, expires_after=self.settings.ttl
            )
            self._warn_once(Subject.DCS, f"the DCS accepts no writes: {failure.with_hint}")
            return str(failure)
        services.server.failures.clear(Subject.DCS)
        self._logged_warnings.pop(Subject.DCS, None)
        self._has_passed_trial = True
        return None

    def _with_prober_results(self, state: ServerState) -> ServerState:
        """Adds the outcome of the prober's last test login and test write to the state, and lets the prober go on."""
        probe = self._services.prober.attend(state, self.settings, self._services.jobs.running)
        return replace(state, probe=probe, read_at=self._server_read_at)

    def _read_server(self, read: Callable[[Seconds], ServerState]) -> ServerState:
        """Reads the server's state with `read`, and remembers it.

        After a timeout the server counts as hung. Only a leader goes on with the last state, for up to one TTL.
        """
        budget = self._budget(5.0)
        clock = self._services.clock
        try:
            self._server_state = self._run_in_lane(lanes.SERVER, partial(self._read_again_if_died, read, budget), budget)
        except StillRunning:
            last_state_is_recent = clock.now() < self._server_read_at + self.settings.ttl
            if self._services.lease.read().held and last_state_is_recent:
                return self._server_state
            return replace(self._server_state, phase=Phase.HUNG, problem="its state cannot be read: the disk may hang")
        self._server_read_at = clock.now()
        return self._server_state

    def _read_again_if_died(self, read: Callable[[Seconds], ServerState], budget: Seconds) -> ServerState:
        """Returns the state that `read` finds, or reads a primary's state again if its postmaster has died meanwhile.

        A session outlives the postmaster for a moment, and may show that the walsenders are gone. The leader would then
        take its standbys out of `/sync`, and none of them could take over.
        """
        server = self._services.server
        state = read(budget)
        if state.phase is Phase.PRIMARY and state.postmaster is not None and server.has_died(state.postmaster):
            return server.probe(budget)
        return state

    def _ask_peers(self, request: AskPeers) -> tuple[PeerStatus, ...]:
        """Returns the status of each member in the request. One whose host answers no probe is not asked."""
        budget = self._member_budget()
        path = schema.DETAILED if request.current else None
        scope = self._services.store.scope
        members_to_ask = tuple(
            Member.from_addresses(scope, name, url) for name, url in request.members if name not in request.silent
        )

        def of_all_members(answers: tuple[PeerStatus, ...]) -> tuple[PeerStatus, ...]:
            statuses = {answer.name: answer for answer in answers}
            problem = "its host answers no probe"
            return tuple(
                statuses.get(name) or PeerStatus(name, reachable=False, problem=problem) for name, _ in request.members
            )

        condition = request.are_enough
        are_enough = None if condition is None else lambda answers: condition(of_all_members(answers))
        answers = self._services.client.status(
            members_to_ask,
            budget=budget,
            optional=request.optional,
            grace=request.grace,
            path=path,
            are_enough=are_enough,
            first=request.first,
        )
        return of_all_members(answers)

    # --- jobs and warnings --------------------------------------------------------------------------------------------

    def _start_job(self, job: Job) -> Answer:
        """Starts the job, unless it would make the server writable without a lease, or could collide with a late call."""
        if job.makes_writable and not self.may_write():
            return Answer(EffectOutcome.REJECTED, "the lease has nearly expired, or the fence process is not running")
        # A late write could overwrite the job's files. A stop starts all the same.
        if not isinstance(job, Stop) and self._calls.busy(lanes.CONFIGURATION):
            return Answer(EffectOutcome.REJECTED, f"{lanes.CONFIGURATION} is still running")
        if isinstance(job, Rebuild) and self._calls.busy(lanes.REMOVAL):
            return Answer(EffectOutcome.REJECTED, f"{lanes.REMOVAL} is still running")
        for lane in (lanes.CONFIGURATION, lanes.RECORD, *lanes.WAL_COMPARISONS):  # the job outdates their late results
            self._calls.forget(lane)
        refusal = self._services.jobs.start(job)
        return APPLIED if refusal is None else Answer(EffectOutcome.REJECTED, refusal)

    def _log_notes(self, notes: tuple[str, ...]) -> None:
        """Logs each problem in the DCS's documents that the previous reading did not have."""
        for note in notes:
            if note not in self._logged_notes:
                log.warning("in the DCS: %s", note)
        self._logged_notes = notes

    def _warn_once(self, subject: str, text: str) -> None:
        """Logs a warning, unless it repeats the last one about that subject. WAL positions in the text are not compared."""
        without_positions = _WAL_POSITION.sub("", text)
        if self._logged_warnings.get(subject) != without_positions:
            self._logged_warnings[subject] = without_positions
            log.warning("%s", text)
