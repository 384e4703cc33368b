"""A cluster gets another major version live, while a client writes."""

import json
import signal
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.live_upgrade import begin, first, ready, version
from tests.e2e.upgrading import all_hosts
from tests.e2e.writer import Writer, note

__all__ = ["ready"]

pytestmark = pytest.mark.e2e


@pytest.mark.timeout(900)
@pytest.mark.slow
def test_a_cluster_is_upgraded_live_and_nothing_is_lost(ready: Cluster, to: int) -> None:
    """At the third time: first somebody makes a table meanwhile, then an agent is killed. The old version serves on."""
    leader = ready.wait_leader()
    with Writer(ready) as writer:
        with begin(ready, to) as spoiled:
            ready.query(leader, "CREATE TABLE made_meanwhile (id int PRIMARY KEY)")
            said = spoiled.communicate(timeout=200)[0]
        assert spoiled.returncode == 1 and "table public.made_meanwhile" in said, said + ready.last_words(40)
        ready.wait_healthy(120)
        with begin(ready, to) as spoiled:
            killed = first(ready)
            ready.kill_agent(killed)
            said = spoiled.communicate(timeout=200)[0]
        assert spoiled.returncode == 1 and f"{killed}, which was to get the new version, is gone" in said, said
        ready.start_agent(killed)
        ready.wait_healthy(120)
        assert ready.leader() == leader and version(ready, leader) != to
        assert ready.query(leader, "SELECT count(*) FROM pg_publication") == [(0,)]

        done = ready.pgctl("upgrade", "--to", str(to), "--force", timeout=280)
        assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(60)
        writer.wait_more(5)
    note("live upgrade", writer)
    assert writer.lost() == ()
    assert ready.leader() != leader and version(ready, leader) != to
    done = ready.pgctl("upgrade", "--finish", timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(60)
    ready.wait_healthy()
    assert {version(ready, name) for name in ready.names} == {to}


APPLICATION = """
CREATE ROLE app LOGIN PASSWORD 'app'; GRANT CREATE ON SCHEMA public TO app;
CREATE SEQUENCE invoice; GRANT USAGE ON invoice TO app;
CREATE UNLOGGED TABLE cache AS SELECT 1 AS stale;
CREATE TABLE ddl_log (id serial PRIMARY KEY, tag text);
CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS
  'BEGIN INSERT INTO public.ddl_log (tag) VALUES (tg_tag); END';
CREATE EVENT TRIGGER log_ddl ON ddl_command_end EXECUTE FUNCTION log_ddl();
ALTER ROLE postgres SET statement_timeout = 5
"""
"""None of it may hinder pgctl's sessions. Those of the tests set their own timeout."""
UNLOGGED_SEQUENCES = """
CREATE UNLOGGED TABLE visits (id serial, number int GENERATED ALWAYS AS IDENTITY); INSERT INTO visits DEFAULT VALUES;
CREATE UNLOGGED SEQUENCE ticket; SELECT setval('ticket', 40)
"""
"""Sequences can be unlogged from version 15 on. A standby that replays their creation may have lost them once promoted."""
DRAW = "INSERT INTO visits DEFAULT VALUES RETURNING id, number, nextval('ticket')"


@pytest.mark.timeout(600)
def test_the_cluster_returns_to_its_former_version_with_everything_written_since(ready: Cluster, to: int) -> None:
    """A definition that was changed stands in the way until that is taken back. The application notices nothing."""
    leader = ready.wait_leader()
    has_unlogged_sequences = version(ready, leader) >= 15
    if has_unlogged_sequences:
        ready.query(leader, UNLOGGED_SEQUENCES)
    ready.query(leader, APPLICATION)
    with Writer(ready) as writer:
        done = ready.pgctl("upgrade", "--to", str(to), "--force", timeout=280)
        assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(60)
        assert "not eligible" not in done.stderr
        assert json.loads(ready.pgctl("status", "-f", "json").stdout)["writes"]["work"]
        new = ready.wait_leader()
        assert new != leader and (version(ready, new), version(ready, leader)) == (to, former := version(ready, leader))
        if has_unlogged_sequences:
            assert ready.query(new, DRAW) == [(2, 2, 41)]
        shown = ready.pgctl("list").stdout
        assert "Subscriber" in shown and f"{leader} keeps PostgreSQL {former}" in shown, shown
        with pytest.raises(psycopg2.Error, match="read-only"):
            ready.query(leader, "CREATE TABLE refused (id int)")
        with pytest.raises(psycopg2.Error, match="Connection refused"):
            all_hosts(ready, [leader], target_session_attrs="any")
        with pytest.raises(psycopg2.Error, match="pg_hba.conf"):
            psycopg2.connect(host="127.0.0.1", port=ready.port(leader), user="app", password="app", dbname="postgres")
        with closing(all_hosts(ready, (leader, new))) as session, session.cursor() as cursor:
            cursor.execute("CREATE TABLE made_since AS SELECT 1 AS no_key; UPDATE made_since SET no_key = 2")
            cursor.execute("SELECT nextval('invoice') FROM generate_series(1, 100)")
        ready.wait("status says what it lacks", lambda: "table public.made_since" in ready.pgctl("status").stdout)
        assert "table public.made_since" in ready.pgctl("list").stdout
        ready.wait("it has the sequence", lambda: ready.query(leader, "SELECT last_value FROM invoice") == [(100,)])
        refused = ready.pgctl("upgrade", "--back", "--force", timeout=120)
        assert refused.returncode == 1 and "table public.made_since" in refused.stderr, refused.stdout + refused.stderr
        assert ready.leader() == new
        ready.query(new, "DROP TABLE made_since")
        writer.wait_more(20)
        tried = ready.pgctl("upgrade", "--back", "--dry-run", timeout=60)
        assert tried.returncode == 0, tried.stdout + tried.stderr
        done = ready.pgctl("upgrade", "--back", "--force", timeout=280)
        assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(60)
        writer.wait_more(5)
    note("way back from a live upgrade", writer)
    assert writer.lost() == ()
    assert ready.leader() == leader and {version(ready, name) for name in ready.names} == {former}
    assert ready.query(leader, "TABLE cache") == []
    if has_unlogged_sequences:
        assert ready.query(leader, DRAW) == [(3, 3, 42)]
    assert ready.query(leader, "SELECT tag FROM ddl_log WHERE tag !~ ' TABLE'") == []
    (second,) = set(ready.names) - {leader, new}
    assert ready.log(second).count("change over done") == 2, "it had a copy of either version before that one led"


@pytest.mark.timeout(600)
@pytest.mark.parametrize("crashed", [False, True], ids=["running", "crashed"])
@pytest.mark.slow
def test_the_cluster_goes_back_after_its_leader_was_promoted_again(ready: Cluster, to: int, crashed: bool) -> None:
    """The leader has then reached the timeline of the former version, whose server has gone on or has crashed."""
    keeper = ready.wait_leader()
    with Writer(ready) as writer:
        done = ready.pgctl("upgrade", "--to", str(to), "--force", timeout=280)
        assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(60)
        new, kept = ready.wait_leader(), ready.member(keeper).timeline
        (third,) = set(ready.names) - {keeper, new}
        if crashed:
            ready.lose_host(keeper)
        for name in (third, new):
            ready.signal_agent(name, signal.SIGTERM)
            ready.agents[name].wait(timeout=60)
        ready.wait("the lease has ended", lambda: ready.leader() is None)
        ready.start_agent(new)
        ready.wait("it is promoted again", lambda: ready.read().history.timeline >= kept)
        for name in (third, keeper) if crashed else (third,):
            ready.start_agent(name)
        writer.wait_more(20)
        ready.wait("it goes back", lambda: not ready.pgctl("upgrade", "--back", "--force", timeout=120).returncode, 120)
        writer.wait_more(5)
    assert writer.lost() == ()
    ready.wait_healthy(60)
    assert ready.leader() == keeper and to not in {version(ready, name) for name in ready.names}


@pytest.mark.store("etcd3")
@pytest.mark.timeout(600)
@pytest.mark.slow
def test_somebody_can_take_over_at_every_moment(ready: Cluster, to: int) -> None:
    """The standby that does not get the new version first copies it while the old one serves. It takes over if the leader is
    lost meanwhile; the next time it changes over to the copy within seconds, and confirms commits where they wait for it.
    """
    assert ready.pgctl("edit-config", "--force", "-s", "postgresql.basebackup.max-rate=3M").returncode == 0
    leader = ready.wait_leader()
    with begin(ready, to) as command:
        (second,) = set(ready.names) - {leader, first(ready)}
        copy = Path(ready.plan.data_dir(ready.plan.node(second)) + ".upgrade")
        ready.wait("it copies the new version", lambda: any(copy.glob("data/.pgctl-clone-*/base")), 120)
        ready.lose_host(leader)
        ready.end_lease(leader)  # it would outlast the patience with replication, which then is the reason
        assert ready.wait_leader(other_than=leader) == second
        said = command.communicate(timeout=200)[0]
    assert command.returncode == 1 and f"{second} became the leader" in said, said + ready.last_words(40)
    ready.start_agent(leader)
    ready.wait_healthy(120)
    ready.wait("what is left of the copy is removed", lambda: not copy.exists())

    words = ("-s", "synchronous_mode=true", "-s", "synchronous_mode_strict=true")
    assert ready.pgctl("edit-config", "--force", *words).returncode == 0
    ready.wait("a standby is synchronous", lambda: bool((state := ready.read()) and state.sync.standbys))
    leader, before = ready.wait_leader(), {name: copies(ready, name) for name in ready.names}
    tried = ready.pgctl("upgrade", "--to", str(to), "--dry-run")
    assert tried.returncode == 0 and "beside the old ones" in tried.stdout, tried.stdout + tried.stderr
    with Writer(ready) as writer:
        with begin(ready, to, "--no-way-back") as command:
            new = first(ready)
            (second,) = set(ready.names) - {leader, new}
            ready.wait("the new version leads", lambda: ready.leader() == new, 250)
            took = ready.wait("it has a standby", lambda: version_streams(ready, second, to))
            said = command.communicate(timeout=200)[0]
        assert command.returncode == 0, said + ready.last_words(60)
        writer.wait_more(5)
    note(f"live upgrade, a standby after {took:.1f} s", writer)
    assert writer.lost() == () and f"its data are copied to {second}." in said, said
    assert "change over done" in ready.log(second) and copies(ready, second) == before[second]
    kept = {name for name in ready.names if list(Path(ready.plan.path(name)).glob("data.*-*"))}
    named, removed = ready.pgctl("upgrade", "--finish", "--dry-run"), ready.pgctl("upgrade", "--finish")
    assert kept == {leader, second} and all(f"{name} removes " in named.stdout for name in kept), named
    assert removed.returncode == 0 and not list(Path(ready.plan.directory).glob("*/data.*-*")), removed


def copies(cluster: Cluster, name: str) -> int:
    """How often that member's data were replaced by a copy while its server was down."""
    return cluster.log(name).count("reinitialize starts")


def version_streams(cluster: Cluster, name: str, to: int) -> bool:
    """Whether that member runs the version, and streams."""
    try:
        rows = cluster.query(name, "SELECT status FROM pg_stat_wal_receiver")
        return rows == [("streaming",)] and version(cluster, name) == to
    except psycopg2.Error:
        return False
