"""A leader's agent that is told to end: whom it asks to take over, and when it waits for nobody."""

import threading
from dataclasses import replace
from typing import Any

import pytest

from pgctl.agent import exit_switchover
from pgctl.agent.exit_switchover import MAX_WITHOUT_PROGRESS, ExitSwitchover
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.ha.types.effects import ReadCluster
from pgctl.ha.types.jobs import Stop
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations
from tests.unit.agent.fakes import FakeAgent, eventually


class EndingLeader(FakeAgent):
    """It leads, and has read the cluster as it stands in the store."""

    def __init__(self, *others, config="{}"):
        super().__init__(Phase.PRIMARY)
        self.lead()
        self.write("config", config)
        for name in others:
            self.write(f"members/{name}", '{"state":"running"}')
        cluster: Any = self.driver.perform(ReadCluster())
        self.published_state.set_view(replace(self.published_state.read().view, cluster=cluster))
        self.exit_switchover = ExitSwitchover(self.services)

    def command(self) -> Command:
        assert not self.exit_switchover.may_exit()
        return self.command_queue.take()


def test_a_switchover_to_whoever_is_fit_is_ordered_once() -> None:
    leader = EndingLeader("b")
    command = leader.command()
    assert (command.operation, command.body) == (operations.SWITCHOVER, FailoverRequest("a"))
    assert not leader.exit_switchover.may_exit() and leader.command_queue.empty


@pytest.mark.parametrize(("leader", "by", "stays"), [("a", None, False), ("b", None, True), ("a", "alice", True)])
def test_the_next_agent_withdraws_only_what_its_predecessor_requested(leader: str, by: str | None, stays: bool) -> None:
    agent, soon = EndingLeader("b"), Seconds(5)
    store, request = agent.services.store, FailoverRequest(leader, by=by or agent.command().requested_by)
    store.write_failover_request(request, expect=store.read(budget=soon).revision("failover"), budget=soon)
    exit_switchover.withdraw_stale_request(agent.services, store.read(budget=soon))
    assert store.read(budget=soon).failover_request == (request if stays else None)


def test_it_ends_as_soon_as_the_leader_lock_is_released() -> None:
    leader = EndingLeader("b")
    leader.command()
    leader.services.lease.give_up()
    assert leader.exit_switchover.may_exit()


def test_a_refusal_is_told_and_ends_the_wait(caplog: pytest.LogCaptureFixture) -> None:
    leader = EndingLeader("b")
    leader.command().reply(Reply(412, "switchover is not possible: no good candidates have been found"))
    assert leader.exit_switchover.may_exit()
    assert "no good candidates" in caplog.text


def test_it_waits_for_a_checkpoint_as_long_as_that_makes_progress() -> None:
    leader = EndingLeader("b")
    leader.command()
    release = leader.server.holds["checkpoint"] = threading.Event()
    jobs = leader.services.jobs
    jobs.start(Stop(checkpoint=True, handover=True))
    assert eventually(lambda: "checkpoint" in leader.server.calls)
    leader.clock.time = jobs.progressed_at = leader.clock.time + 10 * MAX_WITHOUT_PROGRESS
    assert not leader.exit_switchover.may_exit()
    leader.clock.time += MAX_WITHOUT_PROGRESS
    assert leader.exit_switchover.may_exit()
    release.set()


def test_it_does_not_wait_long_without_progress() -> None:
    leader = EndingLeader("b")
    leader.command()
    leader.clock.time = Instant(leader.clock.time + MAX_WITHOUT_PROGRESS)
    assert leader.exit_switchover.may_exit()


@pytest.mark.parametrize(("others", "config"), [((), "{}"), (("b",), '{"pause": true}')], ids=["alone", "paused"])
def test_nobody_is_asked_who_cannot_take_over(others: tuple[str, ...], config: str) -> None:
    leader = EndingLeader(*others, config=config)
    assert leader.exit_switchover.may_exit() and leader.command_queue.empty
