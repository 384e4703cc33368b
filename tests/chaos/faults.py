"""What happens to hosts, networks and stores: a row for each fault.

A fault begins when its block is entered and has ended when it is left. It yields the members whose hosts it takes away: of
those nobody expects that they are asked before another leads.
"""

import signal
import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg2

from pgctl.cli.demo import plan as plans
from pgctl.primitives.errors import PgctlError
from tests.chaos.cluster import HANGS, HostsCluster
from tests.chaos.hosts import STORE
from tests.contract.full_disk import fill
from tests.contract.hanging_disk import hanging_disk

Taken = Collection[str]


@dataclass(frozen=True)
class Fault:
    name: str
    weight: float
    """How often it comes, beside the others."""
    play: Callable[[HostsCluster, str], AbstractContextManager[Taken]]
    """On a cluster, at a member that chance has chosen."""


@contextmanager
def again_and_again(act: Callable[[], None], pause: float) -> Iterator[None]:
    """Does it until the block ends."""
    ends = threading.Event()

    def work() -> None:
        while not ends.wait(pause):
            act()

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join(60)


# --- hosts ----------------------------------------------------------------------------------------------------


def _power_cut(count: int) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        taken = [name, *(other for other in cluster.names if other != name)][:count]
        for each in taken:
            cluster.hosts[each].cut_power()
        yield taken
        for each in taken:
            cluster.boot(each)

    return play


@contextmanager
def _slow_recovery(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    """Power is back at once, but the server replays nothing yet."""
    host = cluster.hosts[name]
    host.cut_power()
    cluster.boot(name)
    with again_and_again(lambda: host.signal("postgres: startup", signal.SIGSTOP), 0.1):
        yield [name]
    host.signal("postgres: startup", signal.SIGCONT)


def _frozen(words: str) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        with cluster.hosts[name].stopped(words):
            yield [name]

    return play


def _killed(words: str) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        cluster.hosts[name].kill(words)
        yield [name]

    return play


AGENT, SERVER, POSTMASTER, FENCE = "pgctl.agent.main", "postgres", "bin/postgres", "fencing/process"

END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'pgctl%'"


@contextmanager
def _login_refused(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    """pg_hba.conf rejects the agent of this host, and no client. The agent may write the file again at any time."""
    host = cluster.hosts[name]
    file, line = host.disk / "data/pg_hba.conf", f"host all {plans.SUPERUSER} {host.address}/32 reject\n".encode()

    def refuse() -> None:
        with suppress(OSError, psycopg2.Error):
            if line not in (text := file.read_bytes()):
                file.with_suffix(".new").write_bytes(line + text)
                file.with_suffix(".new").replace(file)
            cluster.query(name, "SELECT pg_reload_conf()")
            cluster.query(name, END_SESSIONS)

    with again_and_again(refuse, 0.5):
        yield [name]
    with suppress(FileNotFoundError), file.open("r+b") as opened:
        if opened.readline() == line:
            opened.seek(0)
            opened.write(b"#")  # in place: the disk may be full
    host.signal(POSTMASTER, signal.SIGHUP)


@contextmanager
def _sessions_fail(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    """The server's dynamic shared memory is removed, as by systemd's RemoveIPC. Only a restart ends that."""
    host = cluster.hosts[name]
    struck = host.processes(POSTMASTER)[:1]
    with suppress(OSError):
        for file in (file for pid in struck for file in Path(f"/proc/{pid}/root/dev/shm").glob("PostgreSQL.*")):
            file.unlink()
    yield [name]
    if host.processes(POSTMASTER)[:1] == struck:
        host.kill(POSTMASTER)


# --- disks ----------------------------------------------------------------------------------------------------


@contextmanager
def _full_disk(cluster: HostsCluster, name: str) -> Iterator[Taken]:
    filler = cluster.hosts[name].disk / "filler"
    fill(filler)
    yield [name]
    filler.unlink(missing_ok=True)


def _hanging_disk(*under: str) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        with hanging_disk(*{pid for words in under for pid in cluster.hosts[name].processes(words)}):
            yield [name]

    return play


@contextmanager
def _full_archive(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    filler = cluster.archive / "filler"
    fill(filler)
    yield ()
    filler.unlink(missing_ok=True)


@contextmanager
def _hanging_archive(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    (cluster.archive / HANGS).touch()
    yield ()
    (cluster.archive / HANGS).unlink(missing_ok=True)


# --- the network ----------------------------------------------------------------------------------------------


def _cut(*, there: bool, back: bool, store: bool) -> Callable[[HostsCluster, str], AbstractContextManager[Taken]]:
    """Cut off from the other hosts, and from the `store` too; or only what it sends, or only what the others send."""

    @contextmanager
    def play(cluster: HostsCluster, name: str) -> Iterator[Taken]:
        one = cluster.hosts[name]
        others = [host for host in cluster.hosts.values() if host is not one]
        ways = [(one, other.address) for other in others if there] + [(other, one.address) for other in others if back]
        ways += [(one, STORE)] if store else []
        for host, address in ways:
            host.lose_way(address)
        yield [name]
        for host, address in ways:
            host.find_way(address)

    return play


# --- the store ------------------------------------------------------------------------------------------------


@contextmanager
def _store_frozen(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    cluster.server_of_store.signal(signal.SIGSTOP)
    yield ()
    cluster.server_of_store.signal(signal.SIGCONT)


@contextmanager
def _store_lost(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    cluster.server_of_store.kill()
    yield ()
    cluster.server_of_store.kill()  # an overlapping fault may have started it, and it would be out of reach from then on
    cluster.server_of_store.start()


@contextmanager
def _store_slow(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    cluster.proxy.delay = 0.4
    yield ()
    cluster.proxy.delay = 0.0


@contextmanager
def _store_silent(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    """It hears and does what it is asked; its answers are lost."""
    cluster.proxy.deaf = True
    yield ()
    cluster.proxy.deaf = False
    cluster.proxy.cut()


@contextmanager
def _store_wiped(cluster: HostsCluster, _: str) -> Iterator[Taken]:
    """Somebody has deleted all keys of the cluster."""
    with suppress(PgctlError):
        cluster.empty_store()
    yield ()


POWER_CUT = Fault("power cut of one host", 6, _power_cut(1))
FAULTS: Sequence[Fault] = (
    POWER_CUT,
    Fault("power cut of two hosts", 2, _power_cut(2)),
    Fault("power cut of all hosts", 3, _power_cut(3)),
    Fault("power cut, and a slow recovery", 3, _slow_recovery),
    Fault("agent frozen", 3, _frozen(AGENT)),
    Fault("server frozen", 3, _frozen(SERVER)),
    Fault("postmaster frozen", 2, _frozen(POSTMASTER)),
    Fault("every new session fails", 2, _sessions_fail),
    Fault("fence frozen", 1, _frozen(FENCE)),
    Fault("agent killed", 3, _killed(AGENT)),
    Fault("server killed", 3, _killed(SERVER)),
    Fault("fence killed", 1, _killed(FENCE)),
    Fault("agent's login refused", 3, _login_refused),
    Fault("disk full", 3, _full_disk),
    Fault("disk hangs", 2, _hanging_disk(SERVER)),
    Fault("disk hangs, also under the agent", 2, _hanging_disk(SERVER, AGENT)),
    Fault("archive full", 2, _full_archive),
    Fault("archive hangs", 3, _hanging_archive),
    Fault("host cut off", 4, _cut(there=True, back=True, store=True)),
    Fault("host cut off from the others only", 2, _cut(there=True, back=True, store=False)),
    Fault("host cut off from the store only", 2, _cut(there=False, back=False, store=True)),
    Fault("host not heard by the others", 2, _cut(there=True, back=False, store=False)),
    Fault("host does not hear the others", 2, _cut(there=False, back=True, store=False)),
    Fault("store frozen", 2, _store_frozen),
    Fault("store lost", 2, _store_lost),
    Fault("store slow", 2, _store_slow),
    Fault("store without answers", 1, _store_silent),
    Fault("store wiped", 1, _store_wiped),
)
