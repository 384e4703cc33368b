"""What an invariant is: a name, a pure function from a record to what is seen for and against it, and where it applies.

The function yields `HELD` for each occasion that put the invariant to the test and passed it, and a sentence for each that
broke it. One that yields nothing says that nothing in this history put the invariant to the test.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from tests.sim.modes import Mode
from tests.sim.record import (
    Event,
    GuardsReleased,
    HandedOver,
    KeySet,
    LeaseEndedEarly,
    MachineFrozen,
    Record,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import OpenedByHand

Seen = Iterator[str]
HELD = ""
EVERYWHERE = frozenset(Mode)
SYNCHRONOUS = frozenset({Mode.SYNCHRONOUS, Mode.STRICT, Mode.QUORUM})
PRIORITY = frozenset({Mode.SYNCHRONOUS, Mode.STRICT})
PRIMARIES = EVERYWHERE - {Mode.STANDBY}
"""Modes whose leader accepts writes."""
ON_ITS_WAY = 0.5
"""Seconds that a request may take to the store, where nothing delays it."""


@dataclass(frozen=True)
class Invariant:
    """`end`: needs to see how the history ended, and is unknown without.

    A cluster that is stranded (see `End`) cannot heal. Of the invariants of the end only those with `stranded` judge it.
    """

    name: str
    seen: Callable[[Record], Seen]
    end: bool = False
    modes: frozenset[Mode] = EVERYWHERE
    stranded: bool = False

    def applies(self, modes: frozenset[Mode]) -> bool:
        """One of the plain mode is ruled out by any mode that it does not name; another is brought in by any that it does.

        Strict mode goes with quorum commit too, and is then no priority mode.
        """
        if Mode.ASYNCHRONOUS in self.modes:
            return modes <= self.modes
        return bool(modes & self.modes) and not (self.modes == PRIORITY and Mode.QUORUM in modes)


@dataclass
class Stint:
    """One member's time as a primary."""

    member: str
    since: float
    until: float = float("inf")
    how: str = "goes on"
    handed: bool = False
    taken: float = float("inf")
    """When somebody else began to accept writes."""
    made: bool = False
    ours: bool = True
    """False for a server that was made again and never led: another one's data became the cluster's."""

    def covers(self, at: float, member: str) -> bool:
        return member == self.member and self.since <= at <= self.until


def stints(record: Record) -> list[Stint]:
    """In the order of their beginning."""
    found: list[Stint] = []
    leads: str | None = None
    for event in record.events:
        match event:
            case WritesBegan(at=at, member=member, how=how):
                for stint in found:
                    stint.taken = min(stint.taken, at) if stint.member != member else stint.taken
                found.append(Stint(member, at, made=how == "made", ours=how != "made" or leads == member))
            case KeySet(holder=holder):
                leads = holder
                for stint in found:
                    stint.ours = stint.ours or (stint.member == leads and stint.until == float("inf"))
            case WritesEnded(at=at, member=member, how=how):
                stint = next(each for each in reversed(found) if each.member == member)
                stint.until, stint.how = at, how
            case HandedOver(member=member):
                next(each for each in reversed(found) if each.member == member).handed = True
            case _:
                pass
    return found


@dataclass
class Watch:
    """What is so at one event of a record: who accepts writes, whom pause has set free, who holds the key."""

    writable: set[str]
    free: set[str]
    holder: str | None = None
    kept_for: str | None = None
    """Whose lease the store ended early, until somebody holds the key again: it is kept free for as long as that one may
    believe in its lease."""
    new: set[str] = field(default_factory=set)
    """Who accepts writes as a cluster of its own making, and has not led yet."""
    frozen: set[str] = field(default_factory=set)
    """Machines on which nothing runs. What one acknowledges as it resumes is judged by `synchronous commits kept`."""
    by_hand: dict[str, float] = field(default_factory=dict)
    """Servers that a person has opened, with the time until which no agent can have done anything about that."""

    @property
    def guarded(self) -> set[str]:
        return self.writable - self.free - self.new - self.frozen - self.by_hand.keys()


def watched(record: Record) -> Iterator[tuple[Event, Watch]]:
    """Each event, with what is so after it."""
    now = Watch(set(), set())
    for event in record.events:
        match event:
            case WritesBegan(member=member, how=how):
                now.writable.add(member)
                if how == "made" and now.holder != member:
                    now.new.add(member)
            case WritesEnded(member=member):
                now.writable.discard(member)
                now.new.discard(member)
            case GuardsReleased(member=member, free=free):
                (now.free.add if free else now.free.discard)(member)
            case KeySet(holder=holder):
                now.holder = holder
                now.kept_for = now.kept_for if holder is None else None
                now.new.discard(holder or "")
            case MachineFrozen(member=member, frozen=frozen):
                (now.frozen.add if frozen else now.frozen.discard)(member)
            case LeaseEndedEarly(member=member):
                now.kept_for = member
            case OpenedByHand(member=member, noticed_at=noticed_at):
                now.by_hand[member] = noticed_at
            case _:
                pass
        if now.by_hand:
            now.by_hand = {member: until for member, until in now.by_hand.items() if event.at < until}
        yield event, now
