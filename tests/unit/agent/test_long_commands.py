"""Commands that take long: each kind in turn, in threads of their own."""

import queue
import threading
from types import SimpleNamespace

import pytest

from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.workers.long_commands import LongCommands
from pgctl.backup.rules.catalog import Backup, BackupList, read_backups
from pgctl.model.lsn import Lsn
from pgctl.model.member import RejectedParameter
from pgctl.model.server_config import Upstream
from pgctl.primitives.errors import RequestRefused, ServerError
from pgctl.primitives.units import Instant
from pgctl.rest import schema
from pgctl.upgrade.host_report import HostReport, read_host_report
from tests.unit.agent.fakes import PATIENCE, FakeClock, no_thread

BACKUPS = BackupList("pgBackRest", (Backup("monday", 100.5, 2, Lsn(0x4000100), 42, "77"),))
REPORT = HostReport(
    "/pg/17/bin", 170005, ("/pg/17/bin",), 7, True, {"hstore": "1.8"}, (RejectedParameter("x", "", "unknown"),), "",
    "", ("/data.pg15-20261218T140500",), "a volume", 42, ("shop",),
)  # fmt: skip


class Asked:
    """Commands and their replies, in the order in which these came."""

    def __init__(self, set_up=None, **server):
        self.clock = FakeClock()
        self.commands = LongCommands(SimpleNamespace(**server), set_up, self.clock)
        self.replies: queue.Queue[Reply] = queue.Queue()

    def begin(self, path, body=None, method="POST", within=1e9):
        deadline = Instant(self.clock.now() + within)
        command = Command(method, path, {}, body or {}, None, self.replies.put, deadline)
        return self.commands.begin(command)

    def reply(self, path, body=None, method="POST"):
        assert self.begin(path, body, method) is None
        return self.replies.get(timeout=PATIENCE)


def raises(error):
    def work(*_):
        raise error

    return work


def test_documents_are_read_back_as_they_were():
    asked = Asked(backups=lambda cancelled: BACKUPS, upgrade_report=lambda major, *_: REPORT if major == 17 else None)
    assert read_backups(asked.reply(schema.BACKUPS).body) == BACKUPS
    assert read_host_report(asked.reply(schema.UPGRADE_CHECK, {"to": 17}).body) == REPORT
    for read in (read_backups, read_host_report):
        assert read("OK") is read('{"backups": []}') is read('{"a": 1}') is None


@pytest.mark.parametrize(
    ("error", "status"), [(RequestRefused("no"), 403), (ServerError("no"), 503), (ValueError("no"), 500)]
)
def test_an_error_is_the_answer(error, status):
    asked = Asked(raises(error), backups=raises(error))
    assert [asked.reply(path).status for path in (schema.BACKUPS, schema.JOIN)] == [status] * 2


def test_whether_the_cluster_could_go_back_is_asked_of_its_servers():
    def check(former, until):
        if former.name == "c":
            raise ServerError("definitions have changed")

    asked = Asked(live_upgrade=SimpleNamespace(check_way_back=check))
    answers = [asked.reply(schema.UPGRADE, {"former": Upstream(name, "", 0)}) for name in "bc"]
    assert [answer.status for answer in answers] == [200, 503]


def test_what_an_upgrade_left_is_removed():
    asked = Asked(data_upgrade=SimpleNamespace(remove_former=lambda: ["/data.pg15"]))
    assert asked.reply(schema.UPGRADE, method="DELETE").body == "removed /data.pg15"


def test_commands_of_a_kind_run_in_turn_and_late_ones_not_at_all():
    running, most, go_on = [], [], threading.Event()

    def read(cancelled):
        running.append(1)
        most.append(len(running))
        assert go_on.wait(PATIENCE)
        running.pop()
        return BACKUPS

    asked = Asked(backups=read)
    assert [asked.begin(schema.BACKUPS, within=within) for within in (9, 0, 9)] == [None] * 3
    go_on.set()
    assert [asked.replies.get(timeout=PATIENCE).status for _ in range(2)] == [200] * 2
    assert most == [1, 1]


def test_only_so_many_wait_and_the_agents_end_ends_the_first():
    begun = threading.Event()

    def report(major, budget, cancelled):
        begun.set()
        while not cancelled():
            threading.Event().wait(0.01)
        raise ServerError("pg_upgrade was cancelled")

    asked = Asked(upgrade_report=report)
    assert asked.begin(schema.UPGRADE_CHECK) is None and begun.wait(PATIENCE)
    refused = [asked.begin(schema.UPGRADE_CHECK) for _ in range(6)]
    assert [reply and reply.status for reply in refused] == [None] * 4 + [503] * 2
    asked.commands.stop(PATIENCE)
    assert asked.replies.get(timeout=PATIENCE) == Reply(503, "pg_upgrade was cancelled")


def test_only_a_leader_looks_for_its_last_backup(monkeypatch):
    monkeypatch.setattr("pgctl.agent.workers.long_commands._FIRST", 0.001)
    leads, looks = [False, False, True, True, True], queue.Queue()
    asked = Asked(backups=lambda cancelled: looks.put(len(leads)))
    done = threading.Event()
    asked.commands.watch_backups(lambda: leads.pop(0) if leads else done.set())
    assert done.wait(PATIENCE)
    asked.commands.stop(PATIENCE)
    assert [looks.get_nowait(), looks.empty()] == [2, True], "the first time that it leads, and not again for long"


def test_a_command_that_gets_no_thread_is_refused(monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", no_thread)
    asked = Asked()
    assert asked.begin(schema.BACKUPS).status == 503
    asked.commands.stop(PATIENCE)
