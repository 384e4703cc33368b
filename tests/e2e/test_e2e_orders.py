"""Orders for later, with conditions, and in pause; each by the command line, as an administrator gives them. On etcd."""

import json
from contextlib import closing, suppress
from datetime import datetime
from functools import partial

import psycopg2
import pytest
import urllib3

from pgctl.primitives.units import Seconds
from tests.e2e.cluster import Cluster
from tests.e2e.editing import tag

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]

STARTED = "SELECT pg_postmaster_start_time()"


def events(cluster: Cluster) -> list[dict[str, str]]:
    found: list[dict[str, str]] = json.loads(cluster.pgctl("history", "--events", "-f", "json").stdout)
    return found


def test_a_switchover_for_later_is_shown_taken_back_and_done_in_time(cluster: Cluster) -> None:
    leader, (wanted, _) = cluster.wait_leader(), cluster.replicas()
    order = ("switchover", "--leader", leader, "--candidate", wanted, "--force", "--scheduled")
    assert cluster.pgctl(*order, "+1h").returncode == 0
    shown = cluster.pgctl("list").stdout
    assert f"from: {leader}" in shown and f"to: {wanted}" in shown
    second = cluster.pgctl(*order, "+2h")
    assert second.returncode == 0 and "replaces the switchover" in second.stderr, second.stdout + second.stderr
    assert cluster.pgctl("flush", cluster.plan.scope, "switchover").returncode == 0
    assert "from:" not in cluster.pgctl("list").stdout
    past = cluster.pgctl(*order, "2020-01-01T00:00+00:00")
    assert past.returncode != 0 and "past" in past.stderr, past.stdout + past.stderr
    assert cluster.leader() == leader
    given = cluster.clock.wall()
    done = cluster.pgctl(*order, "+5s")
    assert done.returncode == 0, done.stdout + done.stderr
    assert cluster.wait_leader(other_than=leader) == wanted
    assert cluster.clock.wall() >= given + 4.0
    cluster.wait_healthy()
    moved = [event for event in events(cluster) if event["what"] == "switchover" and event["to"] == wanted]
    assert datetime.fromisoformat(moved[-1]["at"]).timestamp() >= given + 4.0


def test_a_dry_run_changes_nothing_and_tells_what_the_last_one_cost(cluster: Cluster) -> None:
    leader, (wanted, _) = cluster.wait_leader(), cluster.replicas()
    assert cluster.pgctl("switchover", "--candidate", wanted, "--force").returncode == 0
    cluster.wait_healthy()
    before = [cluster.query(name, STARTED) for name in cluster.names]
    measured = [event for event in events(cluster) if event["what"] == "switchover"][-1]["refused_s"]
    for order in ("switchover",), ("failover", "--candidate", leader), ("restart",), ("reinit", leader):
        tried = cluster.pgctl(*order, "--dry-run", "-f", "json")
        assert tried.returncode == 0, tried.stdout + tried.stderr
        if order == ("switchover",):
            assert json.loads(tried.stdout)["writes_wait_s"] == measured
    cluster.clock.sleep(Seconds(1.5))
    assert cluster.leader() == wanted and [cluster.query(name, STARTED) for name in cluster.names] == before


def test_a_restart_for_later_looks_at_its_conditions_in_its_time(cluster: Cluster) -> None:
    """Where one does not hold, nothing is restarted, and the log says which."""
    one = cluster.replicas()[0]
    before = cluster.query(one, STARTED)
    order = ("restart", cluster.plan.scope, one, "--force", "--scheduled")
    for condition, why in (("--pending",), "no restart is pending"), (("--pg-version", "9.5.0"), "is not below 9.5.0"):
        assert cluster.pgctl(*order, "+3s", *condition).returncode == 0
        cluster.wait(f"its time has come, and {why}", lambda why=why: why in cluster.log(one))
        assert cluster.query(one, STARTED) == before
    assert cluster.pgctl(*order, "+1h").returncode == 0
    cluster.wait("it is listed", lambda: "Scheduled restart" in cluster.pgctl("list").stdout)
    assert cluster.pgctl("flush", cluster.plan.scope, one, "restart", "--force").returncode == 0
    assert cluster.pgctl(*order, "+3s").returncode == 0

    def restarted() -> bool:
        with suppress(psycopg2.Error):
            return cluster.query(one, STARTED) != before
        return False

    cluster.wait("it is restarted in time", restarted)
    cluster.wait("it is known who cancelled", lambda: any("@" in event.get("ended_by", "") for event in events(cluster)))
    cluster.wait_healthy()


def restart_all_later(cluster: Cluster, *parameters: str) -> None:
    """Changes parameters, schedules the restart, and waits until no member has a schedule left."""

    def members() -> list[dict[str, object]]:
        ports = (cluster.plan.node(name).rest_port for name in cluster.names)
        return [json.loads(urllib3.request("GET", f"http://127.0.0.1:{port}/patroni", timeout=5.0).data) for port in ports]

    assert cluster.pgctl("edit-config", "--force", *(f"--pg={each}" for each in parameters)).returncode == 0
    cluster.wait("restarts are pending", lambda: all(each.get("pending_restart") for each in members()))
    assert cluster.pgctl("restart", "--pending", "--scheduled", "+5s", "--yes").returncode == 0
    cluster.wait("the schedule has ended", lambda: not any("scheduled_restart" in each for each in members()))


def members_with(cluster: Cluster, what: str) -> list[str]:
    return [event["member"] for event in events(cluster) if event["what"] == what]


def test_a_scheduled_restart_raises_one_limit_and_lowers_another_in_the_right_order(cluster: Cluster) -> None:
    leader = cluster.wait_leader()
    standbys = sorted(cluster.replicas())
    restart_all_later(cluster, "max_locks_per_transaction=48", "max_prepared_transactions=7")
    cluster.wait("all restarts are recorded", lambda: len(members_with(cluster, "restart")) >= 5)
    assert members_with(cluster, "restart") == [*standbys, leader, *standbys]
    assert {cluster.query(name, "SHOW max_locks_per_transaction")[0][0] for name in cluster.names} == {"48"}


def test_a_scheduled_restart_stops_after_a_failure(cluster: Cluster) -> None:
    spared = (cluster.wait_leader(), max(cluster.replicas()))
    before = [cluster.query(name, STARTED) for name in spared]
    restart_all_later(cluster, "huge_pages=on", "shared_memory_type=sysv")
    assert [cluster.query(name, STARTED) for name in spared] == before
    cluster.wait("the others have said so", lambda: sorted(members_with(cluster, "dropped")) == sorted(spared))
    ended = [event for event in events(cluster) if event["what"] in ("restart", "dropped")]
    assert ended[0]["failed"] and all("@" in event["by"] for event in ended)
    assert [event["why"] for event in ended[1:]] == [f"the restart of {ended[0]['member']} failed"] * 2


def test_the_leader_lock_moves_and_the_leader_s_server_restarts_as_a_standby(cluster: Cluster) -> None:
    leader = cluster.wait_leader()
    before = cluster.query(leader, STARTED)
    done = cluster.pgctl("restart", leader, "--switchover", "--force")
    assert done.returncode == 0 and "Writes paused for about" in done.stdout, done.stdout + done.stderr
    assert cluster.leader() != leader and cluster.query(leader, STARTED) != before


def test_orders_are_carried_out_in_pause_where_they_name_a_candidate(cluster: Cluster) -> None:
    leader, (wanted, _) = cluster.wait_leader(), cluster.replicas()
    assert cluster.pgctl("pause", "--wait").returncode == 0
    nobody = cluster.pgctl("switchover", "--force")
    assert nobody.returncode != 0 and "candidate" in nobody.stderr, nobody.stdout + nobody.stderr
    assert cluster.leader() == leader
    done = cluster.pgctl("switchover", "--candidate", wanted, "--force", "--no-wait")
    assert done.returncode == 0, done.stdout + done.stderr
    assert cluster.wait_leader(other_than=leader) == wanted
    cluster.clock.sleep(Seconds(0.5))
    assert cluster.pgctl("resume", "--wait").returncode == 0
    cluster.wait_healthy()


def health(address: str) -> int:
    return urllib3.request("GET", address, timeout=5.0, retries=False).status


def test_a_restart_that_is_ordered_in_pause_starts_a_server_that_was_killed(cluster: Cluster) -> None:
    """The leader's as the primary that it was; and nobody is sent there once it has ended."""
    leader, (standby, _) = cluster.wait_leader(), cluster.replicas()
    assert cluster.pgctl("pause", "--wait").returncode == 0
    for name, path in ((standby, "/replica"), (leader, "/primary")):
        address = f"http://127.0.0.1:{cluster.plan.node(name).rest_port}{path}"
        assert health(address) == 200
        cluster.kill_server(name)
        cluster.clock.sleep(Seconds(0.02))  # a probe of the process answers all health checks of the next 10 ms
        assert health(address) == 503
        done = cluster.pgctl("restart", name, "--force", timeout=60)
        assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words()
        cluster.wait("it serves again", partial(lambda address: health(address) == 200, address))
    assert cluster.writable(leader) and cluster.leader() == leader
    assert cluster.pgctl("resume", "--wait").returncode == 0
    cluster.wait_healthy()


def test_a_member_that_is_gone_for_good_is_forgotten_with_its_slots(cluster: Cluster) -> None:
    """Not while its server runs; and when it comes back all the same, it is a member again."""
    leader, (gone, left) = cluster.wait_leader(), cluster.replicas()
    slot = f"SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{gone}'"
    refused = cluster.pgctl("forget", gone, "--force")
    assert refused.returncode == 1 and "while it runs" in refused.stderr, refused.stdout + refused.stderr
    assert cluster.query(leader, slot) == [(1,)]
    cluster.lose_host(gone)
    cluster.end_lease(gone)
    # The leader may not yet have seen the end of its connection.
    cluster.wait("it can be forgotten", lambda: cluster.pgctl("forget", gone, "--force").returncode == 0)
    assert cluster.query(leader, slot) == [(0,)]
    assert gone not in cluster.pgctl("list").stdout
    cluster.wait("the other standby drops its slot, too", lambda: cluster.query(left, slot) == [(0,)])
    cluster.heal()
    assert cluster.query(leader, slot) == [(1,)]


@pytest.mark.expiry
def test_the_leader_lock_returns_to_the_preferred_leader_once_no_backup_runs(build) -> None:
    """After ten ttl, so the lease is as short as it can be."""
    cluster = build(nodes=2, settings={"ttl": 7}).start()
    leader, (wanted,) = cluster.wait_leader(), cluster.replicas()
    with closing(cluster.connect(leader)) as backup, backup.cursor() as cursor:
        old = backup.server_version < 150000
        cursor.execute("SELECT pg_start_backup('e2e', true, false)" if old else "SELECT pg_backup_start('e2e', true)")
        tag(cluster, wanted, preferred_leader=True)
        cluster.clock.sleep(Seconds(60))  # no use in asking before
        cluster.wait(
            "only the backup keeps it",
            lambda: "a backup runs: process" in cluster.pgctl("explain", leader, "-v").stdout,
            150,
        )
        assert cluster.leader() == leader
    assert cluster.wait_leader(other_than=leader) == wanted
    cluster.wait("the history has it", lambda: "switchover" in [event["what"] for event in events(cluster)])
    assert [event["by"] for event in events(cluster) if event["what"] == "switchover"][-1] == "the tag preferred_leader"
