"""Nothing is given up without evidence, judged by what clients were told."""

import signal
from contextlib import closing
from pathlib import Path

import pytest

from tests.contract.pg_fixtures import member

pytestmark = pytest.mark.e2e


def test_reinit_of_the_only_complete_standby_waits_and_a_failed_one_changes_nothing(build):
    cluster = build({"synchronous_mode": True}, nodes=2).start()
    cluster.wait("a synchronous standby", lambda: cluster.read().sync.standbys)
    leader, (standby,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "CREATE TABLE t AS SELECT generate_series(1, 5) AS n")

    unreadable = Path(cluster.plan.data_dir(cluster.plan.node(leader)), "postgresql.conf.bak")
    unreadable.touch(0o000)
    failed = cluster.pgctl("reinit", standby, "--force", "--wait")
    assert failed.returncode == 1 and "postgresql.conf.bak" in failed.stdout, failed.stdout + failed.stderr
    unreadable.unlink()
    cluster.wait("it is synchronous again", lambda: cluster.read().sync.standbys)
    cluster.query(leader, "INSERT INTO t VALUES (6)")

    cluster.signal_agent(leader, signal.SIGSTOP)
    waits = cluster.pgctl("reinit", standby, "--force")
    assert waits.returncode == 0 and f"{leader} has not released it" in waits.stdout, waits.stdout + waits.stderr
    cluster.wait("status says why", lambda: "it keeps its data for now" in cluster.pgctl("status").stdout)
    cluster.lose_host(leader)
    cluster.end_lease(leader)
    assert cluster.wait_leader(other_than=leader) == standby
    assert cluster.query(standby, "SELECT count(*) FROM t") == [(6,)]
    assert cluster.log(standby).count("reinitialize starts") == 1


@pytest.mark.slow
@pytest.mark.pg(">= 14")
def test_a_subscriber_copies_a_table_while_the_agent_drops_unknown_slots(build, tmp_path, pg_bindir):
    cluster = build({"postgresql": {"parameters": {"wal_level": "logical"}}}, nodes=1).start()
    leader = cluster.wait_leader()
    cluster.query(leader, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n")
    cluster.query(leader, "CREATE PUBLICATION everything FOR TABLE t")
    slot = "slots.feed={type: logical, database: postgres, plugin: pgoutput}"
    assert cluster.pgctl("edit-config", "--force", "-s", slot).returncode == 0

    def slots():
        return {name for (name,) in cluster.query(leader, "SELECT slot_name FROM pg_replication_slots")}

    cluster.wait("the permanent slot", lambda: "feed" in slots())
    with closing(cluster.connect(leader)) as session:
        address = f"{session.dsn.replace('password=xxx', '')} password={session.info.password}"
    with member(tmp_path, "subscriber", pg_bindir) as subscriber:
        subscriber.bootstrap()
        subscriber.sql("CREATE TABLE public.gate ()")
        waits = "BEGIN WHILE EXISTS (SELECT FROM public.gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN true; END"
        subscriber.sql(f"CREATE FUNCTION public.passed() RETURNS bool LANGUAGE plpgsql AS '{waits}'")
        subscriber.sql("CREATE TABLE public.t (n int CHECK (public.passed())); INSERT INTO public.gate DEFAULT VALUES")
        subscriber.sql(f"CREATE SUBSCRIPTION feed CONNECTION $${address}$$ PUBLICATION everything WITH (create_slot=off)")
        cluster.wait("the copy begins", lambda: any("_sync_" in name for name in slots()))
        cluster.query(leader, "INSERT INTO t VALUES (101)")
        cluster.query(leader, "SELECT pg_create_physical_replication_slot('unknown')")
        cluster.wait("the agent has dropped an unknown slot", lambda: "unknown" not in slots())
        assert any("_sync_" in name for name in slots())
        subscriber.sql("DELETE FROM public.gate")
        cluster.wait("all rows", lambda: subscriber.sql("SELECT count(*) FROM public.t") == [(101,)])
