"""A real cluster that is as large or as old as asked for, and takes little time and space to make.

Four things are imitated. The kept WAL segments have only their headers. The former timelines are history files, on data
that pg_resetwal has given a high timeline. The databases are rows of the catalog that share the files of one database. The
backups are directories with the manifest of one real backup.
"""

import signal
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, Self

from urllib3.exceptions import HTTPError

from bench import lab
from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import Event
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql.wal import segments, waldump
from tests.e2e import patroni_peer
from tests.e2e.cluster import START, Cluster


class Counts(NamedTuple):
    """What grows in a cluster's life. The defaults are those of a usual cluster."""

    segments: int = 200
    timelines: int = 10
    slots: int = 10
    databases: int = 10
    tables: int = 100
    roles: int = 100
    sessions: int = 10
    """These are idle, and each member has so many."""
    members: int = 3
    events: int = 2
    files: int = 100
    """So many lie at the top of the data directory, and as many beside it."""
    backups: int = 10


LARGE = Counts(20_000, 1000, 1000, 1000, 10_000, 10_000, 500, 12, retention.MAX_EVENTS, 10_000, 1000)

_SEGMENT = 16 << 20
_FIRST_OWN_SEGMENT = Lsn(0x10000 * _SEGMENT)
"""The cluster's real WAL begins here, after the imitated segments and timelines."""
_FIRST_DATABASE_OID = 1_000_000
_ADD_DATABASES = f"""
INSERT INTO pg_database
SELECT (jsonb_populate_record(d, jsonb_build_object('oid', {_FIRST_DATABASE_OID} + n, 'datname', 'db' || n))).*
FROM pg_database d, generate_series(1, {{count}}) n WHERE datname = 'shared'"""
_REPEAT = """
DO $$ BEGIN
    SET synchronous_commit = off;
    FOR n IN 1..{count} LOOP
        EXECUTE format('{statement}', n);
        IF n % 500 = 0 THEN COMMIT; END IF;
    END LOOP;
END $$"""


def _settings(counts: Counts, backups: Path) -> dict[str, object]:
    parameters = {
        "archive_mode": "on",
        "archive_command": "/bin/true",
        "autovacuum": "off",  # it would visit each of the databases that share their files
        "fsync": "off",  # the members share a disk, which one's recovery would keep busy for the others
        "max_connections": counts.sessions + 50,
        "max_replication_slots": counts.slots + counts.members + 10,
        "max_wal_senders": counts.members + 10,
        "shared_buffers": "32MB",
        "wal_keep_size": "900GB",
    }
    return {
        **lab.timing(30),
        "synchronous_mode": True,
        "primary_start_timeout": 0,
        "slots": {f"feed{number:04}": {"type": "physical"} for number in range(counts.slots)},
        "postgresql": {"use_pg_rewind": True, "backup_directory": str(backups), "parameters": parameters},
    }


class LargeCluster(Cluster):
    """It replicates synchronously and archives its WAL, as a cluster of `pgctl setup` does. A crash causes a failover."""

    query_timeout = 600

    def __init__(self, directory: str, counts: Counts) -> None:
        self.counts = counts
        self.runs_patroni = False
        self._backups = Path(directory).with_name("backups")
        self._backups.mkdir()
        super().__init__(directory, nodes=counts.members, dcs="etcd3", settings=_settings(counts, self._backups))

    def data_dir(self, name: str) -> Path:
        return Path(self.plan.data_dir(self.plan.node(name)))

    def start(self) -> Self:
        first, *others = self.names
        self.start_store()
        self._copy_initdb(first)
        segment = segments.name_of(self.counts.timelines, _FIRST_OWN_SEGMENT, _SEGMENT)
        reset = [f"{self.plan.bin_dir}/pg_resetwal", "-l", segment, str(self.data_dir(first))]
        subprocess.run(reset, check=True, stdout=subprocess.DEVNULL, timeout=60)
        header = (self.data_dir(first) / "pg_wal" / segment).read_bytes()[: waldump.FIRST_HEADER_SIZE]
        self._add_timelines(first)
        self.start_agent(first)
        self.wait_leader(timeout=START)
        for name in others:
            self.start_agent(name)
        self.wait_healthy(START)
        self._add_backups(first)
        for name in others:
            self._add_timelines(name)
        for name in self.names:
            self._add_segments(name, header)
            self._add_files(name)
        self._add_objects(first)
        self._add_events()
        return self

    def start_agent(self, name: str) -> None:
        if self.runs_patroni:
            file = self.plan.agent_file(self.plan.node(name))
            self.agents[name] = self._spawn([patroni_peer.program(), file], self.plan.log_file(name))
        else:
            super().start_agent(name)

    def change_to_patroni(self) -> None:
        """Lets Patroni take the running servers over."""
        self.pgctl("pause", "--wait").check_returncode()
        self.runs_patroni = True
        for name in self.names:
            self.signal_agent(name, signal.SIGTERM)
            self.agents[name].wait(timeout=START)
            self.start_agent(name)
        self.wait("Patroni answers on all members", self._answer_all_agents, START)
        self.wait_healthy(START)
        self.pgctl("resume", "--wait").check_returncode()

    def _answer_all_agents(self) -> bool:
        with suppress(HTTPError):
            return all(self.api_document(name, "/patroni")["state"] == "running" for name in self.names)
        return False

    def _add_backups(self, leader: str) -> None:
        real = self._backups.with_name("real backup")
        login = f"host=127.0.0.1 port={self.plan.node(leader).port} user=replicator"
        copy = [f"{self.plan.bin_dir}/pg_basebackup", "-d", login, "-D", real, "-c", "fast", "-X", "none", "--no-sync"]
        subprocess.run(copy, check=True, timeout=START, env={"PGPASSWORD": self.plan.passwords["replication"]})
        for number in range(self.counts.backups):
            directory = self._backups / f"{number:04}"
            (directory / "global").mkdir(parents=True)
            for name in ("backup_manifest", "backup_label", "global/pg_control"):
                (directory / name).hardlink_to(real / name)

    def _add_timelines(self, name: str) -> None:
        """Writes the history files, as if each timeline had lasted for one segment."""
        last = self.counts.timelines
        switches = tuple(Switch(number, Lsn(number * _SEGMENT), "no recovery target specified") for number in range(1, last))
        lines = timelines.show(TimelineHistory(last, switches)).splitlines(keepends=True)
        for number in range(2, last + 1):
            self._add_archived(name, f"{number:08X}.history", "".join(lines[: number - 1]).encode())

    def _add_segments(self, name: str, header: bytes) -> None:
        for start in range(_FIRST_OWN_SEGMENT - self.counts.segments * _SEGMENT, _FIRST_OWN_SEGMENT, _SEGMENT):
            with_address = header[:8] + struct.pack("=Q", start) + header[16:]
            self._add_archived(name, segments.name_of(self.counts.timelines, Lsn(start), _SEGMENT), with_address, _SEGMENT)

    def _add_archived(self, name: str, file_name: str, content: bytes, size: int | None = None) -> None:
        wal = self.data_dir(name) / "pg_wal"
        (wal / "archive_status" / f"{file_name}.done").touch()
        if not (wal / file_name).exists():
            with (wal / file_name).open("wb") as file:
                file.write(content)
                file.truncate(size)

    def _add_files(self, name: str) -> None:
        for number in range(self.counts.files):
            (self.data_dir(name) / f"report-{number}.csv").touch()
            (self.data_dir(name).parent / f"report-{number}.csv").touch()

    def _add_objects(self, leader: str) -> None:
        """Creates the tables, the databases, and roles with a setting each."""
        counts = self.counts
        self.query(leader, _REPEAT.format(count=counts.tables, statement="CREATE TABLE table%s (id int)"))
        role = "CREATE ROLE role%1$s LOGIN; ALTER ROLE role%1$s SET work_mem = 8192"
        self.query(leader, _REPEAT.format(count=counts.roles, statement=role))
        self.query(leader, "CREATE DATABASE shared")
        ((oid,),) = self.query(leader, "SELECT oid FROM pg_database WHERE datname = 'shared'")
        self.query(leader, "CHECKPOINT")
        self.wait_replayed(leader)
        for name in self.names:
            self.query(name, "CHECKPOINT")  # on a standby too, the files must be complete before they are shared
            for number in range(1, counts.databases + 1):
                (self.data_dir(name) / "base" / str(_FIRST_DATABASE_OID + number)).symlink_to(str(oid))
        self.query(leader, _ADD_DATABASES.format(count=counts.databases))
        self.wait_replayed(leader)

    def _add_events(self) -> None:
        stored = events.read(self.raw_get("events"))
        days = (events.stamp(self.clock.wall() - 86400 * age) for age in range(self.counts.events, 0, -1))
        earlier = tuple(Event(day, "restart", target=self.names[0]) for day in days)
        self.raw_put("events", events.write(stored._replace(events=retention.trimmed((*earlier, *stored.events)))))

    @contextmanager
    def idle_sessions(self) -> Iterator[None]:
        with ExitStack() as stack:
            for name in self.names * self.counts.sessions:
                stack.enter_context(closing(self.connect(name, timeout=30)))
            yield


@contextmanager
def running(counts: Counts) -> Iterator[LargeCluster]:
    """Yields such a cluster, and removes it afterwards."""
    lab.compile_modules()
    with (
        tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory,
        LargeCluster(f"{directory}/cluster", counts).running() as cluster,
    ):
        yield cluster
