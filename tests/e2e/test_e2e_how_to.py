"""Steps of the how-to that can lose data, and that the rehearsal's three hosts cannot play."""

import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
import yaml

from pgctl.config.table import merge_documents
from tests.docs import pages
from tests.e2e.backups import data_dir
from tests.e2e.cluster import PGCTL
from tests.e2e.editing import edit
from tests.e2e.writer import Writer

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

AS_BY_SETUP = {"synchronous_mode": True, "failsafe_mode": True}


def run(cluster, *words):
    done = cluster.pgctl(*words)
    assert done.returncode == 0, done


def stop_agent(cluster, name):
    cluster.signal_agent(name, signal.SIGTERM)
    cluster.agents[name].wait(timeout=60)


def run_as_printed(cluster, page, beginning):
    (line,) = re.findall(rf"pgctl ({beginning}[^>\n]*)", (pages.DOCS / page).read_text())
    run(cluster, *shlex.split(line), *(["--yes"] if line.startswith("edit-config") else []))


def test_a_standby_is_delayed_and_wal_and_clones_are_limited(build):
    cluster = build(nodes=2, settings=AS_BY_SETUP).start()
    cluster.wait_settled()
    server = cluster.server("pg2")

    def wait_for_value(name, value):
        cluster.wait(f"{name} is {value}", lambda: cluster.query("pg2", f"SHOW {name}") == [(value,)])

    (keys,) = pages.blocks(pages.DOCS / "how-to/delayed-standby.md", "yaml")
    edit(cluster.plan, "pg2", lambda file: file.update(merge_documents(file, yaml.safe_load(keys))))
    run(cluster, "reload", "--yes")
    wait_for_value("recovery_min_apply_delay", "1h")
    cluster.wait("no commit waits for it", lambda: cluster.query("pg1", "SHOW synchronous_standby_names") == [("",)])
    edit(cluster.plan, "pg2", lambda file: file["postgresql"].pop("recovery_conf"))
    run(cluster, "reload", "--yes")
    wait_for_value("recovery_min_apply_delay", "0")

    run_as_printed(cluster, "how-to/disks.md", "edit-config")
    wait_for_value("max_slot_wal_keep_size", "50GB")
    assert cluster.server("pg2") == server

    cluster.query("pg1", "ALTER SYSTEM SET log_replication_commands = on")
    cluster.query("pg1", "SELECT pg_reload_conf()")
    run_as_printed(cluster, "how-to/members.md", "edit-config")
    run(cluster, "reinit", cluster.plan.scope, "pg2", "--wait", "--yes")
    logs = data_dir(cluster, "pg1").parent.rglob("*.log")
    assert any("MAX_RATE 51200" in log.read_text() for log in logs)


@pytest.mark.expiry
@pytest.mark.parametrize("nodes", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_members_are_renamed_while_their_servers_run(build, nodes):
    """docs/how-to/members.md#rename-the-only-member"""
    cluster = build(nodes=nodes, settings=AS_BY_SETUP).start()
    cluster.wait_settled()
    servers = [cluster.server(name) for name in cluster.names]
    with Writer(cluster) as writer:
        for name in cluster.names:
            run(cluster, "pause", "--wait")
            edit(cluster.plan, name, lambda file: file.update(name=f"new_{file['name']}"))
            stop_agent(cluster, name)
            cluster.start_agent(name)
            cluster.wait("it has its new name", lambda name=name: cluster.member(f"new_{name}") is not None)
            cluster.wait("it is the leader", lambda: cluster.leader() == "new_pg1")
            cluster.wait("the old name is silent", lambda name=name: cluster.member(name) is None)
            run(cluster, "resume", "--wait")
            run(cluster, "forget", name, "--yes")
            writer.wait_more(5)
        if nodes > 1:
            synchronous = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'"
            cluster.wait("commits wait for the new name", lambda: cluster.query("pg1", synchronous) == [("new_pg2",)])
    assert writer.failed == 0
    assert [cluster.server(name) for name in cluster.names] == servers


@pytest.mark.slow  # test_e2e_bad_input.py and test_e2e_emptied_dcs.py show its two halves
@pytest.mark.expiry  # with an empty DCS, the member first waits for two leases
def test_after_a_rebuild_the_cluster_continues_with_the_chosen_data(build, tmp_path):
    """Both rows of docs/how-to/troubleshooting.md#system-id-mismatch-the-data-belong-to-another-cluster"""
    cluster = build(nodes=2, settings=AS_BY_SETUP).start()
    cluster.query("pg1", "CREATE TABLE old ()")
    for name in ("pg2", "pg1"):
        stop_agent(cluster, name)
    rebuilt = data_dir(cluster, "pg1")
    rebuilt.rename(tmp_path / "old-pg1")
    initdb = [Path(cluster.plan.bin_dir, "initdb"), "--no-sync", "--auth=trust", "--username=postgres", rebuilt]
    subprocess.run(initdb, check=True, capture_output=True)
    passwords = cluster.plan.passwords
    roles = (
        f"ALTER ROLE postgres PASSWORD '{passwords['superuser']}'\n"
        f"CREATE ROLE replicator LOGIN REPLICATION PASSWORD '{passwords['replication']}'\n"
    )
    single_user = [Path(cluster.plan.bin_dir, "postgres"), "--single", "-D", rebuilt]
    subprocess.run(single_user, input=roles, text=True, check=True, capture_output=True)
    cluster.start_agent("pg1")
    assert cluster.agents["pg1"].wait(timeout=60) != 0
    assert "this data directory belongs to another cluster" in cluster.log("pg1")

    run(cluster, "remove", cluster.plan.scope, "--yes")
    cluster.start_agent("pg1")
    assert cluster.wait_leader() == "pg1"
    data_dir(cluster, "pg2").rename(tmp_path / "old-pg2")
    cluster.start_agent("pg2")
    cluster.wait_healthy()
    assert cluster.query("pg2", "SELECT to_regclass('old')") == [(None,)]


def test_a_cluster_without_data_starts_over(build):
    """docs/how-to/troubleshooting.md#there-is-no-primary"""
    cluster = build(nodes=2, settings=AS_BY_SETUP).start()
    cluster.query("pg1", "CREATE TABLE old ()")
    for name in ("pg2", "pg1"):
        stop_agent(cluster, name)
        cluster.end_lease(name)
        shutil.rmtree(data_dir(cluster, name))
    run(cluster, "remove", cluster.plan.scope, "--yes")
    for name in cluster.names:
        cluster.start_agent(name)
    cluster.wait_healthy()
    assert cluster.query("pg2", "SELECT to_regclass('old')") == [(None,)]


@pytest.mark.pg(">= 15")
def test_the_warning_of_another_collation_stays_until_the_indexes_are_rebuilt(build):
    """docs/how-to/upgrades.md#the-operating-system"""
    cluster = build(nodes=1).start()
    cluster.query("pg1", "CREATE DATABASE shop TEMPLATE template0 ENCODING UTF8 LOCALE_PROVIDER icu ICU_LOCALE 'en'")
    cluster.query("pg1", "UPDATE pg_database SET datcollversion = '1' WHERE datname = 'shop'")
    (command,) = re.findall(r"db3# (pgctl psql .*?\nEND\n)", (pages.DOCS / "how-to/upgrades.md").read_text(), re.DOTALL)
    pgctl = shlex.join([*PGCTL, "-c", cluster.plan.agent_file(cluster.plan.node("pg1"))])

    def type_command():
        words = ["sh", "-c", command.replace("pgctl ", f"{pgctl} ")]
        return subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)

    def in_shop(statement):
        done = cluster.pgctl("query", "-d", "shop", "-c", statement, on="pg1")
        assert done.returncode == 0, done

    def is_warned_of():
        return cluster.query("pg1", "SELECT datcollversion FROM pg_database WHERE datname = 'shop'") == [("1",)]

    in_shop("CREATE TABLE t (id int, name text); INSERT INTO t VALUES (1, 'a'), (2, 'a'); CREATE INDEX i ON t (name)")
    in_shop("UPDATE pg_index SET indisunique = true WHERE indexrelid = 'i'::regclass")  # as if it had let a duplicate in
    failed = type_command()
    assert failed.returncode != 0 and "Key (name)=(a) is duplicated" in failed.stderr
    assert is_warned_of()
    in_shop("DELETE FROM t WHERE id = 2")
    repeated = type_command()
    assert repeated.returncode == 0, repeated
    assert not is_warned_of()
