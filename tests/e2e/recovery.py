"""Losses that a backup has to make good, and the moments to recover to."""

import shlex
from contextlib import suppress

import psycopg2
import pytest

from tests.e2e.backups import settings, state
from tests.e2e.cluster import PGCTL, STEADY, Cluster
from tests.e2e.editing import edit, section


def now(cluster, name):
    """The server's time, once a transaction is over that came before it."""
    ((text,),) = cluster.query(name, "SELECT clock_timestamp()::text")
    return text


def rows(cluster, name):
    """Of the table that was dropped; None while they cannot be read."""
    with suppress(psycopg2.Error):
        return cluster.query(name, "SELECT count(*) FROM lost")[0][0]
    return None


def drop_a_table(cluster):
    """After the moment that is returned."""
    leader = cluster.leader()
    cluster.query(leader, "CREATE TABLE lost AS SELECT generate_series(1, 100) AS id")
    moment = now(cluster, leader)
    cluster.query(leader, "DROP TABLE lost")
    cluster.query(leader, "CREATE TABLE later (id int)")
    return moment


def open_socket(directory, document):
    """pgBackRest reaches a local server by its socket alone."""
    document["postgresql"]["parameters"]["unix_socket_directories"] = directory
    document["postgresql"]["pg_hba"].append("local all all scram-sha-256")


@pytest.fixture
def passphrase(tmp_path):
    (tmp_path / "passphrase").write_text("open sesame")
    return "--passphrase-file", str(tmp_path / "passphrase")


def rebuilt(lost, directory, *words):
    """A new cluster of one member, not started, that has nothing but a repository and its keys."""
    lost.stop()
    cluster = Cluster(str(directory), nodes=1, settings={**STEADY, **settings()}, bin_dir=lost.plan.bin_dir)
    method = {"command": shlex.join([*PGCTL, "backup", "bootstrap", *map(str, words)]), "keep_existing_recovery_conf": True}
    edit(cluster.plan, "pg1", lambda document: section(document, "bootstrap").update(method="restore", restore=method))
    return cluster


def fail_over(cluster):
    """Loses the primary's host, and returns the names of that member and of the next primary."""
    leader = cluster.leader()
    cluster.wait_replayed(leader)
    cluster.lose_host(leader)
    cluster.end_lease(leader)
    return leader, cluster.wait_leader(other_than=leader)


def moment_after_backup(cluster, leader):
    cluster.wait("the backup's second is over", lambda: cluster.clock.wall() > state(cluster).restorable_from)
    return cluster.query(leader, "SELECT clock_timestamp()::text")[0][0]
