"""A cluster with an archive: a directory for its WAL, and another for base backups."""

import getpass
import os
import subprocess
import time
from pathlib import Path

from tests.contract.pg_fixtures import archiving_to


def settings(directory):
    """Cluster-wide settings for a plain archive below `directory`."""
    wal, backups = directory / "wal", directory / "backups"
    wal.mkdir(parents=True)
    backups.mkdir()
    return {
        "postgresql": {
            "use_pg_rewind": True,
            "backup_directory": str(backups),
            "recovery_conf": {"restore_command": f"cp {wal}/%f %p"},
            "parameters": {
                "archive_mode": "on",
                "archive_command": archiving_to(wal),
                "max_connections": 50,
                "shared_buffers": "16MB",
                "wal_keep_size": "64MB",
            },
        }
    }


def back_up(cluster, name, place, *options):
    """A base backup of a member's server."""
    node, environment = cluster.plan.node(name), {**os.environ, "PGPASSWORD": cluster.plan.passwords["replication"]}
    program = Path(cluster.plan.bin_dir, "pg_basebackup")
    command = [program, "-h", "127.0.0.1", "-p", str(node.port), "-U", "replicator", "-D", place, "-c", "fast", *options]
    subprocess.run(command, check=True, env=environment, capture_output=True, timeout=60)


def switch_and_wait(cluster, name, timeout=240):
    """Ends the primary's segment, and returns its name once it is archived.

    A checkpoint may remove an archived segment and its `.done` within milliseconds. It removes none that still waits.
    """
    ((segment,),) = cluster.query(name, "SELECT pg_walfile_name(pg_switch_wal())")
    file = Path(cluster.plan.data_dir(cluster.plan.node(name)), "pg_wal", segment)
    done = file.parent / f"archive_status/{segment}.done"
    cluster.wait(f"{segment} is archived", lambda: done.exists() or not file.exists(), timeout)
    return segment


def _await_next_second(cluster):
    """pgBackRest and Barman count whole seconds, so a backup serves no recovery target in the second of its end."""
    ended = int(time.time())
    cluster.wait("another second begins", lambda: int(time.time()) > ended)


class PgBackRest:
    """Its repository below `directory`; every member archives there, and any can be backed up."""

    def __init__(self, directory):
        for name in ("repo", "log", "lock"):
            (directory / name).mkdir(parents=True)
        self.file, self.has_stanza = directory / "pgbackrest.conf", directory / "has-stanza"
        self.file.write_text(
            f"[global]\nrepo1-path={directory}/repo\nlog-path={directory}/log\nlock-path={directory}/lock\n"
            f"log-level-console=warn\narchive-timeout=20\n[demo]\npg1-path=/nowhere\n"
        )

    def call(self, *words):
        return ["pgbackrest", f"--config={self.file}", "--stanza=demo", *words]

    @property
    def settings(self):
        return {
            "postgresql": {
                "use_pg_rewind": True,
                "pgbackrest": {"command": " ".join(self.call("--delta", "restore")), "no_params": True, "keep_data": True},
                "parameters": {
                    "archive_mode": "on",
                    "archive_command": " ".join(self.call('--pg1-path="$PWD"', "archive-push", "%p")),
                    "max_connections": 50,
                    "shared_buffers": "16MB",
                },
            }
        }

    def back_up(self, cluster, name):
        node = cluster.plan.node(name)
        server = [f"--pg1-path={cluster.plan.data_dir(node)}", f"--pg1-port={node.port}", "--pg1-user=postgres"]
        server.append(f"--pg1-socket-path={cluster.plan.path(name)}")
        environment = {**os.environ, "PGPASSWORD": cluster.plan.passwords["superuser"]}
        for words in (["stanza-create"], ["--type=full", "--start-fast", "backup"]):
            done = subprocess.run(self.call(*server, *words), env=environment, capture_output=True, text=True, timeout=90)
            assert done.returncode == 0, done
            self.has_stanza.touch()
        _await_next_second(cluster)


class Barman:
    """With its files below `directory`, on this host. It gets the WAL from the leader's archive_command."""

    def __init__(self, directory):
        self.file, self.home = directory / "barman.conf", directory / "home"
        self.incoming = self.home / "main/incoming"
        self.incoming.mkdir(parents=True)

    def call(self, *words):
        return ["barman", "-c", str(self.file), *words]

    @property
    def settings(self):
        return {
            "postgresql": {
                "use_pg_rewind": True,
                "barman": {"command": " ".join(self.call("recover", "main", "latest", "/data")), "no_params": True},
                "parameters": {
                    "archive_mode": "on",
                    "archive_command": f"cp %p {self.incoming}/%f",
                    "max_connections": 50,
                    "shared_buffers": "16MB",
                },
            }
        }

    def back_up(self, cluster, name):
        port, passwords = cluster.plan.node(name).port, cluster.plan.passwords
        server = f"host=127.0.0.1 port={port} dbname=postgres"
        self.file.write_text(
            f"[barman]\nbarman_user = {getpass.getuser()}\nbarman_home = {self.home}\nlog_file = {self.home}/log\n"
            f"[main]\ndescription = main\nbackup_method = postgres\narchiver = on\npath_prefix = {cluster.plan.bin_dir}\n"
            f"conninfo = {server} user=postgres password={passwords['superuser']}\n"
            f"streaming_conninfo = {server} user=replicator password={passwords['replication']}\n"
        )
        for words in (["archive-wal", "main"], ["backup", "main"], ["archive-wal", "main"]):
            done = subprocess.run(self.call(*words), capture_output=True, text=True, timeout=90)
            assert done.returncode == 0, done
        _await_next_second(cluster)
