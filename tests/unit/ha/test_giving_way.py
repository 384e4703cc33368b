"""When a crashed primary is replaced for speed, and when its recovery is awaited. a is the leader, and b is synchronous."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.failover import giving_way
from pgctl.ha.reporting import member_key
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Lease, MemberConfig, View
from pgctl.model.documents import member_document
from pgctl.model.event_history.events import Event, EventHistory
from pgctl.model.members.member import BackendCrashes, Member, Tags
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Subscription
from pgctl.model.server.server_state import ControlData, Phase, Postmaster, ServerState, Slot, WalEnd
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader
from pgctl.model.stored.sync import SyncState

END = 0x9000000
BEGIN = 1000.0
QUICKER = "it crashed, and a failover is quicker than its recovery"
SERVING = ServerState(Phase.PRIMARY, Postmaster(7, 1.0), timeline=1, lsn=END)
RECOVERING = ServerState(
    Phase.STARTING,
    Postmaster(7, 1.0),
    ControlData("in crash recovery", "1", 1, 1),
    wal_end=WalEnd(1, END),
    redo_lsn=1,
    can_rewind=True,
)
FEED = Slot("feed", "logical", True)
SETTINGS = Settings(synchronous_mode=SyncMode.ON, failover_on_crash=True, ignore_slots=({"name": "barman"},))


def key(name, **fields):
    standby = Member(name, "postgres://h", "http://h", "running", "replica", timeline=1, replication_state="streaming")
    return standby._replace(**fields)


class Agent:
    def __init__(self, **settings):
        self.cluster = Cluster(
            "c",
            leader=Leader("a", 1, True),
            members=(key("b"), key("c")),
            sync=SyncState("a", ("b",)),
            settings=SETTINGS._replace(**settings),
        )
        self.peers = {name: PeerStatus(name, True, "replica", "running", lsn=END, replayed=END, timeline=1) for name in "bc"}
        self.memory = Memory()
        self.now = BEGIN

    def sees(self, server, after=1.0):
        self.now += after
        view = View(self.now, self.now, MemberConfig("a", "", "", ""), server, self.cluster, memory=self.memory)
        view = replace(view, lease=Lease(True, self.now + 20), peers=tuple(self.peers.values()))
        self.memory = update_memory.update(view)
        return replace(view, memory=self.memory)

    def crash(self, **of_primary):
        self.sees(replace(SERVING, **of_primary))
        return giving_way.why_give_way(self.sees(RECOVERING))

    def c_publishes(self, **fields):
        self.cluster = self.cluster._replace(members=(key("b"), key("c", **fields)))


@pytest.mark.parametrize(
    "of_primary",
    [
        {"slots": (FEED,)},
        {"slots": (Slot("barman", "physical", True),)},
        {"async_subscriptions": (Subscription("shop", "orders"),)},
    ],
)
def test_what_only_recovery_keeps_is_awaited_for_primary_start_timeout(of_primary):
    agent = Agent()
    assert [agent.crash(**of_primary) for _ in range(4)] == [None] * 4
    assert giving_way.why_give_way(agent.sees(RECOVERING, 299)) is None
    assert giving_way.why_give_way(agent.sees(RECOVERING, 2)) == "it is not up within 5 min"


@pytest.mark.parametrize(
    "slot", [replace(FEED, temporary=True), replace(FEED, wal_status="lost"), Slot("b", "physical", True)]
)
def test_other_slots_are_no_loss(slot):
    assert Agent().crash(slots=(slot,)) == QUICKER


def test_a_slot_that_the_candidate_has_is_no_loss():
    agent = Agent()
    agent.peers["b"] = replace(agent.peers["b"], report=MemberReport(unmanaged_slots=("feed",)))
    assert agent.crash(slots=(FEED,)) == QUICKER


def test_unknown_losses_allow_no_failover_for_speed():
    assert Agent().crash(async_subscriptions=None) is None
    new_agent = Agent()
    assert giving_way.why_give_way(new_agent.sees(RECOVERING)) is None
    assert giving_way.why_give_way(new_agent.sees(RECOVERING, 10)) == "it is not up within 10 s"


@pytest.mark.parametrize(
    "third", [{}, {"reachable": False}, {"tags": Tags(nosync=True)}, {"tags": Tags(nostream=True)}, {"replayed": 1}]
)
def test_strict_mode_needs_a_third_member_that_can_confirm(third):
    agent = Agent(synchronous_mode_strict=True)
    agent.peers["c"] = replace(agent.peers["c"], **third)
    assert agent.crash() == (None if third else QUICKER)


def test_the_former_primary_must_be_back():
    agent = Agent()
    agent.cluster = agent.cluster._replace(event_history=EventHistory((Event("2026", "failover", "a", "c", "a"),)))
    agent.c_publishes(state="stopped")
    assert agent.crash() is None
    agent.c_publishes()
    assert agent.crash() == QUICKER


def test_crashes_that_follow_the_primary_move_it_no_further_until_they_have_ceased():
    agent = Agent()
    agent.c_publishes(backend_crashes=BackendCrashes(1, BEGIN))
    assert [agent.crash() for _ in range(4)] == [None] * 4
    agent.sees(SERVING, 301)
    assert agent.crash() == QUICKER


def test_a_killed_postmaster_is_not_the_work_of_a_query():
    agent = Agent()
    agent.c_publishes(backend_crashes=BackendCrashes(1, BEGIN))
    agent.sees(SERVING)
    assert giving_way.why_give_way(agent.sees(replace(RECOVERING, phase=Phase.DOWN, postmaster=None))) == QUICKER


def test_a_count_outlives_its_agent_and_ends_with_the_series():
    agent = Agent()
    agent.crash()
    own_key = member_document.read_member("a", member_document.write_member(member_key.member(agent.sees(RECOVERING))))
    agent.memory = Memory()
    agent.cluster = agent.cluster._replace(members=(own_key, key("c", backend_crashes=BackendCrashes(5, BEGIN + 400))))
    assert member_key.member(agent.sees(SERVING, 500)).backend_crashes.times == 1
    assert member_key.member(agent.sees(SERVING, 300)).backend_crashes.times == 0


@pytest.mark.parametrize(("backlog", "why"), [(0x100000, QUICKER), (0x2000000, None)])
def test_the_standby_must_have_less_to_replay_than_the_recovery(backlog, why):
    agent = Agent()
    agent.peers["b"] = replace(agent.peers["b"], replayed=END - backlog)
    agent.crash()
    assert giving_way.why_give_way(agent.sees(replace(RECOVERING, redo_lsn=END - 0x1000000))) == why
