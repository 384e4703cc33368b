"""Publishes what this agent knows and last decided, for the REST API and the tasks to read.

Each part is one reference that is replaced as a whole. So readers never lock, never see half of a change, and get only
immutable values.

An *edition* is a token that stands for what is published about the server. A request that waits for a change of the
server's role, such as a health check, waits for the next edition.
"""

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lag_record import LagRecord
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.observations import Observations
from pgctl.agent.shared.tasks import Tasks, TaskState
from pgctl.ha.replication import divergence
from pgctl.ha.types.view import Decision, Lease, MemberConfig, RequestedStop, View
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServers
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.partner import Contact
from pgctl.model.server.error_messages import ErrorMessage
from pgctl.model.server.observations import Lag
from pgctl.model.server.server_state import Phase, Positions, Postmaster, ServerState
from pgctl.model.stored import sync
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.model.stored.membership import is_leading
from pgctl.primitives.units import Instant, Wall

_MAX_EDITION_WAITERS = 1000
"""This bounds the callbacks of `after_edition` while the loop hangs. The oldest callers have given up by then."""


@dataclass(frozen=True, slots=True)
class AgentSnapshot:
    """This is the published state at one moment. Before the first cycle, `view` is blank and `decision` is None."""

    scope: str
    view: View
    """The server in this view was probed when the view began. Only its WAL positions may be newer."""
    decision: Decision | None = None
    decided_view: View | None = None
    """`decision` was made on this view, which may be older than `view`. That cycle ended at `cycle_done_at`."""
    cycle_done_at: Instant = Instant(0)
    rule_since: Instant = Instant(0)
    """The rule of `decision` has applied in every cycle since then."""
    cluster: Cluster | None = None
    """This is the last successful reading of the DCS, which may be older than `view`. The next two fields give its time."""
    cluster_read_at: Instant | None = None
    cluster_read_wall: Wall | None = None
    agent_started_at: Instant = Instant(0)
    lease: Lease = Lease()
    promise: Promise | None = None
    leader_record: LeaderRecord | None = None
    lag: Callable[[Instant], tuple[Lag, ...]] = lambda now: ()
    """Returns a standby's recent lag, oldest first."""
    leader_position_at: Callable[[Instant], int] = lambda moment: 0
    """Returns how far the leader's WAL reached at an earlier moment."""
    writable_at: Instant | None = None
    """This is the time of the last cycle that found a running primary in the cluster."""
    awaited_standbys: frozenset[str] = frozenset()
    """The synchronous standbys of this server as a primary, until they or a new leader are known to have all its WAL."""
    etcd_members: tuple[EtcdStatus, ...] = ()
    """They are known only if etcd runs on the cluster's own hosts. `dcs` describes the servers of any other DCS."""
    dcs_polled_at: Instant = Instant(0)
    dcs: DcsServers = NOT_REPLICATED
    alerts: Mapping[str, object] | None = None
    """This says which alerts have been sent. It is None while alerts are off."""
    observations: MemberReport = MemberReport()
    """These are the fields of the member's report that tasks observe between cycles."""
    awaits_comparison: bool = False
    """The standby has just opened, and the agent has yet to ask whether it gives the same answers as the leader."""
    contact: Contact = Contact()
    """This is what has been heard of the other cluster of a pair."""
    promoted: bool = False
    """`view` still shows a standby or a read-only subscriber, but this agent has promoted it since."""
    tasks: Callable[[], tuple[TaskState, ...]] = lambda: ()
    failures: Callable[[], tuple[ErrorMessage, ...]] = lambda: ()
    """Returns the failures of this agent's work, such as jobs and tasks, that it reports to others."""

    def is_failsafe_active(self, now: Instant) -> bool:
        """Returns whether this member is the leader without the DCS, or has promised such a leader not to take over."""
        has_promised = self.promise is not None and self.promise.ping is not None and now < self.promise.until
        return has_promised or self.lease.rests_on_promises(now)


class PublishedState:
    """Collects the state from the threads that know it, and hands it out as an `AgentSnapshot`.

    The loop sets view and decision, tasks set what they find, the REST server sets WAL positions, and a job notes its
    promotion. Lease, promise and leader record are read from their sources, so they are newer than any view.

    `renew_dcs_poll`, `renew_observations` and `repeat_trials` are hooks, by which the REST API asks a task for fresh results
    without importing it. They do nothing until `workers.dcs_servers` (or the feature that polls etcd) assigns the first,
    and `collectors.table` the other two, when the agent starts.
    """

    def __init__(
        self,
        scope: str,
        host: MemberConfig,
        now: Instant,
        wall: Wall,
        lease: SharedLease,
        promise: SharedPromise,
        tasks: Tasks,
        serves: Callable[[Postmaster], bool] = lambda postmaster: True,
        leader_record: Callable[[], LeaderRecord | None] = lambda: None,
    ) -> None:
        """Starts with a blank view. `serves` tells whether a postmaster still serves clients."""
        self._lag_record = LagRecord()
        self._is_still_serving = serves
        self._tasks = tasks
        blank_view = View(now, wall, host, ServerState(Phase.DOWN))
        self._snapshot = AgentSnapshot(
            scope,
            blank_view,
            cycle_done_at=now,
            rule_since=now,
            agent_started_at=now,
            lag=self._lag_record.read,
            tasks=tasks.states,
            failures=tasks.failures.published,
            leader_position_at=self._lag_record.leader_position_at,
        )
        self._lease = lease
        self._promise = promise
        self._leader_record = leader_record
        self._positions: tuple[Positions | None, Instant] = (None, now)
        """These are the WAL positions that the REST server has read between cycles, if any, and when it read them."""
        self._promoted_at: Instant | None = None
        self.requested_stop: RequestedStop | None = None
        """The thread that stops the server on request sets this, and the loop clears it."""
        self.edition = object()
        """This token is replaced whenever a view or a promotion is published, so a reader can wait for a change."""
        self._edition_waiters: deque[Callable[[object], None]] = deque(maxlen=_MAX_EDITION_WAITERS)
        self.etcd_members: tuple[EtcdStatus, ...] = ()
        """The voting members of etcd, and whether each answered at `dcs_polled_at`."""
        self.dcs_polled_at = now
        self.has_own_etcd = False
        """etcd runs on the cluster's own hosts, and a feature polls it for `etcd_members`."""
        self.dcs = NOT_REPLICATED
        """The servers of any other DCS, as they were at `dcs_polled_at`."""
        self.renew_dcs_poll: Callable[[], None] = lambda: None
        """Polls the servers of the DCS now, for a client that waits for the result, unless that has just been done."""
        self.alerts: Mapping[str, object] | None = None
        """Which alerts have been sent, for the other members. None while alerts are off."""
        self.unreported: frozenset[str] = frozenset()
        """See `View.unreported`."""
        self.contact = Contact()
        """What has been heard of the other cluster of a pair."""
        self.collected = Observations()
        """The collectors, tasks that each observe one subject, store their results here. `observations` merges them."""
        self.awaits_comparison: Callable[[View], bool] = lambda view: False
        """See `AgentSnapshot.awaits_comparison`. `collectors.table` assigns it."""
        self.renew_observations: Callable[[], None] = lambda: None
        """Queries the server for `observations`, unless that has just been done."""
        self.repeat_trials: Callable[[bool], None] = lambda is_routine: None
        """Repeats the trials, which test in each database what a change of primary needs, unless that has just been done.

        If the argument `is_routine` is true, only a few databases are tried.
        """

    def set_view(self, view: View) -> None:
        """Publishes a view that is not yet decided on, so that members who ask meanwhile get fresh positions."""
        self._snapshot = _with_view(self._snapshot, view)
        self._begin_edition()
        self._tasks.follow(view)

    def note_promotion(self, now: Instant) -> None:
        """Publishes that the server has just left recovery. A cycle shows that later, as it reads the DCS first."""
        self._promoted_at = now
        self._begin_edition()

    def note_comparison(self) -> None:
        """Publishes that `awaits_comparison` has ended, for the health checks that wait."""
        self._begin_edition()

    def after_edition(self, edition: object, deliver: Callable[[object], None]) -> None:
        """Calls `deliver` with the new edition once `edition` has been replaced. The call may come from any thread."""
        self._edition_waiters.append(deliver)
        if self.edition is not edition:
            self._notify_waiters()

    def _begin_edition(self) -> None:
        self.edition = object()
        self._notify_waiters()

    def _notify_waiters(self) -> None:
        with suppress(IndexError):  # another thread has taken the last one
            for _ in range(len(self._edition_waiters)):
                self._edition_waiters.popleft()(self.edition)

    def set_decision(self, view: View, decision: Decision, now: Instant | None = None) -> None:
        """Publishes a finished cycle, which ended `now`, or else at the view's own instant.

        It begins no edition, because `set_view` has begun one for this cycle's observation of the server.
        """
        self._lag_record.note(view)
        previous = self._snapshot
        is_same_rule = previous.decision is not None and previous.decision.rule == decision.rule
        self._snapshot = _with_view(
            previous,
            view,
            decision=decision,
            decided_view=view,
            cycle_done_at=view.now if now is None else now,
            rule_since=previous.rule_since if is_same_rule else view.now,
            writable_at=view.now if _has_running_primary(view) else previous.writable_at,
            awaited_standbys=_awaited_standbys(view, previous.awaited_standbys),
        )
        self._tasks.follow(view)

    def set_positions(self, positions: Positions, at: Instant) -> None:
        """Publishes the WAL positions that the server reported `at` that instant."""
        self._positions = positions, at

    @property
    def positions_at(self) -> Instant:
        """Returns when the published WAL positions were read."""
        view = self.last_view
        positions, read_at = self._positions
        return max(view.now, read_at) if positions is not None and view.server.is_source_of(positions) else view.now

    @property
    def observations(self) -> MemberReport:
        """Returns the results in `collected` that are still valid, merged into one report."""
        return self.collected.report(self.last_view)

    @property
    def last_view(self) -> View:
        """The view that was published last."""
        return self._snapshot.view

    @property
    def last_cluster(self) -> Cluster | None:
        """The last successful reading of the DCS. Unlike `read`, this does not check the server's process."""
        return self._snapshot.cluster

    def read(self) -> AgentSnapshot:
        """Returns everything that is published now, with the newest WAL positions.

        A server whose process has ended since, or is about to, is reported as stopping, so that no client is sent there.
        """
        snapshot = self._snapshot
        view = snapshot.view
        server = self._present_server_state(view)
        if server is not view.server:
            view = replace(view, server=server)
        awaits_comparison = self.awaits_comparison(view)  # before the observations, which then have its result
        view_predates_promotion = self._promoted_at is not None and view.now <= self._promoted_at
        return replace(
            snapshot,
            view=view,
            lease=self._lease.read(),
            promise=self._promise.read(),
            leader_record=self._leader_record(),
            dcs_polled_at=self.dcs_polled_at,
            etcd_members=self.etcd_members,
            dcs=self.dcs,
            alerts=self.alerts,
            observations=self.observations,
            awaits_comparison=awaits_comparison,
            contact=self.contact,
            promoted=view_predates_promotion and (server.phase is Phase.STANDBY or server.is_read_only_subscriber),
        )

    def _present_server_state(self, view: View) -> ServerState:
        """Returns the view's server, with WAL positions that were read since, and as stopping if it no longer serves."""
        server = view.server
        positions, read_at = self._positions
        if positions is not None and read_at >= view.now:
            server = server.with_positions(positions)
        was_serving = server.phase in (Phase.PRIMARY, Phase.STANDBY)
        if was_serving and server.postmaster is not None and not self._is_still_serving(server.postmaster):
            return replace(server, phase=Phase.STOPPING)
        return server


def _has_running_primary(view: View) -> bool:
    """Whether a primary runs: this server or, according to the DCS, the leader's."""
    return view.server.phase is Phase.PRIMARY or (view.cluster is not None and is_leading(view.cluster.leader_member))


def _awaited_standbys(view: View, previous: frozenset[str]) -> frozenset[str]:
    """Returns `AgentSnapshot.awaited_standbys` after a cycle.

    A commit that waited for these standbys was never acknowledged, but is visible once its server runs as a standby.
    """
    server = view.server
    if server.phase is Phase.PRIMARY:
        return sync.parse_sync_names(server.sync_names).names if server.queried else previous
    if not previous or server.phase is not Phase.STANDBY:
        return previous
    follows_leader = server.replication_state == "streaming" or divergence.has_diverged(view) is False
    complete_senders = [sender for sender in server.senders if server.lsn and (sender.flush_lsn or 0) >= server.lsn]
    is_confirmed = any(sender.confirms_as(name) for sender in complete_senders for name in previous)
    return frozenset() if follows_leader or is_confirmed else previous


def _with_view(last: AgentSnapshot, view: View, **changes: Any) -> AgentSnapshot:
    """Returns the snapshot with a newer view and `changes`.

    If the view has no cluster, the last reading of the DCS stays.
    """
    if view.cluster is not None:
        changes |= {"cluster": view.cluster, "cluster_read_at": view.now, "cluster_read_wall": view.wall}
    return replace(last, view=view, **changes)
