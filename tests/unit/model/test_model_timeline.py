"""Histories of timelines, compared by where each was left."""

import pytest

from pgctl.model.wal import timelines
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory

OURS = TimelineHistory(3, (Switch(1, Lsn(100)), Switch(2, Lsn(200))))


def test_two_timelines_of_one_number_are_told_by_where_they_began():
    assert timelines.agree(OURS, OURS._replace(timeline=4, switches=(*OURS.switches, Switch(3, Lsn(300)))))
    assert timelines.agree(TimelineHistory(1), OURS)
    other = TimelineHistory(2, (Switch(1, Lsn(150)),))
    assert not timelines.agree(other, OURS)
    assert not timelines.agree(OURS, other)
    shortened = OURS._replace(switches=OURS.switches[1:])  # max_timelines_history
    assert timelines.agree(shortened, OURS) and timelines.agree(OURS, shortened)


def test_the_clusters_line_has_no_number_that_was_skipped():
    lines = [HistoryLine(1, Lsn(100), "why"), HistoryLine(2, Lsn(100), "skipped"), HistoryLine(3, Lsn(300), "because")]
    line = History(tuple(lines), True).timeline_history
    assert (line.timeline, [(each.timeline, each.lsn) for each in line.switches]) == (4, [(1, 100), (3, 300)])
    assert History((), True).timeline_history == TimelineHistory(1)


def line(timeline, *switches):
    return timelines.TimelineHistory(timeline, tuple(timelines.Switch(*each) for each in switches))


@pytest.mark.parametrize(
    ("own", "other", "stretches"),
    [
        (line(1), line(1), []),
        (line(2, (1, 50)), line(2, (1, 50)), []),
        (line(1), line(2, (1, 50)), [(1, 50, None)]),
        (line(2, (1, 50)), line(1), [(2, 50, None)]),
        (line(2, (1, 50)), line(3, (1, 50)), [(2, 50, None)]),
        (line(2, (1, 50)), line(2, (1, 70)), [(2, 50, None)]),
        (line(3, (1, 70)), line(2, (1, 50)), [(1, 50, 70), (3, 70, None)]),
        (line(4, (1, 10), (2, 50), (3, 60)), line(2, (1, 10)), [(3, 50, 60), (4, 60, None)]),
        (line(2), line(3, (1, 10), (2, 50)), [(2, 50, None)]),
    ],
)
def test_the_wal_that_another_history_lacks_is_found_whichever_timeline_is_newer(own, other, stretches):
    assert list(timelines.diverged_ranges(own, other)) == stretches
