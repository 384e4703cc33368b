"""A server that is restored beside a running cluster touches nothing outside itself."""

import re
import shlex
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from tests.contract import services
from tests.e2e.backups import LONG, archive_all, backup, data_dir, settings
from tests.e2e.cluster import PGCTL, STEADY, Cluster
from tests.e2e.editing import edit, section

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]
BY_DBLINK = "SELECT dblink_exec('billing', 'DELETE FROM orders')"


class Publisher:
    """A server without an agent, so that its log has only the connections of those who subscribe to it or run jobs on it."""

    def __init__(self, directory):
        self.directory = directory
        (self.port,) = services.free_ports(1)
        self.log = directory / "log"

    def query(self, sql):
        with closing(psycopg2.connect(host="127.0.0.1", port=self.port, user="tester", dbname="postgres")) as session:
            session.autocommit = True
            with session.cursor() as cursor:
                cursor.execute(sql)
                return cursor.fetchall() if cursor.description else []

    def logins(self):
        return self.log.read_text().count("authorized: user=outsider")


@pytest.fixture
def publisher(tmp_path, bin_dir):
    server = Publisher(tmp_path / "publisher")
    control = [bin_dir / "pg_ctl", "-s", "-D", server.directory]
    subprocess.run([*control, "init", "-o", "-N -A trust -U tester --no-locale -E UTF8"], check=True)
    options = f"-p {server.port} -h 127.0.0.1 -k '' --wal_level=logical --log_connections=on --fsync=off"
    subprocess.run([*control, "start", "-l", server.log, "-o", options], check=True)
    try:
        server.query("CREATE ROLE outsider SUPERUSER LOGIN; CREATE TABLE orders (id int PRIMARY KEY)")
        server.query("CREATE PUBLICATION orders FOR TABLE orders")
        yield server
    finally:
        subprocess.run([*control, "stop", "-m", "immediate"], check=True)


@pytest.fixture
def scheduler(bin_dir):
    """The parameters for pg_cron. Only Debian's PostgreSQL has it; the others are tested with a subscription alone."""
    return {"shared_preload_libraries": "pg_cron"} if (bin_dir.resolve().parent / "lib/pg_cron.so").exists() else {}


@pytest.fixture
def production(build, publisher, scheduler, tmp_path, monkeypatch):
    """Starts a cluster with backups that subscribes to the publisher, and runs a job there whenever pg_cron starts."""

    def start(nodes):
        cluster = build(nodes=nodes, settings=settings(**scheduler)).start()
        leader = cluster.leader()
        target = f"host=127.0.0.1 port={publisher.port} user=outsider dbname=postgres"
        cluster.query(leader, "CREATE TABLE orders (id int PRIMARY KEY)")
        cluster.query(leader, f"CREATE SUBSCRIPTION orders CONNECTION '{target}' PUBLICATION orders WITH (copy_data = off)")
        cluster.query(
            leader,
            "CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink; CREATE SERVER billing FOREIGN DATA WRAPPER "
            f"postgres_fdw OPTIONS (host '127.0.0.1', port '{publisher.port}', dbname 'postgres'); "
            "CREATE USER MAPPING FOR PUBLIC SERVER billing OPTIONS (user 'outsider'); "
            "CREATE FOREIGN TABLE billed (id int) SERVER billing OPTIONS (table_name 'orders')",
        )
        cluster.query(leader, "CREATE DATABASE closed")
        cluster.query(leader, "CREATE EXTENSION dblink", "closed")
        cluster.query(leader, "ALTER DATABASE closed ALLOW_CONNECTIONS false")
        if scheduler:
            cluster.query(leader, "CREATE EXTENSION pg_cron")
            cluster.query(
                leader,
                "INSERT INTO cron.job (schedule, command, nodename, nodeport, database, username) "
                f"VALUES ('@reboot', 'SELECT 1', '127.0.0.1', {publisher.port}, 'postgres', 'outsider')",
            )
        publisher.query("INSERT INTO orders VALUES (1)")
        cluster.wait("the row arrives", lambda: cluster.query(leader, "TABLE orders") == [(1,)])
        monkeypatch.setenv("PGCTL_PASSPHRASE", "open sesame")
        (tmp_path / "repository").mkdir()
        backup(cluster, "enable", tmp_path / "repository")
        return cluster

    return start


def copy_from_backups(tmp_path, bin_dir, options, parameters):
    (tmp_path / "passphrase").write_text("open sesame")
    words = ["backup", "bootstrap", f"{tmp_path}/repository", *options, "--passphrase-file", f"{tmp_path}/passphrase"]
    method = {"command": shlex.join([*PGCTL, *words]), "keep_existing_recovery_conf": True}
    copy = Cluster(str(tmp_path / "copy"), nodes=1, settings={**STEADY, **settings(**parameters)}, bin_dir=str(bin_dir))
    edit(copy.plan, "pg1", lambda document: section(document, "bootstrap").update(method="restore", restore=method))
    return copy


@pytest.mark.parametrize("options", [[], pytest.param(["--copy"], marks=pytest.mark.slow)], ids=["implied", "requested"])
def test_a_copy_leaves_the_publisher_to_production(production, publisher, scheduler, tmp_path, bin_dir, options):
    cluster = production(nodes=1)
    leader = cluster.leader()
    logins = publisher.logins()
    copy = copy_from_backups(tmp_path, bin_dir, options, scheduler)
    with copy.running():
        report = Path(f"{data_dir(copy, 'pg1')}.switched-off.txt").read_text()
        assert "the subscription orders in database postgres" in report and "ALTER SUBSCRIPTION orders ENABLE" in report
        assert "the foreign server billing in database postgres" in report
        assert copy.query("pg1", "SELECT subenabled, subslotname FROM pg_subscription") == [(False, None)]
        if scheduler:
            assert "UPDATE cron.job SET active = true WHERE jobid IN (1)" in report
            assert copy.query("pg1", "SELECT active FROM cron.job") == [(False,)]
        for sql, error in (("DELETE FROM billed", "has no handler"), (BY_DBLINK, "switched_off_in_this_copy")):
            with pytest.raises(psycopg2.Error, match=error):
                copy.query("pg1", sql)
        assert copy.query("pg1", "SELECT datallowconn FROM pg_database WHERE datname = 'closed'") == [(False,)]
        copy.query("pg1", "ALTER DATABASE closed ALLOW_CONNECTIONS true")
        with pytest.raises(psycopg2.Error, match="switched_off_in_this_copy"):
            copy.query("pg1", BY_DBLINK, "closed")
        refusal = " ".join(backup(copy, "enable", tmp_path / "repository", code=1).split())
        assert "another cluster owns the repository" in refusal and "--take-over" in refusal
        publisher.query("INSERT INTO orders VALUES (2)")
        cluster.wait("production gets the row", lambda: len(cluster.query(leader, "TABLE orders")) == 2)
        assert publisher.logins() == logins and copy.query("pg1", "TABLE orders") == [(1,)]

        publisher.query("SELECT pg_create_logical_replication_slot('staging', 'pgoutput')")
        copy.query("pg1", "ALTER SUBSCRIPTION orders SET (slot_name = 'staging'); ALTER SUBSCRIPTION orders ENABLE")
        publisher.query("INSERT INTO orders VALUES (3)")
        copy.wait("as the report says, it is switched on", lambda: copy.query("pg1", "TABLE orders") == [(1,), (3,)])
        cluster.wait("production has all rows", lambda: len(cluster.query(leader, "TABLE orders")) == 3)
        for statement in re.findall(r"ALTER FOREIGN DATA WRAPPER .*|UPDATE pg_proc .*", report):
            copy.query("pg1", statement)
        assert copy.query("pg1", "SELECT count(*) FROM billed") == [(3,)]
        assert copy.query("pg1", BY_DBLINK) == [("DELETE 3",)]


@pytest.mark.parametrize("afterwards", ["drop", pytest.param("backup", marks=pytest.mark.slow)])
def test_a_copy_has_the_data_of_its_target(build, tmp_path, bin_dir, monkeypatch, afterwards):
    """DROP DATABASE destroys before it commits. And on a quiet cluster only a backup follows the target.

    Backups begin only on the second timeline, so the archive has no history file.
    """
    cluster = build(nodes=2, settings={**settings(), "restore_test_interval": 0}).start()
    assert cluster.pgctl("switchover", "--force", timeout=LONG).returncode == 0
    leader = cluster.leader()
    monkeypatch.setenv("PGCTL_PASSPHRASE", "open sesame")
    (tmp_path / "repository").mkdir()
    backup(cluster, "enable", tmp_path / "repository")
    cluster.query(leader, "CREATE DATABASE shop")
    ((moment,),) = cluster.query(leader, "SELECT clock_timestamp()::text FROM pg_sleep(2)")  # after the backup's end
    cluster.query(leader, "SELECT pg_sleep(1)")  # the repository's times are whole seconds
    if afterwards == "backup":
        backup(cluster, "now")
    else:
        cluster.query(leader, "DROP DATABASE shop")
        ((segment,),) = cluster.query(leader, "SELECT pg_walfile_name(pg_switch_wal())")
        is_archived = f"SELECT last_archived_wal >= '{segment}' FROM pg_stat_archiver"
        cluster.wait("the segment is archived", lambda: cluster.query(leader, is_archived) == [(True,)])
    copy = copy_from_backups(tmp_path, bin_dir, ["--copy", "--to", moment], {})
    with copy.running():
        assert copy.query("pg1", "SELECT datconnlimit FROM pg_database WHERE datname = 'shop'") == [(-1,)]


@pytest.mark.slow
def test_neither_a_restore_test_nor_a_recovered_standby_connects_anywhere(production, publisher, scheduler):
    cluster = production(nodes=2)
    leader, (standby,) = cluster.leader(), cluster.replicas()
    logins = publisher.logins()
    archive_all(cluster)
    backup(cluster, "verify")
    ((moment,),) = cluster.query(leader, "SELECT clock_timestamp()::text")
    done = cluster.pgctl("recover", "--to", moment, "--member", standby, "--only", "--force", timeout=LONG)
    assert done.returncode == 0, done
    assert publisher.logins() == logins
    told = " ".join((done.stdout + done.stderr).split())
    assert "the subscription orders" in told and "the foreign server billing" in told
    assert ("of pg_cron" in told) == bool(scheduler)

    assert cluster.pgctl("recover", "--to", moment, "--member", standby, "--force", timeout=LONG).returncode == 0
    publisher.query("INSERT INTO orders VALUES (2)")
    cluster.wait("the new primary subscribes", lambda: len(cluster.query(standby, "TABLE orders")) == 2)
