"""An orderly end: what is handed back after a proven stop, and what is left where it is not proven or not wanted."""

import threading
from collections.abc import Callable
from dataclasses import replace

import pytest

from pgctl.agent import shutdown
from pgctl.agent.driver import Driver
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.reporting.callbacks import Notified
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import ReadCluster
from pgctl.ha.types.jobs import StartStandby
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, with_reading
from pgctl.model.event_history import events
from pgctl.model.event_history.events import EventHistory
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import ControlData, Phase
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Revision
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from tests.inproc import CallOutcome, Fault, InprocStore
from tests.unit.agent.fakes import FakeAgent, FakeLeaseRenewer

ME = MemberName("a")
BUDGET = Seconds(1)
SYNCHRONOUS = Settings(ttl=5, loop_wait=0.4, synchronous_mode=SyncMode.ON)


class EndingAgent(FakeAgent):
    def __init__(self):
        super().__init__(Phase.PRIMARY)
        self.lease_renewer = FakeLeaseRenewer()

    def end(self) -> dict[str, str]:
        """The store's keys after the end."""
        shutdown.shut_down(self.services, self.driver, self.lease_renewer)
        return dict(self.shared_store.values())


@pytest.fixture
def agent() -> EndingAgent:
    return EndingAgent()


def test_a_leader_alone_stops_its_server_says_how_far_it_got_and_gives_the_leader_lock_up(agent: EndingAgent) -> None:
    agent.lead()
    keys = agent.end()
    assert agent.server.calls == ["checkpoint", "stop fast", "wait for callback"]
    assert "leader" not in keys and keys["status"] == '{"optime":1000}'
    assert '"state":"stopped"' in keys["members/a"]
    assert not agent.fence.armed and not agent.services.lease.read().held
    assert agent.lease_renewer.noted


def test_on_stop_is_run_before_the_leader_lock_is_released(agent: EndingAgent) -> None:
    """Whoever leads next may take the address at once."""
    agent.lead()
    decision = Decision("lead.90", "", "", (), Memory().put(Notified("primary", (9, 1.0))), Instant(0))
    agent.services.published_state.set_decision(agent.services.published_state.read().view, decision, Instant(0))
    seen: list[bool] = []
    agent.server.wait_for_callback = lambda longest: seen.append("leader" in agent.shared_store.values())
    assert "leader" not in agent.end()
    assert agent.server.calls == ["checkpoint", "stop fast", "on_stop primary"] and seen == [True]


def test_who_found_nobody_to_hand_over_to_leaves_the_key_to_expire(agent: EndingAgent) -> None:
    """What only this server has is saved if its agent is back in time."""
    agent.lead()
    InprocStore(agent.shared_store, "b", agent.clock).put("members/b", "{}", budget=Seconds(1))
    keys = agent.end()
    assert keys["leader"] == "a" and keys["status"] == '{"optime":1000}'
    assert not agent.fence.armed


@pytest.mark.parametrize("is_one_left", [False, True])
def test_after_a_crash_the_fence_stays_unless_all_orphans_are_killed(agent: EndingAgent, is_one_left: bool) -> None:
    agent.lead()
    agent.server.phase = Phase.DOWN
    agent.server.control = ControlData("in production", "7000000000000000001", Lsn(1000), 1)
    agent.server.fails["end_orphans"] = [ServerError("could not kill the server's processes")] * is_one_left
    assert agent.end()["leader"] == "a"
    assert "end_orphans" in agent.server.calls and agent.fence.armed is is_one_left


def test_a_follower_stops_its_server_and_touches_no_key_but_its_own(agent: EndingAgent) -> None:
    agent.server.phase = Phase.STANDBY
    assert agent.end().keys() == {"members/a"}
    assert agent.server.calls == ["checkpoint", "stop fast", "wait for callback"]


def test_in_pause_server_and_key_are_left(agent: EndingAgent) -> None:
    agent.lead()
    InprocStore(agent.shared_store, "b", agent.clock).put("config", '{"pause": true}', budget=Seconds(1))
    agent.driver.perform(ReadCluster())
    agent.server.calls.clear()
    assert agent.end()["leader"] == "a"
    assert agent.server.calls == [] and not agent.fence.armed


def test_a_server_that_does_not_stop_keeps_key_and_fence(agent: EndingAgent) -> None:
    agent.lead()
    agent.server.fails["stop fast"] = [ServerError("the server cannot be killed")]
    assert agent.end()["leader"] == "a"
    assert agent.fence.armed


def test_an_unclean_stop_leaves_the_key_to_expire(agent: EndingAgent) -> None:
    agent.lead()
    agent.server.control = replace(agent.server.control, state="in production")
    assert agent.end()["leader"] == "a"


def test_a_store_that_is_silent_does_not_keep_it_from_ending(agent: EndingAgent, caplog: pytest.LogCaptureFixture) -> None:
    agent.lead()
    agent.shared_store.plan = lambda member, verb: Fault(CallOutcome.REFUSED)
    shutdown.shut_down(agent.services, agent.driver, agent.lease_renewer)
    assert agent.server.calls == ["checkpoint", "stop fast", "wait for callback"]
    assert "the DCS was not notified" in caplog.text


def test_a_running_job_is_cancelled_first(agent: EndingAgent) -> None:
    agent.server.phase = Phase.DOWN
    agent.services.jobs.start(StartStandby())
    agent.end()
    assert agent.server.phase is Phase.DOWN


# --- a synchronous standby asks to be released first ------------------------------------------------------------------


@pytest.fixture
def sync_standby() -> EndingAgent:
    """`a` is a synchronous standby of `b`."""
    found = EndingAgent()
    found.driver = Driver(found.services, SYNCHRONOUS)
    found.driver.perform(ReadCluster())
    leader = ClusterStore(InprocStore(found.shared_store, "b", found.clock), "prod")
    leader.hold_leader(MemberName("b"), ttl=Seconds(5), guard={}, budget=BUDGET)
    leader.write_config({"ttl": 5, "loop_wait": 1, "retry_timeout": 1, "synchronous_mode": "on"}, budget=BUDGET)
    leader.write_sync(SyncState("b", ("a",)), expect=leader.read(budget=BUDGET).revision("sync"), budget=BUDGET)
    found.driver.perform(ReadCluster())
    return found


PAUSE = Seconds(0.5)


def leave(sync_standby: EndingAgent, meanwhile: Callable[[], object] = lambda: None) -> float:
    """How long it has waited, by its own clock."""
    begun = sync_standby.clock.now()

    def pause() -> None:
        meanwhile()
        sync_standby.clock.sleep(PAUSE)

    shutdown.request_sync_release(sync_standby.services, sync_standby.driver, pause)
    return sync_standby.clock.now() - begun


def test_it_goes_once_the_leader_has_let_it_go(sync_standby: EndingAgent) -> None:
    store = ClusterStore(InprocStore(sync_standby.shared_store, "b", sync_standby.clock), "prod")
    seen: list[Member] = []

    def release() -> None:
        seen.append(store.read(budget=BUDGET).member("a"))
        store.write_sync(SyncState("b"), expect=store.read(budget=BUDGET).revision("sync"), budget=BUDGET)

    assert leave(sync_standby, release) == PAUSE
    assert seen[0].tags.nosync
    assert seen[0].tags.published["nosync"] is True
    assert seen[0].tags.published["sync_priority"] == 0


def test_a_leader_that_does_not_answer_is_not_waited_for_for_ever(
    sync_standby: EndingAgent, caplog: pytest.LogCaptureFixture
) -> None:
    assert leave(sync_standby) == 2
    assert "did not release" in caplog.text


def test_who_is_not_listed_says_nothing(sync_standby: EndingAgent) -> None:
    store = ClusterStore(InprocStore(sync_standby.shared_store, "b", sync_standby.clock), "prod")
    store.write_sync(SyncState("b", ("c",)), expect=store.read(budget=BUDGET).revision("sync"), budget=BUDGET)
    assert leave(sync_standby) == 0
    assert store.read(budget=BUDGET).member("a") is None


def test_a_store_that_is_away_does_not_hold_it_up(sync_standby: EndingAgent, caplog: pytest.LogCaptureFixture) -> None:
    sync_standby.shared_store.plan = lambda member, verb: Fault(CallOutcome.REFUSED)
    leave(sync_standby)
    assert "not released" in caplog.text


def test_the_stop_of_the_last_primary_outlasts_its_member_key(agent: EndingAgent) -> None:
    agent.lead()
    agent.services.store.write_event_history(EventHistory(known=True), expect=Revision(0), budget=BUDGET)
    view = agent.services.published_state.read().view
    memory = Memory().put(OwnEvents(last_running_phase=Phase.PRIMARY))
    agent.services.published_state.set_decision(view, Decision("lead.90", "", "", (), memory, Instant(0)), Instant(0))
    assert [(event.what, event.rule) for event in events.read(agent.end()["events"]).events] == [("demotion", "shutdown")]


def test_the_member_key_says_so_while_the_server_takes_long_to_stop(agent: EndingAgent) -> None:
    agent.lead()
    published_state = agent.services.published_state
    view = with_reading(published_state.read().view, agent.services.store.read(budget=BUDGET))
    published_state.set_decision(view, Decision("lead.90", "", "", (), Memory(), Instant(0)), Instant(0))
    stop, write_member, is_published = agent.server.stop, agent.services.store.write_member, threading.Event()

    def note_state(member, **options):
        if member.state == "stopping":
            is_published.set()
        return write_member(member, **options)

    def stop_slowly(*arguments, **options):
        options["on_closed"]()
        assert is_published.wait(10)
        stop(*arguments, **options)

    agent.services.store.write_member, agent.server.stop = note_state, stop_slowly
    assert '"state":"stopped"' in agent.end()["members/a"] and is_published.is_set()
