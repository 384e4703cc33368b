"""The server contract's real world: PostgreSQL servers on this host under the code of the agent, clients in threads."""

import os
import signal
import threading
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

import psycopg2

from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.wiring import FEATURES
from pgctl.agent.workers.job_kinds import table as job_table
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.ha.types.jobs import Bootstrap, Job
from pgctl.ha.types.view import JobState
from pgctl.model.server.server_config import ServerConfig, SlotPlan
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql.process import os_processes
from pgctl.primitives.units import Seconds
from tests.contract.lab import Commit, Fate
from tests.contract.pg_fixtures import BOOTSTRAP, CLOCK, DYNAMIC, Member, member, soon
from tests.contract.services import PATIENCE
from tests.signals import send_all

TABLE = "CREATE TABLE public.rows (id int)"
FILL = bytes(64 * 1024)
SMALL_SEGMENTS = BOOTSTRAP._replace(initdb=(*BOOTSTRAP.initdb, {"wal-segsize": "1"}))


class RealCommit(threading.Thread):
    """One client, with a session of its own."""

    def __init__(self, lab: "RealLab", member: str, row: int) -> None:
        super().__init__(name=f"row {row}", daemon=True)
        self.row, self._lab, self._member = row, lab, member
        self.pid = 0
        self._told = Fate.SENT
        self.connected = threading.Event()

    def run(self) -> None:
        try:
            with closing(self._lab.session(self._member)) as found:
                self.pid = found.get_backend_pid()
                self.connected.set()
                with found.cursor() as cursor:
                    cursor.execute("INSERT INTO public.rows VALUES (%s)", [self.row])
                alone = any("might not have been replicated" in notice for notice in found.notices)
                self._told = Fate.UNHEARD if alone else Fate.ACKNOWLEDGED
        except psycopg2.Error:
            self._told = Fate.UNHEARD
        self.connected.set()

    @property
    def fate(self) -> Fate:
        waits = self._told is Fate.SENT and self._lab.waits(self._member, self.pid)
        return Fate.WAITING if waits and self._told is Fate.SENT else self._told


class RealLab:
    """`begin`, `slots` and `configure` are what an agent's driver does for a decision."""

    def __init__(self, tmp: Path, bin_dir: Path) -> None:
        self._stack = ExitStack()
        self._members: dict[str, Member] = {}
        self._jobs: dict[str, Jobs] = {}
        self._allowed = dict.fromkeys("abc", True)
        self._stopped: dict[str, list[int]] = {}
        self._rows = 0
        self._ballast = tmp / "ballast"
        for name in "abc":
            found = self._members[name] = self._stack.enter_context(member(tmp, name, bin_dir))
            bell = Wakeup()
            self._stack.callback(bell.close)
            poolers, may_write = PoolerWorker(found.server), partial(self._allowed.__getitem__, name)
            self._jobs[name] = Jobs(
                Steps(found.server, poolers, SMALL_SEGMENTS, CLOCK, may_write, bell.set),
                {**job_table.TABLE, **FEATURES.jobs},
            )

    def conf(self, member: str, *, follows: str = "", names: str | None = None) -> ServerConfig:
        upstream = self._members[follows].upstream(self._members[member]) if follows else None
        return ServerConfig(standby=bool(follows), upstream=upstream, sync_names=names, postgresql=DYNAMIC)

    def begin(self, member: str, job: Job) -> JobState | None:
        jobs = self._jobs[member]
        if isinstance(job, Bootstrap) and self.look(member).phase is Phase.EMPTY:
            self._members[member].server.copy_initdb(SMALL_SEGMENTS)
        refusal = jobs.start(job)
        assert not refusal, refusal
        return jobs.latest()

    def job_state(self, member: str) -> JobState | None:
        return self._jobs[member].latest()

    def call_off(self, member: str) -> None:
        self._jobs[member].cancel("a test")

    def lease(self, member: str, *, good: bool) -> None:
        self._allowed[member] = good

    def configure(self, member: str, conf: ServerConfig) -> None:
        self._members[member].server.write_conf(conf, reload=True)

    def slots(self, member: str, plan: SlotPlan) -> None:
        self._members[member].server.change_slots(plan)

    def look(self, member: str) -> ServerState:
        return self._members[member].server.probe(Seconds(0.5 if member in self._stopped else PATIENCE))

    def history(self, member: str) -> TimelineHistory:
        return self._members[member].server.timeline_history(self.look(member).timeline)

    def rows(self, member: str) -> frozenset[int]:
        with suppress(psycopg2.OperationalError), closing(self.session(member)) as found, found.cursor() as cursor:
            cursor.execute("SELECT id FROM public.rows")
            return frozenset(row for (row,) in cursor)
        return frozenset()

    def session(self, member: str) -> psycopg2.extensions.connection:
        section = self._members[member].section
        sockets = Path(section.data_dir).parent / "sockets"
        found = psycopg2.connect(
            host=str(sockets), port=section.port, user="postgres", dbname="postgres", connect_timeout=60
        )
        found.autocommit = True
        return found

    def commit(self, member: str) -> Commit:
        if not self._rows:
            with closing(self.session(member)) as found, found.cursor() as cursor:
                cursor.execute(TABLE)
        self._rows += 1
        client = RealCommit(self, member, self._rows)
        client.start()
        assert client.connected.wait(PATIENCE)
        return client

    def waits(self, member: str, backend: int) -> bool:
        """Whether it waits for standbys; a server that is gone waits for nobody."""
        query = f"SELECT FROM pg_stat_activity WHERE pid = {backend} AND wait_event = 'SyncRep'"
        with suppress(psycopg2.OperationalError), closing(self.session(member)) as found, found.cursor() as cursor:
            cursor.execute(query)
            return cursor.rowcount > 0
        return False

    def cancel(self, commit: Commit) -> None:
        assert isinstance(commit, RealCommit)
        with closing(self.session(commit._member)) as found, found.cursor() as cursor:
            cursor.execute("SELECT pg_cancel_backend(%s)", [commit.pid])

    def crash(self, member: str) -> None:
        self._members[member].server.kill()

    def kill_backend(self, member: str) -> None:
        """Returns when the other sessions have ended."""
        with closing(self.session(member)) as victim, closing(self.session(member)) as other, other.cursor() as cursor:
            os.kill(victim.get_backend_pid(), signal.SIGKILL)
            with suppress(psycopg2.DatabaseError):
                cursor.execute("SELECT pg_sleep(20)")
                raise AssertionError("a session outlives the crash of another one")

    def _processes(self, member: str) -> list[int]:
        postmaster = self.look(member).postmaster
        assert postmaster is not None
        return [postmaster.pid, *os_processes.children(postmaster.pid)]

    def hang(self, member: str) -> None:
        self._stopped[member] = self._processes(member)
        send_all(self._stopped[member], signal.SIGSTOP)

    def resume(self, member: str) -> None:
        send_all(self._stopped.pop(member, ()), signal.SIGCONT)

    def fill_disk(self, member: str) -> None:
        """Clients keep writing: crash recovery may find room for its checkpoint, and then free a segment."""

        def has_ended() -> bool:
            with open(self._ballast, "ab", buffering=0) as ballast, suppress(OSError):
                while ballast.write(FILL):
                    pass
            with suppress(psycopg2.Error), closing(self.session(member)) as found, found.cursor() as cursor:
                while True:
                    cursor.execute("SELECT pg_logical_emit_message(true, 'a test', repeat('x', 200000))")
            return self.look(member).phase is Phase.DOWN

        self.until(has_ended)

    def empty_disk(self, member: str) -> None:
        self._ballast.unlink()

    def until(self, holds: Callable[[], bool], seconds: float = PATIENCE) -> bool:
        until = soon(seconds)
        while not (held := holds()) and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.03))
        return held

    def close(self) -> None:
        for name in list(self._stopped):
            self.resume(name)
        for jobs in self._jobs.values():
            jobs.cancel("the end of a test")
            jobs.wait(Seconds(20.0))
        self._stack.close()
        self._ballast.unlink(missing_ok=True)
