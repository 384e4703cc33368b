"""Invariants of replication slots: the log is kept for whoever will want it."""

from math import inf

from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen
from tests.sim.modes import GONE, KEPT, STRAY, Mode, timing
from tests.sim.record import ActBegan, Record, WritesBegan
from tests.sim.record_agents import AgentBegan, ConsumerContinued, SlotChanged, SlotMoved

FIRST_CYCLE = 1.0
"""Seconds until a new agent, or that of a new primary, has read the slots."""
LONG_AGO = 800
"""Records of some 40 s: a slot that nobody streams through is moved once a cycle, to what the leader told in its last."""


def log_kept(record: Record) -> Seen:
    """Whoever may lead next keeps the log for every other member that streams, from where that one is now."""
    assert record.end is not None
    have = {server.member: len(server.log) for server in record.end.servers if server.should_stream or server.streams}
    for server in record.end.servers:
        slots = dict(server.slots)
        for member in have:
            if member == server.member or server.member in record.nofailover:
                continue
            kept = slots.get(member)
            if kept is None or kept > have[member] or kept < have[member] - LONG_AGO:
                yield f"{server.member} keeps the log for {member} from {kept}, who has {have[member]}"
            yield HELD


def ignored_kept(record: Record) -> Seen:
    """A slot that `ignore_slots` matches is never dropped."""
    for event in record.events:
        if isinstance(event, SlotChanged) and event.slot == KEPT:
            yield HELD if event.there else f"at {event.at:.3f} {event.member} drops the slot {event.slot}"


def strays_dropped(record: Record) -> Seen:
    """In the end no slot is left of nobody, or of a member that has been gone for longer than its slot is retained.

    A primary keeps an unknown slot that its agent has not seen appear, because that may have had a consumer.
    """
    assert record.end is not None
    made = {event.slot for event in record.events if isinstance(event, SlotChanged) and event.there}
    for server in record.end.servers:
        for name in sorted(made & {STRAY, GONE}):
            left = name in dict(server.slots)
            if not (left and _was_found_by_leader(record, server.member, name)):
                yield f"{server.member} still has the slot {name}" if left else HELD


def _was_found_by_leader(record: Record, member: str, slot: str) -> bool:
    """Returns whether the agent of the last primary may not have seen this slot appear, or the member that it was for."""
    primaries = [each.member for each in record.events if isinstance(each, WritesBegan)]
    changes = (each for each in record.events if isinstance(each, SlotChanged) and each.there)
    made_at = min((each.at for each in changes if (each.member, each.slot) == (member, slot)), default=inf)
    own = [each for each in record.events if isinstance(each, ActBegan | AgentBegan | WritesBegan) and each.member == member]
    began_later = any(each.at + FIRST_CYCLE > made_at for each in own if not isinstance(each, ActBegan))
    was_hurt = any(each.at <= made_at <= each.until for each in own if isinstance(each, ActBegan) and not each.order)
    is_unseen = slot == STRAY and (began_later or _was_made_again_within_a_cycle(record, member, slot))
    return primaries[-1:] == [member] and (was_hurt or is_unseen)


def _was_made_again_within_a_cycle(record: Record, member: str, slot: str) -> bool:
    """Returns whether no cycle need have seen the slot missing. Then it looks like one that a consumer has moved."""
    assert record.end is not None
    changes = [
        each for each in record.events if isinstance(each, SlotChanged) and (each.member, each.slot) == (member, slot)
    ]
    if len(changes) < 2:
        return False
    dropped, made = changes[-2:]
    return not dropped.there and made.at - dropped.at <= timing(record.end.ttl)["loop_wait"]


def no_gap(record: Record) -> Seen:
    """A logical consumer continues on a promoted server only if that has all it has got, and gives it all the rest."""
    for event in record.events:
        if isinstance(event, ConsumerContinued):
            yield f"at {event.at:.3f} the consumer continues on {event.member}: {event.gap}" if event.gap else HELD


def moved_no_further(record: Record) -> Seen:
    """A standby's logical slot is never asked to move past what the standby has replayed."""
    for event in record.events:
        if isinstance(event, SlotMoved):
            past = event.goal > event.replayed
            moves = f"at {event.at:.3f} {event.member} moves {event.slot} to {event.goal}, and has replayed {event.replayed}"
            yield moves if past else HELD


INVARIANTS = (
    Invariant("slot never ahead of replay", moved_no_further, modes=frozenset({Mode.LOGICAL})),
    Invariant("every change or an error", no_gap, modes=frozenset({Mode.LOGICAL})),
    Invariant("WAL kept for every member", log_kept, end=True, modes=PRIMARIES),
    Invariant("ignored slots kept", ignored_kept, modes=PRIMARIES),
    Invariant("unused slots dropped", strays_dropped, end=True, modes=PRIMARIES),
)
