"""Invariants of switchover and failover requests: each is carried out once at most, and comes to an end."""

from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import HandedOver, Record, RequestSet


def carried_out_once(record: Record) -> Seen:
    """No revision of `/failover` makes a leader hand over twice, be it another leader."""
    done = set[int]()
    for event in record.events:
        if isinstance(event, HandedOver) and event.request_revision:
            yield (
                f"at {event.at:.3f} {event.member} hands over again for the same request"
                if event.request_revision in done
                else HELD
            )
            done.add(event.request_revision)


def come_to_an_end(record: Record) -> Seen:
    """When all is well again, no request is left open."""
    assert record.end is not None
    if record.end.request_open:
        yield "a request is still open"
    if any(isinstance(event, RequestSet) for event in record.events):
        yield HELD


INVARIANTS = (
    Invariant("request carried out once", carried_out_once),
    Invariant("requests come to an end", come_to_an_end, end=True),
)
