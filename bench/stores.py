"""What each store costs: requests of an idle cluster, from a change to the wake-up, the time to import its backend,
how late a lease expires, and by how much a call to a frozen server overruns its budget.

Agents, servers and stores are real: one server of each kind that is at hand. Requests are counted at a proxy before it,
the rest is measured without the proxy. A change is heard by the agent's own watcher.
"""

import argparse
import random
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest

from bench import counting
from bench.counting import TlsEnds
from pgctl.agent.shared.tasks import Tasks
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.workers.store_watcher import AwaitedChanges, StoreWatcher
from pgctl.config.sections import StoreSection
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Applied
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests import report
from tests.contract import services, services_kubernetes
from tests.contract.conftest import Backend, backend_of, served
from tests.contract.launchers import LAUNCHERS, Server
from tests.contract.services_kubernetes import KubeApi
from tests.contract.services_zookeeper import Zookeeper
from tests.e2e import cluster as clusters
from tests.e2e.served import Outside, ServedCluster

PROGRAMS: Mapping[str, str] = {
    "etcd": "etcd --version",
    "etcd3": "etcd --version",
    "consul": "consul version",
    "kubernetes": "kube-apiserver --version",
}
_SOON = Seconds(10)
_BRIEF = Seconds(0.5)
_SETTLE = Seconds(20)
"""After so long, a cluster that has come up does nothing that it would not do every minute."""


def main() -> None:
    """Measures and prints a table for each store."""
    options = _options()
    for kind in options.dcs or ["sqlite", *LAUNCHERS]:
        with tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory:
            try:
                _measure(kind, options, Path(directory))
            except pytest.skip.Exception as reason:
                print(f"\n{kind}: not measured: {reason}", flush=True)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dcs", action="append", choices=["sqlite", *LAUNCHERS], help="all that are at hand, if not given")
    parser.add_argument("--count", type=int, default=100, help="how many changes are waited for (%(default)s)")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--ttl", type=int, default=30, help="seconds of lease (%(default)s)")
    parser.add_argument("--loop-wait", type=int, default=10, help="seconds from cycle to cycle (%(default)s)")
    parser.add_argument("--synchronous", action="store_true", help="with a synchronous standby")
    parser.add_argument("--seconds", type=float, default=60.0, help="how long requests are counted (%(default)s)")
    options = parser.parse_args()
    reason = clusters.why_not("sqlite")
    if reason:
        print(f"not measured: {reason}")
        sys.exit(0)
    return options


def _measure(kind: str, options: argparse.Namespace, directory: Path) -> None:
    with ExitStack() as stack:
        server = None if kind == "sqlite" else stack.enter_context(LAUNCHERS[kind].serve(directory))
        backend = _embedded(directory) if server is None else served(kind, server, server.port, "wake")
        stack.callback(backend.close)
        report.shares(f"{kind} {version(kind, server)}".rstrip())
        writes, wakes = _wakes(backend, options.count)
        report.share("a write, until it is answered", writes)
        report.share("a change, until another agent wakes", wakes)
        reading = partial(backend.open().snapshot, budget=_SOON)
        report.share("a reading", [_seconds(reading) for _ in range(options.count)])
        report.share("a lease, from its deadline until it is gone", [_late(backend, number) for number in range(5)])
        if server is not None:
            report.share("a call to a frozen server, beyond its budget", _overruns(backend, server))
        report.share("importing the backend", [_import(kind) for _ in range(11)])
        if server is not None:
            _count(kind, server, options, directory)


def _embedded(directory: Path) -> Backend:
    return backend_of(StoreSection("sqlite", {"path": str(directory / "store")}, "bench", "wake"))


def version(kind: str, server: Server | None) -> str:
    """What the server, or its program, says it is."""
    if isinstance(server, Zookeeper):
        return server.says("srvr").partition("version: ")[2].partition("-")[0]
    name, _, word = PROGRAMS.get(kind, "").partition(" ")
    program = services_kubernetes.find() if kind == "kubernetes" else services.find(name)
    output = subprocess.run([program, word], capture_output=True, text=True, check=True).stdout if server else ""
    number = re.search(r"\d+\.\d+\.\d+", output)
    return number[0] if number else ""


# --- from a change to the wake-up ---


class _Stamped(Wakeup):
    """Keeps when it was first rung since it was cleared."""

    at = 0.0

    def set(self) -> None:
        self.at = self.at or time.monotonic()
        super().set()

    def clear(self) -> None:
        super().clear()
        self.at = 0.0


def _wakes(backend: Backend, count: int) -> tuple[list[float], list[float]]:
    """Seconds from sending each of `count` changes until its answer, and until another member's agent wakes."""
    wakeup, clock = _Stamped(), SystemClock()
    store, other = ClusterStore(backend.open(), backend.scope), backend.open()
    watcher = StoreWatcher(store, wakeup)
    tasks = Tasks(clock)
    writes, wakes = [], []
    other.put("config", "{}", budget=_SOON)
    store.read(budget=_SOON)
    watcher.awaited = AwaitedChanges(store.revision)
    tasks.start([watcher.task])
    tasks.follow(None)
    for number in range(-5, count):
        clock.sleep(Seconds(0.05 + 0.1 * random.random()))
        wakeup.clear()
        sent = time.monotonic()
        other.put("config", f'{{"n": {number}}}', budget=_SOON)
        answered = time.monotonic()
        wakeup.wait(_SOON)
        if number >= 0:  # the first ones are for connections to be made
            writes.append(answered - sent)
            wakes.append(wakeup.at - sent if wakeup.at else _SOON)
    tasks.stop()
    store.close()
    tasks.wait(_SOON)
    return writes, wakes


# --- deadlines ---


def _seconds(call: Callable[[], object]) -> float:
    """Until the call returns, or fails for want of an answer."""
    begun = time.monotonic()
    with suppress(StoreUnreachable, OutcomeUnknown):
        call()
    return time.monotonic() - begun


def _late(backend: Backend, number: int) -> float:
    """Seconds from the deadline of a leader lock that is not renewed until another member finds it free."""
    clock, scope = SystemClock(), f"late{number}"
    holder, other = backend.open(scope), backend.open(scope)
    held = holder.hold("a", ttl=Seconds(2), budget=_SOON)
    assert isinstance(held, Applied) and held.deadline is not None
    services.wait_for(lambda: "leader" not in other.snapshot(budget=_SOON).items, what="the lease to expire")
    return clock.now() - held.deadline


def _overruns(backend: Backend, server: Server) -> list[float]:
    """Seconds by which each kind of call outlasts its budget while the server is frozen."""
    store, ttl = backend.open("frozen"), Seconds(60)
    store.hold("a", ttl=ttl, budget=_SOON)
    calls = (
        store.snapshot,
        partial(store.renew, ttl=ttl),
        partial(store.put, "config", "{}"),
        partial(store.delete, "sync"),
        partial(store.hold, "a", ttl=ttl),
    )
    server.signal(signal.SIGSTOP)
    try:
        return [_seconds(partial(call, budget=_BRIEF)) - _BRIEF for call in calls]
    finally:
        server.signal(signal.SIGCONT)
        services.wait_for(server.healthy, what="the server")


# --- the import ---


def _import(kind: str) -> float:
    """Seconds that a fresh interpreter takes to import what the factory imports for such a store."""
    module = f"pgctl.dcs.{'etcd2' if kind == 'etcd' else kind}"
    program = f"import time; begun = time.perf_counter(); import {module}; print(time.perf_counter() - begun)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    return float(done.stdout)


# --- the requests ---


def _count(kind: str, server: Server, options: argparse.Namespace, directory: Path) -> None:
    tls = None
    if isinstance(server, KubeApi):
        tls = TlsEnds(*(str(server.directory / name) for name in ("server.crt", "server.key", "ca.crt")))
    with counting.counting(server.port, counting.zookeeper if kind == "zookeeper" else counting.http, tls) as tally:
        launcher = LAUNCHERS[kind]
        store = Outside(kind, server, {**launcher.options(server, tally.port), **launcher.apart(server, "e2e")})
        cluster = ServedCluster(
            str(directory / "cluster"),
            store,
            nodes=options.nodes,
            settings={
                "ttl": options.ttl,
                "loop_wait": options.loop_wait,
                "retry_timeout": (options.ttl - options.loop_wait) // 2,
                "synchronous_mode": options.synchronous,
            },
        )
        try:
            cluster.start()
            cluster.clock.sleep(_SETTLE)
            tally.requests.clear()
            cluster.clock.sleep(Seconds(options.seconds))
            requests = tally.requests.copy()
        finally:
            cluster.stop()
    minutes = options.seconds / 60
    report.fact(f"requests a minute, {options.nodes} idle members", f"{requests.total() / minutes:8.1f}")
    for what, times in requests.most_common(6):
        report.fact(f"  {what}", f"{times / minutes:8.1f}")


if __name__ == "__main__":
    main()
