"""Clusters that are to get another major version, with PostgreSQL's own programs to load and to compare their databases."""

import os
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

import psycopg2
import pytest

from pgctl.cli.demo import plan as plans
from pgctl.upgrade.postgresql import column_marks
from tests.e2e.cluster import Cluster
from tests.e2e.editing import edit, section


def let_pg_upgrade_in(cluster: Cluster, monkeypatch: pytest.MonkeyPatch, programs: str = "") -> None:
    """Before the cluster starts, with these programs: each server gets a socket. `pgctl` logs in as psql would."""
    for name in cluster.names:

        def change(document: dict[str, object], name: str = name) -> None:
            server = section(document, "postgresql")
            server["bin_dir"] = programs or server["bin_dir"]
            section(document, "postgresql", "parameters")["unix_socket_directories"] = cluster.plan.path(name)
            lines = server["pg_hba"]
            assert isinstance(lines, list)
            lines.insert(0, "local all all scram-sha-256")

        edit(cluster.plan, name, change)
    monkeypatch.setenv("PGPASSFILE", cluster.plan.path("pgpass"))
    monkeypatch.setenv("PGUSER", plans.SUPERUSER)


def prepare_live(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """The same for a live upgrade."""
    let_pg_upgrade_in(cluster, monkeypatch)
    for name in cluster.names:
        edit(
            cluster.plan,
            name,
            lambda file: section(file, "bootstrap", "dcs", "postgresql", "parameters").update(wal_level="logical"),
        )
    return cluster


def remove_column_marks(cluster: Cluster) -> None:
    """Leaves the columns as a minor version before 15.20 makes them. A later one that lacks `pg_attver` refuses others.

    Call it right before an upgrade in place, because each new column gets that option.
    """
    leader = cluster.wait_leader()
    for (database,) in cluster.query(leader, "SELECT datname FROM pg_database WHERE datallowconn"):
        cluster.query(leader, column_marks._REMOVE_MARKS, str(database))


def all_hosts(cluster: Cluster, names: Iterable[str], **more: str) -> "psycopg2.extensions.connection":
    """A session of the role `app`, by a connection string with these members in this order."""
    ports = [str(cluster.plan.node(name).port) for name in names]
    session = psycopg2.connect(
        host=",".join("127.0.0.1" for _ in ports), port=",".join(ports), user="app", password="app", dbname="postgres",
        connect_timeout=30, **{"target_session_attrs": "read-write", **more},
    )  # fmt: skip
    session.autocommit = True
    return session


def left_over(cluster: Cluster) -> list[object]:
    """The publications, subscriptions and slots of an upgrade, on all members."""
    named = """SELECT pubname FROM pg_publication UNION ALL SELECT subname FROM pg_subscription
    UNION ALL SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"""
    return [(name, *row) for name in cluster.names for row in cluster.query(name, named)]


def run(cluster: Cluster, name: str, program: str, *words: str, major: int = 0, cwd: str = "/", **more: str) -> str:
    """Runs one of PostgreSQL's programs on a member's server: that of the running version, or of `major`."""
    place = cluster.plan.bin_dir
    place = re.sub(r"(?<=/)\d\d(?=/bin)", str(major), place) if major else place
    environment = {**os.environ, "PGHOST": "127.0.0.1", "PGPORT": str(cluster.port(name)), **more}
    done = subprocess.run([Path(place, program), *words], env=environment, capture_output=True, cwd=cwd, timeout=900)
    return (done.stdout if program == "pg_dump" else done.stderr).decode(errors="replace")


def dump(cluster: Cluster, name: str, database: str, major: int) -> list[str]:
    """All rows and sequences, with the same program for either version."""
    text = run(cluster, name, "pg_dump", "--data-only", "--no-unlogged-table-data", database, major=major)
    return sorted(line for line in text.splitlines() if not line.startswith(("--", "\\restrict", "\\unrestrict")))


def fix_obstacles(cluster: Cluster, leader: str, to: int) -> None:
    """Runs the script that `--check` prints, with the statements that it leaves to a person."""
    script = Path(os.environ["TMPDIR"], "fix.sql")
    printed = cluster.pgctl("upgrade", "--check", "--to", str(to), "--sql", timeout=400).stdout
    script.write_text(re.sub(r"(?m)^(-- Not run.*\n)--", r"\1", printed), "utf-8")
    errors = run(cluster, leader, "psql", "-Xqf", str(script), PGDATABASE="postgres")
    assert "lock timeout" not in errors, errors
