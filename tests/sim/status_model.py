"""What `pgctl status` says of the simulated cluster: the real verdict, on the real bodies of the agents' answers.

Its caller reaches the DCS and every host. Taking it changes nothing in a history: it uses neither time nor chance.
"""

import json
from datetime import UTC, datetime
from email.utils import formatdate
from typing import Any

from pgctl.agent.api import status as api_status
from pgctl.agent.shared.published_state import PublishedState
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.view import Decision, View
from pgctl.model import health
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase, Positions
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.verdict import judge
from pgctl.verdict.reading import Reading
from tests.inproc import InprocStore
from tests.sim.record_agents import StatusTaken

EVERY = 5.0
"""Seconds between two verdicts while clients cannot commit."""


class StatusModel:
    """The REST API of one life of an agent."""

    def __init__(self, agent: Any) -> None:
        self._agent, self._node = agent, agent.node
        self._published: PublishedState | None = None

    def publish(self, view: View, decision: Decision) -> None:
        """After each cycle."""
        agent, world = self._agent, self._node.world
        if not world.record.asks_status:
            return
        if self._published is None:
            self._published = PublishedState("sim", view.host, view.now, view.wall, agent.cell, agent.promise, self._serves)
        self._published.set_decision(view, decision)
        acknowledged = world.record.acknowledged
        if acknowledged and world.now - acknowledged[-1][0] > EVERY:
            taken = (event.at for event in reversed(world.record.events) if isinstance(event, StatusTaken))
            if world.now - next(taken, 0.0) > EVERY:
                take(self._node)

    def _serves(self, _postmaster: object) -> bool:
        return self._node.server.phase in (Phase.PRIMARY, Phase.STANDBY)

    def answer(self) -> PeerStatus:
        """The answer to a request for details, for which the server is asked for its positions."""
        node, server, published = self._node, self._node.server, self._published
        if published is None or not node.alive or node.frozen:
            return PeerStatus(node.name, False, problem="no answer", unserved=node.host_up and not node.alive)
        current = self._serves(None) and not server.still and not server.refuses_login
        if current:
            now = server.look(node.world.replication.senders(server))
            found = {name: getattr(now, name) for name in Positions._fields if name != "start_time"}
            published.set_positions(Positions(start_time=now.postmaster.start_time, **found), node.clock.now())
        body = api_status.status(published.read(), node.clock.now(), detailed=True, current=current)
        return schema.read_status(node.name, json.dumps(body, default=str), formatdate(node.clock.wall(), usegmt=True))


def take(node: Any) -> None:
    """Notes the verdict on the cluster of that node."""
    world, nodes = node.world, {node.name: node, **node.peers}
    cluster = ClusterStore(InprocStore(world.shared_store, "operator", world.clock), "sim").read(budget=Seconds(1))
    known = (nodes[each.name] for each in health.with_silent(cluster) if each.name in nodes)
    answers = tuple(each.agent.driver.observer.status.answer() for each in known if each.agent is not None)
    leader = cluster.leader_name or ""
    hidden = leader in nodes and not any(each.body for each in answers if each.name == leader)
    listening = hidden and nodes[leader].server.running and not nodes[leader].server.still
    now = datetime.fromtimestamp(world.clock.wall(), UTC)
    found = judge.judge(Reading("sim", now, cluster, answers=answers, listening=listening))
    text, candidates, lossless = found.failover
    world.note(StatusTaken(world.now, found.level, leader, text, candidates, lossless, cluster.settings.ttl))
