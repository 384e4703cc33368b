"""The driver: a function for every request, the guards before a server becomes writable, and what a lost answer means."""

import threading
from collections.abc import Iterator
from typing import Any

import pytest

from pgctl.ha.types import effects
from pgctl.ha.types.effects import (
    APPLIED,
    Answer,
    CloseFailoverRequest,
    EffectOutcome,
    HoldLease,
    MoveFence,
    NudgeStandbys,
    PublishMember,
    Quit,
    ReadCluster,
    ReadUpstreamHistory,
    ReclaimLease,
    ReleaseLease,
    Request,
    SetSlots,
    StartJob,
    Unreadable,
    WriteConf,
    WriteHistory,
    WriteInitialize,
    WriteStatus,
)
from pgctl.ha.types.jobs import Job, Promote, Restart, StartPrimary, Stop
from pgctl.ha.types.view import Lease
from pgctl.model.members.member import Member
from pgctl.model.server.server_config import ServerConfig, SlotPlan, Upstream
from pgctl.model.server.server_state import ControlData
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from tests.inproc import CallOutcome
from tests.unit.agent.driver_requests import ME, requests, sample
from tests.unit.agent.fakes import PATIENCE, FakeAgent


def leader_revision(agent: FakeAgent) -> Revision:
    row = agent.shared_store.rows.get("leader")
    return row.revision if row else Revision(0)


@pytest.fixture
def agent() -> Iterator[FakeAgent]:
    agent = FakeAgent()
    yield agent
    assert agent.jobs.wait(PATIENCE)


@pytest.mark.parametrize("request_type", requests(), ids=lambda each: each.__name__)
def test_every_request_has_its_function(agent: FakeAgent, request_type: type[Request[Any]]) -> None:
    agent.driver.perform(sample(request_type))


@pytest.mark.parametrize("take", [HoldLease(), ReclaimLease(Revision(0))])
def test_acquiring_the_leader_lock_sets_lease_and_fence(agent: FakeAgent, take: Request[Answer]) -> None:
    assert agent.driver.perform(take) == APPLIED
    deadline = Instant(agent.clock.now() + 12)
    assert agent.lease.read().deadline == deadline
    assert agent.fence.told == [("arm", deadline, Seconds(2.0))]
    assert agent.services.published_state.read().lease.held
    assert agent.shared_store.values()["leader"] == "a"


@pytest.mark.parametrize("take", [HoldLease(writable=True), ReclaimLease(Revision(0), writable=True)])
def test_a_server_that_accepts_writes_is_fenced_before_the_key_is_asked_for(agent: FakeAgent, take: Request[Answer]) -> None:
    """An agent that is frozen before the answer comes arms nothing, and the key may be its own by then."""
    assert agent.driver.perform(take) == APPLIED
    asked, had = agent.fence.told
    assert asked == ("arm", Instant(agent.clock.now() + 12), Seconds(2.0)) and had[0] == "arm"


def test_a_fence_that_was_armed_for_a_key_that_was_not_had_lets_go_again(agent: FakeAgent) -> None:
    assert agent.driver.perform(HoldLease({"sync": Revision(7)}, writable=True)).outcome is EffectOutcome.REJECTED
    assert [what for what, *_ in agent.fence.told] == ["arm", "disarm"]


def test_a_fence_that_was_armed_for_a_key_that_may_be_mine_stays_armed(agent: FakeAgent) -> None:
    agent.fail_calls()
    assert agent.driver.perform(HoldLease(writable=True)).outcome is EffectOutcome.UNKNOWN
    assert [what for what, *_ in agent.fence.told] == ["arm"]


def test_a_standby_leader_acquires_the_leader_lock_and_leaves_the_fence_open(agent: FakeAgent) -> None:
    assert agent.driver.perform(HoldLease(arm=False)) == APPLIED
    assert agent.lease.read().held and agent.fence.told == []


def test_the_leader_lock_is_not_acquired_without_a_fence(agent: FakeAgent) -> None:
    agent.fence.lives = False
    assert agent.driver.perform(HoldLease()).outcome is EffectOutcome.REJECTED
    assert leader_revision(agent) == 0


def test_the_leader_lock_is_not_acquired_when_a_guarded_key_changed(agent: FakeAgent) -> None:
    assert agent.driver.perform(HoldLease({"sync": Revision(7)})).outcome is EffectOutcome.REJECTED
    assert not agent.lease.read().held and agent.fence.told == []


def test_a_lost_reply_to_acquiring_the_leader_lock_gives_nothing_to_believe(agent: FakeAgent) -> None:
    agent.fail_calls()
    assert agent.driver.perform(HoldLease()).outcome is EffectOutcome.UNKNOWN
    assert not agent.lease.read().held
    assert leader_revision(agent) != 0


@pytest.mark.parametrize("fate", [CallOutcome.SERVED, CallOutcome.REPLY_LOST, CallOutcome.REQUEST_LOST])
def test_giving_the_leader_lock_up_counts_even_if_the_answer_is_lost(agent: FakeAgent, fate: CallOutcome) -> None:
    agent.driver.perform(HoldLease())
    agent.fail_calls(fate)
    agent.driver.perform(ReleaseLease(leader_revision(agent)))
    assert not agent.lease.read().held and not agent.services.published_state.read().lease.held


def test_a_callback_may_end_before_the_leader_lock_is_released(agent: FakeAgent) -> None:
    """The next leader may take the address at once."""
    agent.driver.perform(HoldLease())
    seen: list[bool] = []
    agent.server.wait_for_callback = lambda longest: seen.append("leader" in agent.shared_store.values())
    agent.driver.perform(ReleaseLease(leader_revision(agent)))
    assert seen == [True] and "leader" not in agent.shared_store.values()


@pytest.mark.parametrize(
    ("state", "pause", "killed"),
    [("in production", False, True), ("in production", True, False), ("shut down", False, False)],
)
def test_orphans_of_a_crash_are_killed_before_the_leader_lock_is_released(agent: FakeAgent, state, pause, killed) -> None:
    agent.driver.perform(HoldLease())
    agent.server.control = ControlData(state, "7000000000000000001", Lsn(1000), 1)
    agent.driver.perform(effects.ReadServer())
    agent.driver.settings = Settings(pause=pause)
    assert agent.driver.perform(ReleaseLease(leader_revision(agent))).outcome is EffectOutcome.APPLIED
    assert ("end_orphans" in agent.server.calls) is killed


def crash_as_leader(agent: FakeAgent) -> None:
    agent.driver.perform(HoldLease())
    agent.server.control = ControlData("in production", "7000000000000000001", Lsn(1000), 1)
    agent.driver.perform(effects.ReadServer())


@pytest.mark.parametrize("path", ["release", "resign", "disarm"])
def test_the_leadership_and_the_fence_stay_while_an_orphan_may_be_left(agent: FakeAgent, path: str) -> None:
    crash_as_leader(agent)
    requests = {"release": ReleaseLease(leader_revision(agent)), "resign": effects.Resign(), "disarm": MoveFence(False)}
    agent.server.fails["end_orphans"] = [ServerError("could not kill the server's processes")]
    assert agent.driver.perform(requests[path]).outcome is EffectOutcome.REJECTED
    assert agent.lease.read().held and agent.fence.armed and "leader" in agent.shared_store.values()
    assert agent.driver.perform(requests[path]) == APPLIED


def test_a_search_for_orphans_that_hangs_keeps_the_leader_lock_for_one_ttl(agent: FakeAgent) -> None:
    crash_as_leader(agent)
    disk = threading.Event()
    agent.server.end_orphans = lambda must_end: disk.wait(PATIENCE)
    release = ReleaseLease(leader_revision(agent))
    try:
        for _ in range(2):
            assert agent.driver.perform(release).outcome is EffectOutcome.REJECTED
            agent.clock.time += agent.driver.settings.ttl / 2
            agent.services.store.renew(Seconds(agent.driver.settings.ttl), budget=Seconds(1))
        assert agent.driver.perform(release) == APPLIED
    finally:
        disk.set()


def test_a_lead_that_was_not_given_up_is_kept(agent: FakeAgent) -> None:
    agent.driver.perform(HoldLease())
    assert agent.driver.perform(ReleaseLease(Revision(99))).outcome is EffectOutcome.REJECTED
    assert agent.lease.read().held


WRITING: list[Job] = [Promote(), StartPrimary(conf=ServerConfig(standby=False)), Restart(conf=ServerConfig(standby=False))]


@pytest.mark.parametrize("job", WRITING, ids=lambda job: job.name)
@pytest.mark.parametrize(("passed", "fence", "allowed"), [
    (0, True, True), (9.9, True, True), (10.1, True, False), (0, False, False),
])  # fmt: skip
def test_what_makes_a_server_writable_needs_lease_and_fence(
    agent: FakeAgent, job: Job, passed: float, fence: bool, allowed: bool
) -> None:
    agent.driver.perform(HoldLease())
    agent.clock.time += passed
    agent.fence.lives = fence
    answer = agent.driver.perform(StartJob(job))
    assert (answer == APPLIED) is allowed


def test_it_needs_the_lease_at_all(agent: FakeAgent) -> None:
    assert agent.driver.perform(StartJob(Promote())).outcome is EffectOutcome.REJECTED
    assert agent.driver.perform(StartJob(Restart())) == APPLIED


def test_the_fence_is_armed_for_a_lease_only(agent: FakeAgent) -> None:
    assert agent.driver.perform(MoveFence(True)).outcome is EffectOutcome.REJECTED
    assert not agent.fence.armed
    agent.driver.perform(HoldLease())
    agent.driver.perform(MoveFence(False))
    assert not agent.fence.armed
    assert agent.driver.perform(MoveFence(True)) == APPLIED
    assert agent.fence.armed


def test_a_busy_slot_is_a_refusal(agent: FakeAgent) -> None:
    agent.server.holds["stop fast"] = hold = threading.Event()
    agent.driver.perform(StartJob(Stop()))
    assert agent.driver.perform(StartJob(Stop())) == Answer(EffectOutcome.REJECTED, "stop already in progress")
    hold.set()


def test_reading_takes_the_settings_or_says_why_not(agent: FakeAgent) -> None:
    agent.write("config", '{"ttl": 45, "loop_wait": 10, "retry_timeout": 10}')
    read = agent.driver.perform(ReadCluster())
    assert isinstance(read, Cluster) and agent.driver.settings.ttl == 45
    assert agent.server.calls == ["set_dynamic_section"]
    agent.fail_calls(CallOutcome.REFUSED)
    assert agent.driver.perform(ReadCluster()) == Unreadable("could not reach the store")
    assert agent.driver.settings.ttl == 45


def test_what_is_wrong_in_the_store_is_told_once(agent: FakeAgent, caplog: pytest.LogCaptureFixture) -> None:
    agent.write("config", '{"maximum_lag_on_failover": "much"}')
    agent.write("history", "{bad")
    for _ in range(2):
        agent.driver.perform(ReadCluster())
    told = [record.message for record in caplog.records if record.message.startswith("in the DCS: ")]
    assert len(told) == 2 and "maximum_lag_on_failover" in told[0] and '"history"' in told[1]


def test_a_lead_that_the_store_does_not_know_is_dropped(agent: FakeAgent) -> None:
    agent.driver.perform(HoldLease())
    agent.driver.perform(ReadCluster())
    assert agent.lease.read().held
    agent.write("leader", "a")
    agent.driver.perform(ReadCluster())
    assert not agent.lease.read().held and not agent.services.published_state.read().lease.held


def test_a_cluster_without_settings_leaves_the_servers_own_alone(agent: FakeAgent) -> None:
    """A bootstrap under way has them from the file."""
    agent.driver.perform(ReadCluster())
    assert agent.server.calls == []


def test_one_cycle_shares_a_third_of_the_ttl(agent: FakeAgent) -> None:
    agent.fail_calls(CallOutcome.REQUEST_LOST)
    for _ in range(3):
        agent.driver.perform(WriteStatus(Status()))
    assert agent.clock.time - 1000 < 12 / 3 + 2 * 0.5 + 0.01
    agent.driver.begin()
    agent.driver.perform(WriteStatus(Status()))
    assert agent.clock.time - 1000 > 8


@pytest.mark.parametrize(("fate", "outcome"), [
    (CallOutcome.SERVED, EffectOutcome.APPLIED),
    (CallOutcome.REFUSED, EffectOutcome.UNKNOWN),
    (CallOutcome.REQUEST_LOST, EffectOutcome.UNKNOWN),
    (CallOutcome.REPLY_LOST, EffectOutcome.UNKNOWN),
])  # fmt: skip
def test_unknown_is_never_taken_for_either(agent: FakeAgent, fate: CallOutcome, outcome: EffectOutcome) -> None:
    agent.fail_calls(fate)
    assert agent.driver.perform(WriteStatus(Status(Lsn(5)))).outcome is outcome


def test_a_comparison_that_fails_is_a_rejection(agent: FakeAgent) -> None:
    agent.write("initialize", "1")
    assert agent.driver.perform(WriteInitialize("2", Revision(0))).outcome is EffectOutcome.REJECTED
    assert (
        agent.driver.perform(CloseFailoverRequest(FailoverRequest("a"), Revision(9), "late")).outcome
        is EffectOutcome.REJECTED
    )


def test_the_member_key_hangs_on_the_lease(agent: FakeAgent) -> None:
    agent.driver.perform(PublishMember(Member(ME)))
    assert agent.lease.session == agent.clock.now() + 12
    agent.clock.time += 13
    assert agent.shared_store.values() == {}


def test_a_configuration_that_cannot_be_written_ends_the_cycle_and_a_slot_does_not(
    agent: FakeAgent, caplog: pytest.LogCaptureFixture
) -> None:
    agent.server.fails["write_conf"] = [ServerError("no space left")]
    assert agent.driver.perform(WriteConf(ServerConfig())).outcome is EffectOutcome.REJECTED
    agent.server.fails["change_slots"] = [ServerError("all replication slots are in use")] * 2
    for _ in range(2):
        assert agent.driver.perform(SetSlots(SlotPlan())).outcome is EffectOutcome.APPLIED
    assert len([record for record in caplog.records if "slots are in use" in record.message]) == 1


def test_standbys_that_cannot_be_stirred_do_not_end_the_cycle(agent: FakeAgent) -> None:
    agent.server.fails["nudge_standbys"] = [ServerError("no answer")]
    assert agent.driver.perform(NudgeStandbys()).outcome is EffectOutcome.APPLIED
    assert agent.driver.perform(NudgeStandbys()) == APPLIED
    assert agent.server.calls[-2:] == ["nudge_standbys", "nudge_standbys"]


def test_a_history_that_cannot_be_asked_is_none(agent: FakeAgent) -> None:
    agent.server.fails["upstream_history"] = [ServerError("connection refused")]
    assert agent.driver.perform(ReadUpstreamHistory(Upstream("b", "192.0.2.1", 5432))) is None


def test_history_is_written_from_the_servers_own_with_the_time_of_the_promotion(agent: FakeAgent) -> None:
    agent.server.history = TimelineHistory(2, (Switch(1, Lsn(100), "no recovery target specified"),))
    assert agent.driver.perform(WriteHistory(2, History())) == APPLIED
    assert agent.shared_store.values()["history"].startswith('[[1,100,"no recovery target specified","2001-09-09T01:46:40')
    assert agent.shared_store.values()["history"].endswith(',"a"]]')


def test_quitting_is_noted(agent: FakeAgent) -> None:
    agent.driver.perform(Quit("another cluster's data"))
    assert agent.driver.quit_reason == "another cluster's data"


def test_a_promise_keeps_the_leader_lock_from_being_taken(agent: FakeAgent) -> None:
    agent.promise.accept(Ping("b", "", ""), Instant(agent.clock.now() + 9), agent.clock.now)
    agent.driver.begin()
    answer = agent.driver.perform(HoldLease())
    assert answer.outcome is EffectOutcome.REJECTED and "promised to b" in answer.reason
    assert agent.fence.told == [] and "leader" not in agent.shared_store.values()
    agent.clock.time += 9
    assert agent.driver.perform(HoldLease()) == APPLIED


def test_what_all_members_promise_moves_lease_and_fence(agent: FakeAgent) -> None:
    agent.driver.perform(HoldLease())
    agent.clock.time += 6
    deadline = Instant(agent.clock.now() + 12)
    assert agent.driver.perform(effects.ExtendLease(deadline)) == APPLIED
    assert agent.lease.read().deadline == deadline and agent.lease.read().failsafe
    assert agent.fence.told[-1] == ("move", deadline, Seconds(2.0))
    agent.clock.time += 11
    assert agent.driver.perform(effects.ExtendLease(Instant(agent.clock.now() + 12))).outcome is EffectOutcome.REJECTED


def test_a_lead_by_promises_outlives_the_key_but_not_another_leader(agent: FakeAgent) -> None:
    agent.driver.perform(HoldLease())
    agent.driver.perform(effects.ExtendLease(Instant(agent.clock.now() + 30)))
    agent.clock.time += 13
    agent.driver.perform(effects.ReadCluster())
    assert leader_revision(agent) == 0 and agent.lease.read().failsafe
    assert agent.driver.perform(HoldLease()) == APPLIED
    assert agent.lease.read() == Lease(True, Instant(agent.clock.now() + 30), 5.0)  # without settings: the default ttl
    agent.driver.perform(effects.ExtendLease(Instant(agent.clock.now() + 60)))
    agent.clock.time += 31
    agent.write("leader", "b")
    agent.driver.perform(effects.ReadCluster())
    assert not agent.lease.read().held


def test_only_the_very_words_are_consent(agent: FakeAgent) -> None:
    """A member that is not there, and one whose address is none, have refused."""
    asked = effects.AskMembers((("b", "http://127.0.0.1:1/patroni"), ("c", "nowhere")), Ping("a", "", ""))
    found = agent.driver.perform(asked)
    assert found.sent == agent.clock.now() and found.accepted == ()
    assert [name for name, _ in found.refused] == ["b", "c"]


def test_without_a_watchdog_that_is_required_nothing_is_taken_or_made_writable(tmp_path):
    agent = FakeAgent(watchdog="required", run_dir=str(tmp_path))
    agent.device.fault = "/dev/noted does not exist"
    answer = agent.driver.perform(HoldLease())
    assert answer.outcome is EffectOutcome.REJECTED and "does not exist" in answer.reason
    agent.device.fault = ""
    assert agent.driver.perform(HoldLease()) == APPLIED and agent.driver.may_write()
    assert agent.device.told == ["open", "timeout 7", "ping"]
    assert agent.fence.told[-1] == ("arm", Instant(agent.clock.now() + 6), Seconds(1.0))
    agent.driver.perform(MoveFence(False))
    assert agent.device.told[-1] == "close" and not agent.driver.may_write()


def test_in_pause_no_watchdog_is_needed_to_restart_a_primary(tmp_path):
    agent = FakeAgent(settings=Settings(ttl=12, pause=True), watchdog="required", run_dir=str(tmp_path))
    assert agent.driver.perform(HoldLease()) == APPLIED
    assert agent.driver.perform(MoveFence(False)) == APPLIED
    assert agent.device.told[-1] == "close" and agent.driver.may_write()
