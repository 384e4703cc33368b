"""Requests to the REST API without a socket, and the command or refusal that each becomes."""

import json
from dataclasses import replace
from typing import Any

from pgctl.agent.api import routes
from pgctl.agent.api.validation.request import AcceptedCommand
from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.model.stored.failsafe import Ping
from pgctl.primitives.units import Instant
from tests.unit.agent.all_handlers import HANDLERS
from tests.unit.agent.snapshots import NOW, WALL, cluster, primary, snapshot, standby

REPLICA = snapshot(standby(), cluster())
LEADER = snapshot(primary(), cluster("a"), leads=True)
LATER, BEFORE = "2026-01-01T12:00:00+00:00", "2025-12-31T23:59:59+00:00"


def send(method: str, path: str, body: Any = None, found: AgentSnapshot = REPLICA) -> Reply | AcceptedCommand | Ping:
    """`body` None: none; bytes as they are; else as JSON."""
    raw = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    return routes.answer(replace(routes.parse_request(method, path, HANDLERS), body=raw), found, Instant(NOW), WALL)


def refusal(method: str, path: str, body: Any = None, found: AgentSnapshot = REPLICA) -> tuple[int, str]:
    reply = send(method, path, body, found)
    assert isinstance(reply, Reply)
    return reply.status, reply.body


def order(method: str, path: str, body: Any = None, found: AgentSnapshot = REPLICA) -> AcceptedCommand:
    accepted = send(method, path, body, found)
    assert isinstance(accepted, AcceptedCommand), accepted
    return accepted
