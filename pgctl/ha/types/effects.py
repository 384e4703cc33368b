"""A cycle asks for all I/O with the requests in this module. Each is a value, and is typed by its answer.

A *reading* brings something into the view. An *effect* changes something. Each effect may be repeated, and stopping after
any of them is safe. An effect on the DCS carries the revision that the view had. Its `Answer` is applied, rejected or
unknown. A rejected or unknown effect ends the cycle, and the next reading shows what has happened.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Generic, TypeVar, dataclass_transform

from pgctl.ha.types.jobs import Job, Owns
from pgctl.model.event_history.events import EventHistory
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_config import LogicalPlan, ServerConfig, SlotPlan, Upstream
from pgctl.model.server.server_state import Postmaster, PredecessorState, ServerState
from pgctl.model.stored.cluster import Cluster, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Offer, Ping, Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, TimelineClaim
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.units import Instant

A = TypeVar("A")


class EffectOutcome(StrEnum):
    APPLIED = "applied"
    REJECTED = "rejected"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Answer:
    """This says what became of an effect. `reason` is for people, and `revision` is the new revision of a written key."""

    outcome: EffectOutcome = EffectOutcome.APPLIED
    reason: str = ""
    revision: Revision = field(default=Revision(0), compare=False)
    may_arrive_later: bool = field(default=True, compare=False)
    """This matters for an unknown outcome. It is false if the DCS has failed the write, and so will never apply it."""


APPLIED = Answer()


@dataclass_transform(frozen_default=True)
class Request(Generic[A]):
    """This is the base of all requests. `A` is the type of the answer. Each request is a frozen dataclass."""

    def __init_subclass__(cls) -> None:
        dataclass(frozen=True)(cls)


# --- readings -------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Unreadable:
    """The DCS could not be read."""

    reason: str


class ReadCluster(Request[Cluster | Unreadable]):
    """Reads all of the cluster's keys in the DCS, at one instant."""

    hurried: bool = False
    """The reading gets little time, because clients wait for this cycle and the DCS is not expected to answer."""


class TryWrite(Request[str | None]):
    """Tries a write to the DCS that changes no key. The answer says why it failed, or is None."""


class ReadServer(Request[ServerState]):
    """Probes the local server once."""


class ReadJobOwnership(Request[Owns]):
    """Reads whether the latest job has come to own the server or its data."""


class ReadLeaseDeadline(Request[Instant]):
    """Reads when this member's lease on the leader key ends. The answer is 0 if it holds none."""


class ReadPromise(Request[Promise | None]):
    """Reads this member's promise to a leader in failsafe mode, with the positions of the slots that came with it."""


class ReadLeaderLease(Request[Instant | None]):
    """Reads the earliest time at which another leader's lease can end. The answer is None if the DCS does not say."""


class ReadClock(Request[Instant]):
    """Reads the time, which may be much later than `View.now` after a slow reading."""


class AskPeers(Request[tuple[PeerStatus, ...]]):
    """Asks members for their status, all at once. `members` has their names and API URLs, in the order of the answers.

    Members in `optional` have only `grace` seconds once all others have answered, so that a dead leader causes little delay.
    With `current` each member queries its server, because the positions of its last cycle are too old. Members in `silent`
    are not asked, and count as unreachable. So do those that have not answered when `are_enough` holds for the statuses.
    The members in `first` are likely to be enough, so they get a head start, which may spare the others the question.
    """

    members: tuple[tuple[str, str], ...]
    optional: frozenset[str] = frozenset()
    current: bool = False
    silent: frozenset[str] = frozenset()
    grace: float = 0.0
    are_enough: Callable[[tuple[PeerStatus, ...]], bool] | None = field(default=None, compare=False)
    first: frozenset[str] = frozenset()


class FindMissingWal(Request[str]):
    """Finds the WAL segment that this standby waits for, and that neither the leader nor an archive has.

    The answer is empty if there is none.
    """

    leader: Upstream
    lsn: Lsn
    """This is the standby's WAL position. It is 0 if that is unknown, because the standby is starting."""


class ReadLeaderSyncNames(Request[str | None]):
    """Reads synchronous_standby_names on the leader's server. The answer is None if that server does not answer."""

    leader: Upstream


class ReadPredecessor(Request[PredecessorState | None]):
    """Reads the state of the last leader's server. The answer is None if nothing shows it, or it is another cluster's."""

    server: Upstream | None
    """If its address is unknown, the server is asked that this standby streams from."""
    identifier: str
    wal_end: Lsn | None
    """The WAL here ends there. It is None if the last leader may have written more."""


class ReadActivity(Request[str]):
    """Describes a backup or long transaction that a stop of this primary would interrupt. It is empty if none runs."""


class ReadUpstreamHistory(Request[TimelineHistory | None]):
    """Reads the timeline history of the server that this one is to follow. The answer is None if it cannot be asked."""

    upstream: Upstream
    replayed: Lsn | None = None
    """The local standby has replayed WAL up to here. This is given if it receives no WAL."""


@dataclass(frozen=True, slots=True)
class FailsafeAnswers:
    """These are the members' answers to a leader in failsafe mode, which asked all of them at the time `sent`.

    `accepted` has the name and WAL position of each member that has promised. `refused` has the name and reason of each
    other member, including those that were unreachable.
    """

    sent: Instant
    accepted: tuple[tuple[str, Lsn | None], ...] = ()
    refused: tuple[tuple[str, str], ...] = ()
    offers: tuple[Offer, ...] = ()
    states: Mapping[str, str] = field(default_factory=dict)
    """The state in the leader record of each member that has promised, and has a record."""


class AskMembers(Request[FailsafeAnswers]):
    """Asks all members at once to let this one stay the leader for a TTL. An answer that comes too late does not count."""

    members: tuple[tuple[str, str], ...]
    ping: Ping
    vouching_for: Mapping[str, str] = field(default_factory=dict)
    """The promise of a member that is named here counts only if its leader record has that state."""


# --- effects on the DCS ------------------------------------------------------------------------------------------------


class HoldLease(Request[Answer]):
    """Creates the leader key on this member's lease, if it is absent and the keys in `guard` still have those revisions.

    It also arms the fence, unless `arm` is False, as for a standby leader, whose server accepts no writes. If the server is
    `writable` already, the fence is armed first, because an agent that is stopped before the answer could not arm it.
    """

    guard: Mapping[str, Revision] = field(default_factory=dict)
    arm: bool = True
    writable: bool = False


class ReclaimLease(Request[Answer]):
    """Moves a leader key that names this member to its present lease, as after a restart of the agent.

    `arm` and `writable` mean the same as for `HoldLease`.
    """

    revision: Revision
    arm: bool = True
    writable: bool = False


class RenewLease(Request[Answer]):
    """Extends the lease. Only the thread that renews the lease asks for this."""

    ttl: float


class ReleaseLease(Request[Answer]):
    """Deletes the leader key, if it still has `revision`. A callback that runs is first given a moment to end."""

    revision: Revision


class DeposeLeader(Request[Answer]):
    """Deletes another member's leader key, if it still has `revision` (`sync.host_loss`)."""

    revision: Revision


class WriteStatus(Request[Answer]):
    status: Status


class WriteSync(Request[Answer]):
    sync: SyncState
    revision: Revision


class WriteHistory(Request[Answer]):
    """Brings `/history` up to `timeline` from the server's own history file; `limit` 0 keeps all lines."""

    timeline: int
    stored: History
    limit: int = 0


class WriteInitialize(Request[Answer]):
    """Writes `/initialize`: the cluster's system identifier, or an empty text while a member creates the cluster."""

    value: str
    revision: Revision


class DeleteInitialize(Request[Answer]):
    revision: Revision


class WriteConfig(Request[Answer]):
    """Writes the cluster's settings to `/config` in the DCS."""

    document: Mapping[str, object]
    revision: Revision


class WriteFailsafe(Request[Answer]):
    """Writes `/failsafe`, with the name and API URL of each member that a leader without the DCS must ask."""

    members: Mapping[str, str]
    revision: Revision


class RequestSwitchover(Request[Answer]):
    """Writes `/failover`, as an operator's request does."""

    request: FailoverRequest
    revision: Revision


class CloseFailoverRequest(Request[Answer]):
    """Clears `/failover`. `reason` says why the request cannot be fulfilled, and is empty if it was."""

    request: FailoverRequest
    revision: Revision
    reason: str = ""


class PublishMember(Request[Answer]):
    """Writes this member's key, on its lease."""

    member: Member
    corrects: Revision | None = None
    """While writes fail, this revision of the key is replaced, and no later one. The cycle waits only briefly for that."""


class WriteEventHistory(Request[Answer]):
    """Writes the event history. The answer is always "applied", so that a failure here blocks no other effect.

    If the write is lost, the next cycle repeats it.
    """

    event_history: EventHistory
    revision: Revision


class ClaimTimeline(Request[Answer]):
    """Claims the number of the timeline that a promotion is about to open (`actions.timeline_claim`)."""

    claim: TimelineClaim
    revision: Revision


class WriteUpgrade(Request[Answer]):
    """Writes the plan of a major upgrade, with its next step or with the reason why it is given up."""

    plan: UpgradePlan
    revision: Revision


# --- effects on the server ------------------------------------------------------------------------------------------


class WriteConf(Request[Answer]):
    """Writes the configuration files of the local server."""

    conf: ServerConfig


class NudgeStandbys(Request[Answer]):
    """Writes a little WAL, because PostgreSQL checks waiting commits again only when a standby answers."""


class RequestCheckpoint(Request[Answer]):
    """Asks the primary for its first checkpoint on this timeline, and does not wait for it."""

    timeline: int | None


class EndReplayBlockers(Request[Answer]):
    """Ends the sessions that this standby's replay waits for."""


class SetSlots(Request[Answer]):
    plan: SlotPlan


class KeepLogicalSlots(Request[Answer]):
    """Starts work on logical slots beside the cycle. It replaces earlier work that has not begun."""

    plan: LogicalPlan


class RemoveReplacedData(Request[Answer]):
    """Removes the data that a clone has replaced, beside the cycle. The gate `irreversible` adds the permission."""

    permission: Permission | None = None


class RunCallback(Request[Answer]):
    """Starts an operator's script (`reporting.callbacks`); it runs beside the agent, and its result is only logged."""

    action: str
    role: str


class KillServer(Request[Answer]):
    """Kills this postmaster and its children at once, also on a disk that hangs. Afterwards they acknowledge nothing."""

    postmaster: Postmaster


class StartJob(Request[Answer]):
    job: Job


class CancelJob(Request[Answer]):
    why: str


# --- effects on guards and the process ------------------------------------------------------------------------------


class MoveFence(Request[Answer]):
    """Arms or disarms the fence and the watchdog. Armed, they follow the lease. Disarmed, they leave the server alone."""

    armed: bool


class ExtendLease(Request[Answer]):
    """Lets this leader continue without the DCS until `deadline`, as every member has promised not to take over before.

    It moves the deadlines of the lease and of all guards. It is refused if the lease is over by this member's clock, or if
    the fence has begun to act.
    """

    deadline: Instant


class ResumeLease(Request[Answer]):
    """Asks the members, and gives the last leader a new lease if all of them vouch for it. It also arms the fence."""

    round: AskMembers


class KeepLeaderRecord(Request[Answer]):
    """Replaces this member's leader record, or removes it."""

    record: LeaderRecord | None


class MarkData(Request[Answer]):
    """Marks the local data to yield to those with this system identifier. An empty one removes the mark."""

    yields_to: str


class Resign(Request[Answer]):
    """Ends a leadership in failsafe mode, which rests on the members' promises. The server has been stopped before."""


class EndPromise(Request[Answer]):
    """Ends this promise, whose leader has resigned. It is refused if the member has made another one since."""

    promise: Promise


class RefuseRequest(Request[Answer]):
    """Refuses a request to this member at once, with the reason, and drops it."""

    reason: str


class Quit(Request[Answer]):
    """The agent exits with status 1 and this reason, leaving the server as it is."""

    reason: str
