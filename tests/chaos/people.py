"""What people do to a cluster, whatever its state: a row for each, as in `faults`."""

import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from tests.chaos.cluster import HostsCluster
from tests.chaos.faults import Fault, Taken


def _command(*words: str) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    """Begun, and broken off if it still waits at the end; NAME stands for the member."""

    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        running = cluster.begin(*(name if word == "NAME" else word for word in words))
        yield ()
        running.terminate()
        running.communicate(timeout=60)

    return play


@contextmanager
def _pause(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    ordered = cluster.begin("pause")
    yield ()
    ordered.communicate(timeout=60)
    cluster.take_back("resume")


@contextmanager
def _consumer_stopped(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    cluster.consumer.stopped = True
    yield ()
    cluster.consumer.stopped = False


@contextmanager
def _new_host(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    """The host is lost for good; another of its name takes its place, with empty disks."""
    host = cluster.hosts[name]
    host.cut_power()
    yield [name]
    if not host.runs:
        host.new_disk()
        cluster.note_lost_data(name)
        cluster.install(name)
    cluster.boot(name)


def _have_recovered(copy: Path, settings: str) -> None:
    (copy / "standby.signal").unlink(missing_ok=True)
    with (copy / "postgresql.auto.conf").open("a") as file:
        file.write(settings)
    (copy / "recovery.signal").touch()


def _to_earlier_copy(*, recovery: bool) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    """Somebody puts an earlier copy of the data in its place: the host's snapshot, or one that recovers from the archive."""

    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        host = cluster.hosts[name]
        data, copy = host.disk / "data", host.disk / "copy"
        whole, mine = False, not copy.exists()
        with suppress(OSError):  # its disk is full
            if mine:
                with host.frozen():
                    shutil.copytree(data, copy, symlinks=True)
                if recovery:
                    _have_recovered(copy, f"restore_command = 'cp {cluster.archive}/%f %p'\n")
                whole = not recovery or (copy / "global/pg_control").exists()  # an empty directory is no backup
        yield [name]
        host.cut_power()
        if whole and copy.exists():
            shutil.rmtree(data, ignore_errors=True)
            copy.rename(data)
            cluster.note_lost_data(name)
        elif mine:
            shutil.rmtree(copy, ignore_errors=True)
        cluster.boot(name)

    return play


@contextmanager
def _last_writes_lost(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    """The leader's host is put back by a moment, as by storage that is copied asynchronously: the store does not show it."""
    name = cluster.leader()
    if name is None or not cluster.writable(name):
        yield ()
        return
    with _to_earlier_copy(recovery=False)(cluster, name) as taken:
        time.sleep(0.3)
        cluster.hosts[name].cut_power()
        yield taken


ODD = (
    "ttl=0",
    "loop_wait=soon",
    "retry_timeout=-1",
    "maximum_lag_on_failover=0",
    "no_such_setting=7200",
    "postgresql.parameters.work_mem=much",
    "postgresql.parameters.shared_buffers=900GB",
    "postgresql.parameters.max_connections=31",
    "postgresql.parameters.wal_level=minimal",
    "postgresql.parameters.no_such_parameter=1",
    "postgresql.parameters.recovery_target_timeline=current",
    "postgresql=",
)
"""Settings that somebody stores by force, and takes back."""


def _edit(setting: str) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    @contextmanager
    def play(cluster: HostsCluster, _: str) -> Iterator[Taken]:
        ordered = cluster.begin("edit-config", "--force", "--quiet", "--set", setting)
        yield ()
        ordered.communicate(timeout=60)
        cluster.take_back("edit-config", "--force", "--quiet", "--replace", str(cluster.settings))

    return play


DEEDS: Sequence[Fault] = (
    Fault("pause, and resume", 2, _pause),
    Fault("switchover", 4, _command("switchover", "--force")),
    Fault("switchover that may lose a slot", 1, _command("switchover", "--force", "--allow-slot-loss")),
    Fault("logical consumer stopped", 3, _consumer_stopped),
    Fault("restart of a server", 2, _command("restart", "NAME", "--force")),
    Fault("reinit of a member", 2, _command("reinit", "NAME", "--force")),
    Fault("host replaced", 2, _new_host),
    Fault("backup restored by hand", 2, _to_earlier_copy(recovery=True)),
    Fault("host put back to a snapshot", 2, _to_earlier_copy(recovery=False)),
    Fault("leader's disk loses its last writes", 2, _last_writes_lost),
    *(Fault(f"edit-config {setting}", 0.3, _edit(setting)) for setting in ODD),
)
