"""Requests as values: what a cycle may ask of the world, each typed by its answer. No I/O.

Readings bring something into the view. Effects change something; each may be repeated, and stopping after any of them is
safe. An effect on the DCS carries the revision that the view had, and is answered `Answer`: applied, rejected or unknown. A
rejected or unknown effect ends the cycle: the next reading shows what happened.
"""

from collections.abc import Mapping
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
from pgctl.model.server.server_state import Postmaster, ServerState
from pgctl.model.stored.cluster import Cluster, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Offer, Ping, Promise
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
    """What became of an effect; `reason` is for people, `revision` is what a write made of its key, where one did."""

    outcome: EffectOutcome = EffectOutcome.APPLIED
    reason: str = ""
    revision: Revision = field(default=Revision(0), compare=False)


APPLIED = Answer()


@dataclass_transform(frozen_default=True)
class Request(Generic[A]):
    """The root; `A` is the type of the answer. Each request is a frozen dataclass."""

    def __init_subclass__(cls) -> None:
        dataclass(frozen=True)(cls)


# --- readings -------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Unreadable:
    """The DCS could not be read."""

    reason: str


class ReadCluster(Request[Cluster | Unreadable]):
    """The DCS, at one instant."""

    hurried: bool = False
    """Writes wait for this cycle, and it expects no answer from the DCS."""


class ReadServer(Request[ServerState]):
    """One probe of the local server."""


class ReadJobOwnership(Request[Owns]):
    """What the last job that was started owns by now."""


class ReadLeaseDeadline(Request[Instant]):
    """Until when the lease on the leader key lasts by now; 0 if it is not held."""


class ReadLeaderLease(Request[Instant | None]):
    """Until when the lease of another member's leader key lasts at least; None if the DCS does not say."""


class ReadClock(Request[Instant]):
    """The time, which may be much later than `View.now` after a slow reading."""


class AskPeers(Request[tuple[PeerStatus, ...]]):
    """Status of members, all at once, each by its api_url; answers in the order of `members`.

    Members in `optional` have only `grace` seconds once all others have answered, so that a dead leader causes little delay.
    `current`: each queries its server for the answer, as the positions of its last cycle will not do.
    Those in `silent` are not asked, and count as unreachable.
    """

    members: tuple[tuple[str, str], ...]
    optional: frozenset[str] = frozenset()
    current: bool = False
    silent: frozenset[str] = frozenset()
    grace: float = 0.0


class FindMissingWal(Request[str]):
    """The WAL segment that this standby waits for, and neither the leader nor an archive has; empty if there is none."""

    leader: Upstream
    lsn: Lsn
    """The standby's position; 0 if unknown, as it is starting."""


class ReadLeaderSyncNames(Request[str | None]):
    """The value of synchronous_standby_names on the leader's server; None if that does not answer."""

    leader: Upstream


class ReadActivity(Request[str]):
    """What runs on this primary that its stop would interrupt: a backup, or a long transaction; empty if nothing does."""


class ReadUpstreamHistory(Request[TimelineHistory | None]):
    """The timeline history of a server we are to follow; None when it cannot be asked."""

    upstream: Upstream
    replayed: Lsn | None = None
    """How far the standby here has got, if it receives nothing."""


@dataclass(frozen=True, slots=True)
class FailsafeAnswers:
    """What members said when a leader without the DCS asked all of them at once, `sent` at this instant.

    `accepted`: (name, its position in bytes or None); `refused`: (name, why), the unreachable ones among them.
    """

    sent: Instant
    accepted: tuple[tuple[str, Lsn | None], ...] = ()
    refused: tuple[tuple[str, str], ...] = ()
    offers: tuple[Offer, ...] = ()


class AskMembers(Request[FailsafeAnswers]):
    """Asks each (name, api_url) at once to let this member stay the leader for a TTL; an answer after the budget is none."""

    members: tuple[tuple[str, str], ...]
    ping: Ping


# --- effects on the DCS ------------------------------------------------------------------------------------------------


class HoldLease(Request[Answer]):
    """Creates the leader key under this member's lease, if absent and `guard` (key → revision) still holds.

    The fence is armed at once; not for a standby leader (`arm` False), whose server accepts no writes. For a server that
    accepts writes (`writable`) it is armed before: an agent that is stopped between question and answer arms nothing.
    """

    guard: Mapping[str, Revision] = field(default_factory=dict)
    arm: bool = True
    writable: bool = False


class ReclaimLease(Request[Answer]):
    """Puts a leader key that names this member, written before its agent restarted, on the present lease. Guards:
    as above.
    """

    revision: Revision
    arm: bool = True
    writable: bool = False


class RenewLease(Request[Answer]):
    """Extends the lease; asked by the lease's own thread alone."""

    ttl: float


class ReleaseLease(Request[Answer]):
    """Deletes the leader key, if it is still the one seen. A callback that runs is first given a moment to end."""

    revision: Revision


class DeposeLeader(Request[Answer]):
    """Deletes another member's leader key, if it is still the one seen (`sync.host_loss`)."""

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
    value: str
    revision: Revision


class DeleteInitialize(Request[Answer]):
    revision: Revision


class WriteConfig(Request[Answer]):
    document: Mapping[str, object]
    revision: Revision


class WriteFailsafe(Request[Answer]):
    """`/failsafe`: whom a leader without the DCS must ask, name → api_url."""

    members: Mapping[str, str]
    revision: Revision


class RequestSwitchover(Request[Answer]):
    """Writes `/failover`, as an operator's request does."""

    request: FailoverRequest
    revision: Revision


class CloseFailoverRequest(Request[Answer]):
    """Clears `/failover`; `reason` empty when it was fulfilled, else why it cannot be honoured."""

    request: FailoverRequest
    revision: Revision
    reason: str = ""


class PublishMember(Request[Answer]):
    """This member's key, on its lease."""

    member: Member


class WriteJournal(Request[Answer]):
    """The event history. Always answered applied: a write that was lost is made up for by the next cycle, and the event
    history must not keep anything else from being done.
    """

    event_history: EventHistory
    revision: Revision


class ClaimTimeline(Request[Answer]):
    """Claims the number of the timeline that a promotion is about to open (`actions.timeline_claim`)."""

    claim: TimelineClaim
    revision: Revision


class WriteUpgrade(Request[Answer]):
    """The plan of a major upgrade, with its next step or with why it is given up."""

    plan: UpgradePlan
    revision: Revision


# --- effects on the server ------------------------------------------------------------------------------------------


class WriteConf(Request[Answer]):
    conf: ServerConfig


class NudgeStandbys(Request[Answer]):
    """Writes a little WAL: commits that wait are checked again only when a standby answers."""


class RequestCheckpoint(Request[Answer]):
    """Asks the primary for its first checkpoint on this timeline, and does not wait for it."""

    timeline: int | None


class EndReplayBlockers(Request[Answer]):
    """Ends the sessions that this standby's replay waits for."""


class SetSlots(Request[Answer]):
    plan: SlotPlan


class KeepLogicalSlots(Request[Answer]):
    """Work on logical slots, done beside the cycle. It replaces earlier work that has not begun."""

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
    """Armed: fence and watchdog follow the lease. Not armed: they leave the server alone (a standby, or pause)."""

    armed: bool


class ExtendLease(Request[Answer]):
    """Every member has promised not to take over before `deadline`: until then this member continues without the DCS.

    Moves the lease and all guards; refused when the lease is over by the own clock, or the fence has begun to act.
    """

    deadline: Instant


class Resign(Request[Answer]):
    """Ends a leadership that rests on promises. The server is stopped."""


class EndPromise(Request[Answer]):
    """Ends this promise, whose leader has resigned. It is refused if the member has made another one since."""

    promise: Promise


class RefuseRequest(Request[Answer]):
    """Refuses a request to this member at once, with the reason, and drops it."""

    reason: str


class Quit(Request[Answer]):
    """The agent exits with status 1 and this reason, leaving the server as it is."""

    reason: str
