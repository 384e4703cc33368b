"""Base backups are listed on request, and periodically by the leader."""

import json
import queue
import threading

from pgctl.backup.agent import listing
from pgctl.backup.agent.extension import EXTENSION
from pgctl.backup.rules.catalog import Backup, BackupList, read_backups, write_backups
from pgctl.model.lsn import Lsn
from pgctl.model.timeline import Switch, TimelineHistory
from pgctl.rest import schema
from tests.unit.agent.fakes import PATIENCE
from tests.unit.agent.test_long_commands import Asked

BACKUPS = BackupList("pgBackRest", (Backup("monday", 100.5, 2, Lsn(0x4000100), 42, "77"),))


def test_the_list_is_read_back_as_it_was(monkeypatch):
    monkeypatch.setattr(listing, "read", lambda server, cancelled: BACKUPS)
    assert read_backups(Asked(EXTENSION.long_commands).reply(schema.BACKUPS).body) == BACKUPS
    targeted = BACKUPS._replace(line=TimelineHistory(3, (Switch(1, Lsn(77), "after LSN 0/4D"),)))
    assert read_backups(json.dumps(write_backups(targeted))) == targeted
    assert read_backups("OK") is read_backups('{"backups": []}') is read_backups('{"a": 1}') is None


def test_only_a_leader_polls_for_its_last_backup(monkeypatch):
    leads, polls = [False, False, True, True, True], queue.Queue()
    monkeypatch.setattr(listing, "_FIRST", 0.001)
    monkeypatch.setattr(listing, "read", lambda server, cancelled: polls.put(len(leads)))
    asked, done = Asked({}), threading.Event()
    listing.watch(asked.commands, lambda: leads.pop(0) if leads else done.set())
    assert done.wait(PATIENCE)
    asked.commands.stop(PATIENCE)
    assert [polls.get_nowait(), polls.empty()] == [2, True], "the first time that it is the leader, and not again for long"
