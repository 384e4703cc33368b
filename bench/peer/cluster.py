"""Three hosts, each with etcd, PostgreSQL and the agent of one tool. All that is known of them comes from their servers."""

import itertools
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Self

import psycopg2
from psycopg2.extensions import connection as Connection

from bench.peer import install
from tests.chaos import busy, hosts
from tests.chaos.busy import Size
from tests.chaos.hosts import Host
from tests.chaos.slow_disk import UNLIMITED, SlowDisk
from tests.e2e import last_release, patroni_peer
from tests.e2e.patroni_peer import PATRONI

RELEASE = "release"
"""The tool that is the last release of pgctl."""
_BOOT = """
etcd --config-file {etcd} >>{etcd_log} 2>&1 &
until [ -e {joined} ]; do sleep 0.1; done
RUNTIME_DIRECTORY={run} {agent}
exec sleep infinity
"""
"""An agent that ends is not started again before the next boot."""
_STANDBYS = "SELECT application_name, sync_state FROM pg_stat_replication WHERE state = 'streaming'"


def within(seconds: float, reached: Callable[[], object], pause: float = 0.2) -> bool:
    """Waits for a condition, and returns whether it came. It does not hold while a server fails to answer."""
    deadline = time.monotonic() + seconds
    while True:
        with suppress(psycopg2.OperationalError):
            if reached():
                return True
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)


def _agent_command(tool: str) -> tuple[str, ...]:
    if tool == PATRONI:
        return (patroni_peer.program(),)
    python = f"{last_release.programs()}/python" if tool == RELEASE else sys.executable
    ignores_checkout = ("-P",) if tool == RELEASE else ()
    return (python, *ignores_checkout, "-m", "pgctl.agent.main")


class Cluster:
    """Without a `size` it is idle. No wait lasts longer than `patience` seconds."""

    names = tuple(install.ADDRESSES)

    def __init__(self, tool: str, size: Size | None, directory: Path, logs: Path, patience: float) -> None:
        self.tool = tool
        self.size = size
        self.logs = logs
        self.patience = patience
        self.disk = SlowDisk(directory)
        self.hosts: dict[str, Host] = {}
        self._directory = directory
        self._sessions: dict[str, Connection] = {}
        # The pid in a stale postmaster.pid must not belong to another process, as it often would on so empty a host.
        self._pid_ranges = itertools.cycle(range(1000, 30000, 3000))
        self._agent = _agent_command(tool)

    @contextmanager
    def running(self, data: Path) -> Iterator[Self]:
        """Starts the hosts with a copy of `data` each, and removes them at the end."""
        with ExitStack() as stack:
            for number, name in enumerate(self.names, 1):
                self.hosts[name] = Host(number, self._directory / name, install.DISK_GIB << 10)
                stack.callback(self.hosts[name].remove)
                stack.callback(self._disconnect, name)
            with ThreadPoolExecutor() as threads:
                list(threads.map(self._copy, itertools.repeat(data), self.names))
            install.write_files(self.tool, {name: host.disk for name, host in self.hosts.items()}, self.logs, self.size)
            for name in self.names:
                self.boot(name)
            self.wait("etcd has recorded the cluster", lambda: install.record_cluster(self.hosts[install.FIRST].disk))
            for name in self.names:
                (self.hosts[name].disk / "joined").touch()
                self.wait("the first host is the primary", lambda: self.is_primary(install.FIRST))
            self.heal()
            yield self

    def _copy(self, data: Path, name: str) -> None:
        subprocess.run(["cp", "-a", data, self.data_dir(name)], check=True, timeout=600)
        if self.size:
            busy.add_files(self.data_dir(name), self.size.files)
        if name != install.FIRST:
            (self.data_dir(name) / "standby.signal").touch()

    def data_dir(self, name: str) -> Path:
        return self.hosts[name].disk / "data"

    def boot(self, name: str) -> None:
        host = self.hosts[name]
        if host.runs:
            return
        layout = install.layout_of(host.disk)
        (self.logs / name).mkdir(exist_ok=True)
        paths = {
            "etcd": layout.etcd,
            "etcd_log": self.logs / name / "etcd.log",
            "joined": host.disk / "joined",
            "run": host.disk / "run",
        }
        quoted = {key: shlex.quote(str(path)) for key, path in paths.items()}
        script = host.disk / "boot"
        script.write_text(_BOOT.format(agent=shlex.join([*self.disk.prefix, *self._agent, layout.configuration]), **quoted))
        host.boot(["sh", str(script)], self.logs / name / "agent.log", pids_above=next(self._pid_ranges))
        hosts.ip("neighbour", "flush", "to", host.address)

    def cut_power(self, name: str) -> None:
        self.hosts[name].cut_power()
        self._disconnect(name)

    def heal(self) -> None:
        """Boots all hosts, and waits with fast disks until both standbys stream, one of them synchronously."""
        self.disk.limit(UNLIMITED)
        for name in self.names:
            self.boot(name)

        def is_whole() -> bool:
            states = [state for name in self.primaries() for state in self.standbys(name).values()]
            return len(states) == 2 and "sync" in states

        self.wait("both standbys stream, one of them synchronously", is_whole, 0.5)

    def wait(self, what: str, reached: Callable[[], object], pause: float = 0.2) -> None:
        if not within(self.patience, reached, pause):
            raise TimeoutError(f"after {self.patience:.0f} s still not so: {what}")

    def agent_pids(self, name: str) -> list[int]:
        """Returns the agent's process, if it runs."""
        return self.hosts[name].processes(self._agent[-1])[:1]

    def command(self, *words: str) -> Sequence[str]:
        """Returns a call of the tool's own command line."""
        program = Path(self._agent[0]).with_name("patronictl" if self.tool == PATRONI else "pgctl")
        return hosts.as_user(str(program), "-c", install.layout_of(self.hosts[install.FIRST].disk).configuration, *words)

    def request(self, *words: str) -> None:
        """Runs a command that changes the cluster. Raises SubprocessError."""
        with (self.logs / "commands.log").open("ab") as log:
            command = self.command(*words, "--force")
            subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=2 * self.patience, check=True)

    def connect(self, name: str, user: str = "app") -> Connection:
        """Opens a session that notices the loss of its host. Raises psycopg2.OperationalError."""
        session = psycopg2.connect(
            host=self.hosts[name].address,
            dbname="app",
            user=user,
            password=install.PASSWORD,
            sslmode="require" if user == "app" else "disable",
            gssencmode="disable",
            connect_timeout=2,
            keepalives_idle=1,
            keepalives_interval=1,
            tcp_user_timeout=3000,
        )
        session.autocommit = True
        return session

    def query(self, name: str, sql: str) -> list[tuple]:
        """Returns the rows. It keeps its session, because logins would take processor time from what is measured."""
        try:
            if name not in self._sessions:
                self._sessions[name] = self.connect(name)
                # No time-out ends the wait for a standby.
                self.query(name, f"SET synchronous_commit = local; SET statement_timeout = '{self.patience:.0f}s'")
            with self._sessions[name].cursor() as cursor:
                cursor.execute(sql)
                return cursor.fetchall() if cursor.description else []
        except psycopg2.Error as error:
            self._disconnect(name)
            raise psycopg2.OperationalError(f"{name}: {error}") from error

    def _disconnect(self, name: str) -> None:
        if session := self._sessions.pop(name, None):
            session.close()

    def is_primary(self, name: str) -> bool:
        with suppress(psycopg2.OperationalError):
            return self.hosts[name].runs and self.query(name, "SELECT pg_is_in_recovery()") == [(False,)]
        return False

    def primaries(self) -> list[str]:
        return [name for name in self.names if self.is_primary(name)]

    def primary(self) -> str:
        self.wait("there is one primary", lambda: len(self.primaries()) == 1)
        return self.primaries()[0]

    def standbys(self, primary: str) -> dict[str, str]:
        """Returns the `sync_state` of each member that streams from it."""
        return {name: state for name, state in self.query(primary, _STANDBYS) if name in self.names}

    def wait_replayed(self, primary: str) -> None:
        ((end,),) = self.query(primary, "SELECT pg_current_wal_flush_lsn()")
        replayed = f"SELECT count(*) FROM pg_stat_replication WHERE replay_lsn >= '{end}'"
        self.wait("both standbys have replayed everything", lambda: self.query(primary, replayed) == [(2,)])

    @contextmanager
    def idle_sessions(self, name: str) -> Iterator[None]:
        with ExitStack() as stack:
            for _ in range(self.size.sessions if self.size else 0):
                stack.enter_context(closing(self.connect(name, "idler")))
            yield
