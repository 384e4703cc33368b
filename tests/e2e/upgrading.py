"""Clusters that are to get another major version, with PostgreSQL's own programs to load and to compare their databases."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from pgctl.cli.demo import plan as plans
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


def run(cluster: Cluster, name: str, program: str, *words: str, major: int = 0, cwd: str = "/", **more: str) -> str:
    """Runs one of PostgreSQL's programs on a member's server: that of the running version, or of `major`."""
    place = cluster.plan.bin_dir
    place = re.sub(r"(?<=/)\d\d(?=/bin)", str(major), place) if major else place
    environment = {**os.environ, "PGHOST": "127.0.0.1", "PGPORT": str(cluster.plan.node(name).port), **more}
    done = subprocess.run([Path(place, program), *words], env=environment, capture_output=True, cwd=cwd, timeout=900)
    return (done.stdout if program == "pg_dump" else done.stderr).decode(errors="replace")


def dump(cluster: Cluster, name: str, database: str, major: int) -> list[str]:
    """All rows and sequences, with the same program for either version."""
    text = run(cluster, name, "pg_dump", "--data-only", "--no-unlogged-table-data", database, major=major)
    return sorted(line for line in text.splitlines() if not line.startswith(("--", "\\restrict", "\\unrestrict")))


def mend(cluster: Cluster, leader: str, to: int) -> None:
    """Runs the script that `--check` prints, as its last line says."""
    script = Path(os.environ["TMPDIR"], "mend.sql")
    script.write_text(cluster.pgctl("upgrade", "--check", "--to", str(to), "--sql", timeout=400).stdout, "utf-8")
    run(cluster, leader, "psql", "-Xqf", str(script), PGDATABASE="postgres")
