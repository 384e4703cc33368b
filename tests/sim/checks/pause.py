"""Invariants of pause: the operator is at work."""

from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.modes import Mode
from tests.sim.record import JobStarted, Record

ORDERED = {
    "cut.05", "cut.07",
    "paused.60", "paused.67", "paused.68", "paused.75",
    "resting.20", "resting.40", "resting.75", "resting.78", "resting.80", "resting.85",
    "restored.30", "restored.40", "restored.57", "restored.60", "restored.62",
}  # fmt: skip
"""Rules that do what an order says, or bring back the server that an order stopped."""


def only_ordered(record: Record) -> Seen:
    """A paused agent starts no job but those that were ordered; a server that was stopped for an upgrade comes back."""
    for event in record.events:
        if isinstance(event, JobStarted) and event.paused:
            wrong = f"at {event.at:.3f} {event.member} starts {event.job} by {event.rule}"
            upgraded = Mode.UPGRADE in record.modes and event.rule == "lame.90"
            yield HELD if event.rule in ORDERED or upgraded else wrong


INVARIANTS = (Invariant("paused: only ordered jobs", only_ordered),)
