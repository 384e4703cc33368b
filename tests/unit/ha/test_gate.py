"""The gate has a case for every job, and refuses a job that a wrong rule starts."""

from dataclasses import replace

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.backup.rules.jobs import RecoverBeside, RecoverRequest
from pgctl.ha import decide, irreversible
from pgctl.ha.types import jobs
from pgctl.ha.types.effects import StartJob
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.stored.sync import SyncState
from pgctl.upgrade.rules import jobs as upgrade_jobs
from tests.scenarios import reader
from tests.unit.agent.command_client import CommandClient
from tests.unit.agent.job_runner import FUNCTIONS

PRIMARY = ServerConfig(standby=False)
FOLLOWS = ["host b", "member a primary", "leader a", "server standby lsn 0/5000060 streaming"]
HARMLESS = {
    "stop",
    "publish for upgrade",
    "watch logical replication",
    "prepare upgrade",
    "copy upgrade",
    "remove copy of upgrade",
}


def objection(view, job):
    return irreversible.objection(view, StartJob(job), RULES.cases)


def test_every_job_that_an_agent_can_run_has_its_own_case():
    assert RULES.cases.keys() == FUNCTIONS.keys()
    assert {kind.name for kind, case in RULES.cases.items() if case is irreversible.harmless} == HARMLESS


def test_a_job_without_a_case_is_refused_also_if_its_base_has_one():
    cases = {kind: case for kind, case in RULES.cases.items() if kind is not RecoverBeside}
    effect = StartJob(RecoverBeside(to=reader.MOMENT))
    assert irreversible.objection(reader.read(FOLLOWS), effect, cases) == 'nothing says when the job "recover" is safe'


@pytest.mark.parametrize(
    "job",
    [
        jobs.Bootstrap(),
        jobs.Clone(),
        jobs.RecoverBackup(),
        jobs.Promote(),
        jobs.StartPrimary(),
        jobs.Restart(conf=PRIMARY),
        jobs.StartStandby(conf=PRIMARY),
        jobs.CopySlots(conf=PRIMARY),
        RecoverBeside(to=reader.MOMENT),
        upgrade_jobs.UpgradeData(),
        upgrade_jobs.BuildUpgrade(),
        upgrade_jobs.FollowUpgrade(conf=replace(PRIMARY, read_only=True)),
        upgrade_jobs.FallBack(conf=replace(PRIMARY, closed=True)),
        upgrade_jobs.HandOverUpgrade(),
        upgrade_jobs.ChangeOver(),
    ],
    ids=lambda job: type(job).__name__,
)
def test_a_healthy_standby_neither_loses_its_data_nor_accepts_writes(job):
    assert objection(reader.read(FOLLOWS), job)


def test_a_live_upgrade_converts_no_synchronous_standby_and_keeps_its_slots():
    view = reader.read([*FOLLOWS, "sync on published a,b"])
    view = replace(view, cluster=view.cluster._replace(upgrade=UpgradePlan(17, LIVE, Step.PUBLISHED, "a", new_primary="b")))
    assert "has not released it" in objection(view, upgrade_jobs.BuildUpgrade())
    assert objection(replace(view, cluster=view.cluster._replace(sync=SyncState("a"))), upgrade_jobs.BuildUpgrade()) is None
    assert objection(view, upgrade_jobs.UnpublishUpgrade())
    assert objection(view, upgrade_jobs.FollowUpgrade(conf=PRIMARY)) == "the subscriber would accept writes"


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        (["host b", "server standby lsn 0/5000060"], "there is no leader"),
        ([*FOLLOWS, "memory withheld 60"], "a does not answer"),
        (FOLLOWS, None),
    ],
)
def test_a_recovery_that_the_gate_holds_back_is_refused_so_that_its_member_can_take_over(lines, why):
    client = CommandClient()
    view = reader.read([*lines, "order recover"])
    assert client.order("POST", "/recover", {"to": reader.MOMENT.isoformat()}) is None
    client.executor.answer_pending(view, decide.decide(view, RULES), None)
    assert [reply.body.startswith(f"b keeps its data, because {why}") for reply in client.replies] == ([True] if why else [])
    assert isinstance(client.executor.requests.current, RecoverRequest) == (why is None)
