"""The commands for every cluster at once, on real clusters of pgctl and of Patroni."""

import json

import pytest

from tests.docs import fleet_page
from tests.e2e import cluster as clusters
from tests.e2e import fleet as fleets
from tests.e2e import patroni_peer
from tests.e2e.patroni_peer import PATRONI, PGCTL

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3"), pytest.mark.timeout(600)]
CRON = ("restart", "--pending", "--all", "--force")


def require(kind):
    if why := clusters.why_not("etcd3") or (kind == PATRONI and patroni_peer.why_not()):
        pytest.skip(why)


def start_times(cluster):
    return [cluster.query(name, "SELECT pg_postmaster_start_time()") for name in cluster.names]


@pytest.mark.parametrize("kind", [PGCTL, pytest.param(PATRONI, marks=pytest.mark.slow)])
def test_cron_applies_a_good_value_everywhere_and_tries_a_bad_one_once(tmp_path, kind):
    require(kind)
    with fleets.running(tmp_path, {"first": kind, "second": kind}) as fleet:
        first, second = fleet.values()
        for cluster in (first, second):
            fleets.change(cluster, "shared_buffers=24MB")
        with first.begin(*CRON) as one, second.begin(*CRON) as other:
            outputs = [run.communicate(timeout=300) for run in (one, other)]
        assert (one.returncode, other.returncode) == (0, 0), outputs
        assert {each.query(name, "SHOW shared_buffers")[0][0] for each in (first, second) for name in each.names} == {"24MB"}

        for cluster in (first, second):
            fleets.change(cluster, "huge_pages=on", "shared_memory_type=sysv")  # no host supports that
        before = start_times(second)
        stopped = first.pgctl(*CRON, timeout=300)
        assert stopped.returncode == 1 and "Not restarted: second." in stopped.stderr, stopped.stderr
        again = first.pgctl(*CRON, timeout=300)
        assert again.returncode == 1 and "second is skipped: pg2 of first" in again.stderr, again.stderr
        assert start_times(second) == before

        def levels():
            return [each["level"] for each in json.loads(first.pgctl("status", "--all", "-f", "json").stdout)]

        first.wait("only the first cluster is degraded", lambda: levels() == ["degraded", "healthy"])


def test_a_host_is_drained_in_every_cluster(tmp_path):
    require(PGCTL)
    with fleets.running(tmp_path, {"first": PGCTL, "second": PGCTL}) as fleet:
        first = fleet["first"]
        for scope in fleet:
            first.wait("its leader may go down", lambda scope=scope: first.pgctl("may-reboot", scope, "pg1").returncode == 0)
        drained = first.pgctl("drain", "--host", fleets.FIRST_HOST, timeout=300)
        assert drained.returncode == 0, drained.stderr
        assert [(each.leader(), list(each.read().drains)) for each in fleet.values()] == 2 * [("pg2", ["pg1"])]
        undrained = first.pgctl("undrain", "--host", fleets.FIRST_HOST, timeout=300)
        assert undrained.returncode == 0, undrained.stderr
        assert not any(each.read().drains for each in fleet.values())


@pytest.mark.slow
def test_the_page_of_the_guide_plays(tmp_path):
    require(PATRONI)
    page = fleet_page.played(tmp_path)
    assert [line for line in page.splitlines() if "error:" in line] == ["error: pg2 is unreachable"]
    for words in ("Ready for a failover: 2.", "billing is skipped", "Clusters restarted: 2."):
        assert words in page and words in fleet_page.PAGE.read_text()
