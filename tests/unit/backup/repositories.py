"""Repositories with given backups, segments and timelines."""

import json
from datetime import UTC, datetime

from tests.unit.backup.fake_archive import FakeArchive

SIZE = 1 << 24


def asking(segments, histories=(), backups=((2, 1),), name="pgctl", status=None, records=()):
    """`segments` are (timeline, number), each archived at number * 100 + 50; a backup is (number, timeline).

    A record is archived at its number * 250.
    """
    rows = [
        {
            "label": f"{number}F",
            "type": "full",
            "database": {"id": 1},
            "archive": {"stop": f"{timeline:08X}{number:016X}"},
            "lsn": {"start": f"0/{number * SIZE + 40:X}", "stop": f"0/{number * SIZE + 99:X}"},
            "timestamp": {"start": number * 100, "stop": number * 100 + 1},
        }
        for number, timeline in backups
    ]
    info = {"name": name, "db": [{"id": 1, "system-id": 7, "version": "15"}], "backup": rows, "repo": [{"status": status}]}
    wal = {f"{line:08X}{number:016X}": number * 100 + 50 for line, number in segments}
    wal |= {f"{line:08X}.history": at for line, at, _ in histories}
    texts = {f"{line:08X}.history": text for line, _, text in histories}

    def ask(words, _seconds):
        if "repo-get" in words:
            return texts[words[-1].rpartition("/")[2]].splitlines()
        return (
            [json.dumps([info])]
            if "info" in words
            else FakeArchive(wal, {each.name: each.number * 250 for each in records})(words, _seconds)
        )

    return ask


def at(seconds):
    return datetime.fromtimestamp(seconds, UTC)


FAILOVER = (2, 450, "1\t0/4000100\tno recovery target specified")
RECOVERY = (4, 700, "1\t0/3000100\tbefore 1970-01-01 00:05:00+00")
WAL = [(1, 2), (1, 3), (2, 4), (2, 5), (2, 6), (4, 3), (4, 4)]
