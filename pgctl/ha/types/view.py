"""The view is all that a decision may depend on. It is a frozen value, without any handle or callable.

A view is made once a cycle, out of readings; the rules see it and nothing else, so the same view always gives the same
decision.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar, TypeGuard, cast

from pgctl.ha.types.effects import Answer, FailsafeAnswers, Request
from pgctl.ha.types.jobs import Clone, Job, Owns, Rebuild, Restart, Rewind
from pgctl.ha.types.memory import Memory, Part
from pgctl.model.event_history.events import Event, LostWal
from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.model.members.member import MemberName, ScheduledRestart, State, Tags
from pgctl.model.reports.partner import Contact
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import LogicalResult
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import Promise
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.units import Instant, Wall


@dataclass(frozen=True, slots=True)
class Lease:
    """This agent's lease on the leader key, as far as it knows: if `held`, it lasts until `deadline`."""

    held: bool = False
    deadline: Instant = Instant(0)
    margin: float | None = None
    """The fence's margin, by the TTL that was granted: a TTL just raised must not make this lease look nearly out."""
    failsafe: bool = False
    """It rests on the members' promises; whether the key in the DCS is still there is not known."""
    session: Instant | None = None
    """With `failsafe`: until when the DCS keeps this member's keys, by its last answer; None: it does not know them."""

    def left(self, now: Instant) -> float:
        """Returns the seconds left of the lease, or 0 if there is none."""
        return max(0.0, self.deadline - now) if self.held else 0.0


@dataclass(frozen=True, slots=True)
class JobState:
    """The job under way, or the one that ended since the last cycle."""

    job: Job
    started: Instant
    ended: bool = False
    ok: bool = False
    message: str = ""
    """Progress while it runs; why it failed, or what it did, when it ended."""
    irrevocable: bool = False
    """A promotion past its point of no return."""
    cut_off: Instant | None = None
    """When a stop or restart made the server refuse writes."""
    ended_at: Instant | None = None
    lost: LostWal | None = None
    """What a promotion, a rewind or a reinitialization gave up."""
    state: State | None = None
    """What the member key says while it runs, where the kind of job does not determine it."""
    poolers: str = ""
    """What became of the poolers whose clients were to wait for this job, in words."""
    disconnected: tuple[str, ...] = ()
    """The clients that it has disconnected because they held it up, in words."""
    not_begun: bool = False
    """It failed before it touched the data: the server to clone or to rewind from did not answer, or refused."""
    withdrawn: bool = False
    """An operator has withdrawn its request in time, so its end is no failure."""
    still_starting: bool = False
    """It failed only because the server that it started is not up yet."""
    upgrade: UpgradeProgress | None = None
    """What the member key says of its progress, if it is a part of a live upgrade."""
    taken: Owns | None = None
    """What it owns by now, if that has changed since it began."""
    progressed_at: Instant | None = field(default=None, compare=False)

    @property
    def owns(self) -> Owns:
        return self.job.owns if self.taken is None else self.taken

    @property
    def achieved(self) -> bool:
        """Whether it ended as intended. A restart that fell back to the former settings is `ok`, since the server runs."""
        fell_back = isinstance(self.job, Restart) and self.message not in ("", self.job.name)
        return self.ok and not fell_back


@dataclass(frozen=True, slots=True)
class MemberRequest:
    """An operator's request to this member. A job of one of the kinds in `fulfilled_by` carries it out."""

    id: int
    by: str = field(default="", kw_only=True)
    fulfilled_by: ClassVar[tuple[type[Job], ...]]
    detaches: ClassVar[bool] = False
    """Whether the member leaves the cluster for it."""


@dataclass(frozen=True, slots=True)
class RestartRequest(MemberRequest):
    """An operator requests a restart. The request's conditions were checked when it came in."""

    timeout: float | None = None
    fulfilled_by = (Restart, Rewind)


@dataclass(frozen=True, slots=True)
class ReinitRequest(MemberRequest):
    """An operator requests that the data be replaced by a new clone."""

    force: bool = False
    from_leader: bool = False
    loss_accepted: bool = False
    keep_data: bool = False
    fulfilled_by = (Rebuild, Clone)


@dataclass(frozen=True, slots=True)
class MemberConfig:
    """The configuration of this host, as far as a decision needs it."""

    name: MemberName
    conn_url: str
    api_url: str
    version: str
    tags: Tags = Tags()
    proxy_url: str | None = None
    bootstrap: Mapping[str, object] | None = None
    """The document for `/config` of a new cluster; None: this member never bootstraps one."""
    database: str = "postgres"
    scheduled_restart: ScheduledRestart | None = None
    watchdog_error: str = ""
    """Why a watchdog that is required does not guard, or could not if this member were the leader."""
    port: int = 0
    """The configured port, which the server uses from its next start."""
    two_passwords: bool = False
    """Whether its upstream may want another password for replication than the last time."""
    warnings: tuple[str, ...] = ()
    """What this host's configuration lacks, though it works."""
    memory: int = 0
    """Bytes; 0 if unknown."""
    dcs: str = ""
    """The kind of its DCS."""
    unit: str = ""
    """See `Member.unit`."""
    registers_service: bool = False
    """Clients find the members through Consul's catalog."""
    site: str | None = None
    tags_before_drain: Tags | None = None
    """While the member is drained, these are the tags that it would have otherwise."""

    @property
    def is_drained(self) -> bool:
        return self.tags_before_drain is not None

    @property
    def never_leads(self) -> bool:
        """Whether it needs no slots for a promotion. A drained member keeps them, to be a candidate when the drain ends."""
        return (self.tags_before_drain or self.tags).nofailover

    def with_drain(self, cluster: Cluster | None) -> "MemberConfig":
        """Returns the host with the tags of a drained member, if it is one in that reading."""
        if cluster is None or not cluster.is_drained(self.name):
            return self
        return replace(self, tags=self.tags.drained(), tags_before_drain=self.tags)

    def with_port(self, port: int | None) -> "MemberConfig":
        """Returns the host with the port on which its running server still listens, if another one is configured by now."""
        if port in (None, self.port):
            return self
        return replace(self, conn_url=self.conn_url.replace(f":{self.port}/", f":{port}/"))

    def with_recovery_tags(self, restored_to: str) -> "MemberConfig":
        """Returns the host with tags that keep other members away, if its data is at a recovery target."""
        return replace(self, tags=self.tags.excluded()) if restored_to else self


@dataclass(frozen=True, slots=True)
class View:
    """All that one cycle knows. `cluster` is None if the DCS could not be read; `dcs_problem` says why."""

    now: Instant
    wall: Wall
    host: MemberConfig
    server: ServerState = ServerState(Phase.HUNG)
    cluster: Cluster | None = None
    dcs_problem: str = ""
    peers: tuple[PeerStatus, ...] | None = None
    upstream_history: TimelineHistory | None = None
    upstream_history_read: bool = False
    missing_wal: str = ""
    """A segment that this standby waits for, and that no longer exists anywhere."""
    may_join_sync: bool = False
    """The leader's commits wait for this standby, or may do so, although `/sync` does not list it yet."""
    activity: str | None = None
    """What a stop of this primary would interrupt; empty: nothing; None: unknown."""
    job: JobState | None = None
    lease: Lease = Lease()
    member_request: MemberRequest | None = None
    promise: Promise | None = None
    """What this member has promised a leader without the DCS."""
    failsafe_answers: FailsafeAnswers | None = None
    """What the members answered this leader, which cannot reach the DCS."""
    logical: LogicalResult | None = None
    """What the work on logical slots has found so far."""
    ended_requests: tuple[Event, ...] = ()
    """The requests that this agent has cancelled, replaced or dropped since the last cycle."""
    forgotten: frozenset[str] = frozenset()
    """Members that an operator has asked this leader to forget: it keeps nothing for them."""
    silent: frozenset[str] = frozenset()
    """Members whose hosts answer no probe: see `sync.host_loss`."""
    hazard: str = ""
    """The `hazards.Hazard` that the agent has found for this member."""
    lost_promotion: str = ""
    """The member whose promotion the DCS has lost. `cluster` is corrected for that: `replication.outdated_dcs`."""
    contact: Contact = Contact()
    """What this agent has heard of the other cluster of a pair."""
    memory: Memory = Memory()

    @property
    def me(self) -> MemberName:
        return self.host.name

    @property
    def last_read(self) -> Cluster | None:
        """The latest reading of the DCS, however old; None if this agent has had none."""
        return self.cluster or self.memory.cluster

    @property
    def leads(self) -> bool:
        """Whether the leader key is known to name this member. Without the DCS only `lease` tells who leads."""
        return self.cluster is not None and self.cluster.leader_name == self.me

    @property
    def another_leads(self) -> bool:
        """Whether the leader key is known to name another member."""
        return self.cluster is not None and self.cluster.leader_name not in (None, self.me)

    @property
    def follows(self) -> bool:
        """Whether the server here streams, and another member is the leader."""
        return self.another_leads and self.server.replication_state == "streaming"

    @property
    def running(self) -> JobState | None:
        """The job that is under way."""
        return self.job if self.job is not None and not self.job.ended else None

    @property
    def ended(self) -> JobState | None:
        """The job that has ended since the last cycle. Only this cycle sees it."""
        return self.job if self.job is not None and self.job.ended else None

    @property
    def busy(self) -> bool:
        """Whether a job has the server to itself."""
        return self.running is not None and self.running.owns is not Owns.NOTHING

    @property
    def settings(self) -> Settings:
        """The settings in the DCS, or the last known ones while it cannot be read."""
        return self.cluster.settings if self.cluster else self.memory.settings

    @property
    def margin(self) -> float:
        """The present lease's, or what the settings give."""
        return self.settings.margin if self.lease.margin is None else self.lease.margin

    def recall(self, kind: type[Part]) -> Part:
        """Returns what is remembered of that subject."""
        return self.memory.of(kind)

    def began(self, at: Instant | None) -> Instant:
        """Returns when a condition began that holds now. That is `at` if it held before, and otherwise now."""
        return self.now if at is None else at

    def since(self, at: Instant | None) -> float:
        """Returns the seconds that have passed since `at`, or 0 if that is None."""
        return 0.0 if at is None else self.now - at


@dataclass(frozen=True, slots=True)
class ReadView(View):
    """A view of a cycle that has read the DCS. Only a type: `was_read` tells such a view from the others."""

    cluster: Cluster = field(kw_only=True)


def was_read(view: View) -> TypeGuard[ReadView]:
    """Returns whether this cycle has read the DCS."""
    return view.cluster is not None


def with_reading(view: View, cluster: Cluster) -> ReadView:
    return cast("ReadView", replace(view, cluster=cluster))


def as_last_read(view: View) -> ReadView | None:
    """Returns the view with the latest reading of the DCS, or None. Use it only where an outdated reading is safe."""
    if was_read(view):
        return view
    return None if view.memory.cluster is None else with_reading(view, view.memory.cluster)


@dataclass(frozen=True, slots=True)
class Decision:
    """The rule that held, its reason for this view, the effects in order, the next memory, and when to wake.

    `facts` are the names of the facts that held, for `explain`. `wake_at` is the latest instant of the next cycle; with
    `wake_on_members` a change of any member key wakes it too.
    """

    rule: str
    sentence: str
    reason: str
    effects: tuple[Request[Answer], ...]
    memory: Memory
    wake_at: Instant
    facts: tuple[str, ...] = ()
    passed_over: tuple[tuple[str, str], ...] = ()
    """Rules tried before: (id, the fact that did not hold)."""
    wake_on_members: bool = False
    alarm: bool = False
    watch_server: bool = False
    """Until `wake_at` the server is probed every second, and what is new there wakes too (`reconcile.unchanged`)."""


class ShowView(Request[None]):
    """Publishes a view to the REST API before it is decided on, so that members that ask meanwhile get fresh positions."""

    view: View
