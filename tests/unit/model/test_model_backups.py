"""Which backup a recovery begins from."""

from datetime import UTC, datetime

from pgctl.backup.rules import catalog
from pgctl.backup.rules.catalog import Backup
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory


def at(seconds):
    return datetime.fromtimestamp(seconds, UTC)


MONDAY, TUESDAY = Backup("monday", 100, 1, Lsn(0x100)), Backup("tuesday", 200, 1, Lsn(0x200))
ABANDONED = Backup("abandoned", 300, 1, Lsn(0x900))
"""Taken on timeline 1 after the cluster had left it."""
LINE = TimelineHistory(2, (Switch(1, Lsn(0x500)),))


def test_the_last_backup_that_was_complete_at_that_moment():
    assert catalog.choose([MONDAY, TUESDAY], at(250), LINE) == TUESDAY
    assert catalog.choose([TUESDAY, MONDAY], at(199), LINE) == MONDAY
    assert catalog.choose([MONDAY, TUESDAY], at(99), LINE) is None
    assert catalog.oldest([TUESDAY, MONDAY], LINE) == MONDAY


def test_a_backup_of_a_branch_that_was_left_leads_nowhere():
    assert catalog.choose([MONDAY, ABANDONED], at(400), LINE) == MONDAY
    assert catalog.choose([ABANDONED._replace(timeline=3)], at(400), LINE) is None
    assert catalog.oldest([ABANDONED], LINE) is None


def test_where_the_history_does_not_say_every_backup_will_do():
    assert catalog.choose([ABANDONED], at(400), TimelineHistory(0)) == ABANDONED
    shortened = TimelineHistory(4, (Switch(3, Lsn(0x800)),))
    assert catalog.choose([MONDAY], at(400), shortened) == MONDAY
