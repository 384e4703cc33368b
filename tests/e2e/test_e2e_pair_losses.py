"""What a change of roles between two clusters must not lose or break, on real servers."""

import os
import shutil
import signal
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psycopg2
import pytest

from pgctl.backup.repository import KEYS_FILE
from tests.e2e.backups import LONG, archive_all, backup, data_dir, own_directory, settings
from tests.e2e.cluster import STEADY, Cluster
from tests.e2e.pair_backups import Sites
from tests.e2e.pairs import await_ready, paired, rows, succeeds, tell, verdict

pytestmark = pytest.mark.e2e


def need_library_of_primary(main, standby):
    """Creates a function whose library only the primary's host has."""
    ((directory,),) = main.query("pg1", "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")
    own = data_dir(main, "pg1").parent
    shutil.copy(Path(directory, "autoinc.so"), own / "only_here.so")
    main.query("pg1", f"ALTER SYSTEM SET dynamic_library_path = '$libdir:{own}'")
    main.query("pg1", "SELECT pg_reload_conf()")
    main.wait("it has reloaded", lambda: str(own) in main.query("pg1", "SHOW dynamic_library_path")[0][0])
    main.query("pg1", "CREATE UNLOGGED TABLE carts (); CREATE FUNCTION autoinc() RETURNS trigger LANGUAGE c AS 'only_here'")
    standby.wait("it is replayed", lambda: standby.query("dr1", "SELECT 1 FROM pg_proc WHERE proname = 'autoinc'"))


def test_a_switch_names_its_hazards_and_losses_and_a_consumer_gets_no_gap(tmp_path):
    with paired(tmp_path, {**STEADY, **settings(wal_level="logical")}) as (main, standby):
        slot = "slots.feed={type: logical, database: postgres, plugin: test_decoding}"
        succeeds(main, "edit-config", "--force", "-s", slot)
        main.wait("the slot exists", lambda: "feed" in main.read().status.slots)
        await_ready(main)
        need_library_of_primary(main, standby)
        there = ("switchover", "--to-cluster", standby.plan.scope, "--yes")
        refused = main.pgctl(*there)
        assert refused.returncode == 1 and "dr1 lacks a library" in refused.stderr
        main.wait("status says so", lambda: "no switchover now: dr1 lacks a library" in str(verdict(main)["lines"]))

        tell(main, "before")
        said = succeeds(main, *there, "--allow-hazard")
        assert "logical slots (feed) and the rows of unlogged tables (postgres.public.carts) were lost" in said
        assert "could not send" not in main.log("pg1")
        tell(standby, "away")
        await_ready(standby)
        succeeds(standby, "switchover", "--to-cluster", main.plan.scope, "--yes")
        main.wait("the slot is reported", lambda: "logical slot feed is lost" in str(main.member("pg1").problems))
        with pytest.raises(psycopg2.Error, match="physical replication slot"):
            main.query("pg1", "SELECT pg_logical_slot_get_changes('feed', NULL, NULL)")


@pytest.mark.slow
@pytest.mark.pg(">= 15")
def test_a_promotion_without_a_pair_has_the_same_checks(tmp_path):
    with ExitStack() as stack:
        main = stack.enter_context(Cluster(str(tmp_path / "main"), nodes=1, head_start=True).running())
        following = {**STEADY, "standby_cluster": {"host": "127.0.0.1", "port": main.plan.node("pg1").port}}
        standby = Cluster(str(tmp_path / "dr"), nodes=1, settings=following, beside=main, head_start=True)
        stack.enter_context(standby.running())
        main.query("pg1", "CREATE DATABASE old TEMPLATE template0 ENCODING utf8 LOCALE_PROVIDER icu ICU_LOCALE de")
        main.query("pg1", "UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'old'")

        def objects(words):
            standby.wait(words, lambda: words in standby.pgctl("promote-cluster", "--dry-run").stderr)

        objects("for ICU de, and the remote primary has 1.0")
        need_library_of_primary(main, standby)
        objects("dr1 lacks a library")
        succeeds(main, "demote-cluster", "--host", "127.0.0.1", "--port", str(standby.plan.node("dr1").port), "--yes")
        refused = standby.pgctl("promote-cluster", "--yes")
        assert refused.returncode == 1 and "dr1 lacks a library" in refused.stderr and "public.carts" in refused.stderr
        succeeds(standby, "promote-cluster", "--allow-hazard", "--dry-run")
        assert not standby.writable("dr1")
        succeeds(standby, "promote-cluster", "--allow-hazard", "--yes")


@pytest.fixture
def sites(tmp_path):
    if not shutil.which("pgbackrest"):
        pytest.skip("pgBackRest is not installed")
    with paired(tmp_path, {**STEADY, **settings()}) as both:
        yield Sites(*both, tmp_path)


@contextmanager
def cut_off_and_then_lost(sites):
    sites.standby.signal_agent("dr1", signal.SIGSTOP)
    sites.standby.kill_server("dr1")
    yield
    sites.main.lose_host("pg1")
    sites.standby.signal_agent("dr1", signal.SIGCONT)
    sites.standby.wait("it knows", lambda: "pair-link" in str(verdict(sites.standby)["findings"]))
    sites.standby.wait_healthy()


def archived(cluster, what):
    tell(cluster, what)
    return archive_all(cluster)


def test_an_emergency_promotion_replays_the_repository_until_that_hangs(sites):
    with cut_off_and_then_lost(sites):
        *_, last = (archived(sites.main, what) for what in ("one", "two", "out of reach"))
    (path,) = sites.repository.rglob(f"{last}-*")
    path.unlink()
    os.mkfifo(path)
    said = succeeds(sites.standby, "promote-cluster", "--yes")
    assert rows(sites.standby) == {"one", "two"}
    assert f"{last} was left" in said and "the repository does not answer" in said
    assert sites.standby.query("dr1", "SHOW restore_command") == [("",)]


@pytest.mark.slow
def test_an_emergency_promotion_follows_the_partners_timelines_in_the_second_repository(sites, tmp_path):
    main, standby = sites.main, sites.standby
    (tmp_path / "second").mkdir()
    backup(main, "enable", tmp_path / "second", "--second", *sites.named[1:])
    standby.wait("it has both keys", lambda: len(list(own_directory(standby, "dr1").rglob(KEYS_FILE))) == 2, LONG)
    with cut_off_and_then_lost(sites):
        archived(main, "one")
        ((now,),) = main.query("pg1", "SELECT (clock_timestamp())::text FROM pg_sleep(2)")
        archived(main, "undone")
        assert main.pgctl("recover", "--to", now, "--force", timeout=LONG).returncode == 0
        last = archived(main, "two")
        main.wait("it is forwarded", lambda: any((tmp_path / "second").rglob(f"{last}-*")), LONG)
        sites.repository.rename(tmp_path / "lost")  # before the standby wakes, and might fetch timeline 1 from it
    said = succeeds(standby, "promote-cluster", "--yes")
    assert rows(standby) == {"one", "two"}
    assert "on timeline 4" in said and "may have later commits, but could not be read" in said
