"""Requests to recover, and to hand over to the member that has recovered."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import MagicMock, Mock

import pytest

from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup.agent import commands, jobs
from pgctl.backup.postgresql import recover
from pgctl.backup.rules.jobs import Recover, RecoverBeside, RecoverRequest
from pgctl.ha.types.jobs import Clone
from pgctl.ha.types.view import JobState
from pgctl.model.documents import report_document
from pgctl.model.members.member import State
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.settings.settings_table import Settings, StandbyCluster
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.postgresql.operations import host_files
from pgctl.primitives.errors import NotBegun
from tests.unit.agent.command_client import ME, STARTED, CommandClient, done, view
from tests.unit.agent.fakes import FakeClock


@pytest.fixture
def client() -> CommandClient:
    return CommandClient()


def test_a_recovery_is_answered_once_it_is_known_whether_it_can_be_done(client: CommandClient) -> None:
    to = datetime(2025, 12, 31, tzinfo=UTC)
    for ended, ok, state, status in ((True, False, None, 503), (False, False, State.CREATING_REPLICA, 200)):
        assert client.order("POST", "/recover", {"to": to.isoformat()}) is None
        asked = client.executor.requests.current
        assert isinstance(asked, RecoverRequest) and asked.to == to
        job = JobState(Recover(to=to, request_id=asked.id), client.clock.now())
        assert client.finish_cycle(replace(view(), job=job), job) is None, "it still looks for a backup"
        assert client.executor.requests.current is None
        job = replace(job, ended=ended, ok=ok, state=state, message="there is no backup")
        reply = client.finish_cycle(replace(view(), job=job), job)
        assert reply is not None and reply.status == status
        client.finish_cycle(view(), None)


def test_a_leader_hands_over_only_to_a_member_that_has_the_data_of_that_moment(client: CommandClient) -> None:
    to, body = "2025-12-31T00:00:00+00:00", {"to": "2025-12-31T00:00:00+00:00", "candidate": "b"}

    def refused(**more: object) -> Reply | None:
        return client.order("POST", "/recover", {**body, **more})

    reply = refused()
    assert reply is not None and (reply.status, reply.body) == (
        409,
        "only the leader hands over, and no member is the leader",
    )
    client.write("leader", "a")
    client.write("members/b", '{"api_url": "http://b:8008/patroni"}')
    reply = refused(dry_run=True)
    assert reply is not None and reply.status == 200
    reply = refused()
    assert reply is not None and reply.status == 409 and to in reply.body
    assert "failover" not in client.shared_store.values()


def test_what_keeps_a_cluster_from_going_back() -> None:
    led = Cluster("prod", leader=Leader(ME, Revision(1)))
    assert commands.handover_blocker(led, "a") is None
    assert "maintenance" in commands.handover_blocker(led._replace(settings=Settings(pause=True)), "a")
    assert "standby cluster" in commands.handover_blocker(
        led._replace(settings=Settings(standby_cluster=StandbyCluster("h"))), "a"
    )
    there = PeerStatus("b", True, restored_to="T", report=report_document.read({"state": "restored"}))
    assert commands.candidate_blocker(there, "T") is None and "does not have" in commands.candidate_blocker(there, "U")
    assert "gone" in commands.candidate_blocker(PeerStatus("b", False, problem="gone"), "T")


def test_no_recovery_begins_during_a_job(client: CommandClient) -> None:
    busy = view(job=done(Clone(), ended=False))
    assert client.order("POST", "/recover", {"to": STARTED}, seen=busy) == Reply(503, "clone already in progress")


@pytest.mark.parametrize("only", [True, False])
def test_a_member_that_has_become_the_only_one_turns_the_cluster_back_only_if_asked(client: CommandClient, only) -> None:
    client.write("leader", "a")  # the last view does not show that yet
    reply = client.order("POST", "/recover", {"to": STARTED, "only": only})
    if only:
        assert reply.status == 503 and "I am the leader" in reply.body and client.executor.requests.current is None
    else:
        assert reply is None and client.executor.requests.current.as_leader


@pytest.mark.parametrize(
    ("leader_is_lost", "expected"), [("before the stop", []), ("before the removal", ["stop"]), ("", ["stop", "removal"])]
)
def test_a_standby_keeps_its_data_if_no_leader_answers_at_a_point_of_no_return(monkeypatch, leader_is_lost, expected):
    happened = []

    def ask_member(name: str) -> PeerStatus:
        is_lost = leader_is_lost == ("before the removal" if happened else "before the stop")
        return PeerStatus(name, True, primary=name == "c" and not is_lost)

    def restore(_instance, _plan, _reason, _permission, before_removal) -> None:
        before_removal()
        happened.append("removal")

    monkeypatch.setattr(recover, "restore", restore)
    monkeypatch.setattr(host_files, "save", lambda _: None)
    server = Mock(stop=lambda *_, **__: happened.append("stop"))
    steps = Steps(server, Mock(), None, FakeClock(), bool, bool, ask_member=ask_member)
    with pytest.raises(NotBegun, match="keeps its data") if leader_is_lost else nullcontext():
        jobs._restore_in_place(steps, Recover(to=datetime.now(UTC), other_members=("b", "c")), Mock())
    assert happened == expected


def test_the_only_member_restarts_with_a_synchronous_standby_that_has_joined_during_the_restore(monkeypatch):
    for step in ("_restore_from_any_archive", "_swap_data", "recover_beside", "planned_stop"):
        monkeypatch.setattr(jobs, step, Mock())
    steps = MagicMock(later_conf=lambda: ServerConfig(sync_names="b"))
    jobs.recover_beside_primary(steps, RecoverBeside(to=datetime.now(UTC)))
    assert steps.start_primary.call_args.args[0].sync_names == "b"
