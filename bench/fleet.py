"""What a fleet of idle clusters costs one etcd, beside the same fleet with the requests of Patroni's members.

A member of pgctl is the agent's own store client, watcher and lease renewal, with the reading of an idle cycle, and no
server. One of Patroni sends what its released version was seen to send (see `PatroniMember`). A few clusters have such
members; the others have stand-ins that ask as often (`bench.crowd`). Requests, watches, memory and processor time are etcd's
own figures. The last lines say whether the members kept the pace.

With --status it measures `pgctl status --all` instead (`bench.fleet_status`).
"""

import argparse
import contextlib
import multiprocessing
import re
import resource
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from bench import fleet_status
from bench.crowd import Crowd
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.tasks import Tasks
from pgctl.agent.workers.lease_renewal import LeaseRenewer, LoopProgress
from pgctl.agent.workers.store_watcher import AwaitedChanges, StoreWatcher
from pgctl.config.sections import StoreSection
from pgctl.dcs import etcd_options, factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.etcd3 import messages
from pgctl.dcs.etcd3.client import Etcd3Client
from pgctl.dcs.store import Applied
from pgctl.model.documents import cluster_documents
from pgctl.model.members.member import Member, MemberName, Role, State
from pgctl.model.settings.settings_table import Settings
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant, Seconds
from tests import report
from tests.contract import services

CLOCK = SystemClock()
SETTINGS = Settings()
SOON = Seconds(10.0)
NAMES = ("a", "b", "c")


def described(name: str) -> Member:
    """A standby that streams."""
    return Member(
        MemberName(name),
        conn_url=f"postgres://{name}.example:5432/postgres",
        api_url=f"http://{name}.example:8008/patroni",
        state=State.RUNNING,
        role=Role.REPLICA,
        replication_state="streaming",
        receive_lsn=Lsn(83886080),
        timeline=1,
    )


class Bell:
    """The agent's `Wakeup` without a descriptor, of which a process has too few for so many; keeps when it rang first."""

    def __init__(self) -> None:
        self._rung = threading.Event()
        self.at = 0.0

    def set(self) -> None:
        self.at = self.at or time.monotonic()
        self._rung.set()

    def wait(self, seconds: float) -> None:
        self._rung.wait(seconds)
        self._rung.clear()


class PgctlMember:
    """One member of an idle cluster, as its agent asks the store."""

    def __init__(self, port: int, scope: str, name: str) -> None:
        self.bell, self.leads = Bell(), name == NAMES[0]
        self._name, self._lease = name, SharedLease()
        section = StoreSection("etcd3", {"host": f"127.0.0.1:{port}"}, "fleet", scope)
        self.store = ClusterStore(factory.open_store(section, CLOCK), scope, SETTINGS)
        guards: Any = SimpleNamespace(
            tick=lambda: None, move=lambda *_: None, set_lease=lambda *_: None, lead_duration=lambda ttl: ttl, open=False
        )
        bell: Any = self.bell
        services: Any = SimpleNamespace(store=self.store, lease=self._lease, clock=CLOCK, wakeup=bell)
        self._renewer = LeaseRenewer(services, guards, guards, SETTINGS)
        self._watcher = StoreWatcher(self.store, bell)

    def begin(self) -> None:
        ttl = Seconds(SETTINGS.ttl)
        self.store.write_member(described(self._name), ttl=ttl, budget=SOON)
        if self.leads:
            taken = self.store.hold_leader(self._name, ttl=ttl, budget=SOON)
            assert isinstance(taken, Applied) and taken.deadline
            self._lease.hold(taken.deadline, SETTINGS.margin)
        self._renewer.start()
        tasks = Tasks(CLOCK)
        tasks.pool.close()  # one process plays hundreds of members, which need no spare threads
        tasks.start([self._watcher.task])
        tasks.follow(None)

    def cycle(self) -> None:
        cluster = self.store.read(budget=SOON)
        now = CLOCK.now()
        self._renewer.note_progress(LoopProgress(SETTINGS, now, now))
        known = frozenset(member.name for member in cluster.members)
        self._watcher.awaited = AwaitedChanges(self.store.revision, known, own_name=self._name)


class PatroniMember:
    """An idle member of 4.1 as `bench.counting` saw it, between its program and etcd: in a `loop_wait` it renews its lease,
    and reads nothing, for a watch that stays open keeps a copy of the cluster. The leader writes `/status` twice a minute.
    """

    def __init__(self, port: int, scope: str, name: str) -> None:
        self.bell, self.leads = Bell(), name == NAMES[0]
        self._client = Etcd3Client(etcd_options.read_options("etcd3", {"host": f"127.0.0.1:{port}"}), CLOCK)
        self._base, self._name = f"/fleet/{scope}/", name
        self._lease, self._count = "", 0

    def begin(self) -> None:
        self._lease = str(self._ask("/lease/grant", {"TTL": SETTINGS.ttl})["ID"])
        self._put(f"members/{self._name}", cluster_documents.write_member(described(self._name)))
        if self.leads:
            self._put("leader", self._name)
        threading.Thread(target=self._watch, daemon=True).start()

    def cycle(self) -> None:
        self._ask("/lease/keepalive", {"ID": self._lease})
        self._count += 1
        if self.leads and self._count % 3 == 0:
            self._put("status", f'{{"optime":{self._count}}}', leased=False)

    def _put(self, key: str, value: str, *, leased: bool = True) -> None:
        self._ask("/kv/put", messages.put_body(self._base + key, value, int(self._lease) if leased else 0))

    def _ask(self, path: str, body: Mapping[str, object]) -> Mapping[str, object]:
        return self._client.call(path, body, end=Instant(CLOCK.now() + SOON), repeatable=True)

    def _watch(self) -> None:
        while True:
            with contextlib.suppress(PgctlError):
                body = {"create_request": messages.prefix_range(self._base)}
                _, stream = self._client.stream("/watch", body, budget=SOON)
                for line in stream.lines(Seconds(3600)):
                    message = messages.read_watch_message(messages.read_answer(200, line))
                    if any(key.endswith("/config") for key, _ in message.keys):
                        self.bell.set()


KINDS = {"pgctl": PgctlMember, "Patroni": PatroniMember}


# --- a process full of members ---


@dataclass
class Share:
    """What one process carried: seconds from changes to wakeups, and cycles that began late."""

    wakes: list[float] = field(default_factory=list)
    cycles: int = 0
    late: int = 0
    failed: int = 0


def carry(kind: str, port: int, scopes: range, within: float, ready: Any, stop: Any, shares: Any) -> None:
    """Lives the members of these clusters until `stop`; they begin one after the other, `within` so many seconds."""
    threading.stack_size(256 * 1024)
    share, members = Share(), {}
    for number in scopes:
        for name in NAMES:
            members[number, name] = KINDS[kind](port, f"c{number:04}", name)

    def live(place: int, member: Any) -> None:
        stop.wait(within * place / len(members))
        while not stop.is_set():
            with contextlib.suppress(PgctlError):
                member.begin()
                break
        due = time.monotonic()
        while not stop.is_set():
            share.cycles += 1
            share.late += time.monotonic() > due + 1.0
            try:
                member.cycle()
            except PgctlError:
                share.failed += 1
            due = time.monotonic() + SETTINGS.loop_wait
            member.bell.wait(SETTINGS.loop_wait)

    for place, member in enumerate(members.values()):
        threading.Thread(target=live, args=(place, member), daemon=True).start()
    _change(port, scopes, members, ready, stop, share)
    shares.put(share)


def _change(port: int, scopes: range, members: Mapping[tuple[int, str], Any], ready: Any, stop: Any, share: Share) -> None:
    """Once it is time, changes one cluster's settings after another, and looks when a standby wakes."""
    ready.wait()
    store = factory.open_store(StoreSection("etcd3", {"host": f"127.0.0.1:{port}"}, "fleet", ""), CLOCK)
    while not stop.wait(0.2):
        number = scopes[len(share.wakes) * 7919 % len(scopes)]
        bell = members[number, NAMES[-1]].bell
        bell.at, sent = 0.0, time.monotonic()
        store.put(f"c{number:04}/config", f'{{"ttl":30,"n":{len(share.wakes)}}}', budget=SOON)
        while not bell.at and time.monotonic() < sent + SOON:
            time.sleep(0.001)
        share.wakes.append((bell.at or time.monotonic()) - sent)
    store.close()


# --- etcd's own figures ---


@dataclass(frozen=True)
class Figures:
    """Counted since etcd began, but for `watches` and `memory` (bytes)."""

    at: float
    requests: Counter[str]
    processor: float
    watches: int
    memory: int


def figures(port: int) -> Figures:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
        text = answer.read().decode()

    def single(name: str) -> float:
        found = re.search(rf"^{name} (\S+)$", text, re.MULTILINE)
        assert found, name
        return float(found[1])

    started = re.findall(r'^grpc_server_started_total\{grpc_method="(\w+)".*\} (\S+)$', text, re.MULTILINE)
    return Figures(
        time.monotonic(),
        Counter({method: int(float(count)) for method, count in started if float(count)}),
        single("process_cpu_seconds_total"),
        int(single("etcd_debugging_mvcc_watcher_total")),
        int(single("process_resident_memory_bytes")),
    )


@contextlib.contextmanager
def fleet(kind: str, port: int, clusters: int, within: float) -> Iterator[tuple[Any, Share]]:
    """The members, alive within the block, in a process of their own; what they saw is in the share after it."""
    spawning = multiprocessing.get_context("spawn")
    ready, stop, shares = spawning.Event(), spawning.Event(), spawning.Queue()
    carrier = spawning.Process(target=carry, args=(kind, port, range(clusters), within, ready, stop, shares), daemon=True)
    carrier.start()
    share = Share()
    try:
        yield ready, share
    finally:
        stop.set()
        vars(share).update(vars(shares.get(timeout=60)))
        carrier.terminate()
        carrier.join()


def per_cluster(before: Figures, after: Figures, clusters: int) -> Mapping[str, float]:
    """Requests a second of each kind."""
    found = after.requests - before.requests
    return {kind: count / (after.at - before.at) / clusters for kind, count in found.items()}


def measure(kind: str, options: argparse.Namespace) -> tuple[Mapping[str, float], Share]:
    """Figures by their names, and what the members saw."""
    members = min(options.clusters, options.members)
    with (
        tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory,
        services.etcd(Path(directory)) as (node,),
        fleet(kind, node.port, members, options.settle / 8) as (ready, share),
    ):
        time.sleep(options.settle / 4)
        before = figures(node.port)
        time.sleep(options.seconds)
        rates = per_cluster(before, figures(node.port), members)
        others = range(members, options.clusters)
        document = cluster_documents.write_member(described(NAMES[0]))
        with Crowd(node.port, others, rates, SETTINGS.ttl, document, options.settle / 2):
            time.sleep(options.settle)
            before = figures(node.port)
            time.sleep(options.seconds)
            after = figures(node.port)
            ready.set()
            time.sleep(options.seconds / 2)
    took = after.at - before.at
    requests = after.requests - before.requests
    by_kind = {f"  {method}": count / took for method, count in requests.most_common(6)}
    return {
        "requests a second": requests.total() / took,
        **by_kind,
        "watches": after.watches,
        "memory of etcd, MB": after.memory / 1e6,
        "processor time of etcd, % of a core": 100 * (after.processor - before.processor) / took,
    }, share


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clusters", type=int, default=1000, help="of three members each (%(default)s)")
    parser.add_argument("--members", type=int, default=10, help="clusters whose members are no stand-ins (%(default)s)")
    parser.add_argument("--settle", type=float, default=120.0, help="seconds until all are there (%(default)s)")
    parser.add_argument("--seconds", type=float, default=60.0, help="how long is measured (%(default)s)")
    parser.add_argument("--status", type=int, nargs="+", metavar="CLUSTERS", help="time `status --all`, as in: 200 2000")
    parser.add_argument("--events", type=int, default=50, help="with --status: in each event history (%(default)s)")
    parser.add_argument("--runs", type=int, default=3, help="with --status: for each size (%(default)s)")
    options = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    if options.status:
        fleet_status.measure(options.status, options.events, options.runs)
        return
    found = {kind: measure(kind, options) for kind in KINDS}
    (ours, mine), (theirs, others) = found.values()
    print(f"\n{options.clusters} idle clusters of three on one etcd, ttl {SETTINGS.ttl}, loop_wait {SETTINGS.loop_wait}")
    print(f"{'':<50}  {'pgctl':>8}  {'Patroni':>8}  {'ratio':>8}")
    for name in dict.fromkeys((*ours, *theirs)):
        one, other = ours.get(name, 0.0), theirs.get(name, 0.0)
        print(f"{name:<50}  {one:8.1f}  {other:8.1f}  {one / other if other else float('inf'):8.2f}")
    report.shares("from a change until a standby wakes")
    for kind, (_, share) in found.items():
        report.share(kind, share.wakes)
    for kind, (_, share) in found.items():
        report.fact(f"{kind}: cycles, late by more than a second, failed", f"{share.cycles}, {share.late}, {share.failed}")


if __name__ == "__main__":
    main()
