"""A cluster whose members have a host each, and whose store has one too."""

import json
import select
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Self

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, set_wait_callback
from psycopg2.extensions import connection as Connection

from pgctl.cli.demo import plan as plans
from tests.chaos.clients import Consumer
from tests.chaos.hosts import DISK, Host, mount, unmount
from tests.contract.proxy import Proxy
from tests.e2e.cluster import START
from tests.e2e.served import Outside, ServedCluster

ARCHIVE = 640
"""MiB."""
RECEIVES = "SELECT status FROM pg_stat_wal_receiver"
PATIENCE = 3.0
"""Seconds that a client waits for a server, which may be frozen or gone without a word."""


def give_up_in_time(session: Connection) -> None:
    """Has psycopg2 wait for no answer longer than `PATIENCE`."""
    until = time.monotonic() + PATIENCE
    while (waits_for := session.poll()) != POLL_OK:
        ready = select.poll()
        ready.register(session, select.POLLIN if waits_for == POLL_READ else select.POLLOUT)
        if not ready.poll(max(0.0, until - time.monotonic()) * 1000):
            raise psycopg2.OperationalError("the server does not answer")


GONE = 20.0
"""Seconds without a leader, after which nobody brings a lost timeline back."""
LATELY = 60.0
"""Seconds that a round takes at most."""
HANGS = "hangs"
"""While a file of this name lies in the archive, no command on it comes to its end."""


def archiving(archive: Path) -> dict[str, object]:
    """Cluster-wide settings for WAL that is copied there, in a way that may be broken off, and fetched again."""
    waits = f"while test -e {archive}/{HANGS}; do sleep 0.2; done"
    return {
        "use_pg_rewind": True,
        "recovery_conf": {"restore_command": f"{waits}; cp {archive}/%f %p"},
        "parameters": {
            "archive_mode": "on",
            "archive_command": f"{waits}; cp %p {archive}/%f.$$ && mv {archive}/%f.$$ {archive}/%f",
            "max_connections": 50,
            "max_standby_streaming_delay": -1,
            "wal_level": "logical",
            "shared_buffers": "16MB",
            "wal_keep_size": "32MB",
            "min_wal_size": "32MB",
            "max_wal_size": "64MB",
        },
    }


class HostsCluster(ServedCluster):
    """Started by `start`, with its hosts. The way from the members to the store is `proxy`."""

    disk_size = DISK
    archive_size = ARCHIVE
    prefix: Sequence[str] = ()
    """What an agent's command begins with."""

    def __init__(self, directory: Path, store: Outside, proxy: Proxy, settings: Mapping[str, object]) -> None:
        self.archive = directory / "archive"
        mount(self.archive, self.archive_size)
        super().__init__(str(directory / "cluster"), store, settings={**settings, "postgresql": self.server_settings()})
        self.proxy = proxy
        self.consumer = Consumer()
        self._led = time.monotonic()
        """When somebody was last seen to lead."""
        self.data_lost: list[tuple[str, float]] = []
        """Whose data somebody has taken away or replaced, and when."""
        self._owed: list[tuple[tuple[str, ...], subprocess.Popen[str]]] = []
        self.after_faults: list[Callable[[], bool]] = []
        """What `settle` tries until it succeeds."""
        self.logs = directory / "logs"
        self.logs.mkdir()
        self.settings = directory / "settings.yaml"
        """The cluster-wide ones, as they were at the beginning."""
        set_wait_callback(give_up_in_time)
        self.hosts = {name: Host(at + 1, Path(self.plan.path(name)), self.disk_size) for at, name in enumerate(self.names)}
        for name in self.names:
            self.install(name)

    def server_settings(self) -> dict[str, object]:
        return archiving(self.archive)

    def install(self, name: str) -> None:
        """Writes the agent's file on its host, with the host's own address. One that joins a cluster creates none."""
        node, address = self.plan.node(name), self.hosts[name].address
        wanted = plans.agent_document(self.plan, node)
        if self.with_data():
            del wanted["bootstrap"]
        document = json.dumps(wanted).replace("127.0.0.1/32", "10.77.0.0/24")
        file = Path(self.plan.agent_file(node))
        file.touch(0o600)
        file.write_text(document.replace("127.0.0.1", address), encoding="utf-8")

    def start(self) -> Self:
        for name in self.names:
            self.boot(name)
        self.wait_healthy(START)
        self.settings.write_text(self.pgctl("show-config").stdout, encoding="utf-8")
        return self

    def boot(self, name: str) -> None:
        program = [*self.prefix, sys.executable, "-m", "pgctl.agent.main", self.plan.agent_file(self.plan.node(name))]
        self.hosts[name].boot(program, self.logs / name)

    def stop(self) -> None:
        for host in self.hosts.values():
            host.remove()
        unmount(self.archive)
        super().stop()

    def astray(self) -> Collection[str]:
        """Who does not stream from one primary: by the store, and by the servers, of which the store may know less."""
        state = self.read()
        leader = state.leader_name if state else None
        if leader is None or not (self._healthy(frozenset([leader])) and self.writable(leader)):
            return self.names
        return [name for name in self.replicas() if not (self._healthy(frozenset([name])) and self._receives(name))]

    def last_resort(self) -> str:
        """Whom only a person can promote: nobody leads, and the data of every member that had all commits is lost.

        Lost with a disk, or when a host was put back to an earlier state: one that had every commit, or alone had the latest
        timeline.
        """
        state = self.read()
        if state is None or state.leader is not None:
            self._led = time.monotonic()
            return ""
        kept, long = self.with_data(), time.monotonic() - self._led > GONE
        replaced = {name for name, at in self.data_lost if long and at > self._led - LATELY}
        empty = state.sync.active and not any(state.sync.lists(name) for name in kept if name not in replaced)
        latest = any((member.timeline or 0) >= state.history.timeline for member in state.members)
        back = not latest and len(state.members) == len(self.names) and long
        return max(kept, key=self._position, default="") if empty or back else ""

    def with_data(self) -> Sequence[str]:
        return [name for name, host in self.hosts.items() if (host.disk / "data/global/pg_control").exists()]

    def _position(self, name: str) -> int:
        member = self.member(name)
        return (member and member.xlog_location) or 0

    def _receives(self, name: str) -> bool:
        with suppress(psycopg2.Error):
            return self.query(name, RECEIVES) == [("streaming",)]
        return False

    query_timeout = 3
    """A host that is cut off does not even refuse a connection."""

    def connect(self, name: str, database: str = "postgres", *, timeout: int = 3, password: str = "") -> Connection:
        session = psycopg2.connect(
            host=self.hosts[name].address,
            port=self.plan.node(name).port,
            user=plans.SUPERUSER,
            dbname=database,
            password=password or self.plan.passwords["superuser"],
            options="-c statement_timeout=3000",
            application_name="chaos",
        )
        session.autocommit = True
        return session

    def log(self, name: str) -> str:
        return (self.logs / name).read_text(encoding="utf-8", errors="replace")

    def prepare_round(self) -> None:
        self.mark()
        self.tidy_archive()

    def tidy_archive(self) -> None:
        """Keeps the newest WAL: nobody needs the rest when all is well."""
        wal = [file for file in self.archive.iterdir() if file.suffix != ".history"]
        for file in sorted(wal, key=lambda one: one.stat().st_mtime)[:-20]:
            file.unlink()

    def mark(self) -> None:
        """`new_log` begins here."""
        self._marks = {name: len(self.log(name)) for name in self.names}

    def new_log(self, name: str) -> str:
        """What its agent has said since, and its server last."""
        found = sorted(self.hosts[name].disk.glob("data/log/*"))
        server = found[-1].read_text(encoding="utf-8", errors="replace").splitlines()[-40:] if found else []
        return "\n".join([self.log(name)[self._marks[name] :], *server])

    def last_words(self, lines: int = 12) -> str:
        return "\n".join(f"--- {name}\n" + "\n".join(self.log(name).splitlines()[-lines:]) for name in self.names)

    def take_back(self, *words: str) -> None:
        """Begins a command that takes back what another did; `settle` repeats it if nobody could be reached just now."""
        self._owed.append((words, self.begin(*words)))

    def note_lost_data(self, name: str) -> None:
        self.data_lost.append((name, time.monotonic()))

    def settle(self) -> None:
        """Now that all faults are over."""
        while self.after_faults:
            self.wait("a fault is taken back", self.after_faults.pop(), 120)
        while self._owed:
            words, running = self._owed.pop(0)
            running.communicate(timeout=120)
            if running.returncode:
                self.wait(f"pgctl {' '.join(words)}", partial(self._done, words), 120)
        self._led = time.monotonic()

    def _done(self, words: tuple[str, ...]) -> bool:
        return self.pgctl(*words).returncode == 0
