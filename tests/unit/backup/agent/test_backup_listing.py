"""Base backups are listed on request, and periodically by the leader."""

import json

from pgctl.backup import operations
from pgctl.backup.agent import listing
from pgctl.backup.rules.catalog import Backup, BackupList, write_backups
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from tests.unit.agent.command_client import Asked
from tests.unit.agent.fakes import FakeClock, SteppedTasks, shared_services
from tests.unit.agent.snapshots import cluster, primary, snapshot, standby

BACKUPS = BackupList("pgBackRest", (Backup("monday", 100.5, 2, Lsn(0x4000100), 42, "77"),))


def test_the_list_is_read_back_as_it_was(monkeypatch):
    monkeypatch.setattr(listing, "read_backups", lambda server, cancelled: BACKUPS)
    read = operations.LIST_BACKUPS.read_answer
    assert read(Asked().reply("/backups").body) == BACKUPS
    targeted = BACKUPS._replace(history=TimelineHistory(3, (Switch(1, Lsn(77), "after LSN 0/4D"),)))
    assert read(json.dumps(write_backups(targeted))) == targeted
    assert read("OK") is read('{"backups": []}') is read('{"a": 1}') is None


def test_only_a_leader_polls_for_its_last_backup(monkeypatch):
    polls = []
    monkeypatch.setattr(listing, "read_backups", lambda server, cancelled: polls.append(1))
    tasks = SteppedTasks(FakeClock())
    tasks.start([listing.task(shared_services(tasks=tasks, published_state=tasks))])
    tasks.see(snapshot(standby(), cluster()).view, 100)
    assert not polls
    tasks.see(snapshot(primary(), cluster("a"), leads=True).view, 500)
    tasks.see(snapshot(standby(), cluster()).view, 1000)
    tasks.stop()
    assert len(polls) == 1, "the first time that it is the leader, and not again for long"
