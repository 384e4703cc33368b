"""No restart ends a clone or a reinitialization, and one that something else has ended is reported."""

from dataclasses import replace

import pytest

from pgctl.agent.commands import scheduled_restart
from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.irreversible import Withheld
from pgctl.ha.reporting import own_events
from pgctl.ha.types.jobs import Rebuild
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import ReinitRequest
from pgctl.model.event_history import event_text
from pgctl.model.event_history.events import EventHistory
from pgctl.model.members.member import Member, State
from pgctl.model.server.server_state import WalSender
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ServerError
from tests.unit.agent.command_client import CommandClient, planned, view
from tests.unit.agent.fakes import PATIENCE
from tests.unit.agent.job_runner import JobRunner


def sending(sender_state, other_state):
    sender = WalSender("replicator", "pg_basebackup", None, sender_state, "async", 0)
    cluster = Cluster("prod", members=(Member("b", state=other_state),))
    return view(server=replace(view().server, senders=(sender,)), cluster=cluster)


def test_the_source_of_a_clone_is_not_restarted_now_or_by_a_schedule():
    seen = sending("backup", State.CREATING_REPLICA)
    assert CommandClient().order("POST", "/restart", {}, seen) == Reply(503, "the clone of b from a is already in progress")
    assert scheduled_restart.reason_to_drop(planned(), seen) == "the restart would have ended the clone of b from a"


@pytest.mark.parametrize("seen", [sending("backup", State.RUNNING), sending("streaming", State.CREATING_REPLICA)])
def test_somebody_elses_backup_and_a_clone_from_elsewhere_prevent_no_restart(seen):
    assert CommandClient().order("POST", "/restart", {}, seen) is None


def test_only_another_reinitialization_replaces_one_that_waits():
    client = CommandClient()
    client.order("POST", "/reinitialize", {})
    waits = view(memory=Memory().put(Withheld(view().now - 60, "b does not answer")))
    assert client.finish_cycle(waits).status == 202
    assert client.order("POST", "/restart", {}) == Reply(503, "reinitialize already in progress")
    client.executor.schedule.put(planned())
    client.executor.begin_scheduled(waits)
    assert isinstance(client.executor.requests.current, ReinitRequest)
    assert client.order("POST", "/reinitialize", {"accept_data_loss": True}) is None
    assert client.executor.requests.current.loss_accepted


def test_a_reinitialization_that_waits_is_recorded_when_its_agent_ends():
    events = own_events.at_exit(view(member_request=ReinitRequest(1, by="root")), None, interrupted=False)
    (event,) = events.recent_events
    assert "was dropped, because its agent ended" in event_text.describe(EventHistory(), event)


@pytest.mark.parametrize("requested", [True, False])
def test_a_requested_reinitialization_is_reported_also_if_it_was_cancelled(requested):
    runner = JobRunner()
    jobs = runner.jobs()

    def cancelled_meanwhile(*_):
        jobs.cancel("the server needs the agent")
        raise ServerError("cloning was cancelled")

    runner.server.check_source = cancelled_meanwhile
    jobs.start(Rebuild(requested=requested))
    assert jobs.wait(PATIENCE)
    assert [error.work for error in runner.server.failures.published()] == (["reinitialize"] if requested else [])
