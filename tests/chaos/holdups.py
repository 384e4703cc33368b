"""What could hold up a promotion, a switchover or a commit: a row for each, as in `faults`."""

import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from pathlib import Path

import psycopg2

from pgctl.cli.demo import plan as plans
from tests.chaos.cluster import HostsCluster
from tests.chaos.faults import AGENT, Fault, Taken

DEAF = """
import os, signal, sys, psycopg2, psycopg2.extras
cursor = psycopg2.connect(sys.argv[1], connection_factory=psycopg2.extras.LogicalReplicationConnection).cursor()
cursor.execute(f"CREATE_REPLICATION_SLOT deaf_{os.getpid()} TEMPORARY LOGICAL test_decoding")
cursor.start_replication(f"deaf_{os.getpid()}")
signal.pause()
"""
"""A program of its own, as psycopg2 does not stream in a process that has a wait callback."""


@contextmanager
def _report(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    """Each standby has a transaction that its replay waits for."""
    with ExitStack() as stack:
        if leader := cluster.leader():
            with suppress(psycopg2.Error):
                cluster.query(leader, "SET synchronous_commit = local; CREATE TABLE IF NOT EXISTS report ()")
                for name in cluster.replicas():
                    with suppress(psycopg2.Error):
                        stack.enter_context(closing(cluster.connect(name))).cursor().execute("BEGIN; SELECT FROM report")
                cluster.query(leader, "SET synchronous_commit = local; TRUNCATE report")
        yield ()


@contextmanager
def _deaf_consumer(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    name = cluster.leader() or name
    address = (
        f"host={cluster.hosts[name].address} port={cluster.plan.node(name).port} user={plans.SUPERUSER} dbname=postgres"
    )
    password = {"PGPASSWORD": cluster.plan.passwords["superuser"]}
    with subprocess.Popen([sys.executable, "-c", DEAF, address], env=password, stderr=subprocess.DEVNULL) as consumer:
        try:
            yield ()
        finally:
            consumer.kill()


@contextmanager
def _slow_standby(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    """It stays connected and answers its agent, and confirms nothing."""
    cluster.hosts[name].signal("walreceiver", signal.SIGSTOP)
    yield [name]
    cluster.hosts[name].signal("walreceiver", signal.SIGCONT)


def _configured(**changes: object) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    """The agent's file has these `tags` and `parameters` for a while."""

    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        file = Path(cluster.plan.agent_file(cluster.plan.node(name)))
        before, changed = file.with_suffix(".before"), file.with_suffix(".changed")
        if before.exists():
            yield ()
            return
        with suppress(OSError):  # its disk is full
            document = json.loads(file.read_text(encoding="utf-8")) | {"tags": changes["tags"]}
            document["postgresql"]["parameters"] |= changes.get("parameters", {})
            changed.touch(0o600)
            changed.write_text(json.dumps(document), encoding="utf-8")
            before.hardlink_to(file)
            changed.replace(file)
        cluster.hosts[name].signal(AGENT, signal.SIGHUP)
        yield ()
        with suppress(FileNotFoundError):  # the host was replaced
            before.replace(file)
        cluster.hosts[name].signal(AGENT, signal.SIGHUP)

    return play


@contextmanager
def _etcd_full(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    """etcd raises this alarm itself at its quota."""

    def alarm(action: str) -> bool:
        with suppress(OSError):  # it is frozen or lost just now
            cluster.server_of_store.post("/v3/maintenance/alarm", {"action": action, "alarm": "NOSPACE", "memberID": "1"})
            return True
        return False

    if cluster.kind != "etcd3":
        yield ()
        return
    alarm("ACTIVATE")
    yield ()
    alarm("DEACTIVATE")
    cluster.after_faults.append(lambda: alarm("DEACTIVATE"))


@contextmanager
def _etcd_restored(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    """It goes back to when the fault began. It stays down for a ttl first, as the documentation asks."""
    etcd = cluster.server_of_store
    if cluster.kind != "etcd3" or (snapshot := etcd.data_dir.with_suffix(".snapshot")).exists():
        yield ()
        return
    etcd.kill()
    shutil.copytree(etcd.data_dir, snapshot)
    etcd.start()
    yield cluster.names
    etcd.kill()
    shutil.rmtree(etcd.data_dir)
    snapshot.rename(etcd.data_dir)
    time.sleep(cluster.plan.dcs_settings["ttl"])
    etcd.start()
    cluster.take_back("edit-config", "--force", "--quiet", "--replace", str(cluster.settings))


HOLDUPS: Sequence[Fault] = (
    Fault("reports hold up replay", 3, _report),
    Fault("logical consumer does not confirm", 2, _deaf_consumer),
    Fault("standby does not confirm", 3, _slow_standby),
    Fault("member tagged nofailover", 3, _configured(tags={"nofailover": True})),
    Fault("standby delayed", 2, _configured(tags={"nofailover": True}, parameters={"recovery_min_apply_delay": "1h"})),
    Fault("etcd full", 1, _etcd_full),
    Fault("etcd restored from a snapshot", 1, _etcd_restored),
)
