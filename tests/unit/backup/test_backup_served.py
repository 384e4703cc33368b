"""Which timeline history a recovery follows."""

from datetime import UTC, datetime

import pytest

from pgctl.backup.rules import served
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.rules.served import Goal, ServedTimeline
from pgctl.model.event_history.events import Event, EventHistory
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.timelines import Switch, TimelineHistory

PROMOTED = "no recovery target specified"
# A switchover at 100. At 200 a recovery to a time on timeline 1, on timeline 3 and promoted to 4. A switchover at 300.
RECOVERED = (Switch(1, 10, "after LSN 0/A"), Switch(3, 11, PROMOTED))
FILES = {
    1: TimelineHistory(1),
    2: TimelineHistory(2, (Switch(1, 50, PROMOTED),)),
    4: TimelineHistory(4, RECOVERED),
    5: TimelineHistory(5, (*RECOVERED, Switch(4, 70, PROMOTED))),
}
SERVED = (ServedTimeline(1, 0), ServedTimeline(2, 100), ServedTimeline(4, 200), ServedTimeline(5, 300))


def followed(to, known=SERVED, files=FILES, backups=()):
    line = served.history_at_target(Goal(datetime.fromtimestamp(to, UTC), FILES[5], known), backups, files.get)
    assert line is None or line == FILES[line.timeline]
    return line and line.timeline


@pytest.mark.parametrize(("to", "timeline"), [(50, 2), (150, 2), (199, 2), (200, 5), (250, 5), (350, 5)])
def test_the_last_timeline_before_the_next_recovery(to, timeline):
    assert followed(to) == timeline


def test_todays_history_is_never_taken_for_an_abandoned_one():
    assert followed(150, files={1: FILES[1]}) is None
    assert followed(150, SERVED[2:], backups=[Backup("b", 20, 1, 5)]) == 1, "whose WAL then ends before the target"


def test_a_backup_shows_that_its_timeline_served():
    backups = [Backup("old", 20, 1, 5), Backup("new", 210, 4, 20), Backup("of a copy", 220, 9, 30)]
    assert followed(250, SERVED[3:], backups=backups) == 5


def test_what_the_dcs_knows():
    at = "1970-01-01T00:01:40+00:00"
    events = (
        Event(at, "switchover", timeline=2),
        Event(at, "recover", timeline=3),
        Event(at, "failover", timeline=6, failed="x"),
    )
    history = History((HistoryLine(1, 10, "after LSN"), HistoryLine(3, 11, PROMOTED, at)), True)
    assert served.served_timelines(Cluster("prod", history=history, event_history=EventHistory(events))) == (
        (4, 100),
        (2, 100),
    )
