"""The jobs and long commands of upgrades, on a fake server; and that an idle agent does not load their steps."""

import re
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from pgctl.model.failover import holdups
from pgctl.model.members.member import RejectedParameter
from pgctl.model.server.server_config import ServerConfig
from pgctl.primitives.errors import Failure, ServerError
from pgctl.upgrade import operations
from pgctl.upgrade.agent import jobs, on_server
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.postgresql import publisher
from pgctl.upgrade.rules.jobs import HandOverUpgrade, PrepareUpgrade, UpgradeData
from tests.unit.agent.command_client import Asked
from tests.unit.agent.fakes import FakeServer
from tests.unit.agent.job_runner import JobRunner

REPORT = HostReport(
    "/pg/17/bin", 170005, ("/pg/17/bin",), 7, True, {"hstore": "1.8"}, (RejectedParameter("x", "", "unknown"),), "",
    Failure("no socket", hint="Make one."), ("/data.pg15-20261218T140500",), "a volume", 42, ("shop",),
)  # fmt: skip


class FakeUpgrade:
    """Of the data of a fake server."""

    def __init__(self, server: "FakeServer") -> None:
        self._server = server

    def prepare(self, to: int, *_: object) -> str:
        self._server._do(f"prepare {to}")
        return "7000000000000000002"

    def upgrade(self, timeline: int, *_: object) -> str:
        self._server._do(f"upgrade to timeline {timeline}")
        return "/data.pg15-20261220T010203"


def with_archiver(monkeypatch, waiting: list[str]) -> JobRunner:
    archiver = SimpleNamespace(catch_up=lambda: not waiting, waiting_segments=lambda: waiting)
    monkeypatch.setattr(jobs, "archiver", lambda _: archiver)
    monkeypatch.setattr(jobs, "data_upgrade", FakeUpgrade)
    return JobRunner()


@pytest.mark.parametrize(("job", "calls"), [
    (PrepareUpgrade(to=17), ["prepare 17"]),
    (UpgradeData(timeline=3), ["checkpoint", "stop fast", "upgrade to timeline 3"]),
], ids=["PrepareUpgrade", "UpgradeData"])  # fmt: skip
def test_each_job_is_made_of_the_servers_methods(monkeypatch, job, calls):
    runner = with_archiver(monkeypatch, [])
    assert runner.outcome(job).ok
    assert runner.server.calls == calls
    assert runner.server.failures.published() == ()


@pytest.mark.parametrize("is_live", [False, True], ids=["in place", "live"])
@pytest.mark.parametrize(("waiting", "grace"), [([], 10.0), (["000000010000000000000007"], 0.0)], ids=["works", "hangs"])
def test_the_primary_stops_as_in_a_switchover(monkeypatch, is_live, waiting, grace):
    runner = with_archiver(monkeypatch, waiting)
    monkeypatch.setattr(jobs, "live_upgrade", lambda *_: MagicMock())
    server = runner.server
    server.reload = Mock()
    server.end_stalled_standbys = lambda *_: ("a lost standby",)
    server.watch_shutdown = Mock(return_value=tuple)
    server.watch_last_wal = Mock(return_value=lambda: ("the archiver",))

    outcome = runner.outcome(HandOverUpgrade() if is_live else UpgradeData())

    assert outcome.ok
    assert outcome.disconnected == ("a lost standby", "the archiver")
    server.watch_last_wal.assert_called_once_with(holdups.CANDIDATE_WITHIN, grace)
    patience = server.watch_shutdown.call_args.kwargs["slot_patience"]
    assert (patience(publisher.slot_name("shop")), patience("feed")) == ((float("inf"), 1) if is_live else (10, 10))
    assert [re.findall("[0-9A-F]{24}", error.message)[0] for error in server.failures.published()] == waiting


def test_a_handover_keeps_the_synchronous_standbys_that_a_rule_has_chosen_meanwhile():
    steps = MagicMock(later_conf=lambda: ServerConfig(sync_names="c"))
    steps.poolers_paused = nullcontext
    handover = Mock(transfer_last_changes=Mock(side_effect=ServerError("too slow")))
    job = HandOverUpgrade(conf=ServerConfig(sync_names="b"))
    with pytest.raises(ServerError, match="too slow"):
        jobs._stop_primary_for_subscriber(steps, job, handover, archiver_works=True)
    written = [call.args[0] for call in steps.server.write_conf.call_args_list]
    assert [(conf.closed, conf.sync_names) for conf in written] == [(True, "c"), (False, "c")]


def test_the_report_is_read_back_as_it_was(monkeypatch):
    monkeypatch.setattr(on_server, "report", lambda server, major, *_: REPORT if major == 17 else None)
    read = operations.CHECK_HOST.read_answer
    assert read(Asked().reply("/upgrade-check", {"to": 17}).body) == REPORT
    assert read("OK") is read('{"backups": []}') is read('{"a": 1}') is None


def test_what_an_upgrade_left_is_removed(monkeypatch):
    monkeypatch.setattr(on_server, "data_upgrade", lambda server: SimpleNamespace(remove_former=lambda: ["/data.pg15"]))
    assert Asked().reply("/upgrade", method="DELETE").body == "removed /data.pg15"
