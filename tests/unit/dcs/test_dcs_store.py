"""What a listener is told where a DCS compares its readings."""

import pytest

from pgctl.dcs.store import ChangeReporter, Item, Snapshot
from pgctl.model.stored.cluster import Revision

LAST = Snapshot({"leader": Item("a", Revision(3)), "sync": Item("", Revision(4))}, Revision(5))


@pytest.mark.parametrize(
    ("since", "readings", "told"),
    [
        (5, [{"leader": 3, "sync": 4}], []),
        (5, [{"leader": 6, "sync": 4}, {"leader": 6, "sync": 4}], [{"leader"}]),
        (5, [{"leader": 3}, {"leader": 3, "config": 9}], [{"sync"}, {"config"}]),
        (4, [{"leader": 3, "sync": 4}, {"leader": 3}], [set(), {"sync"}]),  # what was there then is not known
    ],
)
def test_what_differs_from_one_reading_to_the_next_is_told(since, readings, told):
    heard = []
    reporter = ChangeReporter(LAST, Revision(since), heard.append)
    for reading in readings:
        reporter.report(reading)
    assert heard == told
