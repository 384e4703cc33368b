"""A server that could give other answers than the primary gets no readers, and gets them back with the end of the cause."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg2
import pytest
import urllib3

from tests.e2e.cluster import STEADY, Cluster
from tests.e2e.store_outage import stop_store

pytestmark = pytest.mark.e2e


def passes(cluster, name, path):
    return urllib3.request("GET", f"http://127.0.0.1:{cluster.plan.node(name).rest_port}{path}", timeout=30).status == 200


@pytest.mark.store("etcd3")
@pytest.mark.expiry
def test_a_former_primary_gets_no_readers_while_only_it_has_a_commit(build):
    cluster = build({"synchronous_mode": True, "failsafe_mode": False}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    cluster.wait("a synchronous standby", lambda: cluster.read().sync.standbys == (standby,))
    cluster.query(leader, "CREATE TABLE told (what text)")
    ((receiver,),) = cluster.query(standby, "SELECT pid FROM pg_stat_wal_receiver")

    def shows_the_row():
        with suppress(psycopg2.Error):
            return cluster.query(leader, "SELECT pg_is_in_recovery() FROM told") == [(True,)]

    stop_store(cluster, signal.SIGSTOP)
    os.kill(receiver, signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        try:
            commit = pool.submit(cluster.query, leader, "INSERT INTO told VALUES ('never acknowledged')")
            cluster.wait("the former primary is open", lambda: shows_the_row() and passes(cluster, leader, "/health"))
            assert commit.exception() and not passes(cluster, leader, "/replica")
        finally:
            os.kill(receiver, signal.SIGCONT)
    cluster.wait("the standby has the commit", lambda: passes(cluster, leader, "/replica"))


@pytest.mark.pg(">= 15")
def test_a_standby_cluster_that_sorts_differently_gets_no_readers(build, tmp_path):
    main = build(nodes=1).start()
    main.query("pg1", "CREATE DATABASE shop TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER icu ICU_LOCALE 'und'")
    main.query("pg1", "UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'shop'")  # as by another library
    settings = {**STEADY, "standby_cluster": {"host": "127.0.0.1", "port": main.plan.node("pg1").port}}
    with Cluster(str(tmp_path / "dr"), nodes=2, settings=settings, beside=main).running() as standby:
        standby.wait("no readers", lambda: not any(passes(standby, name, "/read-only") for name in standby.names))
        assert passes(standby, standby.leader(), "/standby-leader")
        assert "other results than the remote primary" in standby.pgctl("doctor").stdout
        main.query("pg1", "ALTER DATABASE shop REFRESH COLLATION VERSION")
        # The agents read the catalogs every two minutes, or when a command asks.
        standby.wait("no finding", lambda: "other results than the remote primary" not in standby.pgctl("doctor").stdout)
        standby.wait("readers", lambda: all(passes(standby, name, "/read-only") for name in standby.names))
