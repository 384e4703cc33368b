"""`make overload`: a real cluster with the settings of a new one, whose primary is as busy as can be, and never broken.

Processors and disk are saturated all the time. On top of that the troubles of `TROUBLES` take turns, each for longer than
primary_probe_timeout. Exits with status 1 after a failover, a restart of the primary, or a report that it does not serve.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from itertools import cycle

import click
import psycopg2
from psycopg2.extensions import connection as Connection

from pgctl.model.settings.settings_table import NEW_CLUSTER
from pgctl.setup.files.configuration import ETCD_SETTINGS, ETCD_TIMERS
from tests import isolation, process
from tests.contract import services
from tests.e2e.cluster import START, Cluster

STRICT = {"synchronous_mode": True, "synchronous_mode_strict": True}
SPIN = "DO $$ BEGIN LOOP END LOOP; END $$"
REWRITE = """DO $$ BEGIN LOOP
    TRUNCATE bulk; INSERT INTO bulk SELECT repeat('x', 1000) FROM generate_series(1, 20000); COMMIT; PERFORM pg_sleep(1);
END LOOP; END $$"""
FLOOD = 'while :; do dd if=/dev/zero of="$1" bs=1M count=512 conv=fsync status=none; done'
CHECKPOINTER_SLEEPS = ("CheckpointerMain", "CheckpointWriteDelay")


class OnSetupsEtcd(Cluster):
    """Its etcd has three members with the timers of `pgctl setup`, on the disk that is flooded."""

    others: tuple["subprocess.Popen[bytes]", ...] = ()

    def start_store(self) -> None:
        server = self.plan.server
        ports = (server.ports, services.free_ports(2), services.free_ports(2))
        peers = ",".join(f"etcd{n}=http://127.0.0.1:{peer}" for n, (_, peer) in enumerate(ports))
        options = [f"--{name}={value}".lower() for name, value in {**ETCD_SETTINGS, **ETCD_TIMERS}.items()]
        members = []
        for n, own in enumerate(ports):
            command = replace(server, ports=tuple(own)).command(self.plan.path(f"etcd{n}"))
            command += [f"--name=etcd{n}", f"--initial-cluster={peers}", *options]
            members.append(self._spawn(command, self.plan.path(f"etcd{n}.log")))
        self.store, *self.others = members

    def stop(self) -> None:
        super().stop()
        for member in self.others:
            member.kill()
            member.wait(timeout=60)


class Clients:
    """Sessions on the primary. `keeper` stays usable whatever the others do."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.leader = cluster, cluster.wait_leader()
        self.keeper = self.connect()

    def connect(self) -> Connection:
        session = self.cluster.connect(self.leader, timeout=120)
        session.cursor().execute("SET statement_timeout = 0")
        return session

    def pid(self, backend_type: str) -> int:
        with self.keeper.cursor() as cursor:
            cursor.execute("SELECT pid FROM pg_stat_activity WHERE backend_type = %s", (backend_type,))
            return cursor.fetchone()[0]

    def wait_event(self, pid: int) -> str | None:
        with self.keeper.cursor() as cursor:
            cursor.execute("SELECT wait_event FROM pg_stat_activity WHERE pid = %s", (pid,))
            return cursor.fetchone()[0]

    @contextmanager
    def running(self, *statements: str) -> Iterator[None]:
        """Each in a client of its own, until the block ends."""
        plan = self.cluster.plan
        login = f"host=127.0.0.1 port={plan.node(self.leader).port} user=postgres dbname=postgres"
        environment = {**os.environ, "PGPASSWORD": plan.passwords["superuser"]}
        with ExitStack() as stack:
            for sql in statements:
                command = [os.path.join(plan.bin_dir, "psql"), "-Xq", login, "-c", sql]
                stack.enter_context(background(command, env=environment))
            yield


@contextmanager
def background(command: list[str], **options: object) -> Iterator[None]:
    """Ends it by SIGINT, on which psql cancels its statement."""
    quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    with subprocess.Popen(command, process_group=0, **quiet, **options) as child:
        try:
            yield
        finally:
            with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                os.killpg(child.pid, signal.SIGINT)
                child.wait(20)
            child.kill()


@contextmanager
def frozen(*pids: int) -> Iterator[None]:
    found = [one for one in map(process.identify, pids) if one is not None]
    for one in found:
        process.send(one, signal.SIGSTOP)
    try:
        yield
    finally:
        for one in found:
            process.send(one, signal.SIGCONT)


@contextmanager
def max_connections(clients: Clients) -> Iterator[None]:
    """The reserved ones too."""
    with ExitStack() as stack:
        with suppress(psycopg2.OperationalError):
            while True:
                stack.callback(clients.connect().close)
        yield


@contextmanager
def long_checkpoint(clients: Clients) -> Iterator[None]:
    """The checkpointer is frozen only while it sleeps.

    At other times it may hold ControlFileLock or a lock on the WAL. Then no commit could end, and the primary is broken.
    """
    checkpointer = clients.pid("checkpointer")
    with ExitStack() as stack:

        def is_frozen_asleep() -> bool:
            if clients.wait_event(checkpointer) not in CHECKPOINTER_SLEEPS:
                return False
            stack.enter_context(frozen(checkpointer))
            if clients.wait_event(checkpointer) in CHECKPOINTER_SLEEPS:
                return True
            stack.close()  # it had just woken up
            return False

        clients.cluster.wait("the checkpointer sleeps", is_frozen_asleep, START)
        with clients.running("CHECKPOINT"):
            yield


@contextmanager
def lock_waits(clients: Clients) -> Iterator[None]:
    """On a table, and on a catalog that every login reads."""
    with closing(clients.connect()) as holder:
        holder.cursor().execute("BEGIN; LOCK t, pg_authid")
        with clients.running(*["INSERT INTO t DEFAULT VALUES"] * 10):
            yield


@contextmanager
def strict_synchronous_waits(clients: Clients) -> Iterator[None]:
    """The standby stays eligible, so nothing but the leader's judgement prevents a failover."""
    (standby,) = clients.cluster.replicas()
    ((receiver,),) = clients.cluster.query(standby, "SELECT max(pid) FROM pg_stat_wal_receiver")
    with frozen(*filter(None, [receiver])), clients.running(*["INSERT INTO t DEFAULT VALUES"] * 10):
        yield


TROUBLES = (max_connections, long_checkpoint, lock_waits, strict_synchronous_waits)


def watch(cluster: Cluster, leader: str, server: process.Process | None, seconds: float) -> None:
    """Raises AssertionError as soon as the primary is taken for broken."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        assert cluster.server(leader) == server, "the primary was stopped"
        if state := cluster.read():
            assert state.leader_name == leader, f"the leader is {state.leader_name}"
            problems = "; ".join(state.leader_member.problems) if state.leader_member else ""
            assert "does not serve" not in problems, problems
        time.sleep(0.5)


def play(cluster: Cluster, minutes: float, each: float) -> None:
    clients, until = Clients(cluster), time.monotonic() + 60 * minutes
    server = cluster.server(clients.leader)
    for sql in ("CREATE TABLE t ()", "CREATE TABLE bulk (x text)", "ALTER SYSTEM SET fsync = on", "SELECT pg_reload_conf()"):
        clients.keeper.cursor().execute(sql)
    with (
        closing(clients.keeper),
        clients.running(REWRITE, *[SPIN] * 4 * (os.cpu_count() or 1)),
        background(["bash", "-c", FLOOD, "flood", cluster.plan.path("flood")]),
    ):
        for trouble in cycle(TROUBLES):
            if time.monotonic() >= until:
                return
            click.echo(f"{time.strftime('%H:%M:%S')} {trouble.__name__.replace('_', ' ')}, load {os.getloadavg()[0]:.0f}")
            with trouble(clients):
                watch(cluster, clients.leader, server, each)
            watch(cluster, clients.leader, server, each / 10)


@click.command()
@click.option("--minutes", default=30.0, show_default=True)
@click.option("--dcs", default="etcd3", show_default=True)
@click.option("--timeout", default=30, show_default=True, help="primary_probe_timeout; a trouble lasts twice as long.")
@click.option("--fast-failover", is_flag=True)
def main(minutes: float, dcs: str, timeout: int, fast_failover: bool) -> None:
    settings = {**NEW_CLUSTER, **STRICT, "primary_probe_timeout": timeout, "fast_failover": fast_failover}
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:  # on a disk, which /tmp may not be
        kind = OnSetupsEtcd if dcs == "etcd3" else Cluster
        cluster = kind(f"{directory}/cluster", nodes=2, dcs=dcs, settings=settings)
        with cluster.running():
            cluster.wait("the standby is synchronous", lambda: bool(cluster.read().sync.standbys))
            try:
                play(cluster, minutes, 2.0 * timeout)
            except (AssertionError, psycopg2.Error) as error:
                sys.exit(f"FAILED: {error}\n{cluster.last_words(60)}")
    click.echo("no failover, no restart")


if __name__ == "__main__":
    isolation.isolate()
    main()
