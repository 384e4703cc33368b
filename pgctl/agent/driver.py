"""Carries out one request of a cycle: calls a service, and answers applied, rejected or unknown.

The driver never chooses, retries or skips a request.

Invariant: a request that can make the server writable is refused unless a live fence is armed and more than the margin of
the lease is left (`may_write`). Acquiring the leader lock arms the fence first. A write that gets no reply is answered
`unknown`; the next read of the DCS shows its outcome.

Invariant: no request takes longer than its budget. All requests of a cycle share a third of the TTL, and a call that could
hang runs in its own thread (`workers.timed_calls`). So a leader keeps the lock when its disk or name server hangs. A call
that timed out keeps running, and no other call in its lane starts before it ends.
"""

import logging
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from pgctl.agent import leadership, store_writes
from pgctl.agent.services import Services
from pgctl.agent.workers.timed_calls import StillRunning, TimedCalls
from pgctl.ha.types.effects import (
    APPLIED,
    Answer,
    AskMembers,
    AskPeers,
    CancelJob,
    EffectOutcome,
    EndReplayBlockers,
    ExtendLease,
    FindMissingWal,
    HoldLease,
    KeepLogicalSlots,
    KillServer,
    MoveFence,
    NudgeStandbys,
    Quit,
    ReadActivity,
    ReadClock,
    ReadCluster,
    ReadJobOwnership,
    ReadLeaderLease,
    ReadLeaseDeadline,
    ReadServer,
    ReadUpstreamHistory,
    ReclaimLease,
    RefuseRequest,
    ReleaseLease,
    RemoveReplacedData,
    Request,
    RunCallback,
    SetSlots,
    StartJob,
    Unreadable,
    WriteConf,
)
from pgctl.ha.types.jobs import Job, Rebuild, Stop
from pgctl.ha.types.view import Lease, ShowView
from pgctl.model.cluster import Cluster
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase, ServerState
from pgctl.model.settings import Settings
from pgctl.primitives.errors import ServerError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema

log = logging.getLogger(__name__)

A = TypeVar("A")

CALLBACK_WITHIN = 3.0
"""Seconds that a callback may keep the leader key from being given up."""
_POSITION = re.compile(r"[0-9A-F]+/[0-9A-F]+")
_LEAST = 0.5
"""Seconds that a request gets even when the cycle's time is used up, or a twentieth of a short TTL."""
_LEASE_QUESTION_WITHIN = 1.0
"""Seconds for the question about the leader's lease, which must not delay a failover."""
_AT_ONCE = (
    ReadClock,
    ReadLeaseDeadline,
    ShowView,
    AskPeers,
    AskMembers,
    KeepLogicalSlots,
    StartJob,
    CancelJob,
    MoveFence,
    ExtendLease,
    Quit,
    RefuseRequest,
    RemoveReplacedData,
)
"""Requests that do not block, or that manage their own threads. Every other request runs in one of the lanes below."""
_STORE, _SERVER, _QUESTIONS = "the DCS", "the server", "the question to a server"
CONFIGURATION, FENCE = "the work on the server's configuration", "the start of the fence process"
_REMOVAL = "the removal of replaced data"
_LANES: Mapping[type[Request[Any]], str] = {
    KillServer: "the kill of the server",  # a lane of its own, as the others may hang on its disk
    **dict.fromkeys((WriteConf, NudgeStandbys, EndReplayBlockers, SetSlots, RunCallback), CONFIGURATION),
    **dict.fromkeys((ReadUpstreamHistory, FindMissingWal, ReadActivity), _QUESTIONS),
}


class Driver:
    """Used by the loop's thread. `quitting` holds the reason once a cycle has decided to end the agent."""

    def __init__(self, services: Services, settings: Settings, calls: TimedCalls | None = None) -> None:
        self._services = services
        self.settings = settings
        """The settings from the last read of the DCS."""
        self._calls = calls or TimedCalls()
        self._server, self._server_read_at = ServerState(Phase.HUNG), Instant(0)
        """The server as last read, and when."""
        self._until = Instant(0)
        self._last_warnings: dict[str, str] = {}
        self._last_notes: tuple[str, ...] = ()
        self.quitting = ""
        self.writes_conf = False
        """The last write of the configuration timed out. The cycle continued, so the next one must request it again."""

    def begin(self) -> None:
        """Starts a cycle's budget: a third of the TTL, or less if a leader needs the time for an orderly stop."""
        lease = self._services.lease.read()
        self._until = Instant(self._services.clock.now() + self.settings.ttl / 3)
        if self._lease_lasts(lease):
            must_stop_at = lease.deadline - 2 * leadership.margin(lease, self.settings)
            self._until = Instant(min(self._until, must_stop_at))

    def _lease_lasts(self, lease: Lease) -> bool:
        """Returns whether this member has a lease that is worth hurrying for.

        After the lease's deadline the fence has stopped the server. Short budgets would then only keep a slow DCS from
        ever being read again.
        """
        return lease.left(self._services.clock.now()) > 0

    def may_write(self) -> bool:
        """Whether a server may be made writable now. Any thread may ask."""
        return leadership.may_write(self._services, self.settings)

    def perform(self, request: Request[A]) -> A:
        """Performs a request within the cycle's budget, and returns its answer."""
        if isinstance(request, (ReadCluster, ReadServer, *_AT_ONCE)):
            return self._perform(request)  # type: ignore[no-any-return]
        if isinstance(request, ReleaseLease):
            self._prepare_release()
        lane, same = _LANES.get(type(request), _STORE), request if isinstance(request, WriteConf) else None
        self.writes_conf = self.writes_conf and same is None
        within = self._budget(None if lane == _STORE else self.settings.ttl / 6)
        try:
            answer = self._in_time(lane, partial(self._perform, request), within, same)
        except (StillRunning, ServerError) as error:
            return self._unanswered(request, error)  # type: ignore[no-any-return]
        self._last_warnings.pop(type(request).__name__, None)
        return answer  # type: ignore[no-any-return]

    def wait_for(self, lane: str, work: Callable[[], A], same: object = None) -> A:
        """Runs work outside a cycle, for a third of the TTL at most. Raises ServerError, also on a timeout."""
        try:
            return self._in_time(lane, work, Seconds(self.settings.ttl / 3), same)
        except StillRunning as error:
            raise ServerError(str(error), hint="Try again later, and check the load of this host.") from error

    def forget_configuration(self) -> None:
        """Discards the result of a write that timed out, so that the configuration is written again."""
        self._calls.forget(CONFIGURATION)

    def _prepare_release(self) -> None:
        """Ends what a crashed server has left, as a backend without its postmaster can still commit. Then gives a callback
        a moment to end. In a pause the server's processes belong to the operator.
        """
        server, control = self._services.server, self._server.control
        if not (self._server.running or self.settings.pause or (control and control.cleanly_stopped)):
            with suppress(StillRunning, ServerError):  # a killed process that hangs on its disk commits nothing
                self._in_time(_SERVER, server.end_orphans, self._budget(1.0))
        patience = self._budget(CALLBACK_WITHIN)
        with suppress(StillRunning):
            self._in_time(CONFIGURATION, partial(server.wait_for_callback, patience), patience)

    def _in_time(self, lane: str, work: Callable[[], A], within: Seconds, same: object = None) -> A:
        """Raises StillRunning shortly after `within`, so that work with its own timeout can report a better error first."""
        return self._calls.call(lane, work, Seconds(within * 1.1), same)

    def _unanswered(self, request: Request[Any], error: Exception) -> Any:
        """The answer to a request that timed out, or that failed on the local server."""
        late = isinstance(error, StillRunning)
        match request:
            case ReadUpstreamHistory() | ReadLeaderLease():
                return None
            case FindMissingWal():
                return ""
            case ReadActivity():
                return f"could not read the server's activity: {error}"
            case WriteConf():
                self.writes_conf = late
        if _LANES.get(type(request)) != CONFIGURATION:
            return Answer(EffectOutcome.UNKNOWN, str(error))
        self._warn_once(type(request).__name__, str(error))
        failed = isinstance(request, WriteConf) and not late
        return Answer(EffectOutcome.REJECTED if failed else EffectOutcome.APPLIED, str(error))

    def _perform(self, request: Request[Any]) -> Any:
        services = self._services
        match request:
            case ReadCluster():
                return self._read_cluster()
            case ReadServer():
                state = self._read_server()
                return replace(state, probe=services.prober.attend(state, self.settings, services.jobs.running))
            case ReadJobOwnership():
                return services.jobs.owns
            case ReadLeaseDeadline():
                return services.lease.read().deadline
            case ReadLeaderLease():
                return services.store.leader_lease_until(budget=self._budget(_LEASE_QUESTION_WITHIN))
            case ReadClock():
                return services.clock.now()
            case ShowView():
                return services.published_state.set_view(request.view)
            case AskPeers():
                return self._ask_peers(request)
            case AskMembers():
                return leadership.ask_members(self._services, request, self._budget(self._answer_within()))
            case ReadUpstreamHistory(upstream, replayed):
                return services.server.upstream_history(upstream, self._budget(2.0), replayed=replayed)
            case FindMissingWal(leader, lsn):
                return services.server.missing_wal(leader, lsn, self._budget(2.0))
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
                return self._start(job)
            case KillServer(postmaster):
                services.server.kill_at_once(postmaster)
            case CancelJob(why):
                services.jobs.cancel(why)
            case MoveFence(armed):
                return leadership.move_fence(services, self.settings, armed=armed)
            case ExtendLease():
                return leadership.extend_without_store(services, request, self.settings)
            case Quit(reason):
                self.quitting = reason
            case WriteConf(conf):
                services.jobs.note_conf(conf)
                services.server.write_conf(conf, reload=True)
            case NudgeStandbys():
                services.server.nudge_standbys(self._budget(1.0))
            case EndReplayBlockers():
                for client in services.server.end_replay_blockers():
                    log.warning("disconnected %s: it held up replay, which the cluster's writes wait for", client)
            case SetSlots(slots):
                for note in slots.notes:
                    self._warn_once(note, note)
                services.server.change_slots(slots)
            case RemoveReplacedData():
                with suppress(StillRunning):  # no cycle waits for it
                    self._calls.call(_REMOVAL, services.server.remove_replaced_data, Seconds(0))
            case RunCallback(action, role):
                services.server.run_callback(action, role)
                services.poolers.tell(action, role)
            case _:
                return store_writes.perform(services, request, Seconds(self.settings.ttl), self._budget())
        return APPLIED

    def _budget(self, most: float | None = None) -> Seconds:
        """What is left of the cycle's time, at most the settings' retry_timeout."""
        left = max(min(_LEAST, self.settings.ttl / 20), self._until - self._services.clock.now())
        return Seconds(min(left, self.settings.retry_timeout if most is None else most))

    def _answer_within(self) -> float:
        """Seconds that another member has for its answer."""
        return 1.0 if self.settings.ttl <= 10 else 2.0

    # --- readings -----------------------------------------------------------------------------------------------------

    def _read_cluster(self) -> Cluster | Unreadable:
        try:
            budget = self._reading()
            cluster = self._in_time(_STORE, partial(self._services.store.read, budget=budget), budget)
        except StoreUnreachable as error:
            return Unreadable(str(error))
        except StillRunning:
            return Unreadable("no answer in time")
        self.settings = cluster.settings
        self._log_notes(self._services.store.notes)
        if cluster.config is not None:
            self._services.server.set_dynamic_section(cluster.settings.postgresql)
        leadership.end_if_lock_lost(self._services, cluster.leader)
        return cluster

    def _read_server(self) -> ServerState:
        """Reads the server's state. After a timeout it counts as hung, but a leader uses the last state for one TTL."""
        budget, clock = self._budget(5.0), self._services.clock
        try:
            self._server = self._in_time(_SERVER, partial(self._services.server.probe, budget), budget)
            self._server_read_at = clock.now()
            return self._server
        except StillRunning:
            if self._services.lease.read().held and clock.now() < self._server_read_at + self.settings.ttl:
                return self._server
            return replace(self._server, phase=Phase.HUNG, problem="its state cannot be read: the disk may hang")

    def _ask_peers(self, request: AskPeers) -> tuple[PeerStatus, ...]:
        budget, path = self._budget(self._answer_within()), schema.DETAILED if request.current else None
        asked = tuple(each for each in request.members if each[0] not in request.silent)
        answers = iter(self._services.client.status(asked, budget=budget, optional=request.optional, path=path))
        return tuple(
            PeerStatus(name, False, problem="its host answers no probe") if name in request.silent else next(answers)
            for name, _ in request.members
        )

    def _reading(self) -> Seconds:
        """The budget for reading the DCS. In failsafe mode a leader keeps half of the cycle's time to ask the members."""
        asks = self.settings.failsafe_mode and self._lease_lasts(self._services.lease.read())
        return self._budget(min(self.settings.retry_timeout, self.settings.ttl / 6) if asks else None)

    def _log_notes(self, notes: tuple[str, ...]) -> None:
        """Logs what is wrong in the DCS, once for each change."""
        for note in notes:
            if note not in self._last_notes:
                log.warning("in the DCS: %s", note)
        self._last_notes = notes

    # --- jobs and warnings --------------------------------------------------------------------------------------------

    def _start(self, job: Job) -> Answer:
        if job.makes_writable and not self.may_write():
            return Answer(EffectOutcome.REJECTED, "the lease has nearly expired, or the fence process is not running")
        if not isinstance(job, Stop) and self._calls.busy(CONFIGURATION):  # a late write could overwrite the job's files
            return Answer(EffectOutcome.REJECTED, f"{CONFIGURATION} is still running")
        if isinstance(job, Rebuild) and self._calls.busy(_REMOVAL):
            return Answer(EffectOutcome.REJECTED, f"{_REMOVAL} is still running")
        self.forget_configuration()
        refusal = self._services.jobs.start(job)
        return APPLIED if refusal is None else Answer(EffectOutcome.REJECTED, refusal)

    def _warn_once(self, what: str, text: str) -> None:
        """Logs a warning once. Texts that differ only in WAL positions count as the same."""
        same = _POSITION.sub("", text)
        if self._last_warnings.get(what) != same:
            self._last_warnings[what] = same
            log.warning("%s", text)
