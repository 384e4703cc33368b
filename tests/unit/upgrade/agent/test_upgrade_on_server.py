"""The jobs and long commands of upgrades, on a fake server; and that an idle agent does not load their steps."""

from types import SimpleNamespace

import pytest

from pgctl.model.members.member import RejectedParameter
from pgctl.primitives.errors import Failure
from pgctl.upgrade import operations
from pgctl.upgrade.agent import jobs, on_server
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.rules.jobs import PrepareUpgrade, UpgradeData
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


@pytest.mark.parametrize(("job", "calls"), [
    (PrepareUpgrade(to=17), ["prepare 17"]),
    (UpgradeData(timeline=3), ["checkpoint", "stop fast", "upgrade to timeline 3"]),
], ids=["PrepareUpgrade", "UpgradeData"])  # fmt: skip
def test_each_job_is_made_of_the_servers_methods(monkeypatch, job, calls):
    monkeypatch.setattr(jobs, "data_upgrade", FakeUpgrade)
    runner = JobRunner()
    assert runner.outcome(job).ok
    assert runner.server.calls == calls


def test_the_report_is_read_back_as_it_was(monkeypatch):
    monkeypatch.setattr(on_server, "report", lambda server, major, *_: REPORT if major == 17 else None)
    read = operations.CHECK_HOST.read_answer
    assert read(Asked().reply("/upgrade-check", {"to": 17}).body) == REPORT
    assert read("OK") is read('{"backups": []}') is read('{"a": 1}') is None


def test_what_an_upgrade_left_is_removed(monkeypatch):
    monkeypatch.setattr(on_server, "data_upgrade", lambda server: SimpleNamespace(remove_former=lambda: ["/data.pg15"]))
    assert Asked().reply("/upgrade", method="DELETE").body == "removed /data.pg15"
