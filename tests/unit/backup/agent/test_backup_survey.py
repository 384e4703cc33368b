"""How much of an old archive is listed, and that its holes are found all the same."""

import pytest

from pgctl.backup import contents, schedule
from pgctl.backup.agent.survey import Survey
from pgctl.backup.contents import Archive, StoredBackup
from pgctl.backup.continuity import SEGMENT_SIZE
from pgctl.backup.postgresql import forwarding
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import WalFiles
from pgctl.model.features.backups import FULL, RepositoryState, Run
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.errors import ServerError
from tests.unit.backup.fake_archive import FakeArchive, segment

LINE = TimelineHistory(1)
BACKUPS = (10, 1000, 2000, 4000)
"""The segment of each. Segment n is archived at the time n."""
ARCHIVE = Archive(
    "15-1", "7", tuple(StoredBackup(Backup(f"{n}F", n, 1, n * SEGMENT_SIZE + 9), Run(FULL, started=n), {}) for n in BACKUPS)
)
END = 4500
DAY = 86400


def wal(without=()):
    return FakeArchive({segment(n): n for n in range(10, END + 1) if n not in without})


def listed(ask):
    """Returns the numbers of the directories that were listed since the last call."""
    numbers = sorted(int(name[8:], 16) for name in ask.listed)
    ask.listed.clear()
    return numbers


class Primary:
    def __init__(self, ask, state=None):
        self.ask = ask
        self.survey = Survey()
        self.state = state or RepositoryState()
        self.check()

    def check(self):
        inventory = self.survey.read(self.ask, "keys", ARCHIVE)
        self.state = schedule.with_contents(
            self.state._replace(checked_at=2 * END), contents.read_restorable(inventory, ARCHIVE, LINE), ()
        )
        return self.state

    def run_pass(self, now):
        for second in range(30):
            if self.survey.step(now + second):
                self.check()
        return self.state


def test_a_check_lists_the_wal_since_the_last_backup_once_and_then_only_what_is_new():
    primary = Primary(ask := wal())
    assert listed(ask) == [15, 16, 17]
    assert primary.check().restorable_to == END and listed(ask) == [17]
    ask.times |= {segment(n): n for n in range(END, 5000)}
    assert primary.check().restorable_to == 4999 and listed(ask) == [17, 18, 19]
    assert not primary.state.problems


def test_old_wal_counts_as_restorable_only_once_it_was_listed():
    primary = Primary(wal())
    assert primary.state.restorable_from == 4000
    assert primary.run_pass(0).restorable_from == 10
    listed(primary.ask)
    primary.run_pass(1000)
    assert listed(primary.ask) == []


def test_a_new_primary_keeps_what_its_predecessor_has_found_until_it_knows_better():
    state = Primary(wal(without=[500])).run_pass(0)
    assert (state.restorable_from, state.gaps) == (1000, (f"the archive lacks WAL {segment(500)}",))
    successor = Primary(wal(), state)
    assert successor.state == state
    assert successor.run_pass(0) == state._replace(restorable_from=10, gaps=())


def test_wal_that_is_lost_later_is_found_within_an_hour_or_a_day():
    primary = Primary(ask := wal())
    primary.run_pass(0)
    del ask.times[segment(500)], ask.times[segment(4100)]
    assert segment(4100) in primary.run_pass(3600).hole and not primary.state.gaps
    assert segment(500) in primary.run_pass(DAY).gaps[0]
    ask.times = wal().times
    assert not primary.check().hole and not primary.state.gaps


def test_a_lost_directory_is_found_at_once():
    assert "(256 segments)" in Primary(wal(without=range(512, 768))).state.gaps[0]


def test_a_directory_whose_first_segment_is_on_its_way_is_not_the_end():
    ask = wal()
    ask.empty = {segment(4608)[:16]}
    primary = Primary(ask)
    assert primary.state.restorable_to == END and not primary.state.hole
    ask.times |= {segment(n): n for n in range(END, 4610)}
    assert primary.check().restorable_to == 4609


def test_what_cannot_be_listed_is_an_error_of_the_check():
    primary = Primary(ask := wal())
    ask.unreadable = {segment(500)[:16]}
    with pytest.raises(ServerError, match="permission denied"):
        primary.run_pass(0)
    with pytest.raises(ServerError, match="did not list"):
        Primary(lambda *_: ['{"cut": '])


@pytest.mark.parametrize(
    ("wanted", "directories"), [({"to": 1500}, [3, 4, 5, 6, 7, 17]), ({"label": "2000F"}, list(range(7, 18)))]
)
def test_a_restore_lists_the_wal_that_it_would_replay(wanted, directories):
    contents.read_restorable(contents.read_inventory(ask := wal(), ARCHIVE), ARCHIVE, LINE, **wanted)
    assert listed(ask) == directories


def test_a_restore_lists_further_back_if_the_last_backup_lacks_its_wal():
    found = contents.read_restorable(contents.read_inventory(wal(without=[2500, 4000]), ARCHIVE), ARCHIVE, LINE)
    assert found.restorable.periods[-1].last == segment(2499)


def test_repositories_are_compared_only_where_they_seem_to_differ():
    first = wal(without=[4400])
    second = wal(without=range(4300, END + 1))

    def lacking():
        inventories = (contents.read_inventory(ask, ARCHIVE) for ask in (second, first))
        return forwarding.in_wal_order(forwarding.read_lacking(*inventories, WalFiles.of([segment(END + 1)]), segment(10)))

    assert lacking() == [segment(n) for n in range(4300, END + 2) if n != 4400]
    assert (listed(first), listed(second)) == ([16, 17], [16])
    first.unreadable = {segment(4300)[:16]}
    assert lacking() == [segment(END + 1)]


def test_what_a_directory_got_after_its_last_listing_is_forwarded():
    first = wal()
    contents.read_inventory(first, ARCHIVE, known := {})
    first.times |= {segment(n): n for n in range(END, 4700)}
    inventories = contents.read_inventory(wal(), ARCHIVE), contents.read_inventory(first, ARCHIVE, known)
    lacking = forwarding.read_lacking(*inventories, WalFiles(), segment(10))
    assert list(lacking.segments()) == [segment(n) for n in range(END + 1, 4700)]
