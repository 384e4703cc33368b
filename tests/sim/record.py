"""What happened in one history, as values in order of time: what checkers look at, and nothing else.

Instants are the world's true time in seconds; positions are counts of log records. All members' clocks may be wrong.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from pgctl.ha.types.effects import Request
from pgctl.model.event_history.events import EventHistory
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History
from tests.sim.modes import Mode
from tests.sim.record_agents import AgentEvent, ConfigSet
from tests.sim.record_procedures import ProcedureEvent


@dataclass(frozen=True, slots=True)
class WritesBegan:
    """A server began to accept writes with `log` records: `how` is `promoted`, `started` or `made` (a new cluster).

    `sync` is `/sync` at that instant.
    """

    at: float
    member: str
    how: str
    log: tuple[int, ...]
    timeline: int = 1
    sync: SyncState = SyncState()
    identifier: str = ""
    parent: int = 0
    """The timeline that its history names as the parent of its own."""
    promoted_from: int = 0
    """The timeline that its log was on when it was last promoted."""
    answering: frozenset[str] = frozenset()
    """The other members whose agents it can ask."""


@dataclass(frozen=True, slots=True)
class WritesEnded:
    """A server accepts no writes any more: `how` is `stopped`, `crashed`, or the name of who did it."""

    at: float
    member: str
    how: str


@dataclass(frozen=True, slots=True)
class GuardsReleased:
    """By decision of a paused agent nothing guards the server (`free`), or it is guarded again."""

    at: float
    member: str
    free: bool


@dataclass(frozen=True, slots=True)
class MachineFrozen:
    """A whole machine stands still, or its guards have had their first turn since."""

    at: float
    member: str
    frozen: bool


@dataclass(frozen=True, slots=True)
class LastCopyRemoved:
    """An operator had a member's data removed, and with it `records` that no other member has."""

    at: float
    member: str
    records: frozenset[int]


@dataclass(frozen=True, slots=True)
class DivergedFollowed:
    """A standby streams from a server whose log is no continuation of its own."""

    at: float
    member: str
    upstream: str


@dataclass(frozen=True, slots=True)
class JobStarted:
    """`paused`: the settings that the deciding agent had read; `rule` is the one that ordered it."""

    at: float
    member: str
    job: str
    rule: str
    paused: bool
    scheduled: bool = False
    """It is the member's turn in a scheduled restart."""


@dataclass(frozen=True, slots=True)
class PointOfNoReturn:
    """A job that makes the server writable passed its point of no return with `left` seconds of lease; `holder` is
    whom the store named.
    """

    at: float
    member: str
    left: float
    holder: str | None
    promotes: bool = True


@dataclass(frozen=True, slots=True)
class DataRemoved:
    """A data directory was removed, by a rule; `leads`: the store named its member as leader.

    `diverged`: its log or its timeline was no part of the history of the server that is copied instead.
    `lost`: how many records are nowhere now.
    """

    at: float
    member: str
    rule: str
    leads: bool
    ordered: bool = False
    diverged: bool = True
    lost: int = 0


@dataclass(frozen=True, slots=True)
class KeySet:
    """The leader key is `holder`'s now, or nobody's. `phase` and `timeline` are its server's; `latest` is the last
    timeline in `/history`, `sync` is `/sync`, `named` the candidate of an open manual failover, `fitter` those who
    should lead instead, `contains` the other members whose WAL it has in full, `drained` those that are marked so,
    `reaches` those whose servers would answer it.
    """

    at: float
    holder: str | None
    phase: str = ""
    timeline: int = 1
    latest: int = 1
    sync: SyncState = SyncState()
    named: str | None = None
    paused: bool = False
    fitter: frozenset[str] = frozenset()
    contains: frozenset[str] = frozenset()
    drained: frozenset[str] = frozenset()
    reaches: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class LeaseOverrun:
    """The store let the leader key of `member` go while that one still believed in it until `believed`."""

    at: float
    member: str
    believed: float


@dataclass(frozen=True, slots=True)
class LeaseEndedEarly:
    """The store ended the lease of the leader key while `member` could still believe in it."""

    at: float
    member: str


@dataclass(frozen=True, slots=True)
class HeldTwice:
    """`holder` took the leader key while `member`, which had it before, believed in its own lease until `believed`."""

    at: float
    holder: str
    member: str
    believed: float


@dataclass(frozen=True, slots=True)
class KeyReleased:
    """A member's own deletion of its leader key reached the store, while its server was in `phase`.

    `told` is the role that its callbacks believe in; empty once they know that the server has stopped.
    """

    at: float
    member: str
    phase: str
    paused: bool
    told: str = ""


@dataclass(frozen=True, slots=True)
class HandedOver:
    """A switchover's first half is done: the leader stopped cleanly, told its position, and gave up the key.

    `reported` is the position in `/status`, `log` its own, `others` those of the other servers' logs, in records.
    `accepted`: the order was one that accepts losses. `request_revision`: the revision of `/failover` upon which it
    stopped; there may be another by now.
    """

    at: float
    member: str
    reported: int = 0
    log: int = 0
    others: tuple[int, ...] = (0,)
    accepted: bool = False
    request_revision: int = 0


@dataclass(frozen=True, slots=True)
class SyncSet:
    """`/sync` is this now. `have`: members on whose disk is all that was acknowledged (None: nobody knows); `hold`: those
    with any data at all.
    """

    at: float
    sync: SyncState
    have: frozenset[str] | None = None
    hold: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class NamesSet:
    """A server has this synchronous_standby_names in force."""

    at: float
    member: str
    text: str


@dataclass(frozen=True, slots=True)
class RequestSet:
    """`/failover` holds this revision of a request now, or nothing (0). It is `due` then, if it is scheduled."""

    at: float
    revision: int
    due: float = 0.0


@dataclass(frozen=True, slots=True)
class ActBegan:
    """A fault or an order, and when it is over."""

    at: float
    kind: str
    member: str
    until: float
    order: bool = False


@dataclass(frozen=True, slots=True)
class LastingFault(ActBegan):
    """A fault that no act lifts. To the invariants of commands it is a premise, and no excuse."""


@dataclass(frozen=True, slots=True)
class RequestSent(ActBegan):
    """A command has sent a request. To the invariants of the agents that is an order like any other."""


@dataclass(frozen=True, slots=True)
class HostTakenDown(ActBegan):
    """The operator has switched a host off, or reboots it. To the invariants of the agents it is lost."""


@dataclass(frozen=True, slots=True)
class StartFailed(ActBegan):
    """A value keeps a server from starting. To the invariants of the agents its jobs fail."""


@dataclass(frozen=True, slots=True)
class FinalServer:
    """One server at the end."""

    member: str
    phase: str
    streams: bool
    writable: bool
    log: tuple[int, ...]
    slots: tuple[tuple[str, int], ...] = ()
    """Slot name → records that need not be kept for it."""
    timeline: int = 1
    identifier: str | None = None
    waiting: int = 0
    """Commits that wait for their standbys."""
    upstream: str | None = None
    should_stream: bool = True
    """It is neither delayed, nor does it follow the archive."""
    needs_operator: bool = False
    """Its agent reports that a person has to act."""


@dataclass(frozen=True, slots=True)
class End:
    """How the healed world stands: the holder of the leader key, every server, and what the store holds.

    `settled` is how long after the healing all was in order for good.
    """

    at: float
    holder: str | None
    servers: tuple[FinalServer, ...]
    identifier: str | None = None
    sync: SyncState = SyncState()
    request_open: bool = False
    settled: float = 0.0
    ttl: float = 30.0
    event_history: EventHistory = EventHistory()
    remote: str | None = None
    """Whom a standby cluster's leader is to stream from; None when it is none, or none any more."""
    upgrade: str = ""
    """How far an upgrade is that is under way."""
    stranded: frozenset[str] = frozenset()
    """If there is no leader, and every eligible member with current data follows a foreign timeline: those members."""


@dataclass(frozen=True, slots=True)
class Promised:
    """A member promised a leader without the store not to attempt the leader key before `until`."""

    at: float
    member: str
    until: float
    to: str


@dataclass(frozen=True, slots=True)
class Resigned:
    """A leader in failsafe mode gave up its lease. `writable` is what its server was then."""

    at: float
    member: str
    writable: bool


@dataclass(frozen=True, slots=True)
class KeyRequested:
    """A member asked for the leader key, or for its transfer to its present lease.

    `leading` are the others that accept writes, or believe that promises let them lead.
    """

    at: float
    member: str
    leading: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class FailsafeSet:
    """`/failsafe` names these members now."""

    at: float
    named: frozenset[str]


@dataclass(frozen=True, slots=True)
class FailsafeExtended:
    """A leader without the store leads on until `until`; `named` are those that `/failsafe` names in truth."""

    at: float
    member: str
    until: float
    named: frozenset[str]


@dataclass(frozen=True, slots=True)
class Resumed:
    """The last leader got a new lease without the DCS. The listed members `ahead` have commits that it lacks."""

    at: float
    member: str
    ahead: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Reachable:
    """From now on these members reach the DCS. `can_serve`: clients must be able to commit soon (see `reachability`)."""

    at: float
    members: frozenset[str]
    can_serve: bool
    ttl: float


@dataclass(frozen=True, slots=True)
class CommitsAwaited:
    """From `since` until now clients had to commit in spite of the lasting faults, except for `downtime` seconds.

    Infinity means that no commit is safe under those faults.
    """

    at: float
    since: float
    downtime: float


Event = (
    AgentEvent
    | ProcedureEvent
    | Reachable
    | CommitsAwaited
    | Promised
    | Resigned
    | Resumed
    | KeyRequested
    | FailsafeSet
    | FailsafeExtended
    | WritesBegan
    | WritesEnded
    | GuardsReleased
    | MachineFrozen
    | LastCopyRemoved
    | DivergedFollowed
    | JobStarted
    | PointOfNoReturn
    | DataRemoved
    | KeySet
    | LeaseOverrun
    | LeaseEndedEarly
    | HeldTwice
    | KeyReleased
    | HandedOver
    | SyncSet
    | NamesSet
    | RequestSet
    | ActBegan
)


@dataclass
class Record:
    """`acknowledged`: (instant, record, primary that confirmed it) in order. `end` None: the history was cut short."""

    events: list[Event] = field(default_factory=list)
    acknowledged: list[tuple[float, int, str]] = field(default_factory=list)
    nofailover: frozenset[str] = frozenset()
    """Members tagged nofailover."""
    end: End | None = None
    mode: Mode = Mode.ASYNCHRONOUS
    count: int = 1
    """How many synchronous standbys are asked for."""
    primary_start_timeout: float = 300.0
    """primary_start_timeout in seconds."""
    asks_status: bool = False
    beside: frozenset[Mode] = frozenset()
    """Modes whose settings are in force as well."""
    nosync: frozenset[str] = frozenset()
    sites: dict[str, str] = field(default_factory=dict)
    cross_site: str = ""
    register_service: bool = False
    commits: dict[int, tuple[float, str]] = field(default_factory=dict)
    """Each commit's record, acknowledged or not → when and where it was written."""
    journals: list[tuple[float, EventHistory, History]] = field(default_factory=list)
    """Each version of the event history, with the time at which it was written and `/history` then."""
    probes: list[tuple[float, str]] = field(default_factory=list)
    """When which agent probed its server as a primary."""
    requests: list[tuple[float, str, Request[Any], dict[str, Phase]]] | None = None
    """When which agent began which request, and the phases of all servers then. Only a brief history keeps them."""
    healed_at: float = 0.0
    complete_at_healing: frozenset[str] = frozenset()
    """These members had every acknowledged commit then."""
    recovery_timelines: set[int] = field(default_factory=set)
    """These began at a recovery target."""

    @property
    def modes(self) -> frozenset[Mode]:
        return self.beside | {self.mode}

    def is_strict(self, at: float) -> bool:
        """Whether synchronous_mode_strict is on at that time. The operator may have turned it off."""
        stored = [each.strict for each in self.events if isinstance(each, ConfigSet) and each.at <= at]
        return Mode.STRICT in self.modes and False not in stored[-1:]

    def without_sites_of(self, members: Iterable[str]) -> "Record":
        """The record as it would be if these members published no site, as under Patroni."""
        return replace(self, sites={name: self.sites[name] for name in self.sites.keys() - {*members}})

    def may_confirm(self, primary: str | None, members: Iterable[str]) -> set[str]:
        """Those of the members that their tags and their sites let be synchronous standbys of that primary."""
        standbys = {*members} - self.nosync - {primary}
        home = self.sites.get(primary)
        if home and self.cross_site == "local_only":
            return {name for name in standbys if self.sites.get(name) == home}
        if home and self.cross_site == "remote_only":
            return {name for name in standbys if self.sites.get(name, home) != home}
        return standbys
