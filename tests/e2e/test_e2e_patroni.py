"""One cluster of two kinds: a released Patroni and pgctl's agent agree on every key, body and order.

Each test leaves the cluster of three streaming: pg1 and pg2 begin as Patroni's, pg3 as pgctl's.
"""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from pgctl.primitives.units import Seconds
from tests.e2e import cluster as clusters
from tests.e2e import patroni_peer
from tests.e2e.editing import edit, section
from tests.e2e.patroni_peer import PATRONI, PGCTL, MixedCluster
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer, note

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.store("etcd3"),
    pytest.mark.skipif(bool(patroni_peer.why_not()), reason=patroni_peer.why_not()),
]

A_PATRONI, OTHER_PATRONI, OURS = "pg1", "pg2", "pg3"
CHECKS = (
    "/",
    "/primary",
    "/master",
    "/read-write",
    "/leader",
    "/standby-leader",
    "/standby_leader",
    "/replica",
    "/replica?lag=1MB",
    "/replica?lag=0",
    "/replica?replication_state=streaming",
    "/replica?tag_a=b",
    "/read-only",
    "/read-only?lag=10",
    "/health",
    "/sync",
    "/synchronous",
    "/async",
    "/asynchronous",
    "/quorum",
    "/read-only-sync",
    "/read-only-async",
    "/read-only-quorum",
    "/liveness",
    "/readiness",
    "/patroni",
    "/cluster",
    "/config",
    "/history",
    "/metrics",
    "/failsafe",
    "/unknown",
)


@pytest.fixture
def mixed(tmp_path) -> Iterator[MixedCluster]:
    """A healthy cluster that a Patroni leads."""
    if reason := clusters.why_not("etcd3"):
        pytest.skip(reason)
    with MixedCluster(str(tmp_path / "cluster"), (PATRONI, PATRONI, PGCTL)).running() as made:
        _make_leader(made, A_PATRONI)
        yield made


def _make_leader(mixed: MixedCluster, name: str) -> None:
    """Hands the leader's role to `name`. After a restart the keys may say `streaming` a cycle too long: the server knows."""
    leader = mixed.wait_leader()
    mixed.wait(
        "the leader sends to all others",
        lambda: (
            mixed.query(leader, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")
            == [(len(mixed.names) - 1,)]
        ),
    )
    if leader != name:
        _done(mixed.pgctl("switchover", "--candidate", name, "--force"))
        mixed.wait_healthy()


def _let_patroni_write_a_history(mixed: MixedCluster) -> None:
    """A new cluster has none. The same member leads afterwards."""
    _make_leader(mixed, OTHER_PATRONI)
    _make_leader(mixed, A_PATRONI)
    mixed.wait("both switchovers are in the history", lambda: len(mixed.document("history") or ()) == 2)


def _done(result: Any) -> str:
    assert result.returncode == 0, result.stdout + result.stderr
    return str(result.stdout)


def _json(mixed: MixedCluster, name: str, path: str) -> Any:
    return json.loads(mixed.get(name, path).data)


def _shape(value: Any) -> Any:
    """Names and types of a document, its numbers and texts left out. An empty value has no shape of its own."""
    if isinstance(value, dict):
        return {key: _shape(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_shape(each) for each in value[:1]]
    if isinstance(value, str) and re.match(r"\d{4}-\d\d-\d\d", value):
        return "time " + re.sub(r"\d+", "9", value)
    return type(value).__name__


def _listed(text: str) -> list[dict[str, Any]]:
    """Members of a list in JSON, by name; positions move on while we look."""
    moving = ("Receive LSN", "Replay LSN", "Receive Lag", "Replay Lag")
    return [{key: value for key, value in row.items() if key not in moving} for row in json.loads(text)]


# --- living together ------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_member_joins_a_patroni_cluster(mixed: MixedCluster) -> None:
    """It was cloned, streams through the slot that the Patroni leader made, and both tools show it alike."""
    rows = mixed.query(A_PATRONI, "SELECT slot_name FROM pg_replication_slots WHERE active ORDER BY 1")
    assert rows == [(OTHER_PATRONI,), (OURS,)]
    theirs, ours = (_listed(_done(run("list", "-f", "json"))) for run in (mixed.patronictl, mixed.pgctl))
    assert [row["State"] for row in theirs] == ["running", "streaming", "streaming"]
    # pgctl's rows hold more
    assert [{key: row[key] for key in theirs[index]} for index, row in enumerate(ours)] == theirs


@pytest.mark.slow
def test_both_keep_the_same_copy_of_the_settings(mixed: MixedCluster) -> None:
    """Beside the data, for a store that loses them: so either finds the other's."""

    def kept() -> bool:
        files = [Path(mixed.plan.data_dir(mixed.plan.node(name)), "patroni.dynamic.json") for name in mixed.names]
        return all(file.exists() and json.loads(file.read_text()) == mixed.document("config") for file in files)

    mixed.wait("each member has a copy of /config", kept)


@pytest.mark.slow
def test_a_patroni_joins_our_cluster(tmp_path_factory: pytest.TempPathFactory) -> None:
    with MixedCluster(str(tmp_path_factory.mktemp("reverse")), (PGCTL, PATRONI)).running() as cluster:
        assert cluster.leader() == "pg1"
        cluster.pgctl("switchover", "--candidate", "pg2", "--force")
        cluster.wait_healthy()
        assert cluster.leader() == "pg2"


@pytest.mark.slow
def test_a_patroni_reads_where_a_reader_is_named(tmp_path_factory: pytest.TempPathFactory) -> None:
    """It sends its password when it asks for positions: a race without that answer might lose rows."""
    three = MixedCluster(str(tmp_path_factory.mktemp("reader")), (PGCTL, PATRONI, PATRONI))
    for name in three.names:
        edit(three.plan, name, lambda file: section(file, "restapi").update(reader={"username": "r", "password": "r"}))
    edit(three.plan, "pg3", lambda file: file.update(tags={"failover_priority": 2}))
    with three.running() as cluster:
        assert cluster.get("pg1", "/patroni").status == 401
        _done(cluster.pgctl("switchover", "--candidate", "pg2", "--force"))
        cluster.wait_healthy()
        cluster.lose_host("pg2")
        cluster.wait_leader(other_than="pg2")
        asked = [line for line in cluster.log("pg3").splitlines() if "Got response from pg1 " in line]
        assert asked and '"state": "running"' in asked[-1]


def test_switchover_there_and_back(mixed: MixedCluster) -> None:
    """Ours to a Patroni leader, theirs to ours, at once and at a time: nothing acknowledged is lost."""
    with SplitBrainDetector(mixed) as detector, Writer(mixed) as writer:
        writer.wait_more(20)
        _done(mixed.pgctl("switchover", "--candidate", OURS, "--force"))
        mixed.wait_healthy()
        assert mixed.leader() == OURS
        writer.wait_more(20)
        output = _done(mixed.patronictl("switchover", "--leader", OURS, "--candidate", A_PATRONI, "--force"))
        assert f'Successfully switched over to "{A_PATRONI}"' in output
        mixed.wait_healthy()
        writer.wait_more(20)
    note("mixed switchover", writer)
    assert writer.lost() == ()
    assert detector.overlaps == ()
    theirs, ours = (json.loads(_done(run("history", "-f", "json"))) for run in (mixed.patronictl, mixed.pgctl))
    assert theirs == ours
    assert [row["New Leader"] for row in ours[-2:]] == [OURS, A_PATRONI]


@pytest.mark.parametrize("leader", [A_PATRONI, OURS])
@pytest.mark.slow
def test_a_lost_leader_is_followed_by_the_other_kind(mixed: MixedCluster, leader: str) -> None:
    """Its successor keeps a slot for its return."""
    _make_leader(mixed, leader)
    heir = OURS if leader == A_PATRONI else A_PATRONI
    mixed.end_agent(OTHER_PATRONI)
    mixed.wait(
        "the leader retains the slots of all",
        lambda: mixed.document("status").get("retain_slots") == ["pg1", "pg2", "pg3"],
        10,
    )
    mixed.lose_host(leader)
    assert mixed.wait_leader(other_than=leader) == heir
    mixed.wait(
        "a slot for the lost one", lambda: (leader,) in mixed.query(heir, "SELECT slot_name FROM pg_replication_slots"), 10
    )


@pytest.mark.slow
def test_our_leader_forgets_a_patroni_that_is_gone_and_theirs_says_that_it_cannot(mixed: MixedCluster) -> None:
    """What our leader retains no more, a Patroni that follows it drops as well."""
    slot = f"SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{OTHER_PATRONI}'"
    mixed.lose_host(OTHER_PATRONI)
    refused = mixed.pgctl("forget", OTHER_PATRONI, "--force")
    assert refused.returncode == 1 and "keeps the slot for `member_slots_ttl`" in refused.stdout, refused
    _done(mixed.pgctl("switchover", "--candidate", OURS, "--force"))
    _done(mixed.pgctl("forget", OTHER_PATRONI, "--force"))
    assert mixed.query(OURS, slot) == [(0,)]
    mixed.wait("the Patroni drops its slot, too", lambda: mixed.query(A_PATRONI, slot) == [(0,)])


@pytest.mark.slow
def test_members_change_their_kind_one_at_a_time(mixed: MixedCluster) -> None:
    """Stop one program, start the other on the same file and data; all the way over, and all the way back."""
    identifier = mixed.raw_get("initialize")
    for name in (*mixed.names, *mixed.names):
        mixed.change_kind(name)
        _wait_kind(mixed, name)
        mixed.wait_healthy()
    assert mixed.raw_get("initialize") == identifier


@pytest.mark.slow
def test_members_change_their_kind_and_no_server_stops(mixed: MixedCluster) -> None:
    """In maintenance mode the server outlives its agent, and the other kind adopts it, the leader's too."""
    servers = [mixed.server(name) for name in mixed.names]
    _done(mixed.patronictl("pause", "--wait"))
    try:
        for name in (*mixed.names, *mixed.names):
            mixed.change_kind(name)
            _wait_kind(mixed, name)
            assert mixed.leader() == A_PATRONI
    finally:
        _done(mixed.pgctl("resume", "--wait"))
    mixed.wait_healthy()
    assert [mixed.server(name) for name in mixed.names] == servers


def _wait_kind(mixed: MixedCluster, name: str) -> None:
    """Waits until the member's new program answers and has published its key."""

    def reached() -> bool:
        with suppress(Exception):
            fresh = (mixed.document(f"members/{name}") or {}).get("state") == "running"
            return fresh and ("pgctl" in _json(mixed, name, "/patroni")) == (mixed.kinds[name] == PGCTL)
        return False

    mixed.wait(f"{name} runs as {mixed.kinds[name]}", reached)


# --- orders ---------------------------------------------------------------------------------------------------

Tool = Callable[[MixedCluster], Callable[..., Any]]
TOOLS = pytest.mark.parametrize(
    "tool", [lambda mixed: mixed.patronictl, lambda mixed: mixed.pgctl], ids=["patronictl", "pgctl"]
)
LEADERS = pytest.mark.parametrize("leader", [A_PATRONI, OURS])


@TOOLS
@LEADERS
@pytest.mark.slow
def test_orders_for_the_cluster(mixed: MixedCluster, tool: Tool, leader: str) -> None:
    """Maintenance mode is seen by all, a setting reaches every server, a change that needs a restart is shown."""
    _make_leader(mixed, leader)
    run = tool(mixed)
    _done(run("pause", "--wait"))
    assert all(mixed.document(f"members/{name}").get("pause") is True for name in mixed.names)
    _done(run("resume", "--wait"))
    assert not any("pause" in mixed.document(f"members/{name}") for name in mixed.names)

    now = int(str(mixed.query(leader, "SHOW max_connections")[0][0]))
    memory = f"{now + 2000}kB"
    _done(run("edit-config", "-p", f"work_mem={memory}", "-p", f"max_connections={now + 1}", "--force"))
    mixed.wait(
        "every server has the new setting",
        lambda: all(mixed.query(name, "SHOW work_mem") == [(memory,)] for name in mixed.names),
        20,
    )
    reason = {"max_connections": {"old_value": str(now), "new_value": str(now + 1)}}
    for name in mixed.names:
        mixed.wait(
            f"{name} tells that it waits for a restart",
            lambda name=name: mixed.document(f"members/{name}").get("pending_restart_reason") == reason,
            20,
        )
        assert _json(mixed, name, "/patroni")["pending_restart_reason"] == reason
    _done(run("restart", "demo", "--force"))
    mixed.wait_healthy()
    assert all(mixed.query(name, "SHOW max_connections") == [(str(now + 1),)] for name in mixed.names)


@TOOLS
@pytest.mark.slow
def test_a_member_is_made_anew(mixed: MixedCluster, tool: Tool) -> None:
    for name in (OTHER_PATRONI, OURS):
        before = mixed.server(name)
        _done(tool(mixed)("reinit", "demo", name, "--force", "--wait"))
        mixed.wait_healthy()
        assert mixed.server(name) != before


@TOOLS
@LEADERS
@pytest.mark.slow
def test_what_is_scheduled_is_shown_and_flushed(mixed: MixedCluster, tool: Tool, leader: str) -> None:
    _make_leader(mixed, leader)
    other = OURS if leader == A_PATRONI else A_PATRONI
    run = tool(mixed)
    at = "2099-01-01T00:00:00+00:00"
    _done(run("switchover", "--leader", leader, "--candidate", other, "--scheduled", at, "--force"))
    request = mixed.document("failover")
    request.pop("by", None)  # who ordered it: ours says so, for the journal
    assert request == {"leader": leader, "member": other, "scheduled_at": at}
    for name in (leader, other):
        mixed.wait(
            "it is shown",
            lambda name=name: (
                _json(mixed, name, "/cluster").get("scheduled_switchover") == {"at": at, "from": leader, "to": other}
            ),
        )
    _done(run("flush", "demo", "switchover", "--force"))
    assert mixed.document("failover") == {}

    _done(run("restart", "demo", leader, "--scheduled", at, "--force"))
    mixed.wait("it is shown", lambda: "scheduled_restart" in mixed.document(f"members/{leader}"))
    assert mixed.document(f"members/{leader}")["scheduled_restart"]["schedule"] == at
    _done(run("flush", "demo", "restart", "--force"))
    mixed.wait("it is gone", lambda: "scheduled_restart" not in mixed.document(f"members/{leader}"))


# --- field by field -------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_health_checks_say_the_same(mixed: MixedCluster) -> None:
    """Two standbys, then two leaders one after the other; then by OPTIONS and HEAD, whose odd answers we do not share."""

    def said(name: str, method: str = "GET", paths: tuple[str, ...] = CHECKS) -> dict[str, int]:
        return {path: mixed.get(name, path, method).status for path in paths}

    health = tuple(
        path
        for path in CHECKS
        if said(OTHER_PATRONI, "HEAD", (path,)) != {path: 503} or path in ("/primary", "/leader", "/sync", "/standby-leader")
    )
    assert said(OURS) == said(OTHER_PATRONI)
    for method in ("OPTIONS", "HEAD"):
        assert said(OURS, method, health) == said(OTHER_PATRONI, method, health)
    led_by_patroni = said(A_PATRONI)
    _make_leader(mixed, OURS)
    assert said(OURS) == led_by_patroni


@pytest.mark.parametrize("path", ["/patroni", "/cluster", "/history", "/config"])
@pytest.mark.slow
def test_bodies_have_the_same_fields(mixed: MixedCluster, path: str) -> None:
    """Ours says more only under the key `pgctl`, and under `problems` while there are any."""
    if path == "/history":  # a Patroni says what it read at its last cycle
        _let_patroni_write_a_history(mixed)
        mixed.wait(
            "both have read of the last switchover",
            lambda: all(len(_json(mixed, name, path)) == 2 for name in (OTHER_PATRONI, OURS)),
        )
    if path == "/cluster":  # the last clone switched WAL segments, and a key may be a cycle behind
        mixed.wait("no member is behind", lambda: "problems" not in _json(mixed, OURS, path))
    theirs, ours = _json(mixed, OTHER_PATRONI, path), _json(mixed, OURS, path)
    if path == "/patroni":
        del ours["pgctl"]
        assert _shape(ours) == _shape(theirs)
        theirs = _json(mixed, A_PATRONI, path)
        _make_leader(mixed, OURS)
        mixed.wait("it has seen its standbys", lambda: len(_json(mixed, OURS, path).get("replication", [])) == 2)
        ours = _json(mixed, OURS, path)
        del ours["pgctl"]
    assert _shape(ours) == _shape(theirs)
    if path in ("/history", "/config"):
        assert ours == theirs


@pytest.mark.slow
def test_metrics_hold_all_of_theirs(mixed: MixedCluster) -> None:
    """Same names, labels and types, the leader's and a standby's."""

    def series(name: str) -> set[tuple[str, ...]]:
        text = mixed.get(name, "/metrics").data.decode().replace(f'name="{name}"', "")
        return set(re.findall(r"^# TYPE (\S+) (\S+)$\n^\S+\{(.*)\} ", text, re.MULTILINE))

    assert series(OTHER_PATRONI) and series(OTHER_PATRONI) <= series(OURS)
    of_leader = series(A_PATRONI)
    _make_leader(mixed, OURS)
    assert of_leader <= series(OURS)


@pytest.mark.slow
def test_documents_have_the_same_fields(mixed: MixedCluster) -> None:
    """Every key of the store, written by a leader of each kind. Ours says more only under the key `pgctl`."""

    def member(name: str) -> dict[str, Any]:
        return {key: value for key, value in mixed.document(f"members/{name}").items() if key != "pgctl"}

    def look() -> dict[str, Any]:
        mixed.wait("the status is whole", lambda: len(mixed.document("status").get("slots", {})) == 3)
        leader = mixed.wait_leader()
        found = {key: mixed.document(key) for key in ("status", "history", "config", "failover")}
        found["status"]["slots"] = dict(sorted(found["status"]["slots"].items()))
        return found | {
            "leader": member(leader),
            "standbys": {name: _shape(member(name)) for name in mixed.names if name != leader},
        }

    _let_patroni_write_a_history(mixed)
    theirs = look()
    assert theirs["standbys"][OTHER_PATRONI] == theirs["standbys"][OURS]
    _make_leader(mixed, OURS)
    ours = look()
    assert _shape(ours["leader"]) == _shape(theirs["leader"])
    assert ours["status"]["retain_slots"] == theirs["status"]["retain_slots"]
    for key in ("status", "history", "config"):
        assert _shape(ours[key]) == _shape(theirs[key])
    assert ours["failover"] == {}


# --- without the store ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("leader", [A_PATRONI, OURS])
@pytest.mark.slow
def test_failsafe_mode_keeps_a_leader_of_either_kind(mixed: MixedCluster, leader: str) -> None:
    """The store is gone for more than a lease: members of both kinds agree, and the leader stays."""
    _make_leader(mixed, leader)
    assert mixed.store is not None
    mixed.raw_put("config", json.dumps({**mixed.document("config"), "failsafe_mode": True}))
    mixed.wait("the members are named", lambda: set(mixed.document("failsafe") or {}) == set(mixed.names))
    with SplitBrainDetector(mixed) as detector, Writer(mixed) as writer:
        mixed.store.kill()
        mixed.store.wait(timeout=10)
        mixed.wait(
            "every member knows",
            lambda: all(_json(mixed, name, "/patroni").get("failsafe_mode_is_active") for name in mixed.names),
            30,
        )
        mixed.clock.sleep(Seconds(15.0))
        mixed.start_store()
        mixed.wait("the store names the leader", lambda: mixed.leader() == leader)
        writer.wait_more(20)
    note("mixed cluster without the store", writer)
    assert {one.member for one in writer.acknowledged} == {leader}
    assert detector.overlaps == ()
    mixed.raw_put("config", json.dumps({**mixed.document("config"), "failsafe_mode": False}))
