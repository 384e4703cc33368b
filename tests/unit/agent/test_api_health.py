"""The state matrix of the REST contract as data, and the parameters of health checks."""

from dataclasses import replace

import pytest

from pgctl.agent.api import health as api_health
from pgctl.agent.api import routes
from pgctl.agent.api import status as api_status
from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.types.jobs import Promote, Rebuild, Rewind
from pgctl.ha.types.view import Decision, View
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import Role
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.units import Instant
from tests.unit.agent.snapshots import (
    END,
    NOW,
    STANDBY_CLUSTER,
    WALL,
    blank,
    cluster,
    host,
    primary,
    snapshot,
    standby,
    synchronous,
)

PATHS = {
    "P": ("/primary", "/", "/read-write", "/master", "//primary", "/x-primary-y"),
    "L": ("/leader", "/leader/"),
    "SL": ("/standby-leader", "/standby_leader"),
    "R": ("/replica", "/replica/x"),
    "RO": ("/read-only", "/read-only/"),
    "S": ("/sync", "/synchronous"),
    "ROS": ("/read-only-sync", "/read-only-synchronous"),
    "Q": ("/quorum",),
    "ROQ": ("/read-only-quorum",),
    "A": ("/async", "/asynchronous"),
    "H": ("/health",),
}
PAUSED = Settings(pause=True)
PAUSED_STANDBY_CLUSTER = STANDBY_CLUSTER._replace(pause=True)
STARTING = ServerState(Phase.STARTING, version=150000)
STOPPED = ServerState(Phase.DOWN, version=150000)
SUBSCRIBER = replace(primary(), sync_names="pgctl_read_only")
MINE = cluster("a")

MATRIX: list[tuple[str, AgentSnapshot, str]] = [
    ("leader, running as primary", snapshot(primary(), MINE, leads=True), "P L RO ROS ROQ H"),
    # The contract's 200 for P, RO, ROS and ROQ in the next four rows is refused on purpose: nobody was seen there as a
    # server that accepts writes. SL of a standby cluster likewise.
    ("leader, starting", snapshot(STARTING, MINE, leads=True), "L"),
    ("leader, stopped", snapshot(STOPPED, MINE, leads=True), "L"),
    ("leader, not promoted yet", snapshot(standby(), MINE, leads=True), "L R RO A H"),
    ("leader, promoting", snapshot(standby(), MINE, leads=True, job=Promote()), "L R RO A H"),
    ("leader of an upgrade, still read-only", snapshot(SUBSCRIBER, MINE, leads=True), "L H"),
    ("that leader, unobserved since", snapshot(replace(SUBSCRIBER, problem="no"), MINE, leads=True), "P L RO ROS ROQ H"),
    ("running primary without lock", snapshot(primary(), cluster("b")), "H"),
    ("running primary, lock lost by clock", snapshot(primary(), MINE), "H"),
    ("replica, asynchronous", snapshot(standby(), cluster()), "R RO A H"),
    ("replica, synchronous standby", snapshot(standby(), synchronous(SyncMode.ON)), "R RO S ROS H"),
    ("replica, quorum voter", snapshot(standby(), synchronous(SyncMode.QUORUM)), "R RO Q ROQ H"),
    ("replica with noloadbalance", snapshot(standby(), cluster(), me=host(noloadbalance=True)), "H"),
    ("replica that sorts differently",
     replace(snapshot(standby(), cluster()), observations=MemberReport(answers_differ=True)), "H"),
    ("replica that is not compared yet", replace(snapshot(standby(), cluster()), awaits_comparison=True), "H"),
    ("former primary, unconfirmed", replace(snapshot(standby(), cluster()), awaited_standbys=frozenset("b")), "H"),
    ("replica, starting", snapshot(STARTING, cluster()), ""),
    ("replica, stopped", snapshot(STOPPED, cluster()), ""),
    ("replica, a query without answer", snapshot(standby(phase=Phase.HUNG), cluster()), ""),
    ("standby cluster, leader", snapshot(standby(), cluster("a", STANDBY_CLUSTER), leads=True), "L SL RO ROS ROQ H"),
    ("standby cluster, leader that sorts differently",
     replace(snapshot(standby(), cluster("a", STANDBY_CLUSTER), leads=True), observations=MemberReport(answers_differ=True)),
     "L SL H"),
    ("standby cluster, leader, starting", snapshot(STARTING, cluster("a", STANDBY_CLUSTER), leads=True), "L"),
    ("standby cluster, replica", snapshot(standby(), cluster("b", STANDBY_CLUSTER)), "R RO A H"),
    ("DCS down, lock valid, primary", snapshot(primary(), leads=True, earlier=MINE), "P L RO H"),
    ("DCS down, lock run out, primary", snapshot(primary(), earlier=MINE), "H"),
    ("DCS down, replica", snapshot(standby(), earlier=cluster()), "R RO H"),
    ("DCS down, paused, primary", snapshot(primary(), settings=PAUSED, earlier=MINE), "P L RO H"),
    ("DCS down, paused, standby leader",
     snapshot(standby(), settings=PAUSED_STANDBY_CLUSTER, earlier=cluster("a", STANDBY_CLUSTER)), "L SL RO H"),
    ("paused, leader", snapshot(primary(), cluster("a", PAUSED), leads=True), "P L RO ROS ROQ H"),
    ("paused, primary without lock", snapshot(primary(), cluster("b", PAUSED)), "H"),
    ("no leader, replica", snapshot(standby(), cluster(None)), "R RO A H"),
]  # fmt: skip


def code(found: AgentSnapshot, path: str, now: float = NOW) -> int:
    reply = routes.answer(routes.parse_request("GET", path), found, Instant(now), WALL)
    assert isinstance(reply, Reply)
    return reply.status


@pytest.mark.parametrize(
    ("found", "good"), [(found, good) for _, found, good in MATRIX], ids=[state for state, _, _ in MATRIX]
)
def test_the_state_matrix(found: AgentSnapshot, good: str) -> None:
    wanted = {path: 200 if column in good.split() else 503 for column, paths in PATHS.items() for path in paths}
    assert {path: code(found, path) for path in wanted} == wanted


@pytest.mark.parametrize("path", ["/sync/", "/foo", "/read_only", "/failover"])
def test_a_path_that_asks_for_nothing_known_is_no_health(path: str) -> None:
    assert code(snapshot(primary(), MINE, leads=True), path) == 503


@pytest.mark.parametrize("paused_without_store", [False, True])
def test_a_server_that_follows_another_major_version_is_neither_primary_nor_replica(paused_without_store: bool) -> None:
    kept = UpgradePlan(
        17, LIVE, Step.DONE, "a", "1", "2", new_primary="b", former=15, rollback_member="a", rollback_step=Step.FOLLOWING
    )
    known = cluster("b", upgrade=kept)
    found = snapshot(primary(), None if paused_without_store else known, settings=PAUSED)
    memory = found.view.memory._replace(cluster=known)
    found = replace(found, view=replace(found.view, memory=memory))
    asked = ("/primary", "/leader", "/replica", "/read-only", "/async", "/health")
    assert [code(found, path) for path in asked] == [503, 503, 503, 503, 503, 200]
    assert api_status.role(found, NOW) == Role.DEMOTED


def test_data_that_has_diverged_is_no_replicas() -> None:
    found = snapshot(standby(timeline=2), cluster("b"))
    for lsn, good in ((END, 200), (Lsn(END - 1), 503)):
        history = TimelineHistory(3, (Switch(2, lsn),))
        known = replace(found, decided_view=replace(found.view, upstream_history=history))
        assert [code(known, path) for path in ("/replica", "/read-only", "/async")] == [good] * 3
        assert code(known, "/health") == 200
    for job in (Rewind(), Rebuild()):
        assert code(snapshot(standby(), cluster("b"), job=job), "/replica") == 503


def looked_at(found: AgentSnapshot, at: float) -> AgentSnapshot:
    return replace(found, view=replace(found.view, now=Instant(at)))


def test_an_old_look_at_the_server_proves_nothing() -> None:
    found = replace(snapshot(primary(), MINE, leads=True), lease=snapshot(primary(), leads=True).lease)
    late = looked_at(found, NOW - 61)
    assert [code(late, path) for path in ("/primary", "/leader", "/health")] == [503, 200, 503]
    assert code(looked_at(snapshot(standby(), cluster()), NOW - 61), "/replica") == 503


def test_a_lease_that_ran_out_since_the_look_is_no_lease() -> None:
    found = snapshot(primary(), MINE, leads=True)
    assert [code(found, "/primary", NOW + 24.9), code(found, "/primary", NOW + 25)] == [200, 503]


LAGGING = standby(replay_lsn=Lsn(END - 2048))


@pytest.mark.parametrize(
    ("server", "query", "status"),
    [
        (LAGGING, "lag=2048", 200),
        (LAGGING, "lag=2047", 503),
        (LAGGING, "lag=2kB", 200),
        (LAGGING, "lag=1kB", 503),
        (LAGGING, "lag=1M", 400),
        (LAGGING, "lag=1e999", 400),
        (LAGGING, "lag=", 200),
        (LAGGING, "lag=2047&lag=1GB", 503),
        (standby(replay_lsn=None), "lag=1GB", 503),
        (LAGGING, "lag_time=5s", 200),
        (LAGGING, "lag_time=5MB", 400),
        (standby(apply_delay=1.0), "lag_time=5s", 503),
        (standby(apply_delay=1.0), "", 200),
        (standby(replay_paused=True), "lag_time=5s", 503),
        (standby(), "replication_state=streaming", 200),
        (standby(), "replication_state=in%20archive%20recovery", 503),
    ],
)
def test_parameters_of_a_replica_check(server: ServerState, query: str, status: int) -> None:
    assert code(snapshot(server, cluster()), f"/replica?{query}") == status


def test_lag_counts_from_whichever_knows_more() -> None:
    """The DCS view is as old as the leader's last cycle; the WAL receiver may know better."""
    behind = cluster(status=cluster().status._replace(optime=Lsn(END - 4096)))
    assert code(snapshot(LAGGING, behind), "/replica?lag=1kB") == 503
    deaf = replace(LAGGING, upstream_lsn=None)
    assert code(snapshot(deaf, behind), "/replica?lag=1kB") == 200
    assert code(snapshot(deaf, earlier=cluster()), "/replica?lag=1kB") == 200, "nothing is known: never lagging"


def test_lag_time_counts_from_when_the_leader_was_first_seen_ahead() -> None:
    published_state = blank()

    def answer(seconds: float, server: ServerState, leader_at: int = END) -> int:
        now, reading = Instant(NOW + seconds), cluster(status=cluster().status._replace(optime=Lsn(leader_at)))
        view = View(now, WALL, host(), replace(server, upstream_lsn=Lsn(leader_at)), reading)
        published_state.set_decision(view, Decision("follow.90", "", "", (), view.memory, now))
        return code(published_state.read(), "/replica?lag_time=5s", now)

    assert [answer(seconds, LAGGING) for seconds in (0, 3, 6)] == [200, 200, 503]
    assert answer(9, standby(), leader_at=END + 4096) == 200, "it has all that the leader had five seconds ago"
    assert answer(12, LAGGING, leader_at=END - 2048) == 200, "a failover has given up the rest"


TAGGED = host(zone="east", spare=True, weight=1.4)


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/replica?tag_zone=east", 200),
        ("/replica?tag_zone=west", 503),
        ("/replica?tag_spare=true&tag_weight=1.4", 200),
        ("/replica?tag_spare=True", 503),
        ("/replica?tag_missing=x", 503),
        ("/health?tag_zone=west", 503),
        ("/read-only?tag_zone=west", 503),
    ],
)
def test_tags_filter_what_is_otherwise_healthy(path: str, status: int) -> None:
    assert code(snapshot(standby(), cluster(), me=TAGGED), path) == status


def test_tags_do_not_filter_checks_for_a_leader() -> None:
    leader = snapshot(primary(), MINE, leads=True, me=TAGGED)
    assert [code(leader, f"/{kind}?tag_zone=west") for kind in ("leader", "primary")] == [200, 200]


def test_liveness_has_a_ttl_of_patience_for_a_primary_and_two_for_others() -> None:
    leader, replica = snapshot(primary(), MINE, leads=True), snapshot(standby(), cluster())
    assert [code(leader, "/liveness", NOW + 10 + late) for late in (29, 30)] == [200, 503]
    assert [code(replica, "/liveness", NOW + 10 + late) for late in (59, 60)] == [200, 503]
    assert code(snapshot(primary(), cluster("a", PAUSED), leads=True), "/liveness", NOW + 9999) == 200


@pytest.mark.parametrize(
    ("found", "query", "status"),
    [
        (snapshot(primary(), MINE, leads=True), "", 200),
        (snapshot(STARTING, MINE, leads=True), "", 200),
        (snapshot(primary(), cluster("b")), "", 503),
        (snapshot(standby(), cluster()), "", 200),
        (snapshot(STARTING, cluster()), "", 503),
        (snapshot(standby(replication_state=None), cluster()), "", 503),
        (snapshot(standby(replication_state="in archive recovery", upstream_lsn=None), cluster()), "", 200),
        (snapshot(standby(replay_lsn=Lsn(END - 1048577)), cluster()), "", 503),
        (snapshot(standby(replay_lsn=Lsn(END - 1048577)), cluster()), "?mode=write", 200),
        (snapshot(standby(replay_lsn=Lsn(END - 1048577)), cluster()), "?lag=2MB", 200),
        (snapshot(standby(replay_lsn=Lsn(END - 1048577)), cluster()), "?lag=nonsense", 503),
        (snapshot(standby(upstream_lsn=None), earlier=cluster()), "", 503),
        (snapshot(standby(), earlier=cluster()), "", 200),
    ],
)
def test_readiness(found: AgentSnapshot, query: str, status: int) -> None:
    assert code(found, f"/readiness{query}") == status


def test_checks_are_found_in_the_contract_s_order() -> None:
    assert api_health.check_name("/standby-leader-primary") == "standby_leader"
    assert api_health.check_name("/read-only-replica") == "replica"
    assert api_health.check_name("/read-only-syncx") == ""
