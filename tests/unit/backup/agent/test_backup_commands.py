"""Requests to recover, and to hand over to the member that has recovered."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.agent.shared.command_queue import Reply
from pgctl.backup.agent import commands
from pgctl.backup.rules.jobs import Recover, RecoverRequest
from pgctl.ha.types.jobs import Clone
from pgctl.ha.types.view import JobState
from pgctl.model.documents import report_document
from pgctl.model.members.member import State
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import Settings, StandbyCluster
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from tests.unit.agent.command_client import ME, STARTED, CommandClient, done, view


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
