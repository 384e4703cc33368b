"""The leader's host is put back to a snapshot that is younger than the last position in the store."""

import shutil
import signal
from pathlib import Path

import pytest

from tests.contract.proxy import proxy
from tests.e2e.cluster import START, Cluster
from tests.e2e.conftest import Build
from tests.e2e.editing import edit, section, tag

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3"), pytest.mark.expiry]

ROWS = "SELECT count(*) FROM kept"
RECEIVED = "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= pg_current_wal_lsn()"


def lose_commits(cluster: Cluster, leader: str, *also_lost: str) -> None:
    """The standbys get 100 rows. Then the leader's host is off, and neither its data nor the store know of them."""
    data = cluster.plan.data_dir(cluster.plan.node(leader))
    cluster.query(leader, "CREATE TABLE kept (id int)")
    cluster.query(leader, "CHECKPOINT")
    status = cluster.raw_get("status")
    shutil.copytree(data, f"{data}.snapshot", symlinks=True)
    cluster.query(leader, "INSERT INTO kept SELECT generate_series(1, 100)")
    cluster.wait("the standbys have the rows", lambda: cluster.query(leader, RECEIVED) == [(len(cluster.names) - 1,)])
    for name in (leader, *also_lost):
        cluster.lose_host(name)
    cluster.raw_put("status", status)
    shutil.rmtree(data)
    shutil.move(f"{data}.snapshot", data)


def waiting_alone(build: Build) -> tuple[Cluster, str, str]:
    """A synchronous cluster whose leader is back as a snapshot, while the standby is off."""
    cluster = build(nodes=2, settings={"synchronous_mode": "on"}).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    cluster.wait("the standby is synchronous", lambda: bool((state := cluster.read()) and state.sync.standbys))
    lose_commits(cluster, leader, standby)
    cluster.wait("the standby's key has ended", lambda: cluster.member(standby) is None)
    cluster.start_agent(leader)
    cluster.wait("the leader decides", lambda: "race.75" in cluster.log(leader) or cluster.writable(leader))
    assert not cluster.writable(leader)
    return cluster, leader, standby


def test_a_leader_that_is_back_within_its_lease_lets_a_standby_with_more_wal_lead(build: Build) -> None:
    cluster = build(nodes=2, settings={"ttl": 60}).start()
    leader = cluster.wait_leader()
    lose_commits(cluster, leader)
    cluster.start_agent(leader)
    assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)]
    cluster.wait_healthy()


@pytest.mark.slow
def test_so_it_does_if_the_standby_has_had_no_cycle_since_the_lost_commits(build: Build) -> None:
    cluster = build(nodes=2, settings={"ttl": 300, "retry_timeout": 120})
    leader, standby = cluster.names
    cluster.start_store()
    cluster.start_agent(leader)
    cluster.wait_leader(timeout=START)
    with proxy(cluster.plan.server.ports[0]) as way:
        edit(cluster.plan, standby, lambda file: file.update(etcd3={"host": f"127.0.0.1:{way.port}", "use_proxies": True}))
        cluster.start_agent(standby)
        cluster.wait_healthy(START)
        way.deaf = True
        cluster.wait(
            "its cycle waits for the DCS", lambda: cluster.api_document(standby, "/patroni")["pgctl"]["looked_age_s"] > 2
        )
        lose_commits(cluster, leader)
        cluster.start_agent(leader)
        cluster.wait("the leader decides", lambda: " lame." in cluster.log(leader))
        way.deaf = False
        way.cut()
        assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)], cluster.last_words()


@pytest.mark.slow
def test_so_does_one_that_started_its_server_while_the_store_was_away(build: Build) -> None:
    cluster = build(nodes=2, settings={"ttl": 120}).start()
    leader = cluster.wait_leader()
    lose_commits(cluster, leader)
    cluster.store.send_signal(signal.SIGSTOP)
    cluster.start_agent(leader)
    cluster.wait("its server runs as a standby", lambda: "cut.90" in cluster.log(leader).partition("cut.50")[2], 90)
    cluster.store.send_signal(signal.SIGCONT)
    assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)]


def test_a_leader_that_is_back_alone_waits_for_its_synchronous_standby(build: Build) -> None:
    cluster, _, standby = waiting_alone(build)
    assert f"{standby} has not reported yet" in cluster.pgctl("explain").stdout
    cluster.start_agent(standby)
    assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)]
    cluster.wait_healthy()


@pytest.mark.slow
def test_it_also_waits_for_one_that_may_not_be_promoted_and_cannot_send_its_wal_yet(build: Build) -> None:
    cluster, leader, standby = waiting_alone(build)
    rejection = "host replication all all reject"
    edit(cluster.plan, standby, lambda file: file.update(tags={"nofailover": True}))
    edit(cluster.plan, standby, lambda file: section(file, "postgresql")["pg_hba"].insert(0, rejection))
    cluster.start_agent(standby)
    logs = Path(cluster.plan.data_dir(cluster.plan.node(leader)), "log")

    def was_rejected_twice():
        return sum(log.read_text().count("rejects replication connection") for log in logs.iterdir()) > 1

    cluster.wait("the leader tries to fetch the WAL", lambda: was_rejected_twice() or cluster.writable(leader))
    assert not cluster.writable(leader)
    edit(cluster.plan, standby, lambda file: section(file, "postgresql")["pg_hba"].remove(rejection))
    cluster.signal_agent(standby, signal.SIGHUP)
    assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)]


@pytest.mark.slow
def test_a_leader_that_is_back_within_its_lease_fetches_from_one_that_may_not_be_promoted(build: Build) -> None:
    cluster = build(nodes=2, settings={"synchronous_mode": "on", "ttl": 30}).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    tag(cluster, standby, nofailover=True)
    cluster.wait("the standby is synchronous", lambda: bool((state := cluster.read()) and state.sync.standbys))
    lose_commits(cluster, leader)
    cluster.start_agent(leader)
    assert cluster.query(cluster.wait_leader(timeout=120), ROWS) == [(100,)], cluster.last_words()


def test_a_failover_ends_the_wait(build: Build) -> None:
    cluster, leader, _ = waiting_alone(build)
    done = cluster.pgctl("failover", "--candidate", leader, "--force")
    assert done.returncode == 0, done.stdout + done.stderr
    assert cluster.wait_leader() == leader


@pytest.mark.parametrize("snapshot", ["before", pytest.param("after", marks=pytest.mark.slow)])
def test_a_leader_that_is_put_back_before_the_store_shows_its_promotion(build: Build, snapshot: str) -> None:
    """The snapshot is from before or after the promotion. `/history` still names the former leader."""
    cluster = build(nodes=2, settings={"ttl": 60}).start()
    leader, (other,) = cluster.wait_leader(), cluster.replicas()
    data = cluster.plan.data_dir(cluster.plan.node(leader))
    for candidate in (other, leader):
        earlier = {key: cluster.raw_get(key) for key in ("history", "status")}
        if snapshot == "before" and candidate == leader:
            shutil.copytree(data, f"{data}.before", symlinks=True)
        assert cluster.pgctl("switchover", "--candidate", candidate, "--force").returncode == 0
        cluster.wait_healthy()
    lose_commits(cluster, leader)
    for key, value in earlier.items():
        cluster.raw_put(key, value)
    if snapshot == "before":
        shutil.rmtree(data)
        shutil.move(f"{data}.before", data)
    cluster.start_agent(leader)
    assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)], cluster.last_words()


@pytest.mark.slow
def test_a_leader_that_is_back_alone_opens_a_new_timeline(build: Build) -> None:
    """The standby has other WAL at the positions that the leader writes next."""
    cluster = build(nodes=2, settings={"ttl": 60}).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    lose_commits(cluster, leader, standby)
    cluster.start_agent(leader)
    cluster.wait("it accepts writes", lambda: cluster.writable(leader))
    cluster.query(leader, "INSERT INTO kept SELECT generate_series(1, 200)")
    assert cluster.query(leader, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)") == [("00000002",)]
    cluster.start_agent(standby)
    cluster.wait("it streams", lambda: cluster.query(leader, RECEIVED) == [(1,)], 90)
    cluster.wait_healthy(90)
    cluster.wait("the standby has the same rows", lambda: cluster.query(standby, ROWS) == [(200,)])


def test_a_restart_in_a_pause_does_not_let_an_older_copy_lead(build: Build) -> None:
    cluster = build(nodes=2).start()
    leader = cluster.wait_leader()
    assert cluster.pgctl("pause", "--wait").returncode == 0
    lose_commits(cluster, leader)
    cluster.start_agent(leader)
    cluster.wait("it has released the leader lock", lambda: cluster.leader() is None and cluster.member(leader))
    refused = cluster.pgctl("restart", leader, "--force")
    assert refused.returncode == 1 and "its data is stale" in refused.stdout + refused.stderr
    assert cluster.pgctl("resume").returncode == 0
    assert cluster.query(cluster.wait_leader(), ROWS) == [(100,)]


@pytest.mark.slow
def test_a_restart_in_a_pause_starts_a_leader_whose_host_was_only_reset(build: Build) -> None:
    cluster = build(nodes=2, settings={"synchronous_mode": "on"}).start()
    leader = cluster.wait_leader()
    cluster.wait("the standby is synchronous", lambda: bool((state := cluster.read()) and state.sync.standbys))
    assert cluster.pgctl("pause", "--wait").returncode == 0
    cluster.lose_host(leader)
    cluster.start_agent(leader)
    cluster.wait("it has released the leader lock", lambda: cluster.leader() is None and cluster.member(leader))
    done = cluster.pgctl("restart", leader, "--force")
    assert done.returncode == 0 and cluster.writable(leader), done.stdout + done.stderr


@pytest.mark.slow
def test_a_standby_that_is_ahead_on_the_same_timeline_gets_a_new_copy(build: Build) -> None:
    """In a pause an operator restarts the leader while the standby is off. Without `/sync` nothing speaks against that."""
    cluster = build(nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    assert cluster.pgctl("pause", "--wait").returncode == 0
    lose_commits(cluster, leader, standby)
    cluster.start_agent(leader)
    cluster.wait("it has released the leader lock", lambda: cluster.leader() is None and cluster.member(leader))
    for order in (("restart", leader, "--force"), ("resume",)):
        assert cluster.pgctl(*order).returncode == 0
    cluster.start_agent(standby)
    cluster.wait("it is copied", lambda: "reinitialize done" in cluster.log(standby))
    cluster.wait_healthy(90)
    assert cluster.query(standby, ROWS) == [(0,)], cluster.last_words()
