"""No rule acquires the leader lock past the gate. Every rule has a scenario, so a new one cannot escape these tests."""

from dataclasses import replace

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.ha import decide
from pgctl.ha.failover import succession
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.replication.upstreams import LastUpstream
from pgctl.ha.types.effects import HoldLease
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import PredecessorState
from tests.scenarios import play, reader

ACQUIRING = {
    "race.20", "race.35", "race.40", "race.85", "resting.30", "resting.40", "resting.50", "backup.10", "unrecorded.10",
    "unrecorded.20", "upgrade.20", "lead.10", "restored.57", "job.47",
}  # fmt: skip


def acquires(decision):
    return any(isinstance(effect, HoldLease) for effect in decision.effects)


def acquisitions():
    return [(view, decision) for view, decision in play.every() if acquires(decision)]


def test_the_scenarios_have_every_rule_that_acquires_the_lock():
    assert {decision.rule for _, decision in acquisitions()} == ACQUIRING


def test_no_rule_acquires_the_lock_while_the_lease_of_another_member_may_last():
    for view, decision in acquisitions():
        remembered = view.recall(Vacancy)._replace(former_leader="z", former_lease_until=view.now + 9)
        in_doubt = replace(view, memory=view.memory.put(remembered), lost_promotion="", predecessor=None)
        is_still_the_leader = view.lease.rests_on_promises(view.now)
        assert acquires(decide.decide(in_doubt, RULES)) is is_still_the_leader, decision.rule


def test_only_votes_let_a_rule_acquire_the_lock_beside_a_primary():
    for view, decision in acquisitions():
        if view.cluster.synchronous or view.settings.standby_cluster or view.lease.rests_on_promises(view.now):
            continue
        remembered = view.recall(Vacancy)._replace(former_leader="z")
        beside = replace(view, memory=view.memory.put(remembered), predecessor=PredecessorState.PRIMARY)
        assert not acquires(decide.decide(beside, RULES)), decision.rule


def view_of(text):
    return reader.read(["host b", *text.split("; ")])


@pytest.mark.parametrize(
    ("text", "is_asked"),
    [
        ("member a primary; server standby; memory former a; peer a unreachable unserved", True),
        ("member a primary; server standby; memory former a unfenced; peer a unreachable", True),
        ("member a primary; server standby; memory former a; peer a unreachable", False),
        ("member a primary; server standby; memory former a unfenced; peer a lsn 0/5000000 primary", False),
        ("member a demoted state stopped; server standby; memory former a; peer a unreachable unserved", True),
        ("member a demoted state stopped; server standby; memory former a", False),
        ("sync on published a,b; member a primary; server standby; memory former a unfenced; peer a unreachable", False),
    ],
)
def test_a_host_that_may_be_lost_is_asked_only_if_its_fence_is_in_doubt(text, is_asked):
    assert (succession.question(view_of(text)) is not None) is is_asked


def test_a_new_agent_finds_the_last_primary_in_the_dcs():
    view = view_of("cluster timeline 2 promoted a; server standby timeline 2; nopeers")
    status = view.cluster.status._replace(conn_url="postgres://192.0.2.7:5433/postgres")
    server = succession.question(replace(view, cluster=view.cluster._replace(status=status))).server
    assert (server.name, server.host, server.port) == ("a", "192.0.2.7", 5433)


@pytest.mark.parametrize(
    ("cluster", "server", "counts"),
    [("optime 0/5000000", "", True), ("optime 0/5000100", "", False), ("timeline 2", "", False), ("", "streaming", False)],
)
def test_a_shutdown_checkpoint_counts_only_if_nothing_is_known_to_follow_it(cluster, server, counts):
    view = view_of(
        f"cluster {cluster}; member a primary lsn 0/4000000; server standby timeline 1 lsn 0/5000060 {server}; "
        "memory former a; peer a unreachable unserved"
    )
    assert succession.question(view).wal_end == (0x5000060 if counts else None)


@pytest.mark.parametrize(("claimed_by", "rule"), [("b", "follow.10"), ("a", "lead.90")])
def test_a_primary_with_the_lock_stops_if_sync_names_its_successor(claimed_by, rule):
    view = reader.read(["host a", "leader a leased", "lease 20", "sync on published b", "server primary timeline 1"])
    claim = view.cluster.timeline_claim._replace(timeline=2, member=claimed_by)
    assert decide.decide(replace(view, cluster=view.cluster._replace(timeline_claim=claim)), RULES).rule == rule


def streaming_from_former_leader(state, *, wal_arrives=False):
    view = view_of(
        "member a primary; server standby streaming; memory former a leaderless 2; peer a unreachable unserved; "
        f"predecessor {state}"
    )
    progress = view.recall(Progress)._replace(wal_grew_at=view.now if wal_arrives else None)
    memory = view.memory.put(progress, LastUpstream(Upstream("a", "a", 5432)))
    return succession.with_answers(replace(view, memory=memory))


@pytest.mark.parametrize(("state", "is_awaited"), [("silent", True), ("undisclosed", True), ("standby", False)])
def test_a_server_that_streams_without_its_agent_is_awaited_unless_it_is_a_standby(state, is_awaited):
    assert (succession.objection(streaming_from_former_leader(state)) is not None) is is_awaited
    assert (succession.last_sight_left(streaming_from_former_leader(state, wal_arrives=True)) > 0) is is_awaited


def test_a_stream_through_a_firewall_that_rejects_counts_only_while_wal_arrives():
    assert succession.objection(replace(streaming_from_former_leader("silent"), predecessor=None)) is None
    assert succession.objection(replace(streaming_from_former_leader("silent", wal_arrives=True), predecessor=None))


@pytest.mark.parametrize("state", [PredecessorState.REFUSING, PredecessorState.SILENT, None])
@pytest.mark.parametrize("order", ["", "; request candidate b"])
def test_an_operator_overrules_a_primary_that_was_just_seen_only_once_its_host_refuses(order, state):
    view = view_of(f"member a primary; server standby; memory former a unfenced; peer a unreachable unserved{order}")
    seen = view.recall(Vacancy)._replace(seen_running_at=view.now - 1)
    view = succession.with_answers(replace(view, memory=view.memory.put(seen), predecessor=state))
    assert succession.is_seen_running(view) is (state is not PredecessorState.REFUSING)
    assert (succession.objection(view) is None) is (bool(order) and state is PredecessorState.REFUSING)


def test_a_refused_connection_does_not_count_beside_a_stream():
    assert succession.is_seen_running(streaming_from_former_leader("refusing", wal_arrives=True))


@pytest.mark.parametrize("wal_arrives", [False, True])
def test_wal_from_any_upstream_shows_that_a_primary_without_new_sessions_commits(wal_arrives):
    view = view_of(
        "member a primary; member c; server standby streaming; memory former a unfenced; peer a unreachable; "
        "request candidate b; predecessor undisclosed"
    )
    progress = view.recall(Progress)._replace(wal_grew_at=view.now if wal_arrives else None)
    view = replace(view, memory=view.memory.put(progress, LastUpstream(Upstream("c", "c", 5432))))
    assert (succession.objection(succession.with_answers(view)) is not None) is wal_arrives


def with_growing_wal(text):
    view = view_of(f"member a primary; member c; memory former a unfenced; peer a unreachable unserved; {text}")
    progress = view.recall(Progress)._replace(wal_grew_at=view.now)
    return replace(view, memory=view.memory.put(progress, LastUpstream(Upstream("c", "c", 5432))))


@pytest.mark.parametrize("server", ["primary", "standby"])
def test_wal_that_no_stream_has_brought_says_nothing_of_the_predecessor(server):
    view = succession.with_answers(with_growing_wal(f"server {server}; request candidate b; predecessor undisclosed"))
    assert succession.objection(view) is None and not succession.is_seen_running(view)


def refused_in_cascade(*, seen_ago, wal_ago):
    view = with_growing_wal("server standby streaming; request candidate b; predecessor refusing")
    seen = view.recall(Vacancy)._replace(seen_running_at=None if seen_ago is None else view.now - seen_ago)
    progress = view.recall(Progress)._replace(wal_grew_at=view.now - wal_ago)
    return succession.with_answers(replace(view, memory=view.memory.put(seen, progress)))


@pytest.mark.parametrize(("wal_ago", "is_awaited"), [(0, True), (0.5, True), (11, False)])
def test_a_refused_connection_does_not_count_while_wal_arrives_through_a_cascade(wal_ago, is_awaited):
    assert (succession.objection(refused_in_cascade(seen_ago=12, wal_ago=wal_ago)) is not None) is is_awaited


def test_wal_through_a_cascade_only_prolongs_the_wait_for_a_primary_that_was_seen():
    prolonged = refused_in_cascade(seen_ago=20, wal_ago=0)
    assert succession.last_sight_left(prolonged) == prolonged.settings.ttl
    assert succession.objection(refused_in_cascade(seen_ago=None, wal_ago=0)) is None


def test_a_new_agent_that_finds_no_last_leader_in_the_dcs_asks_its_upstream():
    assert succession.question(view_of("server standby streaming; nopeers")).server is None
    assert succession.question(view_of("server standby; nopeers")) is None


@pytest.mark.parametrize(("leader", "timeline"), [("; leader a", 2), ("", 0)])
def test_history_files_of_a_running_standby_stay_while_there_is_no_leader(leader, timeline):
    """The reading may be older than a promotion that the standby has followed, and then its timeline only seems foreign."""
    view = view_of(f"cluster timeline 2; member a primary timeline 2; server standby timeline 3; nopeers{leader}")
    excluded = replace(view, host=view.host.with_recovery_tags("a foreign timeline"))
    assert upstreams.standby_conf(excluded).archive_timeline == timeline
