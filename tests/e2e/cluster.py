"""A real cluster for tests and benchmarks: agents, PostgreSQL and a store, killed, frozen and cut off for real.

Its files are those of `pgctl demo`; there is no supervisor, so that what a test kills stays dead. All is on the
loopback, below one directory. Ends only processes it started, by identity.
"""

import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Self

import psycopg2
import urllib3
from psycopg2.extensions import connection as Connection

from pgctl.cli.demo import files, host
from pgctl.cli.demo import plan as plans
from pgctl.cli.demo.plan import KINDS, Node, Plan
from pgctl.config import local
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Store
from pgctl.model.members.member import Member
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster as State
from pgctl.model.wal import lsns
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import PgctlError, ServerError
from pgctl.primitives.units import Instant, Seconds
from tests import process
from tests.contract import services
from tests.contract.pg_fixtures import TriedServer
from tests.e2e import fork_server
from tests.e2e.fork_server import Forked
from tests.process import Process
from tests.signals import send

STEADY: Mapping[str, object] = {"ttl": 120, "loop_wait": 1, "retry_timeout": 10}
"""A lease that outlasts every wait of a test: no stall ends it, and what waits for its end by mistake fails."""
QUICK: Mapping[str, object] = {"ttl": 10, "loop_wait": 1, "retry_timeout": 3}
"""The lease of a new cluster, for tests that wait for its end."""

PGCTL = (sys.executable, "-c", "import sys; from pgctl.cli.main import main; sys.argv[0] = 'pgctl'; sys.exit(main())")
"""As the installed program. `python -m` ends by SIGINT even after a handled Ctrl-C, if that came during an `exec`."""

PATIENCE = 60.0
"""Seconds after which a wait fails. It is there to end a test that hangs, and says nothing about speed."""
START = 240.0
"""Seconds a cluster of three may take to come up on a machine that is busy with other work."""
HEALTHY = "one primary, and everyone else streams"
_SHARED_PASSWORD = secrets.token_urlsafe(12)


class Cluster:
    """N members with their processes, without failsafe mode unless `settings` ask for it. `beside` another one: with its
    passwords, so that one can follow the other, and with member names of its own.

    A `head_start` saves what is the same in every test. The first member gets a copy of what initdb made earlier, so all
    such clusters have one system identifier and one superuser password. Agents and commands start from `fork_server`.
    """

    query_timeout = 30

    def __init__(
        self,
        directory: str,
        *,
        nodes: int = 3,
        dcs: str = "sqlite",
        settings: Mapping[str, object] = STEADY,
        beside: "Cluster | None" = None,
        bin_dir: str = "",
        head_start: bool = False,
    ) -> None:
        self.head_start = head_start
        self.clock = SystemClock()
        plain = {"failsafe_mode": False, "synchronous_mode": False}
        self.plan = replace(_reserved(plans.new(directory, nodes, dcs)), dcs_settings={**plain, **settings})
        if bin_dir:
            self.plan = replace(self.plan, bin_dir=bin_dir)
        if head_start:
            self.plan = replace(self.plan, passwords={**self.plan.passwords, "superuser": _SHARED_PASSWORD})
        if beside is not None:
            members = tuple(replace(node, name=f"dr{place + 1}") for place, node in enumerate(self.plan.nodes))
            self.plan = replace(self.plan, nodes=members, passwords=beside.plan.passwords, scope=f"{self.plan.scope}-dr")
        files.write_all(self.plan)
        self.agents: dict[str, subprocess.Popen[bytes] | Forked] = {}
        self.store: subprocess.Popen[bytes] | None = None
        self._store: Store | None = None
        self._state: ClusterStore | None = None
        self._killed: set[str] = set()
        """The members whose server was killed, and has not been seen to accept connections since."""
        self._diverged: set[str] = set()
        """The members that `diverge` left with WAL of their own, and that have not been seen without it since."""

    # --- life ---------------------------------------------------------------------------------------------

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(node.name for node in self.plan.nodes)

    @contextmanager
    def running(self) -> Iterator[Self]:
        """Started, and at the end stopped, also when it does not come up."""
        try:
            yield self.start()
        finally:
            self.stop()

    def start(self) -> Self:
        """Starts the store and all agents, and waits until every member streams."""
        self.start_store()
        first, *others = self.names
        prepared = self.head_start and self._copy_initdb(first)
        self.start_agent(first)
        if prepared and others:  # or one of them would run initdb
            self.wait(f"{first} creates the cluster", lambda: getattr(self.read(), "initialize", None) is not None, START)
        for name in others:
            self.start_agent(name)
        self.wait_healthy(START)
        return self

    def _copy_initdb(self, name: str) -> bool:
        """Leaves the member's data directory as its agent would after initdb. Returns False if it would not run initdb."""
        configuration = local.read(self.plan.agent_file(self.plan.node(name)), {})
        section = configuration.bootstrap
        if section is None or section.method != "initdb" or "standby_cluster" in section.dcs:
            return False
        if os.path.exists(configuration.postgres.data_dir):
            return False
        with closing(TriedServer(configuration.postgres, "", self.clock, name=name, environment=os.environ)) as server:
            server.copy_initdb(section)
        return True

    def stop(self) -> None:
        """Ends everything, fast: this cluster is not needed any more."""
        for agent in self.agents.values():
            if agent.poll() is None:
                agent.kill()
        for agent in self.agents.values():
            agent.wait(timeout=60)  # one that writes to a disk which hangs ends only afterwards
        for name in self.names:
            self.kill_fence(name)
        self._end_servers()
        if self._store is not None:
            self._store.close()
        if self.store is not None:
            self.store.kill()
            self.store.wait(timeout=10)

    def _end_servers(self) -> None:
        """By an immediate stop: what is killed leaves shared memory behind, of which a machine has 4096 segments."""
        servers = [server for name in self.names if (server := self.server(name)) is not None]
        for server in servers:
            process.send(server, signal.SIGQUIT)
            process.send(server, signal.SIGCONT)
        process.wait(servers, self.clock, Instant(self.clock.now() + 5))
        for name in self.names:
            self.kill_server(name)

    def heal(self, timeout: float = PATIENCE) -> None:
        """Starts again whatever a test left dead or frozen, and waits until all is well."""
        dead = set(self.agents)
        for agent in self.agents.values():
            agent.send_signal(signal.SIGCONT)  # to one that has ended it is not sent

        def healed() -> bool:
            for name in tuple(dead):
                if self.agents[name].poll() is not None:  # the fence of one that was frozen may kill it now only
                    dead.remove(name)
                    self.start_agent(name)
            return self._healthy(frozenset(self.names))

        self.wait(HEALTHY, healed, timeout)

    def start_store(self) -> None:
        """Starts the store's server, if this cluster has one."""
        if server := self.plan.server:
            self.store = self._spawn(server.command(self.plan.path("dcs")), self.plan.log_file(server.name))

    def start_agent(self, name: str) -> None:
        file, log = self.plan.agent_file(self.plan.node(name)), self.plan.log_file(name)
        if self.head_start:
            with open(log, "ab") as output:
                self.agents[name] = Forked(fork_server.AGENT, [file], output, output)
        else:
            self.agents[name] = self._spawn([sys.executable, "-m", "pgctl.agent.main", file], log)

    def _spawn(self, command: list[str], log: str) -> "subprocess.Popen[bytes]":
        with open(log, "ab") as output:
            return subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, start_new_session=True
            )

    # --- harm ---------------------------------------------------------------------------------------------

    def signal_agent(self, name: str, number: signal.Signals) -> None:
        send(self.agents[name], number)

    def kill_agent(self, name: str) -> None:
        """kill -9: no orderly end, and its server is left to the fence."""
        self.agents[name].kill()
        self.agents[name].wait(timeout=10)

    def server(self, name: str) -> Process | None:
        """The postmaster of a member, if it runs."""
        return process.postmaster(self.plan.data_dir(self.plan.node(name)))

    def kill_server(self, name: str) -> None:
        """kill -9 to the postmaster; its children notice and end."""
        self._killed.add(name)
        server = self.server(name)
        if server is not None:
            process.send(server, signal.SIGKILL)
            process.wait([server], self.clock, Instant(self.clock.now() + 10))

    def lose_host(self, name: str) -> None:
        """Agent, fence and server gone at one blow."""
        self.signal_agent(name, signal.SIGSTOP)
        self.kill_fence(name)
        self.kill_server(name)
        self.kill_agent(name)

    def end_lease(self, name: str) -> None:
        """Deletes the keys of a member whose host is lost, for a test that has no need to wait until they expire."""
        if self.leader() == name:
            if self.plan.dcs == "etcd3":
                self._take_lock_off_lease(name)
            self.raw_delete("leader")
        self.raw_delete(f"members/{name}")

    def _take_lock_off_lease(self, leader: str) -> None:
        """Lets the other agents forget how long that lease lasts. They would wait for a ttl if its lock vanished before."""
        self.raw_put("leader", leader)
        written_at = time.time()
        running = [name for name, agent in self.agents.items() if name != leader and agent.poll() is None]

        def has_read(name: str) -> bool:
            return self.api_document(name, "/patroni").get("dcs_last_seen", 0) > written_at

        self.wait("the other agents have read the leader lock again", lambda: all(map(has_read, running)))

    @contextmanager
    def slow_checkpoint(self, name: str) -> Iterator[None]:
        """No checkpoint ends meanwhile, so a planned stop of that server stays in its preparation."""
        ((pid,),) = self.query(name, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def wait_job(self, name: str, job: str) -> None:
        def runs() -> bool:
            state = self.api_document(name, "/explain").get("job") or {}
            return state.get("name") == job and not state.get("ended")

        self.wait(f"{name} runs the job {job}", runs)

    def kill_fence(self, name: str) -> None:
        for fence in fences(self.plan.path(name, "run")):
            process.send(fence, signal.SIGKILL)

    def diverge(self, leader: str) -> None:
        """Makes the leader write 1000 rows that nobody else gets, and loses its host; another leads afterwards."""
        others = self.replicas()
        self.query(leader, "CREATE TABLE IF NOT EXISTS diverged (id int)")
        self.query(leader, "DELETE FROM diverged")
        self.wait_healthy()
        streams = "SELECT count(*) FROM pg_stat_replication"
        replayed = f"{streams} WHERE replay_lsn >= pg_current_wal_lsn()"
        self.wait("the others have the table", lambda: self.query(leader, replayed) == [(len(others),)])
        for name in others:
            self.signal_agent(name, signal.SIGSTOP)
            self.kill_server(name)
        # A receiver outlives its postmaster by some milliseconds.
        self.wait("nobody receives any more", lambda: self.query(leader, streams) == [(0,)])
        self.query(leader, "INSERT INTO diverged SELECT generate_series(1, 1000)")
        self._diverged.add(leader)
        self.lose_host(leader)
        for name in others:
            self.signal_agent(name, signal.SIGCONT)
        self.end_lease(leader)
        self.wait_leader(other_than=leader)

    def break_rewind(self, name: str) -> None:
        """Removes the WAL of a stopped member: its data can neither recover nor be rewound."""
        wal = os.path.join(self.plan.data_dir(self.plan.node(name)), "pg_wal")
        for entry in os.listdir(wal):
            if len(entry) == 24:
                os.unlink(os.path.join(wal, entry))

    # --- the store, behind everybody's back ---------------------------------------------------------------

    def raw_get(self, key: str) -> str:
        """A key's text; nothing when it is absent."""
        item = self._raw().snapshot(budget=Seconds(5)).items.get(key)
        return item.value if item else ""

    def raw_put(self, key: str, text: str) -> None:
        self._raw().put(key, text, budget=Seconds(5))

    def raw_delete(self, key: str) -> None:
        self._raw().delete(key, budget=Seconds(5))

    def empty_store(self) -> None:
        """Deletes every key of the cluster."""
        for key in self._raw().snapshot(budget=Seconds(5)).items:
            self.raw_delete(key)

    def reopen_store(self) -> None:
        """The next access reads the plan's options of the store, and their files, again."""
        self._raw().close()
        self._store = None
        self._state = None

    def _raw(self) -> Store:
        if self._store is None:
            ((kind, options),) = plans.store_section(self.plan).items()
            section = StoreSection(kind, options, scope=self.plan.scope)
            self._store = factory.open_store(section, self.clock)
        return self._store

    # --- looking ------------------------------------------------------------------------------------------

    def read(self) -> State | None:
        """The cluster as the store has it; None while it cannot be read."""
        with suppress(PgctlError):
            if self._state is None:
                self._state = ClusterStore(self._raw(), self.plan.scope)
            return self._state.read(budget=Seconds(2))
        return None

    def leader(self) -> str | None:
        state = self.read()
        return state.leader_name if state else None

    def member(self, name: str) -> Member | None:
        state = self.read()
        return state.member(name) if state else None

    def api_document(self, name: str, path: str) -> dict:
        """A document of one member's REST API."""
        url = f"http://127.0.0.1:{self.plan.node(name).rest_port}{path}"
        return urllib3.request("GET", url, timeout=PATIENCE, retries=False).json()

    def replicas(self) -> tuple[str, ...]:
        leader = self.leader()
        return tuple(name for name in self.names if name != leader)

    def wait(self, what: str, reached: Callable[[], bool], timeout: float = PATIENCE) -> float:
        """Waits until `reached`; returns how long it took. Raises AssertionError with the agents' last words."""
        begun = time.monotonic()
        while True:
            asked = time.monotonic()
            if reached():
                return time.monotonic() - begun
            if time.monotonic() - begun > timeout:
                raise AssertionError(f"after {timeout:.0f} s still not so: {what}\n{self.last_words()}")
            # A probe that starts a process must leave the processors to what it waits for.
            probe_took = time.monotonic() - asked
            time.sleep(max(min(probe_took, 0.5), self.pause_after(asked - begun, 0.02)))

    def pause_after(self, waited: float, shortest: float) -> float:
        """Returns how long to pause before the next try, after trying for `waited` seconds.

        Each try costs processor time, which other tests lack. So a long wait may end a little late, except in a benchmark.
        """
        return max(shortest, min(waited / 8, 0.25)) if self.head_start else shortest

    def wait_healthy(self, timeout: float = PATIENCE, names: Iterable[str] | None = None) -> None:
        """Waits for one running primary and everyone else (or `names`) streaming from it on its timeline."""
        wanted = frozenset(names if names is not None else self.names)
        self.wait(HEALTHY, lambda: self._healthy(wanted), timeout)

    def _healthy(self, wanted: frozenset[str]) -> bool:
        # Until its agent has noticed the crash, the DCS shows a killed server as running.
        self._killed = {name for name in self._killed if not self._accepts_connections(name)}
        if self._killed & wanted:
            return False
        state = self.read()
        if state is None or not membership.all_stream(state, wanted):
            return False
        # A stream begins at the start of a segment, so a standby that has WAL of its own beyond the leader's streams, too.
        ahead = {each.name for each in state.members if (each.replay_lsn or 0) > (each.receive_lsn or 0)}
        self._diverged -= wanted - ahead
        return not self._diverged & wanted

    def _accepts_connections(self, name: str) -> bool:
        return process.accepts_connections(self.plan.data_dir(self.plan.node(name)))

    def wait_published(self, *names: str) -> None:
        """Waits until these members have published what their servers did after this call. A client must be writing."""
        ((written,),) = self.query(self.wait_leader(), "SELECT pg_current_wal_lsn()")

        def is_current(name: str) -> bool:
            member = self.member(name)
            return member is not None and (member.xlog_location or 0) > lsns.parse(written)

        self.wait(f"the DCS shows a position after {written}", lambda: all(map(is_current, names)))

    def wait_settled(self) -> None:
        """Waits until every agent shows all standbys as streaming and near the primary's position.

        The DCS is a cycle behind the servers, and an agent a cycle behind the DCS. Each clone switches to a new WAL segment,
        so in a cluster that has just become healthy, that is a lag of 16 MB.
        """
        leader, pairs = self.wait_leader(), len(self.names) * (len(self.names) - 1)

        def settled() -> bool:
            ((near,),) = self.query(leader, "SELECT pg_current_wal_lsn() - '0/80000'")
            shown = (self.api_document(name, "/cluster") for name in self.names)
            streaming = (member for each in shown for member in each["members"] if member["state"] == "streaming")
            return sum(lsns.parse(member["replay_lsn"]) >= near for member in streaming) == pairs

        self.wait("every agent knows that the standbys have caught up", settled)

    def wait_leader(self, other_than: str | None = None, timeout: float = PATIENCE) -> str:
        """Waits until a member other than that one holds the lease and its server is writable; returns its name."""
        found: list[str] = []

        def reached() -> bool:
            leader = self.leader()
            if leader is None or leader == other_than or not self.writable(leader):
                return False
            found.append(leader)
            return True

        self.wait(f"a leader other than {other_than}", reached, timeout)
        return found[-1]

    def wait_replayed(self, leader: str) -> None:
        """Until every standby has replayed what `leader` has written by now."""
        ((end,),) = self.query(leader, "SELECT pg_current_wal_lsn()")
        done = f"SELECT pg_last_wal_replay_lsn() >= '{end}'"
        for name in self.replicas():
            self.wait(f"{name} has replayed all", lambda name=name: self.query(name, done) == [(True,)])

    def port(self, name: str) -> int:
        """The port of a member's server. One that is kept for a rollback listens on a private one."""
        node = self.plan.node(name)
        data_dir = Path(self.plan.data_dir(node))
        with suppress(OSError, IndexError, ValueError):
            if (data_dir / "pgctl.yields.json").exists():
                return int((data_dir / "postmaster.pid").read_text().split("\n")[3])
        return node.port

    def connect(self, name: str, database: str = "postgres", *, timeout: int = 3, password: str = "") -> Connection:
        """An autocommit session on one member's server. Raises psycopg2.OperationalError."""
        session = psycopg2.connect(
            host="127.0.0.1",
            port=self.port(name),
            user=plans.SUPERUSER,
            dbname=database,
            connect_timeout=timeout,
            password=password or self.plan.passwords["superuser"],
            options=f"-c statement_timeout={timeout}s",
            application_name="e2e",
        )
        session.autocommit = True
        return session

    def query(self, name: str, sql: str, database: str = "postgres") -> list[tuple[object, ...]]:
        """Rows of one statement on one member."""
        session = self.connect(name, database, timeout=self.query_timeout)
        try:
            with session.cursor() as cursor:
                cursor.execute(sql)
                return list(cursor.fetchall()) if cursor.description else []
        finally:
            session.close()

    def writable(self, name: str) -> bool:
        """Whether the member's server answers and is out of recovery."""
        with suppress(psycopg2.Error):
            return self.query(name, "SELECT pg_is_in_recovery()") == [(False,)]
        return False

    def pgctl(self, *arguments: str, timeout: float = 60.0, on: str = "") -> "subprocess.CompletedProcess[str]":
        """Runs the command line on this cluster; with the configuration of the member it runs `on`, if on any."""
        file = self.plan.agent_file(self.plan.node(on)) if on else self.plan.ctl_file
        if self.head_start:
            return fork_server.run(fork_server.COMMAND_LINE, ["-c", file, *arguments], timeout)
        command = [*PGCTL, "-c", file, *arguments]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=timeout, check=False, stdin=subprocess.DEVNULL
        )

    def begin(self, *arguments: str) -> "subprocess.Popen[str]":
        """The same while it runs."""
        command = [*PGCTL, "-c", self.plan.ctl_file, *arguments]
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, bufsize=1
        )

    def log(self, name: str) -> str:
        """All that a member's agent has said."""
        with open(self.plan.log_file(name), encoding="utf-8", errors="replace") as file:
            return file.read()

    def last_words(self, lines: int = 12) -> str:
        """The end of each agent's log, for a failed test's report."""
        return "\n".join(f"--- {name}\n" + "\n".join(self.log(name).splitlines()[-lines:]) for name in self.agents)


def _reserved(plan: Plan) -> Plan:
    """The plan with ports that no other test gets, also while a server here is down."""
    nodes = tuple(Node(node.name, *services.free_ports(2)) for node in plan.nodes)
    server = plan.server and replace(plan.server, ports=tuple(services.free_ports(len(plan.server.ports))))
    return replace(plan, nodes=nodes, server=server)


def fences(directory: str) -> tuple[Process, ...]:
    """Fence processes with this run directory, or this data directory, whoever their parent is by now."""
    pids = [int(entry) for entry in os.listdir("/proc") if entry.isdigit()]
    found = [pid for pid in pids if "fencing/process" in (line := command_line(pid)) and directory in line]
    return tuple(one for pid in found if (one := process.identify(pid)))


def command_line(pid: int) -> str:
    """A process's command line; nothing when it is gone."""
    with suppress(OSError), open(f"/proc/{pid}/cmdline", encoding="utf-8", errors="replace") as file:
        return file.read().replace("\0", " ")
    return ""


def why_not(dcs: str) -> str:
    """Why such a cluster cannot run here; nothing when it can."""
    if os.geteuid() == 0:
        return "PostgreSQL refuses to run as root: use `make test`, or another user"
    try:
        host.find_postgres()
        if dcs in KINDS:
            host.find(KINDS[dcs][0], "")
    except ServerError as error:
        return f"{error.message}. {error.hint}"
    return ""
