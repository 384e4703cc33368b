"""A cluster that backs up with pgBackRest: its settings, its commands and its directories."""

import json
from contextlib import suppress
from pathlib import Path

import psycopg2

from tests.contract import services
from tests.e2e.archive import switch_and_wait

NEWEST = services.find("pgbackrest-newest")
LONG = 240


def settings(**parameters):
    """As `pgctl setup` leaves it. Restores are tested on request only."""
    own = {"archive_mode": "on", "archive_command": "/bin/true", "max_connections": 50, "shared_buffers": "16MB"}
    return {"restore_test_interval": 0, "postgresql": {"use_pg_rewind": True, "parameters": own | parameters}}


def backup(cluster, *words, code=0):
    done = cluster.pgctl("backup", *map(str, words), timeout=LONG)
    assert done.returncode == code, f"{done}\n{cluster.last_words()}"
    return done.stdout + done.stderr


def listing(cluster, code=0):
    done = cluster.pgctl("backup", "list", "-f", "json", timeout=LONG)
    assert done.returncode == code, done
    return json.loads(done.stdout)


def state(cluster):
    return cluster.read().backup.first


def data_dir(cluster, name):
    return Path(cluster.plan.data_dir(cluster.plan.node(name)))


def own_directory(cluster, name):
    return Path(f"{data_dir(cluster, name)}.pgbackrest")


def archive_all(cluster):
    """Writes, and returns the segment once it is archived."""
    leader = cluster.leader()
    cluster.query(leader, "CREATE TABLE IF NOT EXISTS t (id int); INSERT INTO t VALUES (1)")
    return switch_and_wait(cluster, leader)


def rows(cluster, name):
    with suppress(psycopg2.Error):
        return cluster.query(name, "SELECT count(*) FROM t")[0][0]
    return None
