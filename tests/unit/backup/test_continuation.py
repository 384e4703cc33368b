"""Which archived WAL an emergency promotion replays, and what it says of the rest."""

import pytest

from pgctl.backup import continuation
from pgctl.backup.continuity import Wal
from pgctl.backup.wal_files import WalFiles
from pgctl.model.wal.timelines import Switch, TimelineHistory

END = 0x5000100


def names(text):
    """`3/6` is segment 6 of timeline 3."""
    return tuple(f"{int(word[0]):08X}{int(word[2]):016X}{word[3:]}" for word in text.split())


@pytest.mark.parametrize(
    ("archived", "fork", "replayed", "left"),
    [
        ("1/3 1/4", None, "", ""),
        ("1/4 1/5 1/6", None, "1/5 1/6", ""),
        ("1/5 1/7", None, "1/5", "no repository has 000000010000000000000006"),
        ("1/5 3/6", None, "1/5", ""),
        ("1/5 3/6 3/7", 0x6000100, "1/5 3/6 3/7", ""),
        ("1/5 1/6 1/7 3/6", 0x6000100, "1/5 3/6", ""),
        ("3/5", END, "3/5", ""),
        ("1/5", 0x6000100, "1/5 1/6.partial", ""),
        ("1/5 1/6", 0x6000100, "1/5 1/6", ""),
        ("1/5", 0x6000000, "1/5", ""),
        ("1/5 3/7", 0x7000100, "1/5", "up to 000000030000000000000007"),
        ("1/5 3/5 3/6", END - 8, "1/5", "Timeline 3 was left"),
    ],
)
def test_the_way_through_the_archive(archived, fork, replayed, left):
    later = [TimelineHistory(3, (Switch(1, fork),) if fork else ())]
    way = continuation.find(Wal(TimelineHistory(1)), END, later, WalFiles.of(names(archived)))
    assert way.files == names(replayed)
    assert left in way.omissions[0] if left else not way.omissions
