"""What a leader says of the archive."""

from dataclasses import replace

import pytest

from pgctl.ha.reporting import member_key
from pgctl.model.server.server_state import LastBackup
from tests.scenarios import reader

DAY = 86400


def said(*, leader="a", **server):
    view = reader.read(["host a", f"leader {leader} leased", "server primary lsn 0/5000060"])
    ages = {name: view.wall - age for name, age in server.items() if isinstance(age, int)}
    return member_key.archive_problems(replace(view, server=replace(view.server, **{**server, **ages})))


@pytest.mark.parametrize(
    ("server", "words"),
    [
        ({}, ()),
        ({"archive_failure": "0A", "archive_failing_since": 200, "archived_at": 9 * DAY}, ()),
        ({"archive_failure": "0A", "archive_failing_since": 400, "archived_at": 400}, ("since 2023-11-14T22:06:40", "0A")),
        ({"archive_hole": "0B"}, ("hole", "0B", "base backup")),
        ({"last_backup": LastBackup()}, ("there is no base backup",)),
        ({"last_backup": LastBackup(fault="no such stanza")}, ("no such stanza",)),
        ({"last_backup": LastBackup(reader.WALL - 7 * DAY)}, ()),
        ({"last_backup": LastBackup(reader.WALL - 9 * DAY)}, ("2023-11-05", "maximum_backup_age")),
    ],
)
def test_what_is_wrong(server, words):
    told = "; ".join(said(**server))
    assert bool(told) is bool(words) and all(word in told for word in words)


def test_only_the_leader_says_so():
    assert said(leader="b", last_backup=LastBackup()) == ()
