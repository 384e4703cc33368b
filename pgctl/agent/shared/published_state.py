"""What this agent knows and last decided, for the REST API's thread to read.

Each part is one reference that is replaced as a whole. So readers never lock, never see half of a change, and get only
immutable values.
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
from pgctl.ha.types.view import Decision, Lease, MemberConfig, View
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServers
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.partner import Contact
from pgctl.model.server.error_messages import ErrorMessage
from pgctl.model.server.observations import Lag
from pgctl.model.server.server_state import Phase, Positions, Postmaster, ServerState
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import Promise
from pgctl.model.stored.membership import is_leading
from pgctl.primitives.units import Instant, Wall

_MOST_AWAITING = 1000
"""Bounds the memory while a loop hangs. The oldest callers have given up by then."""


@dataclass(frozen=True, slots=True)
class AgentSnapshot:
    """The published state at one moment. Before the first cycle `view` is a blank one and `decision` is None.

    The server in `view` was probed when the view began; only its positions may be newer. `cluster` is the last successful
    read of the DCS, which may be older than the view; `cluster_read_at` and `cluster_read_wall` give its time. `decision`
    was made on `decided_view`, and that cycle ended at `cycle_done_at`. Its rule has held since `rule_since`. `lag` returns
    a standby's recent lag, oldest first, and `leader_position_at` how far the leader was at an earlier moment. `writable_at`
    is the last cycle that found a working primary. `etcd_members` are known if etcd runs on the cluster's own hosts.
    `promoted` says that this agent has promoted the standby in `view` since.
    """

    scope: str
    view: View
    decision: Decision | None = None
    decided_view: View | None = None
    cycle_done_at: Instant = Instant(0)
    rule_since: Instant = Instant(0)
    cluster: Cluster | None = None
    cluster_read_at: Instant | None = None
    cluster_read_wall: Wall | None = None
    lease: Lease = Lease()
    promise: Promise | None = None
    lag: Callable[[Instant], tuple[Lag, ...]] = lambda now: ()
    leader_position_at: Callable[[Instant], int] = lambda moment: 0
    writable_at: Instant | None = None
    etcd_members: tuple[EtcdStatus, ...] = ()
    dcs_polled_at: Instant = Instant(0)
    dcs: DcsServers = NOT_REPLICATED
    alerts: Mapping[str, object] | None = None
    observations: MemberReport = MemberReport()
    contact: Contact = Contact()
    promoted: bool = False
    tasks: Callable[[], tuple[TaskState, ...]] = lambda: ()
    failures: Callable[[], tuple[ErrorMessage, ...]] = lambda: ()


class PublishedState:
    """The loop sets view and decision, tasks set what they find, the REST server sets positions, and a job
    notes its promotion.

    Lease and promise are read from their sources, so they are newer than any view.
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
    ) -> None:
        """Starts with a blank view. `serves` tells whether a postmaster still accepts clients."""
        self._lag = LagRecord()
        self._serves = serves
        self._tasks = tasks
        blank = View(now, wall, host, ServerState(Phase.DOWN))
        self._snapshot = AgentSnapshot(
            scope,
            blank,
            cycle_done_at=now,
            rule_since=now,
            lag=self._lag.read,
            tasks=tasks.states,
            failures=tasks.failures.published,
            leader_position_at=self._lag.leader_position_at,
        )
        self._lease = lease
        self._promise = promise
        self._positions: tuple[Positions | None, Instant] = (None, now)
        self._promoted_at: Instant | None = None
        self.edition = object()
        """It is replaced whenever a view or a promotion is published."""
        self._awaiting: deque[Callable[[object], None]] = deque(maxlen=_MOST_AWAITING)
        self.etcd_members: tuple[EtcdStatus, ...] = ()
        """The voting members of etcd, and whether each answered at `dcs_polled_at`."""
        self.dcs_polled_at = now
        self.has_own_etcd = False
        self.dcs = NOT_REPLICATED
        """The servers of any other DCS, as they were at `dcs_polled_at`."""
        self.renew_dcs_poll: Callable[[], None] = lambda: None
        """Polls the servers of the DCS for somebody who asks, unless that has just been done."""
        self.alerts: Mapping[str, object] | None = None
        """Which alerts have been sent, for the other members. None while alerts are off."""
        self.contact = Contact()
        """What has been heard of the other cluster of a pair."""
        self.collected = Observations()
        self.renew_observations: Callable[[], None] = lambda: None
        """Queries the server for `observations`, unless that has just been done."""
        self.repeat_trials: Callable[[bool], None] = lambda is_routine: None
        """Tries again what a change of primary needs, unless that has just been done. With True, in only a few databases."""

    def set_view(self, view: View) -> None:
        """Publishes a view that is not yet decided on, so that members who ask meanwhile get fresh positions."""
        self._snapshot = _with_view(self._snapshot, view)
        self._announce()
        self._tasks.follow(view)

    def note_promotion(self, now: Instant) -> None:
        """Publishes that the server has just left recovery. A cycle shows that later, as it reads the DCS first."""
        self._promoted_at = now
        self._announce()

    def after_edition(self, edition: object, deliver: Callable[[object], None]) -> None:
        """Calls `deliver`, in any thread, with the present edition once that is a later one than this."""
        self._awaiting.append(deliver)
        if self.edition is not edition:
            self._notify()

    def _announce(self) -> None:
        self.edition = object()
        self._notify()

    def _notify(self) -> None:
        with suppress(IndexError):  # another thread has taken the last one
            for _ in range(len(self._awaiting)):
                self._awaiting.popleft()(self.edition)

    def set_decision(self, view: View, decision: Decision, now: Instant | None = None) -> None:
        """Publishes a finished cycle, which ended `now`, or else at the view's own instant."""
        self._lag.note(view)
        last = self._snapshot
        same = last.decision is not None and last.decision.rule == decision.rule
        self._snapshot = _with_view(
            last,
            view,
            decision=decision,
            decided_view=view,
            cycle_done_at=view.now if now is None else now,
            rule_since=last.rule_since if same else view.now,
            writable_at=view.now if _takes_writes(view) else last.writable_at,
        )
        self._tasks.follow(view)

    def set_positions(self, positions: Positions, at: Instant) -> None:
        """Publishes the WAL positions that the server reported `at` that instant."""
        self._positions = positions, at

    @property
    def positions_at(self) -> Instant:
        """When the published WAL positions were read."""
        view, (positions, read_at) = self.last_view, self._positions
        return max(view.now, read_at) if positions is not None and view.server.is_source_of(positions) else view.now

    @property
    def observations(self) -> MemberReport:
        """The fields of the report that the collectors fill."""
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
        """Everything that is published now.

        A server whose process has ended since, or is about to, is reported as stopping, so that no client is sent there.
        """
        snapshot, (positions, read_at) = self._snapshot, self._positions
        view = snapshot.view
        server = view.server.with_positions(positions) if positions is not None and read_at >= view.now else view.server
        up = server.postmaster if server.phase in (Phase.PRIMARY, Phase.STANDBY) else None
        if up is not None and not self._serves(up):
            server = replace(server, phase=Phase.STOPPING)
        if server is not view.server:
            view = replace(view, server=server)
        view_is_older = self._promoted_at is not None and view.now <= self._promoted_at
        return replace(
            snapshot,
            view=view,
            lease=self._lease.read(),
            promise=self._promise.read(),
            dcs_polled_at=self.dcs_polled_at,
            etcd_members=self.etcd_members,
            dcs=self.dcs,
            alerts=self.alerts,
            observations=self.observations,
            contact=self.contact,
            promoted=view_is_older and server.phase is Phase.STANDBY,
        )


def _takes_writes(view: View) -> bool:
    """Whether a primary runs: this server or, according to the DCS, the leader's."""
    return view.server.phase is Phase.PRIMARY or (view.cluster is not None and is_leading(view.cluster.leader_member))


def _with_view(last: AgentSnapshot, view: View, **changes: Any) -> AgentSnapshot:
    """The snapshot with a newer view and `changes`. A view without the DCS keeps the last reading."""
    if view.cluster is not None:
        changes |= {"cluster": view.cluster, "cluster_read_at": view.now, "cluster_read_wall": view.wall}
    return replace(last, view=view, **changes)
