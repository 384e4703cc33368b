"""What `pgctl status` says of the simulated cluster: the real verdict, on the real bodies of the agents' answers.

Its caller reaches the DCS and every host. Taking it changes nothing in a history: it uses neither time nor chance.
"""

import json
from dataclasses import replace
from datetime import UTC, datetime
from email.utils import formatdate
from typing import Any

from pgctl.agent.api import status as api_status
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model import health
from pgctl.model.peer_status import PeerStatus
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.verdict import judge
from pgctl.verdict.reading import Reading
from tests.inproc import InprocStore
from tests.sim.record_agents import StatusTaken

EVERY = 5.0
"""Seconds between two verdicts while clients cannot commit."""


def take_if_due(world: Any) -> None:
    """Called after each cycle."""
    acknowledged = world.record.acknowledged
    if world.record.asks_status and acknowledged and world.now - acknowledged[-1][0] > EVERY:
        taken = (event.at for event in reversed(world.record.events) if isinstance(event, StatusTaken))
        if world.now - next(taken, 0.0) > EVERY:
            take(world)


def _answer(node: Any) -> PeerStatus:
    """The answer to a request for details, for which the server is asked for its positions."""
    if not node.listens or node.frozen:
        return PeerStatus(node.name, False, problem="no answer", unserved=node.host_up and not node.listens)
    snapshot = node.agent.services.published_state.read()
    positions = node.server.positions()
    if positions is not None:
        snapshot = replace(snapshot, view=replace(snapshot.view, server=snapshot.view.server.at(positions)))
    body = api_status.status(snapshot, node.clock.now(), detailed=True, current=positions is not None)
    return schema.read_status(node.name, json.dumps(body, default=str), formatdate(node.clock.wall(), usegmt=True))


def take(world: Any) -> None:
    """Notes the verdict on the cluster."""
    nodes = world.nodes
    cluster = ClusterStore(InprocStore(world.shared_store, "operator", world.clock), "sim").read(budget=Seconds(1))
    known = (nodes[each.name] for each in health.with_silent(cluster) if each.name in nodes)
    answers = tuple(map(_answer, known))
    leader = cluster.leader_name or ""
    hidden = leader in nodes and not any(each.answered for each in answers if each.name == leader)
    listening = hidden and nodes[leader].server.running and not nodes[leader].server.still
    now = datetime.fromtimestamp(world.clock.wall(), UTC)
    found = judge.judge(Reading("sim", now, cluster, answers=answers, listening=frozenset({leader} if listening else ())))
    text, candidates, lossless = found.failover
    world.note(StatusTaken(world.now, found.level, leader, text, candidates, lossless, cluster.settings.ttl))
