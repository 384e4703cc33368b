"""The loop: real cycles over a store in memory and a stand-in for the server."""

import select
import threading
from collections.abc import Iterator
from dataclasses import replace

import pytest

from pgctl.agent import cycle_log
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.ha.actions import reconcile
from pgctl.ha.types.effects import Answer, EffectOutcome
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, Lease, MemberConfig, View
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Seconds, Wall
from pgctl.rest import operations
from tests.inproc import CallOutcome, Fault, InprocStore
from tests.unit.agent.fakes import PATIENCE, FakeClock, LoopingAgent, eventually


@pytest.fixture
def agent() -> Iterator[LoopingAgent]:
    agent = LoopingAgent()
    yield agent
    agent.loop.stop()
    for hold in agent.server.holds.values():
        hold.set()
    if agent.thread.is_alive():
        agent.thread.join(PATIENCE)


@pytest.fixture
def timed() -> LoopingAgent:
    """Its loop waits by a clock that moves only then, and takes no time for that."""
    agent = LoopingAgent(FakeClock())

    def wait(seconds: float, other: int | None = None) -> bool:
        if woken(agent):
            return True
        agent.clock.sleep(Seconds(seconds))
        return False

    agent.wakeup.wait = wait
    return agent


def woken(agent: LoopingAgent, within: float = 0) -> bool:
    return bool(select.select([agent.wakeup], [], [], within)[0])


def next_turn(agent: LoopingAgent) -> float:
    """Runs the next cycle when it is due. Returns how long the loop has waited for it."""
    begun = agent.clock.now()
    agent.loop._wait()
    agent.loop.turn()
    return agent.clock.now() - begun


def test_a_turn_shows_the_view_and_notes_progress(agent: LoopingAgent) -> None:
    agent.loop.turn()
    snapshot = agent.published_state.read()
    assert snapshot.decision is not None and snapshot.decision.rule == "empty.90"
    assert snapshot.view.server.phase is Phase.EMPTY
    assert agent.lease_renewer.noted[-1].last_cycle == snapshot.cycle_done_at
    assert agent.shared_store.values().keys() == {"members/a"}


def test_a_wakeup_runs_a_cycle_at_once(timed: LoopingAgent) -> None:
    assert [next_turn(timed) for _ in range(4)][-1] > 0
    timed.wakeup.set()
    assert next_turn(timed) == 0


def test_stop_ends_a_loop_that_waits(timed: LoopingAgent) -> None:
    wait, begun = timed.wakeup.wait, timed.clock.now()
    timed.wakeup.wait = lambda *given: timed.loop.stop() or wait(*given)
    assert timed.loop.run() == "" and timed.clock.now() == begun


def test_however_often_it_is_woken_there_are_twenty_cycles_a_second_at_most(timed: LoopingAgent) -> None:
    waits = [timed.wakeup.set() or next_turn(timed) for _ in range(60)]
    assert waits == [0] * 20 + [1, *[0] * 19] * 2


def test_a_bug_is_told_once_with_its_traceback_and_no_progress_is_noted(
    agent: LoopingAgent, caplog: pytest.LogCaptureFixture
) -> None:
    agent.loop.turn()
    done = agent.lease_renewer.noted[-1].last_cycle
    agent.server.bug = RuntimeError("oops")
    for _ in range(3):
        agent.loop.turn()
    assert agent.lease_renewer.noted[-1].last_cycle == done
    assert agent.lease_renewer.noted[-1].last_turn > done
    assert len([record for record in caplog.records if record.exc_info]) == 1
    agent.server.bug = None
    agent.loop.turn()
    assert agent.lease_renewer.noted[-1].last_cycle > done


def test_a_bug_in_a_command_is_answered_and_the_cycle_runs(agent: LoopingAgent) -> None:
    replies: list[Reply] = []
    agent.loop.turn()
    done = agent.cycles
    agent.command_queue.put(Command(operations.FORGET, None, replies.append))  # the body lacks its member
    agent.loop.turn()
    assert [reply.status for reply in replies] == [500] and agent.cycles > done


def test_a_bug_in_a_reload_does_not_end_the_loop(agent: LoopingAgent, caplog: pytest.LogCaptureFixture) -> None:
    agent.reloads = None
    agent.loop.ask_reload()
    agent.loop.turn()
    agent.loop.turn()
    assert "AttributeError" in caplog.text and agent.published_state.read().decision is not None


def test_a_cycle_cut_short_is_progress_and_is_tried_again(agent: LoopingAgent) -> None:
    agent.shared_store.plan = lambda member, verb: Fault(CallOutcome.REFUSED if verb == "put" else CallOutcome.SERVED)
    agent.thread.start()
    assert eventually(lambda: len(agent.lease_renewer.noted) > 6)
    assert agent.lease_renewer.noted[-1].last_cycle > agent.lease_renewer.noted[0].last_cycle
    agent.shared_store.plan = lambda member, verb: Fault()
    assert eventually(lambda: "members/a" in agent.shared_store.values())


def test_backoff_doubles_to_a_second_and_starts_again() -> None:
    agent = LoopingAgent(FakeClock())

    def pause_after_failure():
        agent.loop._back_off(0.0)
        return agent.loop._not_before

    assert [pause_after_failure() for _ in range(8)] == [0.0, 0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0]
    agent.loop.turn()
    assert pause_after_failure() == 0.0


def test_a_fence_that_died_is_put_up_again(agent: LoopingAgent) -> None:
    agent.fence.lives = False
    agent.loop.turn()
    assert ("start",) in agent.fence.told
    assert len([told for told in agent.fence.told if told == ("start",)]) == 1


def test_orders_are_taken_before_the_cycle_but_the_first(agent: LoopingAgent) -> None:
    replies: list[Reply] = []
    now = agent.clock.now()
    agent.command_queue.put(Command(operations.RELOAD, None, replies.append, Instant(now + PATIENCE)))
    agent.loop.turn()
    assert not replies
    agent.loop.turn()
    assert replies == [Reply(202, "in effect")] and agent.reloads == ["read"]


def test_a_reload_asked_by_a_signal_is_done_and_its_fault_logged(
    agent: LoopingAgent, caplog: pytest.LogCaptureFixture
) -> None:
    agent.loop.ask_reload()
    agent.loop.turn()
    agent.loop.ask_reload()
    agent.loop.turn()
    agent.loop.turn()
    assert agent.reloads == ["read", "read"]
    assert "configuration is wrong" in caplog.text


def test_a_decision_to_end_ends_it_with_its_reason(agent: LoopingAgent) -> None:
    InprocStore(agent.shared_store, "b", agent.clock).put("initialize", "7999999999999999999", budget=Seconds(1))
    agent.server.phase = Phase.STANDBY
    assert "another cluster" in agent.loop.run()


def shown(reason: str = "") -> str:
    server = ServerState(Phase.PRIMARY, lsn=Lsn(0x5000060), timeline=3)
    view = View(Instant(0), Wall(0.0), MemberConfig(MemberName("a"), "", "", ""), server, lease=Lease(True, Instant(27)))
    decision = Decision("lead.90", "all is well", reason, (), Memory(), Instant(0))
    return cycle_log.format_line(view, decision, 27.0)


def test_one_line_a_cycle() -> None:
    assert shown() == "lead.90 all is well  lsn=0/5000060 timeline=3 lease=27s"
    assert shown("for b") == "lead.90 all is well: for b  lsn=0/5000060 timeline=3 lease=27s"


def test_a_line_is_info_when_rule_or_reason_changed(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG")
    log = cycle_log.CycleLog()
    view = View(Instant(0), Wall(0.0), MemberConfig(MemberName("a"), "", "", ""), ServerState(Phase.DOWN))

    def write(rule: str, reason: str, cut: Answer | None = None) -> str:
        log.write(view, Decision(rule, "…", reason, (), Memory(), Instant(0)), 0.0, cut)
        return caplog.records[-1].levelname

    assert write("down.25", "next try in 0.5s") == "INFO"
    assert write("down.25", "next try in 0.2s") == "DEBUG"
    assert write("down.25", "the port is in use") == "INFO"
    assert write("down.70", "the port is in use") == "INFO"
    assert write("down.70", "the port is in use", Answer(EffectOutcome.UNKNOWN, "no reply")) == "INFO"
    assert "ended=unknown (no reply)" in caplog.records[-1].message
    view = replace(view, cluster=Cluster("c", members=tuple(Member(MemberName(name)) for name in ("db2", "db3"))))
    reasons = ("synchronous with db2 for 1 s", "synchronous with db2 for 2 s", "synchronous with db3 for 2 s")
    assert [write("lead.90", reason) for reason in reasons] == ["INFO", "DEBUG", "INFO"]


def test_many_orders_take_as_many_cycles_and_none_is_forgotten(agent: LoopingAgent) -> None:
    """Each may keep the loop for a while, and a leader's loop must come round."""
    replies: list[Reply] = []
    now = agent.clock.now()
    for _ in range(3):
        agent.command_queue.put(Command(operations.CANCEL_RESTART, None, replies.append, Instant(now + PATIENCE)))
    for _ in range(2):
        agent.loop.turn()
    assert len(replies) == 1
    agent.thread.start()
    assert eventually(lambda: len(replies) == 3)


def test_while_a_job_runs_the_store_is_left_alone_and_its_end_wakes_at_once(agent: LoopingAgent) -> None:
    """A start that takes long, while the leader key changes all the time: what is asked of the store is counted."""
    asked: list[str] = []

    def count(member: str, verb: str) -> Fault:
        if member == "a" and verb != "watch":
            asked.append(verb)
        return Fault()

    agent.shared_store.plan = count
    other = InprocStore(agent.shared_store, "b", agent.clock)
    other.hold("b", ttl=Seconds(3600), budget=Seconds(1))
    agent.server.phase, agent.server.holds["start"] = Phase.DOWN, threading.Event()

    def shows(state: str) -> bool:
        agent.loop.turn()
        return f'"{state}"' in agent.shared_store.values().get("members/a", "")

    assert eventually(lambda: shows("starting")) and eventually(lambda: "start" in " ".join(agent.server.calls))
    agent.loop.turn()
    snapshot = agent.published_state.read()
    assert snapshot.decision.wake_at - snapshot.view.now > 1
    before = len(asked)
    agent.tasks.start([agent.watcher.task])
    for number in range(30):
        other.put("leader", f"c{number}", budget=Seconds(1))
        other.put("failover", "{}", budget=Seconds(1))
        assert not woken(agent, within=0.005)
    assert len(asked) == before
    agent.server.holds["start"].set()
    assert woken(agent, PATIENCE)
    assert any(shows("running") for _ in range(3)) and len(asked) - before <= 12
    agent.store.close()
    agent.tasks.stop()


def test_a_synchronous_leader_glances_at_its_server_and_leaves_the_store_alone(timed: LoopingAgent) -> None:
    """What is new at the server is seen within a second or so, be the next loop ten seconds away."""
    timed.write("initialize", "7000000000000000001")
    timed.write("config", '{"synchronous_mode": true}')
    timed.server.phase = Phase.PRIMARY
    assert any(next_turn(timed) > 2 * reconcile.WATCH_EVERY for _ in range(10))
    decision = timed.published_state.read().decision
    assert decision is not None and decision.rule == "lead.90" and decision.watch_server
    timed.server.phase = Phase.HUNG
    assert next_turn(timed) == pytest.approx(reconcile.WATCH_EVERY)
