"""The invariant of the event journal: each thing that happened is told, and told once. Source: `pgctl.model.events`."""

from collections import Counter

from pgctl.model.events import LEADER_CHANGES
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import Record


def each_event_once(record: Record) -> Seen:
    """The journal tells of the leader there is, of each promotion once, and of nothing twice."""
    assert record.end is not None
    journal = record.end.journal
    if journal.reported.leader != record.end.holder:
        yield f"the journal tells of {journal.reported.leader or 'nobody'}, the key is held by {record.end.holder}"
    leading = [event for event in journal.events if event.what in LEADER_CHANGES]
    if leading and record.end.holder not in {event.target or event.member for event in leading}:
        yield f"it tells of no change by which {record.end.holder} leads"
    opened = (event for event in leading if event.what in ("switchover", "failover", "promotion") and not event.failed)
    promoted = Counter(event.timeline for event in opened)
    yield HELD
    yield from (f"timeline {timeline} began {times} times" for timeline, times in promoted.items() if times > 1)
    # A server that was promoted, crashed and came back: that the job failed is told, and that there is a new timeline.
    same = Counter((event.member, event.at, event.what, event.timeline, bool(event.failed)) for event in journal.events)
    yield from (f"{name} {what} at {at} is told {times} times" for (name, at, what, *_), times in same.items() if times > 1)


INVARIANTS = (Invariant("journal tells each event once", each_event_once, end=True),)
