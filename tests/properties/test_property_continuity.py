"""What `continuity` calls restorable is what a recovery reaches, which is played here segment by segment."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pgctl.backup import continuity
from pgctl.backup.continuity import Hole
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import WalFiles
from pgctl.model.wal.timelines import Switch, TimelineHistory

SIZE = 1 << 30  # four segments for each high part of a name, so that names carry over often
LAST = 14


def name(timeline, number):
    return f"{timeline:08X}{number // 4:08X}{number % 4:08X}"


def timeline_of(line, position):
    return next((switch.timeline for switch in line.switches if position < switch.lsn), line.timeline)


def read_for(line, number):
    """A complete segment has the timeline of its last byte."""
    return name(timeline_of(line, (number + 1) * SIZE - 1), number)


@st.composite
def archives(draw):
    """Switches within and between segments, skipped timeline numbers, and some files lost."""
    positions = st.integers(2, 2 * LAST).map(lambda half: half * SIZE // 2)
    ends = sorted(draw(st.lists(positions, max_size=3, unique=True)))
    numbers = sorted(draw(st.sets(st.integers(1, 9), min_size=len(ends) + 1, max_size=len(ends) + 1)))
    line = TimelineHistory(numbers[-1], tuple(map(Switch, numbers, ends)))
    spans = [sorted(span) for span in draw(st.lists(st.tuples(positions, positions), min_size=1, max_size=4))]
    backups = [
        Backup(f"b{at}", end, timeline_of(line, end + 7), end + 8, start_lsn=start) for at, (start, end) in enumerate(spans)
    ]
    whole = [read_for(line, number) for number in range(LAST + 1)] + [f"{line.timeline:08X}.history"]
    return backups, line, set(whole) - draw(st.sets(st.sampled_from(whole), max_size=4)), whole


def replayed(backup, line, names):
    """The last segment that a recovery reads; None if the backup does not become consistent."""
    number = backup.start_lsn // SIZE
    lost = backup.timeline != line.timeline and f"{line.timeline:08X}.history" not in names
    while read_for(line, number) in names and not (lost and int(read_for(line, number)[:8], 16) == line.timeline):
        number += 1
    return read_for(line, number - 1) if number * SIZE >= backup.end_lsn else None


@given(archives())
def test_each_backup_reaches_what_a_recovery_reaches(archive):
    backups, line, names, _ = archive
    found = continuity.check(backups, line, WalFiles.of(names), SIZE)
    said = {backup: each.last for each in found.periods for backup in each.backups} | dict.fromkeys(found.incomplete)
    assert said == {backup: replayed(backup, line, names) for backup in backups}
    assert all(each.since == min(backup.ended for backup in each.backups) for each in found.periods)


@given(archives())
def test_holes_are_exactly_the_segments_lost_since_the_oldest_backup(archive):
    backups, line, names, whole = archive
    found = continuity.check(backups, line, WalFiles.of(names), SIZE, last_archived=whole[LAST])
    holes = [hole for hole in found.holes if not hole.first.endswith(".history")]
    listed = [each for hole in holes for each in whole[whole.index(hole.first) : whole.index(hole.last) + 1]]
    first = min(backup.start_lsn for backup in backups) // SIZE
    assert listed == [each for each in whole[first : LAST + 1] if each not in names]
    assert len(listed) == sum(hole.files for hole in holes)
    assert (found.current is not None) == any(replayed(backup, line, names) == whole[LAST] for backup in backups)


@pytest.mark.parametrize("lost", [1, 2])
def test_the_loss_of_the_newest_archived_segments_is_a_hole(lost):
    """No later file shows the gap: only the server knows that it has archived them."""
    backup, whole = Backup("monday", 10, 1, SIZE + 9), [name(1, number) for number in range(6)]
    found = continuity.check([backup], TimelineHistory(1), WalFiles.of(whole[:-lost]), SIZE, last_archived=whole[-1])
    assert found.holes == ((whole[-lost], whole[-1], lost),)
    assert found.current is None and found.periods[0].last == whole[-lost - 1]


@given(archives())
def test_partial_files_and_other_timelines_close_no_hole(archive):
    backups, line, names, whole = archive
    others = {name(timeline, number) for timeline in range(1, 11) for number in range(LAST + 3)}
    others -= {read_for(line, number) for number in range(LAST + 3)}
    others |= {each + ending for each in whole[:-1] for ending in (".partial", ".partial.gz", ".00000028.backup", ".tmp")}
    assert continuity.check(backups, line, WalFiles.of(names | others), SIZE) == continuity.check(
        backups, line, WalFiles.of(names), SIZE
    )


def test_a_recovery_that_stopped_before_its_target_timeline_began():
    line = TimelineHistory(3, (Switch(1, 6 * SIZE + 99), Switch(2, 2 * SIZE + 99)))
    kept, abandoned = Backup("kept", 10, 1, SIZE + 9), Backup("abandoned", 20, 1, 4 * SIZE + 9)
    names = ["00000003.history", *(name(1, number) for number in range(6)), name(3, 2), name(3, 3)]
    assert continuity.check([kept, abandoned], line, WalFiles.of(names), SIZE) == ((((kept,), name(3, 3), None),), (), ())


def test_a_failover_with_a_hole_until_the_next_backup():
    line = TimelineHistory(2, (Switch(1, 6 * SIZE + 99),))
    old, new = Backup("old", 10, 1, SIZE + 9, start_lsn=SIZE), Backup("new", 20, 2, 7 * SIZE + 9, start_lsn=7 * SIZE)
    abandoned = Backup("abandoned", 15, 1, 7 * SIZE)
    names = [name(1, 1), f"{name(1, 2)}-{'a' * 40}.zst", "00000002.history", name(2, 6), name(2, 7)]
    before = continuity.check([old, abandoned], line, WalFiles.of(names), SIZE)
    assert before.holes == (Hole(name(1, 3), name(1, 5), 3),)
    assert [(each.backups, each.last) for each in before.periods] == [((old,), name(1, 2))]
    assert before.current is None
    assert continuity.check([old, new], line, WalFiles.of(names), SIZE).current.backups == (new,)
