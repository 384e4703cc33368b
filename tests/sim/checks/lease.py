"""Invariants of the lease: who may accept writes, and who may hold the leader key."""

import math
from itertools import combinations

from tests.sim.checks import unknowable
from tests.sim.checks.invariant import EVERYWHERE, HELD, ON_ITS_WAY, PRIMARIES, Invariant, Seen, stints, watched
from tests.sim.modes import FREEZE, Mode
from tests.sim.record import (
    ActBegan,
    GuardsReleased,
    HeldTwice,
    KeyReleased,
    KeySet,
    LeaseOverrun,
    MachineFrozen,
    PointOfNoReturn,
    Record,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import OpenedByHand

HARMLESS = {"down", "empty", "standby", "unreadable"}


def one_writable(record: Record) -> Seen:
    """Never two servers that accept writes, but those that a paused agent has set free: the operator guards them."""
    before = ""
    for event, now in watched(record):
        if isinstance(event, WritesBegan):
            if before not in ("", event.member):
                yield HELD
            before = event.member
        if isinstance(event, WritesBegan | WritesEnded | GuardsReleased | MachineFrozen) and len(now.guarded) > 1:
            yield f"at {event.at:.3f} {' and '.join(sorted(now.guarded))} accept writes"


def promoted_with_lease(record: Record) -> Seen:
    """A server becomes writable only by a job whose point of no return was passed with time left on its own lease."""
    for event in record.events:
        if isinstance(event, PointOfNoReturn):
            yield HELD if event.left > 0 else f"at {event.at:.3f} {event.member} goes on without a lease"


def promoted_as_holder(record: Record) -> Seen:
    """And while the store named its member as leader, or still kept the key for it after ending its lease early; a primary
    that members let lead on without the store may start again.
    """
    for event, now in watched(record):
        if not isinstance(event, PointOfNoReturn):
            continue
        agreed = Mode.FAILSAFE in record.modes and not event.promotes
        if event.member in (event.holder, now.kept_for):
            yield HELD
        elif not agreed:
            yield f"at {event.at:.3f} {event.member} goes on, and the key is {event.holder or 'nobody'}'s"


def key_never_overwritten(record: Record) -> Seen:
    """The leader key is created when absent; from one holder it never goes to another at once."""
    holder = None
    for event in record.events:
        if isinstance(event, KeySet):
            if holder is not None and event.holder not in (None, holder):
                yield f"at {event.at:.3f} {event.holder} takes the key from {holder}"
            elif event.holder is not None:
                yield HELD
            holder = event.holder


def confirms_as_holder(record: Record) -> Seen:
    """Who confirms commits holds the leader key.

    Or it is kept for them after a lease that ended early. But for who makes the cluster, and whom pause has set free, until
    they hold the key or stop; and whose fence is frozen while the agent's own stop of the server takes its time.
    """
    frozen = [event for event in record.events if isinstance(event, ActBegan) and event.kind in ("freeze fence", FREEZE)]
    acknowledged, excused = iter(record.acknowledged), set[str]()
    commit, holders = next(acknowledged, None), (None, None)
    for event, now in watched(record):
        while commit is not None and commit[0] < event.at:
            unguarded = any(event.member == commit[2] and event.at <= commit[0] <= event.until for event in frozen)
            if commit[2] not in holders and commit[2] not in excused and not unguarded:
                yield f"{commit[2]} confirms commits at {commit[0]:.3f} without the key"
                return
            yield HELD
            commit = next(acknowledged, None)
        holders = now.holder, now.kept_for
        match event:
            case WritesBegan(member=member, how="made") | GuardsReleased(member=member, free=True):
                excused.add(member)
            case WritesEnded(member=member):
                excused.discard(member)
            case KeySet(holder=str(member)) | GuardsReleased(member=member):
                if member == now.holder and member not in now.free:
                    excused.discard(member)


def none_confirms_after_successor(record: Record) -> Seen:
    """A deposed primary may still be writable, and acknowledges no commit once a later one is.

    `unknowable.is_late_commit_excused` has the exceptions.
    """
    primaries = [stint for stint in stints(record) if stint.ours]
    for earlier, later in combinations(primaries, 2):
        if earlier.member == later.member:
            continue
        overlap = (at for at, _, member in record.acknowledged if at > later.since and earlier.covers(at, member))
        late = (at for at in overlap if not unknowable.is_late_commit_excused(record, earlier, later, at))
        if earlier.until > later.since and (at := next(late, None)) is not None:
            yield f"{earlier.member} confirms commits at {at:.3f}, after {later.member} has become writable"
        else:
            yield HELD


def lease_believed(record: Record) -> Seen:
    """No holder believes in a lease for longer than the store promises it to the others."""
    for event in record.events:
        if isinstance(event, KeySet) and event.holder is None:
            yield HELD
        if isinstance(event, LeaseOverrun):
            yield f"the key went at {event.at:.3f}, {event.member} believed in it until {event.believed:.3f}"


def never_held_twice(record: Record) -> Seen:
    """Whatever ended a lease, nobody else holds the key before its holder has stopped believing in it."""
    holder = None
    for event in record.events:
        if isinstance(event, KeySet) and event.holder is not None:
            if holder not in (None, event.holder):
                yield HELD
            holder = event.holder
        if isinstance(event, HeldTwice):
            yield f"{event.holder} took the key at {event.at:.3f}, {event.member} believed in it until {event.believed:.3f}"


def given_up_harmless(record: Record) -> Seen:
    """A holder deletes its own key only when its server cannot write; in pause also when it is another cluster's.

    It cannot know that a person has started the server while the deletion was on its way.
    """
    opened_by_hand: dict[str, float] = {}
    for event in record.events:
        if isinstance(event, OpenedByHand):
            opened_by_hand[event.member] = event.at
        elif isinstance(event, KeyReleased) and (event.phase in HARMLESS or event.paused):
            yield HELD
        elif isinstance(event, KeyReleased) and event.at > opened_by_hand.get(event.member, -math.inf) + ON_ITS_WAY:
            yield f"at {event.at:.3f} {event.member} gives the key up while its server is {event.phase}"


def given_up_told(record: Record) -> Seen:
    """Before a holder deletes its own key, its callbacks know that it does not lead: two members never hold one address."""
    for event in record.events:
        if isinstance(event, KeyReleased):
            leads = event.told in ("primary", "standby_leader")
            yield f"at {event.at:.3f} {event.member} gives the key up, and was told to be {event.told}" if leads else HELD


def nofailover_never_takes(record: Record) -> Seen:
    """A standby tagged nofailover never takes the leader key, and is never promoted."""
    for event in record.events:
        if isinstance(event, KeySet) and event.holder is not None and event.phase == "standby" and record.nofailover:
            nofailover = event.holder in record.nofailover
            yield f"at {event.at:.3f} {event.holder} takes the key as a standby" if nofailover else HELD
        if isinstance(event, WritesBegan) and event.how == "promoted" and event.member in record.nofailover:
            yield f"at {event.at:.3f} {event.member} is promoted"


def stale_never_takes(record: Record) -> Seen:
    """A primary that returns never takes the key when `/history` shows a later timeline than its own."""
    for event in record.events:
        if not isinstance(event, KeySet) or event.holder is None or event.phase != "primary":
            continue
        if event.timeline >= event.latest:
            yield HELD
        elif not event.paused:
            yield f"at {event.at:.3f} {event.holder} takes the key on {event.timeline}, the cluster is on {event.latest}"


BY_LEASE = EVERYWHERE - {Mode.FAST}
"""Fast failover does not wait for the lease. What it keeps of that is `no commit after the successor's start`."""

INVARIANTS = (
    Invariant("only the key's holder is promoted", promoted_as_holder),
    Invariant("promoted only within the lease", promoted_with_lease),
    Invariant("leader key never overwritten", key_never_overwritten),
    Invariant("one writable server", one_writable, modes=BY_LEASE),
    Invariant("no commit after the successor's start", none_confirms_after_successor),
    Invariant("lease never believed too long", lease_believed, modes=BY_LEASE),
    Invariant("key never held beside a believer", never_held_twice, modes=BY_LEASE),
    Invariant("only the key's holder confirms", confirms_as_holder, modes=PRIMARIES - {Mode.FAILSAFE, Mode.FAST}),
    Invariant("nofailover standby never leads", nofailover_never_takes),
    Invariant("key released only when not writable", given_up_harmless),
    Invariant("key released only after its callbacks know", given_up_told),
    Invariant("old timeline never takes the key", stale_never_takes),
)
