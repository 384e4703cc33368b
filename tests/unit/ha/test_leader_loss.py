"""What the event of a failover says about its cause, its downtime and the commits."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.reporting import own_events
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState
from pgctl.model.event_history import events, leader_change
from pgctl.model.event_history.events import EventHistory
from pgctl.model.members.member import Member
from pgctl.model.server.server_state import Phase, ReplacedData, ServerState, WalEnd
from pgctl.model.settings import settings_table
from pgctl.model.settings.setting_types import SyncMode
from pgctl.model.stored.cluster import Leader, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from tests.unit.ha.journals import commit, view

SETTINGS = settings_table.Settings(ttl=20, loop_wait=5, synchronous_mode=SyncMode.ON)


def failover(
    *,
    last_commit=100,
    stream_ends=999,
    unreplayed=0,
    sync=SyncState("a", ("b",)),
    former=(),
    lock_first=False,
    replaced=None,
    **stored,
):
    """Commits come steadily until `last_commit`. The lease of a ends at 118, and b is the primary at 119."""
    memory = Memory()

    def cycle(now, leader, phase=Phase.STANDBY, job=None):
        nonlocal memory
        seen = view(now=now, memory=memory, members=(Member("b"), *former))
        published = SyncState("b") if leader == "b" else sync  # which b rewrites before its promotion
        lock = leader and Leader(leader, Revision(1), leader == "b")
        cluster = seen.cluster._replace(leader=lock, settings=SETTINGS, sync=published, **stored)
        server = ServerState(phase, timeline=2, replay_lsn=500, receive_lsn=500 + unreplayed, replaced_data=replaced)
        stream = "streaming" if now < stream_ends else None
        server = replace(server, replay_timestamp=commit(min(now, last_commit)), replication_state=stream)
        seen = replace(seen, cluster=cluster, server=server, job=job)
        memory = update_memory.update(seen)
        return replace(seen, memory=memory)

    for now in range(42, 118, 5):
        cycle(now, "a")
    last = cycle(118, None)
    last = cycle(118, "b") if lock_first else last
    memory = last.memory.put(own_events.record_effects(last, "", (StartJob(Promote()),), ""))
    cycle(119, "b", Phase.PRIMARY, JobState(Promote(), 118, ended=True, ok=True, ended_at=119))
    return memory.of(OwnEvents).recent_events[-1]


def test_with_steady_commits_the_downtime_is_known_to_a_second():
    event = failover()
    assert event.cause == "a stopped reporting (its host was probably lost)"
    assert (event.what, event.synchronous, event.refused) == ("failover", True, (18, 19))


def test_a_promotion_in_a_later_cycle_than_the_leader_lock_is_a_failover_too():
    assert failover(lock_first=True) == failover()


def test_idle_time_is_no_downtime():
    assert failover(last_commit=50).refused == (16, 69)
    fenced = failover(last_commit=50, stream_ends=116)  # only the agent was lost, and the server ran on
    assert (fenced.refused, fenced.cause) == ((2, 69), "a's agent stopped reporting")


def test_a_server_that_outlived_its_agent_is_not_down_from_its_last_commit():
    assert failover(last_commit=100, stream_ends=116).refused == (2, 19)


def test_wal_that_is_not_replayed_may_have_later_commits():
    assert failover(unreplayed=900).refused == (1, 19)


def test_a_former_leader_that_still_reports_says_what_happened():
    assert failover(former=(Member("a", state="start failed"),)).cause == "a's server failed to start"


@pytest.mark.parametrize(
    "unproven",
    [
        {"sync": SyncState()},
        {"sync": SyncState("a", ("c",))},
        {"sync": SyncState("c", ("b",))},
        {"sync": SyncState("a", ("b", "c"), 1), "failover_request": FailoverRequest(None, "b")},
        {"event_history": EventHistory()},
        {"status": Status(local_commits="the role app")},
    ],
)
def test_without_proof_the_former_leader_may_have_acknowledged_more(unproven):
    event = failover(**unproven)
    assert (event.synchronous, event.refused) == (False, (1, 19))


def test_a_clone_that_lacks_wal_of_the_data_before_it_does_not_vouch_for_every_commit():
    assert not failover(replaced=ReplacedData("/data.replaced", WalEnd(2, 900))).synchronous


def test_a_point_in_time_recovery_of_the_synchronous_standby_does_not_keep_all_commits():
    event = failover(failover_request=FailoverRequest(None, "b", restored_to="2023-11-14T22:00:00+00:00"))
    of_earlier_release = events.from_mapping(events.to_mapping(event) | {"synchronous": True})
    assert leader_change.show_loss(event) == leader_change.show_loss(of_earlier_release) == "unknown"
