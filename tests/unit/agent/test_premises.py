"""The agent refuses a request whose premises no longer hold: when it takes it up, while it waits, and in its job."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.commands import scheduled_restart
from pgctl.agent.shared.command_queue import Command, Refused, Reply
from pgctl.agent.workers import stop_server
from pgctl.ha.requests import premises
from pgctl.ha.types.jobs import Rebuild, Restart
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.documents import cluster_documents
from pgctl.model.members.member import MemberName, Tags
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.premises import Premises
from pgctl.primitives.units import Instant
from pgctl.rest import operations, schema
from tests.inproc import CallOutcome, Fault
from tests.unit.agent import all_handlers, api_server
from tests.unit.agent.api_server import Site
from tests.unit.agent.command_client import ME, CommandClient, done, view
from tests.unit.agent.fakes import FakeServer, shared_services
from tests.unit.agent.job_runner import JobRunner

UNREADABLE = None


def seen(leader: str | None, phase: Phase = Phase.STANDBY, **changes: object) -> View:
    """The view of the member a."""
    lock = Leader(MemberName(leader), Revision(1)) if leader else None
    cluster = None if leader is UNREADABLE else Cluster("prod", leader=lock)
    return view(cluster=cluster, server=ServerState(phase), **changes)


def client_with(leader: str) -> CommandClient:
    client = CommandClient()
    if leader:
        client.write("leader", leader)
    return client


@pytest.mark.parametrize(
    ("announced", "present", "phase", "contradiction"),
    [
        ("b", "b", Phase.STANDBY, None),
        ("b", "c", Phase.STANDBY, None),
        ("", "c", Phase.STANDBY, None),
        ("", "", Phase.STANDBY, None),
        ("b", "a", Phase.PRIMARY, "the leader has changed from b to a"),
        ("", "a", Phase.PRIMARY, "a has become the leader"),
        ("b", "", Phase.STANDBY, "b is no longer the leader, and a may have to take over"),
        ("b", "", Phase.DOWN, None),
        ("", "a", Phase.DOWN, None),  # in a pause, the member acquires the lock for the requested start
        ("a", "a", Phase.PRIMARY, None),
        ("a", "", Phase.DOWN, None),
        ("a", "b", Phase.DOWN, "the leader has changed from a to b"),
        ("b", UNREADABLE, Phase.STANDBY, None),
        ("b", UNREADABLE, Phase.PRIMARY, "a has become the primary"),
    ],
)
def test_a_restart_is_refused_only_where_the_change_matters(announced, present, phase, contradiction):
    assert premises.against_restart(Premises(announced), seen(present, phase)) == contradiction


def test_a_standby_that_is_never_promoted_may_restart_without_a_leader():
    host = MemberConfig(ME, "", "", "", Tags(nofailover=True))
    assert premises.against_restart(Premises("b"), seen("", host=host)) is None


def test_a_leader_in_failsafe_mode_is_still_the_leader():
    promise = Promise(Instant(view().now + 5), Ping("b", "", ""))
    assert premises.against_any_request(Premises("b"), seen("", promise=promise)) is None
    assert premises.against_any_request(Premises("b"), seen("", promise=replace(promise, until=view().now)))


@pytest.mark.parametrize("handler", [each for each in all_handlers.HANDLERS if each.in_loop or each.beside_loop])
def test_every_operation_is_refused_before_its_handler_runs(handler):
    client = client_with("a")
    revision = client.shared_store.revision
    command = Command(handler.operation, None, client.replies.append, premises=Premises("b"))
    client.executor.execute(command, seen("b"))
    assert client.replies == [Reply(412, "nothing was done, because the leader has changed from b to a")]
    assert (client.shared_store.revision, client.long_commands, client.executor.requests.current) == (revision, [], None)


def test_a_view_that_is_older_than_the_senders_refuses_nothing():
    client = client_with("b")
    assert client.order("POST", "/reinitialize", {}, seen("c"), premises=Premises("b")) is None


def test_premises_that_cannot_be_checked_are_no_consent():
    client = client_with("b")
    client.shared_store.plan = lambda member, verb: Fault(CallOutcome.REFUSED)
    assert client.order("POST", "/reinitialize", {}, seen("b"), premises=Premises("b")).status == 412


def test_a_request_that_waits_ends_when_its_member_becomes_the_leader():
    client = client_with("b")
    assert client.order("POST", "/restart", {}, seen("b"), premises=Premises("b")) is None
    assert client.finish_cycle(seen(UNREADABLE)) is None
    assert client.finish_cycle(seen("a")).status == 412
    assert client.executor.requests.current is None
    assert [event.why for event in client.executor.ended.events] == ["the leader has changed from b to a"]


@pytest.mark.parametrize("job", [Restart(request_id=1), Rebuild(request_id=1)])
def test_a_job_leaves_the_server_alone_if_the_premises_have_changed_during_its_preparation(job):
    runner = JobRunner(contradiction="b is no longer the leader")
    ended = runner.outcome(job)
    assert ended.premises_changed and ended.not_begun
    assert not [call for call in runner.server.calls if "stop" in str(call)]
    runner = JobRunner()
    runner.outcome(job)
    assert [call for call in runner.server.calls if "stop" in str(call)]


def test_the_job_finds_its_request_and_its_refusal_is_the_answer():
    client = client_with("b")
    client.order("POST", "/restart", {}, seen("b"), premises=Premises("b"))
    running = done(Restart(request_id=1), ended=False)
    client.executor.jobs._state = running
    assert client.finish_cycle(seen("b"), running) is None
    assert client.executor.requests.of_running_job().premises == Premises("b")
    ended = replace(running, ended=True, premises_changed=True, message="b is no longer the leader")
    assert client.finish_cycle(seen("", job=ended), ended) == Reply(412, f"nothing was done, because {ended.message}")


def test_a_restart_that_is_scheduled_for_a_standby_does_not_restart_a_primary():
    client = client_with("b")
    client.order("POST", "/restart", {"schedule": "2099-01-01T00:00:00+00:00"}, seen("b"), premises=Premises("b"))
    restart = client.executor.scheduled_restart
    assert scheduled_restart.reason_to_drop(restart, seen("c")) is None
    assert scheduled_restart.reason_to_drop(restart, seen("a", Phase.PRIMARY)) == "the role is primary, not replica"


@pytest.mark.parametrize(("leader", "pause", "status"), [("", True, None), ("a", True, 412), ("b", False, 409)])
def test_a_stop_looks_again_after_its_checkpoint(leader, pause, status):
    server = FakeServer(Phase.PRIMARY)
    last_view = view(cluster=Cluster("prod", settings=Settings(pause=pause)))
    store = client_with(leader).executor.store
    services = shared_services(server=server, store=store, published_state=SimpleNamespace(last_view=last_view))
    refused_with = None
    try:
        stop_server.stop(services, Command(operations.STOP, None, print, premises=Premises("b")))
    except Refused as refused:
        refused_with = refused.reply.status
    assert (refused_with, server.is_running()) == (status, status is not None)


@pytest.mark.parametrize("sent", [None, Premises("")])
def test_a_failover_keeps_its_premise_in_the_dcs(sent):
    client = client_with("")
    client.write("members/b", json.dumps({"api_url": "http://b/patroni", "state": "running", "role": "replica"}))
    assert client.order("POST", "/failover", {"candidate": "b"}, seen(""), premises=sent) is None
    stored = cluster_documents.read_failover_request(client.shared_store.values()["failover"])
    assert stored.expected_leader == (sent and sent.leader)


@pytest.fixture
def site():
    made = Site()
    yield made
    made.server.stop()
    made.wakeup.close()


def reload_with(header: str) -> bytes:
    return f"POST /reload HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{schema.PREMISES}: {header}\r\n\r\n".encode()


def test_a_malformed_header_is_refused(site):
    for header in ("", "a", "[]", "{}", '{"leader": 1}', '{"leader": null}', '{"leader": "a"', "[" * 3000):
        assert api_server.status(site.send(reload_with(header))) == 400, header


def test_the_header_reaches_the_loop_also_with_a_premise_of_a_later_release(site):
    with site.connect() as wire:
        wire.sendall(reload_with('{"leader": "", "more": 1}'))
        assert site.order().premises == Premises("")


@pytest.mark.parametrize("phase", [Phase.DOWN, Phase.STARTING, Phase.STANDBY])
def test_a_request_to_start_does_not_restart_a_server_that_was_started_meanwhile(phase: Phase) -> None:
    contradiction = premises.against_restart(Premises("b", is_down=True), seen("b", phase))
    assert contradiction == (None if phase is Phase.DOWN else "the server of a has been started meanwhile")
