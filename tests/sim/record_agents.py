"""What agents did and saw in one history, and what became of the store's records: events, as those of `record`."""

from dataclasses import dataclass

from tests.sim.record_statements import Questioned


@dataclass(frozen=True, slots=True)
class AgentBegan:
    """Another life of a member's agent begins; whatever job the one before had under way is nobody's now."""

    at: float
    member: str


@dataclass(frozen=True, slots=True)
class HostLost:
    """A member's host lost its power."""

    at: float
    member: str


@dataclass(frozen=True, slots=True)
class ShutdownEnded:
    """The shutdown that began at `began` is over."""

    at: float
    member: str
    began: float


@dataclass(frozen=True, slots=True)
class JobEnded:
    """A long job came to its end while its agent lived."""

    at: float
    member: str
    job: str
    ok: bool


@dataclass(frozen=True, slots=True)
class ServerKilled:
    """A server was ended without a job: by the fence, or by its agent, as during a crash recovery."""

    at: float
    member: str


@dataclass(frozen=True, slots=True)
class WritesWithoutKey:
    """A cycle that is not paused found its server accepting writes, and the leader key another's. `stops`: it stops it, or a
    job that does is under way.
    """

    at: float
    member: str
    rule: str
    stops: bool


@dataclass(frozen=True, slots=True)
class DecidedAgain:
    """A view was decided on once more; `same`: with the same decision."""

    at: float
    member: str
    rule: str
    same: bool


@dataclass(frozen=True, slots=True)
class RolePublished:
    """A member key that tells another `role` or `pending` (the checkpoint after a promotion) than the one before.

    `phase` and `checkpointed` (pg_control carries the present timeline) are the server's in truth.
    """

    at: float
    member: str
    role: str
    phase: str
    pending: bool = False
    checkpointed: bool = True


@dataclass(frozen=True, slots=True)
class SyncWriteSent:
    """A write of `/sync` was sent for revision `expected`; `planned` is the revision that the decision was made upon."""

    at: float
    member: str
    planned: int
    expected: int


@dataclass(frozen=True, slots=True)
class StatusWritten:
    """A leader writes into `/status` that it has `reported` records; it has `log`."""

    at: float
    member: str
    reported: int
    log: int


@dataclass(frozen=True, slots=True)
class SyncWriteRefused:
    """The store refused such a write, or its answer was lost: the plan ends. `effects`: what its cycle did all the same."""

    at: float
    member: str
    effects: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Rewound:
    """pg_rewind began: did the source accept writes, and did its pg_control carry its timeline?"""

    at: float
    member: str
    source: str
    writable: bool
    checkpointed: bool


@dataclass(frozen=True, slots=True)
class RewindLackedWal:
    """A rewind failed, because its source had recycled the WAL since the last common checkpoint."""

    at: float
    member: str


@dataclass(frozen=True, slots=True)
class WaitingDelayed:
    """A checkpoint has ended that kept commits from waiting for the named standbys for so many seconds."""

    at: float
    member: str
    seconds: float


@dataclass(frozen=True, slots=True)
class PromotionWaited:
    """A promotion began with so many seconds of WAL to replay."""

    at: float
    member: str
    seconds: float


@dataclass(frozen=True, slots=True)
class InitializeSet:
    """`initialize` is this now: None (absent), empty (somebody makes the cluster), or the identifier."""

    at: float
    value: str | None


@dataclass(frozen=True, slots=True)
class ConfigSet:
    """`config` was written."""

    at: float
    paused: bool
    strict: bool | None = None
    """What it says of synchronous_mode_strict, if anything."""


@dataclass(frozen=True, slots=True)
class PauseSeen:
    """An agent's cycle went by other settings of pause than its cycle before."""

    at: float
    member: str
    paused: bool


@dataclass(frozen=True, slots=True)
class ForeignData:
    """The data directory is another cluster's now; or (`foreign` False) it is not any more."""

    at: float
    member: str
    foreign: bool


@dataclass(frozen=True, slots=True)
class TimelineTaken:
    """The archive holds this timeline, which another cluster has opened. A standby may have followed it."""

    at: float
    timeline: int
    follower: str = ""


@dataclass(frozen=True, slots=True)
class SlotChanged:
    """A physical slot was made by somebody else than us, or (`there` False) dropped by the agent."""

    at: float
    member: str
    slot: str
    there: bool


@dataclass(frozen=True, slots=True)
class ConsumerContinued:
    """A promoted server has kept the logical slot. `gap` says what its consumer misses, and is empty if nothing."""

    at: float
    member: str
    gap: str


@dataclass(frozen=True, slots=True)
class SlotMoved:
    """An agent asked for a standby's logical slot to be moved to `goal`, where the server had `replayed`; in records."""

    at: float
    member: str
    slot: str
    goal: int
    replayed: int


@dataclass(frozen=True, slots=True)
class WatchdogChanged:
    """The kernel's watchdog of a host begins to count, or (`running` False) does so no more. `confirms`: its server can
    confirm commits; `paused`: as its agent knows.
    """

    at: float
    member: str
    running: bool
    confirms: bool = False
    paused: bool = False


@dataclass(frozen=True, slots=True)
class ActWithoutEffect:
    """The act that began a moment ago came to nothing: nothing was there for it, or the other guard was failing."""

    at: float
    kind: str
    member: str


@dataclass(frozen=True, slots=True)
class StatusTaken:
    """What `pgctl status` says: the level, the leader, and of a failover the text, the candidates and "no data loss"."""

    at: float
    level: str
    leader: str = ""
    failover: str = ""
    candidates: tuple[str, ...] = ()
    lossless: bool = False
    ttl: float = 5.0
    loop_wait: float = 2.0


@dataclass(frozen=True, slots=True)
class UnexpectedError:
    """A thread of an agent has logged an exception that nobody foresaw, or has died of it."""

    at: float
    member: str
    traceback: str


@dataclass(frozen=True, slots=True)
class DataGivenUp:
    """A rewind or a clone begins to replace a member's data. `listed`: `/sync` names it. `awaited`: in strict mode the new
    data come from the leader. `overridden`: a person has accepted the loss.
    """

    at: float
    member: str
    listed: bool
    awaited: bool = False
    overridden: bool = False


@dataclass(frozen=True, slots=True)
class LogDiscarded:
    """A member's former log is gone for good, with so many acknowledged commits that no running host has."""

    at: float
    member: str
    last_copies: int
    overridden: bool = False


@dataclass(frozen=True, slots=True)
class OpenedByHand:
    """A person has started a primary or promoted a standby, with these `names`. By `noticed_at` an agent can have acted."""

    at: float
    member: str
    noticed_at: float
    names: str


@dataclass(frozen=True, slots=True)
class AlteredByHand:
    """A person has emptied synchronous_standby_names. By `noticed_at` an agent can have acted."""

    at: float
    member: str
    noticed_at: float


@dataclass(frozen=True, slots=True)
class DataReverted:
    """A member's disk is that of a snapshot again, which lacks these `records`."""

    at: float
    member: str
    records: frozenset[int]
    copies: dict[str, frozenset[int]]
    """Those of them that each other member has."""
    is_shown_by_dcs: bool


AgentEvent = (
    AgentBegan
    | OpenedByHand
    | AlteredByHand
    | DataReverted
    | DataGivenUp
    | LogDiscarded
    | UnexpectedError
    | HostLost
    | ShutdownEnded
    | JobEnded
    | ServerKilled
    | WritesWithoutKey
    | DecidedAgain
    | RolePublished
    | SyncWriteSent
    | SyncWriteRefused
    | StatusWritten
    | Rewound
    | RewindLackedWal
    | WaitingDelayed
    | PromotionWaited
    | InitializeSet
    | ConfigSet
    | PauseSeen
    | ForeignData
    | TimelineTaken
    | SlotChanged
    | SlotMoved
    | ConsumerContinued
    | WatchdogChanged
    | ActWithoutEffect
    | StatusTaken
    | Questioned
)
