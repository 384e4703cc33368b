"""The world as a caller reaches it from one place, while time stands still.

The real client calls the real handler of each agent. Every call returns at once, and a handler works on a copy of what its
agent has published. So nothing here uses the history's time or chance, or leaves a trace in it.
"""

import copy
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property, partial
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import patch
from urllib.parse import urlsplit

from pgctl.agent.api.access import Requester
from pgctl.agent.api.handler import RequestHandler
from pgctl.agent.api.waits import Steps
from pgctl.agent.shared.observations import Observations, Part
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import CtlSection
from pgctl.dcs import keys, retry
from pgctl.dcs.store import Item, Snapshot
from pgctl.model.reports.dcs_servers import NOT_REPLICATED
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.server_state import Positions
from pgctl.primitives import threads
from pgctl.primitives.errors import NotSent, ServerError, StoreUnreachable
from pgctl.primitives.net import Response
from pgctl.rest import schema
from pgctl.rest.client import MemberClient
from tests.inproc import InprocStore
from tests.sim import network, patroni_model, truth
from tests.sim.network import OPERATOR
from tests.sim.record_statements import BUSY_LAG_LIMIT, Place


@contextmanager
def without_waiting() -> Iterator[None]:
    """Runs each call in its caller's thread, and attempts nothing twice."""

    def take(_pool: object, call: threads.Call) -> None:
        call.run()
        call.ended.set()

    with patch.object(threads.Pool, "take", take), patch.object(retry, "attempts", lambda budget, clock: [budget]):
        yield


class EtcdPoll(NamedTuple):
    at: float
    members: tuple[EtcdStatus, ...]


def poll_etcd(world: Any) -> EtcdPoll:
    members = truth.etcd_members(world).items()
    return EtcdPoll(world.now, tuple(EtcdStatus(name, name, "" if works else "no answer") for name, works in members))


class StillWorld:
    """`polled_etcd` is what the agents found when they last polled the members of etcd."""

    def __init__(self, world: Any, place: Place, polled_etcd: EtcdPoll) -> None:
        self.world = world
        self.place = place
        self.answered: set[str] = set()
        """These members have sent their status."""
        self._polled_etcd = polled_etcd
        self._responses: dict[tuple[str, str], Response] = {}

    # --- the DCS ----------------------------------------------------------------------------------------------------

    @property
    def reaches_dcs(self) -> bool:
        return self.place.reaches_dcs and (not self.world.voters or any(truth.etcd_members(self.world).values()))

    def store(self, prefix: str) -> InprocStore:
        """Returns the DCS, whose keys begin with `prefix`."""

        def snapshot(*, budget: float) -> Snapshot:
            if not self.reaches_dcs:
                raise StoreUnreachable("could not reach the DCS")
            return Snapshot({prefix + key: item for key, item in self._snapshot.items.items()}, self._snapshot.revision)

        store = InprocStore(self.world.shared_store, OPERATOR, self.world.clock)
        store.snapshot = snapshot
        return store

    @cached_property
    def _snapshot(self) -> Snapshot:
        place = self.place
        rows = self.world.shared_store.rows
        values = {key: row.value for key, row in rows.items()}
        for key in values.keys() & {keys.MEMBERS + name for name in place.patroni_members}:
            values[key] = patroni_model.document(values[key], place.patroni_version)
        if len(place.patroni_members) == len(self.world.nodes):
            values = patroni_model.cluster_keys(values, place.patroni_version)
        if place.is_busy and keys.CONFIG in values:
            values[keys.CONFIG] = json.dumps(json.loads(values[keys.CONFIG]) | {"maximum_lag_on_failover": BUSY_LAG_LIMIT})
        items = {key: Item(value, rows[key].revision) for key, value in values.items()}
        return Snapshot(items, self.world.shared_store.revision)

    # --- the network ------------------------------------------------------------------------------------------------

    def client(self, sender: str, clock: Any) -> MemberClient:
        client = MemberClient(CtlSection(), clock=clock)
        client._http = SimpleNamespace(request=partial(self._request, sender))
        client._http_for_polls = client._http
        client.listens = partial(self._server_listens, sender)
        return client

    def _reached(self, sender: str, url: str) -> Any:
        """Returns the host of that URL, or None if no connection to it comes about."""
        node = self.world.nodes.get(urlsplit(url).hostname)
        is_reached = node is not None and node.answers_probes(sender) and node.name not in self.partitioned_from(sender)
        return node if is_reached else None

    def partitioned_from(self, host: str) -> frozenset[str]:
        world = self.world
        return frozenset(name for name in world.nodes if not (world.reaches(host, name) and world.reaches(name, host)))

    def _server_listens(self, sender: str, conn_url: str, patience: float) -> bool:
        node = self._reached(sender, conn_url)
        return node is not None and node.server.running and not node.server.still and not node.server.postmaster_hangs

    def _request(self, sender: str, method: str, url: str, **_: object) -> Response:
        assert method == "GET", "a command that only shows must change nothing"
        node = self._reached(sender, url)
        if node is None or node.frozen or node.is_rest_blocked or node.name in self.place.closed_ports:
            raise NotSent("could not connect in time")
        if not node.listens:
            raise NotSent("the connection was refused") from ConnectionRefusedError()
        parts = urlsplit(url)
        if parts.path == schema.STATUS:
            self.answered.add(node.name)
        is_detailed = "detail=true" in parts.query  # trials and catalogs are not simulated, so one answer serves all
        return self.get(node, schema.DETAILED if is_detailed else f"{parts.path}?{parts.query}".rstrip("?"))

    # --- the agents -------------------------------------------------------------------------------------------------

    def get(self, node: Any, target: str) -> Response:
        """Returns the answer of that member's agent."""
        if (node.name, target) not in self._responses:
            self._responses[node.name, target] = self._serve(node, target)
        return self._responses[node.name, target]

    def _serve(self, node: Any, target: str) -> Response:
        is_patroni = node.name in self.place.patroni_members
        if is_patroni and not target.startswith(schema.STATUS):
            return Response(503, {}, b"")
        is_relayed = target.startswith(schema.DCS)
        if is_relayed and not node.reaches_dcs:
            return Response(503, {}, b"this member cannot read the DCS, so it cannot check the access file")
        handler = _Handler(node.agent.rest.handler.options, self.services(node))
        requester = Requester(OPERATOR, is_local=True, dcs_snapshot=self._snapshot if is_relayed else None)
        response = network.respond(handler.answer(handler.parse("GET", target), requester), node.clock)
        if is_patroni:
            body = patroni_model.document(response.text, self.place.patroni_version)
            return Response(response.status, response.headers, body.encode())
        return response

    def services(self, node: Any) -> SharedServices:
        """Returns what the agent shares with its REST API and its tasks, for work that must leave no trace."""
        published = copy.copy(node.agent.services.published_state)
        published.renew_observations = lambda: None
        published.collected = Observations()  # a simulated server has nothing that a trial would find
        published.collected.put("trials", Part(MemberReport(failed_trials=())))
        published.renew_dcs_poll = lambda: _publish(published, node, poll_etcd(self.world))
        _publish(published, node, self._polled_etcd)
        if node.name in self.place.patroni_members:  # Patroni queries its server for each answer
            probed = node.server.look(self.world.replication.senders(node.server))
            view = replace(published.last_view, server=probed, now=node.clock.now())
            published._snapshot = replace(published._snapshot, view=view)
        server = SimpleNamespace(positions=partial(_positions, node))
        client = self.client(node.name, node.clock)
        return replace(node.agent.services, published_state=published, server=server, client=client)


def _publish(published: Any, node: Any, poll: EtcdPoll) -> None:
    published.etcd_members = poll.members
    published.dcs = NOT_REPLICATED
    published.dcs_polled_at = node.clock.now() - (node.world.now - poll.at)


def _positions(node: Any, budget: float) -> Positions:
    if (positions := node.server.positions()) is None:
        raise ServerError("the server does not answer")
    return positions


class _Handler(RequestHandler):
    def _run_in_lane(self, lane, work: Callable[[], object], within: float = 0.0) -> Steps[object]:
        yield from ()
        return work()
