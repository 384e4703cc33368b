"""When a restore test begins. The tests on real servers are in tests/e2e."""

import math

from pgctl.backup import contents
from pgctl.backup.contents import Archive, StoredBackup
from pgctl.backup.continuity import SEGMENT_SIZE, Wal
from pgctl.backup.postgresql import replay
from pgctl.backup.rules.catalog import Backup
from pgctl.config.sections import PostgresSection
from pgctl.model.features.backups import FULL, Run
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql.instance import Instance
from tests.unit.backup.fake_archive import FakeArchive

LINE = TimelineHistory(2, (Switch(1, 5 * SEGMENT_SIZE + 500),))
BACKUP = Backup("monday", 0, 1, 3 * SEGMENT_SIZE + 200, start_lsn=3 * SEGMENT_SIZE)


class AfterSwitchover:
    """A repository, and its clock. The former primary's last segment arrives after some seconds."""

    def __init__(self, arrives_after):
        self.seconds = 0.0
        self.arrives_after = arrives_after
        self.instance = Instance(PostgresSection("/nowhere"), "prod", "b", self, {})

    def now(self):
        return self.seconds

    def sleep(self, seconds):
        self.seconds += seconds

    def read_current(self):
        return Archive("15-1", "77", (StoredBackup(BACKUP, Run(FULL), {}),))

    def numbers(self):
        return (3, 4, 5) if self.seconds >= self.arrives_after else (3, 5)

    def read_contents(self, archive, line, known):
        ask = FakeArchive(dict.fromkeys(["00000002.history", *map(Wal(line).name, self.numbers())], 0))
        return contents.read_restorable(contents.read_inventory(ask, archive, known), archive, line)


def test_a_whole_archive_is_tested_at_once():
    repository = AfterSwitchover(arrives_after=0)
    assert replay.read_once_holes_close(repository, LINE).restorable.current.last == Wal(LINE).name(5)
    assert repository.seconds == 0


def test_a_segment_that_is_on_its_way_is_awaited():
    assert replay.read_once_holes_close(AfterSwitchover(arrives_after=5), LINE).restorable.holes == ()


def test_a_hole_that_stays_is_reported():
    repository = AfterSwitchover(arrives_after=math.inf)
    assert [hole.first for hole in replay.read_once_holes_close(repository, LINE).restorable.holes] == [Wal(LINE).name(4)]
    assert repository.seconds == 30


def test_an_archive_whose_newest_segments_always_arrive_out_of_order_is_tested():
    repository = AfterSwitchover(arrives_after=0)
    repository.numbers = lambda: (*range(3, 6 + int(repository.seconds)), 7 + int(repository.seconds))
    assert replay.read_once_holes_close(repository, LINE).restorable.current.last == Wal(LINE).name(8)
