"""A leader's loop waits for nothing: neither a store nor a server, a disk or a name server that hangs."""

import threading
from collections.abc import Iterator
from dataclasses import replace

import pytest

from pgctl.agent.driver import Driver
from pgctl.agent.workers.timed_calls import StillRunning, TimedCalls
from pgctl.ha.types.effects import (
    EffectOutcome,
    FindMissingWal,
    ReadCluster,
    ReadServer,
    ReadUpstreamHistory,
    RunCallback,
    StartJob,
    WriteConf,
)
from pgctl.ha.types.jobs import StartStandby, Stop
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import Settings
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql.failures import Failures
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from tests.unit.agent.driver_requests import requests, sample
from tests.unit.agent.fakes import PATIENCE, FakeAgent, FakeClock, FakeServer, LoopingAgent


class Stuck:
    """In place of a store or a server: no call of it comes to an end before `released`."""

    def __init__(self):
        self.reached, self.released = threading.Event(), threading.Event()
        self.failures = Failures(FakeClock())

    def granted_ttl(self, ttl):
        return ttl  # it does no I/O

    def __getattr__(self, name):
        def call(*given, **named):
            self.reached.set()
            self.released.wait(60)
            raise ServerError("released")

        return call


@pytest.fixture
def stuck() -> Iterator[Stuck]:
    found = Stuck()
    yield found
    found.released.set()


def hanging(agent: FakeAgent, stuck: Stuck, settings: Settings) -> Driver:
    """A driver whose store and server hang. It waits by the agent's clock, and for no time at all."""

    def wait(event, longest):
        while not event.wait(0.001):
            if stuck.reached.is_set():
                agent.clock.sleep(longest)
                return False
        return True

    return Driver(replace(agent.services, store=stuck, server=stuck), settings, TimedCalls(agent.clock, wait))


@pytest.mark.parametrize("ttl", [5, 30, 3600])
@pytest.mark.parametrize("request_type", requests(), ids=lambda each: each.__name__)
def test_no_request_takes_a_large_part_of_the_lease(stuck, request_type, ttl):
    agent = FakeAgent(settings=Settings(ttl=ttl))
    agent.lead()
    driver = hanging(agent, stuck, Settings(ttl=ttl))
    begun = agent.clock.now()
    driver.begin()
    driver.perform(sample(request_type))
    assert agent.clock.now() - begun < ttl / 2
    late = agent.clock.now()
    driver.perform(sample(request_type))  # the cycle's time is used up, and the first one still hangs
    assert agent.clock.now() - late < ttl / 2


def test_a_server_that_cannot_be_looked_at_hangs_and_a_store_that_hangs_cannot_be_read(stuck):
    driver = hanging(FakeAgent(), stuck, Settings())
    driver.begin()
    assert driver.perform(ReadServer()).phase is Phase.HUNG
    assert driver.perform(ReadCluster()).reason == "no answer in time"


def test_a_configuration_that_is_still_written_holds_up_a_start_and_no_stop(stuck):
    """What is written late could undo what the start has written, such as standby.signal."""
    agent = FakeAgent()
    driver = hanging(agent, stuck, Settings())
    driver.begin()
    assert driver.perform(WriteConf(ServerConfig())).outcome is EffectOutcome.APPLIED and driver.conf_write_timed_out
    assert driver.perform(StartJob(StartStandby())).outcome is EffectOutcome.REJECTED
    assert driver.perform(StartJob(Stop())).outcome is EffectOutcome.APPLIED
    assert agent.jobs.wait(PATIENCE)


@pytest.mark.parametrize("late", [WriteConf(ServerConfig()), RunCallback("on_start", "primary")], ids=["write", "callback"])
def test_no_callback_is_lost_behind_work_that_hangs(stuck, late):
    """No cycle asks for it again, and the member would keep the primary's address. Only a callback may hold it up."""
    agent, has_run = FakeAgent(), threading.Event()

    def run_callback(action, role):
        if action == "on_stop":
            has_run.set()
        else:
            stuck.reached.set()
            stuck.released.wait(PATIENCE)

    stuck.run_callback = run_callback
    driver = hanging(agent, stuck, Settings())
    driver.begin()
    driver.perform(late)
    assert driver.perform(RunCallback("on_stop", "demoted")).outcome is EffectOutcome.APPLIED
    if isinstance(late, RunCallback):
        assert not has_run.is_set()
        stuck.released.set()
    assert has_run.wait(PATIENCE)


def test_late_work_gives_its_result_to_who_asks_for_the_same_again():
    calls, done, go_on = TimedCalls(FakeClock()), [], threading.Event()

    def work(what):
        go_on.wait(PATIENCE)
        done.append(what)
        return what

    with pytest.raises(StillRunning):
        calls.call("lane", lambda: work("first"), Seconds(0.01), work_key=1)
    with pytest.raises(StillRunning):
        calls.call("lane", lambda: work("second"), Seconds(0.01), work_key=2)
    assert calls.busy("lane") and not calls.busy("other") and calls.call("other", lambda: 5, PATIENCE) == 5
    go_on.set()
    assert calls.call("lane", lambda: work("again"), PATIENCE, work_key=1) == "first"
    assert calls.call("lane", lambda: work("third"), PATIENCE, work_key=1) == "third" and done == ["first", "third"]
    go_on.clear()
    with pytest.raises(StillRunning):
        calls.call("lane", lambda: work("old"), Seconds(0.01), work_key=1)
    calls.forget("lane")
    go_on.set()
    assert calls.call("lane", lambda: work("new"), PATIENCE, work_key=1) == "new"
    with pytest.raises(ZeroDivisionError):
        calls.call("lane", lambda: 1 / 0, PATIENCE)


def test_late_work_stays_current_for_as_long_as_it_is_asked_for():
    clock = FakeClock()
    calls = TimedCalls(clock)
    go_on = threading.Event()
    for _ in range(3):
        with pytest.raises(StillRunning):
            calls.call("lane", lambda: go_on.wait(PATIENCE) and "first", Seconds(0.01), work_key=1)
        clock.sleep(Seconds(9))
        calls.forget("lane", unasked_for=10)
    go_on.set()
    assert calls.call("lane", lambda: "again", PATIENCE, work_key=1) == "first"


def test_a_leader_leads_on_while_its_configuration_is_written_and_asks_for_it_until_it_is():
    agent, writing = LoopingAgent(FakeClock(), FakeServer(Phase.PRIMARY)), []
    written = agent.server.holds["write_conf"] = threading.Event()

    def wait(event, longest):
        """Only the write takes too long."""
        while not event.wait(0.001):
            if not writing and "write_conf" in agent.server.calls:
                writing.append(event)
            if event in writing and not written.is_set():
                return False
        return True

    def after_a_turn(true):
        return any(agent.loop.turn() or true() for _ in range(10))

    agent.driver._calls = TimedCalls(agent.clock, wait)
    agent.write("initialize", "7000000000000000001")
    agent.write("config", '{"ttl":5,"loop_wait":1,"retry_timeout":1}')
    assert after_a_turn(lambda: agent.driver.conf_write_timed_out)
    agent.clock.sleep(Seconds(1))
    assert after_a_turn(lambda: agent.cycles == agent.clock.now()) and agent.lease.read().held
    assert agent.loop.memory.conf is None and agent.shared_store.values().keys() >= {"leader", "members/a"}
    written.set()
    assert after_a_turn(lambda: agent.loop.memory.conf is not None)
    assert agent.server.calls.count("write_conf") == 1


DISTANT = Upstream("b", "192.0.2.1", 5432)
HISTORY = ReadUpstreamHistory(DISTANT, 100)


def far_from_its_upstream():
    """Returns an agent whose comparisons need five seconds, and so end only after the cycle that began them."""
    agent = FakeAgent(settings=Settings(ttl=9))
    slow_calls = []

    def answer_late(answer, budget):
        slow_calls.append(answer)
        if budget < 5:
            raise ServerError("no answer before the deadline")
        return answer

    def wait(event, longest):
        assert event.wait(PATIENCE)
        is_late = bool(slow_calls)
        slow_calls.clear()
        return not is_late

    agent.server.upstream_history = lambda upstream, budget, replayed: answer_late(TimelineHistory(2), budget)
    agent.server.missing_wal = lambda leader, lsn, budget: answer_late("0000000000000007", budget)
    agent.driver._calls = TimedCalls(agent.clock, wait)
    agent.driver.begin()
    return agent


def test_a_comparison_with_a_distant_server_is_answered_in_a_later_cycle():
    driver = far_from_its_upstream().driver
    for missing in ("", "0000000000000007"):
        assert driver.perform(HISTORY) is None
        assert driver.perform(HISTORY) == TimelineHistory(2)
        assert driver.perform(FindMissingWal(DISTANT, 100)) == missing


@pytest.mark.parametrize("change", ["time", "position", "server", "job"])
def test_a_late_comparison_is_not_used_after_a_change(change):
    agent = far_from_its_upstream()
    assert agent.driver.perform(HISTORY) is None
    if change == "time":
        agent.clock.sleep(Seconds(60))
    elif change == "server":
        agent.driver.perform(ReadServer())
    elif change == "job":
        agent.driver.perform(StartJob(Stop()))
        assert agent.jobs.wait(PATIENCE)
    assert agent.driver.perform(replace(HISTORY, replayed=200) if change == "position" else HISTORY) is None
