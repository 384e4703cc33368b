"""The view is all that a decision may depend on. It is a frozen value, without any handle or callable.

A view is made once a cycle, out of readings; the rules see it and nothing else, so the same view always gives the same
decision.

The *lease* is the time for which the leader lock is certain to be this member's. The *fence* stops a primary shortly before
its lease ends. A *job* is long work beside the loop, such as a start or a clone. The *memory* is what earlier cycles left.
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
from pgctl.model.server.error_messages import ErrorMessage
from pgctl.model.server.server_config import LogicalResult
from pgctl.model.server.server_state import Phase, PredecessorState, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.model.stored.premises import Premises
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.units import Instant, Wall


@dataclass(frozen=True, slots=True)
class Lease:
    """This is what the agent knows of its lease on the leader lock. If it is `held`, it lasts until `deadline`."""

    held: bool = False
    deadline: Instant = Instant(0)
    margin: float | None = None
    """The fence stops the server this many seconds before `deadline`.

    The margin follows from the TTL that was granted, so that raising `ttl` does not make this lease look nearly over.
    """
    failsafe: bool = False
    """In failsafe mode, the lease rests on the members' promises not to take over.

    It is unknown whether the leader lock is still in the DCS.
    """
    session: Instant | None = None
    """In failsafe mode, the time until which the DCS last promised to keep this member's keys. None if it has no keys."""
    inherited: bool = False
    """In failsafe mode, this is still the previous agent's lease, and the members have yet to extend it."""

    def rests_on_promises(self, now: Instant) -> bool:
        """Returns whether this member is the leader in failsafe mode, and the members' promises still last."""
        return self.failsafe and self.seconds_left(now) > 0

    def seconds_left(self, now: Instant) -> float:
        """Returns the seconds left of the lease, or 0 if there is none."""
        return max(0.0, self.deadline - now) if self.held else 0.0


@dataclass(frozen=True, slots=True)
class JobState:
    """This is the state of the running job, or of the one that has ended since the last cycle."""

    job: Job
    started: Instant
    ended: bool = False
    ok: bool = False
    message: str = ""
    """This shows the progress while the job runs. Afterwards it says what the job did, or why it failed."""
    irrevocable: bool = False
    """The job is a promotion that has passed its point of no return."""
    writes_refused_at: Instant | None = None
    """When this stop or restart made the server refuse writes. It is None if the job has not done so."""
    ended_at: Instant | None = None
    lost: LostWal | None = None
    """This is the WAL that a promotion, a rewind or a reinitialization has given up."""
    state: State | None = None
    """The member key shows this state while the job runs, if the kind of job does not determine one."""
    poolers: str = ""
    """This says whether the connection poolers could be paused, so that their clients waited during the job."""
    disconnected: tuple[str, ...] = ()
    """Each text describes a client that the job has disconnected, because the client delayed it."""
    not_begun: bool = False
    """The job failed before it touched the data, because the source of the clone or rewind was unreachable or refused."""
    premises_changed: bool = False
    """The job was not begun, because the premises of its request no longer held at its point of no return."""
    withdrawn: bool = False
    """An operator has withdrawn the request in time, so the end of the job is not a failure."""
    still_starting: bool = False
    """The job failed only because the server that it started is not up yet."""
    upgrade: UpgradeProgress | None = None
    """The member key shows this progress, if the job is a part of a live upgrade."""
    missing: str | None = None
    """What the local subscriber of a major upgrade lacks, as the job that watches it has found; None until that is known."""
    taken: Owns | None = None
    """What the job has come to own while it ran. It is None if the job still owns what its kind declares."""
    progressed_at: Instant | None = field(default=None, compare=False)
    """When the job last reported progress."""

    @property
    def owns(self) -> Owns:
        return self.job.owns if self.taken is None else self.taken

    @property
    def achieved(self) -> bool:
        """Whether the job ended as intended. A restart that fell back to the former settings did not, though it is `ok`."""
        # A restart that went as planned has no message, or only the job's name.
        fell_back = isinstance(self.job, Restart) and self.message not in ("", self.job.name)
        return self.ok and not fell_back


@dataclass(frozen=True, slots=True)
class MemberRequest:
    """An operator's request to this member. A job of one of the kinds in `fulfilled_by` carries it out."""

    id: int
    by: str = field(default="", kw_only=True)
    premises: Premises | None = field(default=None, kw_only=True)
    fulfilled_by: ClassVar[tuple[type[Job], ...]]
    detaches: ClassVar[bool] = False
    """To fulfil this kind of request, the member stops following the leader, as for a point-in-time recovery."""
    replaces_data: ClassVar[bool] = False


@dataclass(frozen=True, slots=True)
class RestartRequest(MemberRequest):
    """An operator requests a restart. The request's conditions were checked when it came in."""

    timeout: float | None = None
    fulfilled_by = (Restart, Rewind)


@dataclass(frozen=True, slots=True)
class ReinitRequest(MemberRequest):
    """An operator requests that the data be replaced by a new clone."""

    force: bool = False
    """A running job may be cancelled for this request."""
    from_leader: bool = False
    """The leader is cloned, even if another member has the tag `clonefrom`."""
    loss_accepted: bool = False
    """The operator accepts the loss of commits that only this member has."""
    keep_data: bool = False
    """The old data are kept until the clone works."""
    fulfilled_by = (Rebuild, Clone)
    replaces_data = True


@dataclass(frozen=True, slots=True)
class RequestedStop:
    """An operator has asked for a stop of the server in maintenance mode, which no job carries out."""

    by: str
    writes_refused_at: Instant | None = None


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
    """A new cluster gets this document as its `/config`. If it is None, this member never bootstraps a cluster."""
    database: str = "postgres"
    scheduled_restart: ScheduledRestart | None = None
    watchdog_error: str = ""
    """This says why a required watchdog does not work, or would not work if this member were the leader."""
    port: int = 0
    """This is the configured port, which the server uses from its next start."""
    two_passwords: bool = False
    """The replication password is being changed, so the upstream may expect either the previous or the new one."""
    scope: str = ""
    warnings: tuple[str, ...] = ()
    """Each warning names something that this host's configuration lacks, although it works."""
    memory: int = 0
    """The host has this many bytes of memory. It is 0 if that is unknown."""
    dcs: str = ""
    """This names the kind of DCS that the member uses."""
    unit: str = ""
    """The systemd unit that runs this agent, if that is not pgctl-agent."""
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
        """Whether the member needs no slots for a promotion. A drained one keeps them, to be a candidate after the drain."""
        return (self.tags_before_drain or self.tags).nofailover

    def with_drain(self, cluster: Cluster | None) -> "MemberConfig":
        """Returns this configuration with the tags of a drained member, if `cluster` says that the member is drained."""
        if cluster is None or not cluster.is_drained(self.name):
            return self
        return replace(self, tags=self.tags.drained(), tags_before_drain=self.tags)

    def with_port(self, port: int | None) -> "MemberConfig":
        """Returns this configuration with the port on which the server still listens, if the configured one differs."""
        if port in (None, self.port):
            return self
        return replace(self, conn_url=self.conn_url.replace(f":{self.port}/", f":{port}/"))

    def with_recovery_tags(self, restored_to: str) -> "MemberConfig":
        """Returns this configuration with tags that keep other members away, if the data is at a recovery target."""
        return replace(self, tags=self.tags.excluded()) if restored_to else self


@dataclass(frozen=True, slots=True)
class View:
    """This is all that one cycle knows. If the DCS could not be read, `cluster` is None and `dcs_problem` says why."""

    now: Instant
    """The time of this cycle by the monotonic clock, with which all durations are measured."""
    wall: Wall
    """The same moment by the wall clock, in seconds since 1970."""
    host: MemberConfig
    server: ServerState = ServerState(Phase.HUNG)
    cluster: Cluster | None = None
    dcs_problem: str = ""
    peers: tuple[PeerStatus, ...] | None = None
    """The answers of the other members. It is None if this cycle has not asked them."""
    peers_read_at: Instant | None = None
    """When the wait for those answers ended. If a member did not answer, that is long after `now`."""
    upstream_history: TimelineHistory | None = None
    """The timeline history of the server that this standby is to follow. It is None if it was not read, or could not be."""
    upstream_history_read: bool = False
    """This cycle has tried to read that history."""
    predecessor: PredecessorState | None = None
    """The state of the last leader's server, if that was read (`succession`)."""
    missing_wal: str = ""
    """The WAL segment that this standby waits for, if it no longer exists anywhere."""
    may_join_sync: bool = False
    """The leader may already use this standby as a synchronous one, although the DCS's key `/sync` does not list it yet."""
    activity: str | None = None
    """The clients' work that a stop of this primary would interrupt, in words. It is empty if none, and None if unknown."""
    job: JobState | None = None
    """The job that is running, or that has ended since the last cycle."""
    lease: Lease = Lease()
    is_renewal_failing: bool = False
    """The last attempt to renew the lease got no answer, or an error."""
    missed_deadline: Instant | None = None
    """A lease that would have ended at this time was not extended before the fence began to stop the server."""
    member_request: MemberRequest | None = None
    """An operator's pending request to this member, such as a restart."""
    requested_stop: RequestedStop | None = None
    """It is set from the beginning of that stop until a cycle has seen the server down."""
    promise: Promise | None = None
    """This member's promise not to take over, made to a leader that cannot reach the DCS (failsafe mode)."""
    leader_record: LeaderRecord | None = None
    """What this member keeps on its disk about the last leader (`outage.resumption`)."""
    failsafe_answers: FailsafeAnswers | None = None
    """The members gave these answers to this leader, which cannot reach the DCS."""
    logical: LogicalResult | None = None
    """The results so far of the task that maintains logical slots."""
    ended_requests: tuple[Event, ...] = ()
    """The agent has cancelled, replaced or dropped these requests since the last cycle."""
    crashes: tuple[ErrorMessage, ...] = ()
    """What the server has logged about its recent crashes."""
    forgotten: frozenset[str] = frozenset()
    """An operator has asked this leader to forget these members, so it retains nothing for them."""
    silent: frozenset[str] = frozenset()
    """The members whose whole host seems to be lost, because it answers no network probe (`sync.host_loss`)."""
    unreported: frozenset[str] = frozenset()
    """On Kubernetes, where no key expires: the members that the leader has not seen use the DCS for a `ttl`."""
    without_agent: frozenset[str] = frozenset()
    """The last probes that these members' hosts have answered found no agent there, or one that had only just started."""
    hazard: str = ""
    """The `hazards.Hazard` that the agent has found on this member, or empty if there is none."""
    lost_promotion: str = ""
    """A DCS that was set back to an older state may not know of the last promotion. This names the promoted member then.

    `replication.outdated_dcs` has already corrected `cluster` for that promotion.
    """
    contact: Contact = Contact()
    """What the agent has last heard from the other cluster of a pair."""
    memory: Memory = Memory()

    @property
    def me(self) -> MemberName:
        return self.host.name

    @property
    def scope(self) -> str:
        """The name of the cluster, which is known even if the DCS has never been read."""
        return self.host.scope if self.last_read is None else self.last_read.scope

    @property
    def last_read(self) -> Cluster | None:
        """The latest reading of the DCS, however old it is. It is None if this agent has never read the DCS."""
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
        """Whether a running job owns the server, so that the rules must leave the server alone."""
        return self.running is not None and self.running.owns is not Owns.NOTHING

    @property
    def settings(self) -> Settings:
        """The settings in the DCS, or the last known ones while it cannot be read."""
        return self.cluster.settings if self.cluster else self.memory.settings

    @property
    def margin(self) -> float:
        """The fence's margin for the present lease. If the lease has none, it follows from the settings."""
        return self.settings.margin if self.lease.margin is None else self.lease.margin

    def peer(self, name: str | None) -> PeerStatus | None:
        """Returns that member's answer, or None if this cycle has not asked it."""
        return next((peer for peer in self.peers or () if peer.name == name), None)

    def recall(self, kind: type[Part]) -> Part:
        """Returns the part of the memory that has the type `kind`, or its defaults if nothing is remembered."""
        return self.memory.of(kind)

    def began(self, at: Instant | None) -> Instant:
        """Returns since when a condition has held. `at` is its remembered beginning, or None if it begins in this cycle."""
        return self.now if at is None else at

    def since(self, at: Instant | None) -> float:
        """Returns the seconds that have passed since `at`, or 0 if that is None."""
        return 0.0 if at is None else self.now - at


@dataclass(frozen=True, slots=True)
class ReadView(View):
    """This is the view of a cycle that has read the DCS. It exists only for type checks, and `was_read` recognizes it."""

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
    `wake_on_members` a change of any member key wakes it too, and otherwise only that of a member in `wake_on_keys_of`.
    """

    rule: str
    sentence: str
    reason: str
    effects: tuple[Request[Answer], ...]
    memory: Memory
    wake_at: Instant
    facts: tuple[str, ...] = ()
    passed_over: tuple[tuple[str, str], ...] = ()
    """These rules were tried first. Each pair has a rule's id, and the name of the fact that did not hold."""
    wake_on_members: bool = False
    wake_on_keys_of: frozenset[str] = frozenset()
    alarm: bool = False
    """The reason is logged as a warning."""
    watch_server: bool = False
    """The server is probed every second until `wake_at`, and a change starts a cycle (`reconcile.is_server_unchanged`)."""


class ShowView(Request[None]):
    """Publishes a view to the REST API before it is decided on, so that members that ask meanwhile get fresh positions."""

    view: View
