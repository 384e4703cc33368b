"""A crash is still quoted on the morning after its recovery."""

import pytest

from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import Event
from pgctl.verdict import observed
from tests.unit.verdict.readings import EVENT_HISTORY, NOW, healthy, read


@pytest.mark.parametrize(("name", "hours_ago", "count"), [("b", 12, 1), ("b", 25, 0), ("b", -9000, 0), ("removed", 1, 0)])
def test_a_members_crash_is_reported_for_a_day(name, hours_ago, count):
    crash = Event(events.stamp(NOW.timestamp() - 3600 * hours_ago), "crash", name, why="PANIC: could not fsync file")
    reading = read(healthy()._replace(event_history=retention.with_event(EVENT_HISTORY, crash)))
    assert [crash.why in finding.cause for finding in observed.recent_crashes(reading.cluster, reading)] == [True] * count
