"""Runs the real program `pgctl` as a simulated process on the operator's host, in virtual time.

It gets a list of arguments, and leaves an exit code and its output. Only its clock, the DCS, the network and its streams are
simulated. Each question is answered with yes.
"""

import io
import json
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar
from urllib.parse import urlsplit

import click.globals
from greenlet import getcurrent

from pgctl.cli import program
from pgctl.cli.context import CommandContext
from pgctl.config.layout import Layout
from pgctl.config.sections import CtlConfiguration, StoreSection
from pgctl.dcs import keys
from pgctl.dcs.store import Listener, Snapshot, Store, WriteResult
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.net import Response
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.client import MemberClient
from tests.inproc import InprocStore
from tests.sim import dcs_model, fleet_model, modes, network, patroni_member, scheduler, truth
from tests.sim.host_clock import HostClock
from tests.sim.network import OPERATOR
from tests.sim.record import RequestSent
from tests.sim.scheduler import Event, Fiber, Process
from tests.sim.world import World

T = TypeVar("T")
_KINDS_OF_REQUEST = {
    schema.RESTART: "restart",
    schema.SWITCHOVER: "switchover",
    schema.FAILOVER: "failover",
    schema.REINITIALIZE: "reinitialize",
    schema.DRAIN: modes.DRAIN,
    "/stop": "stop",
}


class Run(Process):
    """One run of the program. It begins at once, and `code` stays None if it is killed."""

    def __init__(self, world: World, arguments: Sequence[str]) -> None:
        super().__init__(world, OPERATOR)
        self.code: int | None = None
        self.ended = Event()
        self.stdout = io.StringIO()
        self.stderr = io.StringIO()
        self.restart_requests: list[tuple[float, str]] = []
        self._stdin = io.StringIO("y\n" * 5)
        self._click_contexts: list[click.Context] = []
        self._main: Fiber | None = None
        self.spawn("main", lambda: self._run(["--debug", *arguments]))

    def _run(self, arguments: list[str]) -> None:
        self._main = getcurrent()
        try:
            program.cli.main(args=arguments, prog_name="pgctl", obj=_Context(self))
        except SystemExit as end:
            self.code = end.code
        finally:
            self.kill()

    def kill(self) -> None:
        """Ends all threads. A request that has left still arrives."""
        self.alive = False
        self.ended.set()

    def interrupt(self) -> None:
        """Presses Ctrl-C. Only an event of the world may call it."""
        if self.alive and self._main is not None:
            self._main.turn += 1
            with self._own_globals():
                self._main.throw(KeyboardInterrupt)

    def resume(self, fiber: Fiber) -> None:
        with self._own_globals():
            super().resume(fiber)

    def discard(self) -> None:
        with self._own_globals():
            super().discard()

    @contextmanager
    def _own_globals(self) -> Iterator[None]:
        """Puts in place what a real process would have for itself."""
        of_click = vars(click.globals._local)
        former = (sys.stdin, sys.stdout, sys.stderr, of_click.get("stack", []))
        sys.stdin, sys.stdout, sys.stderr, of_click["stack"] = self._stdin, self.stdout, self.stderr, self._click_contexts
        try:
            yield
        finally:
            sys.stdin, sys.stdout, sys.stderr, of_click["stack"] = former


class _Context(CommandContext):
    def __init__(self, run: Run) -> None:
        world = run.world
        super().__init__(HostClock(lambda: world.now, world.clock.wall))
        self._run = run
        options = {"cacert": Layout().ca_certificate} if world.voters else {}
        self._configuration = CtlConfiguration(world.scope, StoreSection("etcd3", options), source="pgctl.yaml")

    def _open_client(self) -> MemberClient:
        client = network.client(self._run.world, OPERATOR, self.clock)
        client._http = _Http(self._run)
        client._http_for_polls = client._http
        client.listens = self._server_listens
        return client

    def _server_listens(self, conn_url: str, patience: float) -> bool:
        node = fleet_model.nodes(self._run.world).get(urlsplit(conn_url).hostname)
        return node is not None and node.server.running and not node.server.still and not node.server.postmaster_hangs

    def _open_store(self, scope: str) -> Store:
        first = self._run.world
        if not scope:
            return _Namespace(first, self.clock)
        return _Store(next((each for each in first.fleet if each.scope == scope), None) or World(0, first.clock), self.clock)


class _Http:
    """It reaches the members of all clusters, and notes the requests that change something."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def request(self, method: str, url: str, *, body: bytes | None, **options: Any) -> Response:
        parts = urlsplit(url)
        node = fleet_model.nodes(self._run.world).get(parts.hostname)
        world = self._run.world if node is None else node.world
        kind = _KINDS_OF_REQUEST.get(parts.path)
        if method == "POST" and kind is not None and not json.loads(body or "{}").get("dry_run"):
            world.tell(f"{OPERATOR}: POST {parts.path} to {parts.hostname} {(body or b'').decode()}")
            world.note(RequestSent(world.now, kind, parts.hostname, world.now, order=True))
            if kind == "restart":
                self._run.restart_requests.append((world.now, parts.hostname))
        return network.Http(world, OPERATOR).request(method, url, body=body, **options)

    def close(self) -> None:
        pass


class _Store(InprocStore):
    """The keys of one cluster. The operator's way to the DCS has no faults of its own, but the DCS may be down."""

    def __init__(self, world: World, clock: HostClock) -> None:
        super().__init__(world.shared_store, OPERATOR, clock)
        self._world = world

    def _call(self, verb: str, budget: Seconds, apply: Callable[[], T]) -> T:
        first = getcurrent().process.world
        if _is_dcs_down(first):
            scheduler.sleep(budget)
            raise StoreUnreachable("could not reach the DCS")
        scheduler.sleep(first.random.uniform(*dcs_model.ONE_WAY))
        answer = super()._call(verb, budget, apply)
        scheduler.sleep(first.random.uniform(*dcs_model.ONE_WAY))
        return answer

    def _snapshot(self) -> Snapshot:
        return patroni_member.as_seen(self._world, super()._snapshot())

    def _write(self, key: str, value: str | None, *rest: Any) -> WriteResult:
        world = self._world
        if key == keys.FAILOVER and value is not None:
            for kind in (modes.WRITTEN_REQUEST, "switchover" if json.loads(value).get("leader") else "failover"):
                world.note(RequestSent(world.now, kind, "", world.now, order=True))
        return super()._write(key, value, *rest)

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        shared_store = self._shared_store
        ends_at = self._world.now + budget
        while (left := ends_at - self._world.now) > 0:
            if names := self._call("watch", Seconds(min(left, 1.0)), lambda known=since: shared_store.changed_since(known)):
                since = shared_store.revision
                changed(names)
            elif not shared_store.changed_since(since):
                self._await_change(left)

    def _await_change(self, longest: float) -> None:
        has_changed = Event()

        def listener(_names: frozenset[str]) -> None:
            has_changed.set()

        self._shared_store.listeners.append(listener)
        has_changed.wait(longest)
        self._shared_store.listeners.remove(listener)


class _Namespace(_Store):
    """The keys of all clusters, each behind its cluster's name."""

    def _snapshot(self) -> Snapshot:
        snapshots = {each.scope: _Store(each, self._clock)._snapshot() for each in self._world.fleet}
        items = {f"{scope}/{key}": item for scope, snapshot in snapshots.items() for key, item in snapshot.items.items()}
        return Snapshot(items, max(snapshot.revision for snapshot in snapshots.values()))


def _is_dcs_down(world: World) -> bool:
    if world.voters and not any(truth.etcd_members(world).values()):
        return True
    return len(world.nodes) > 1 and all(node.cut_from_store for node in world.nodes.values())
