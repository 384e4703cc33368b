"""A request to change something, and the helpers that its checks share. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from pgctl.agent.api import status as api_status
from pgctl.agent.api.access import Level
from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.model.cluster import Cluster
from pgctl.model.failsafe import Ping
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, Seconds, Wall, parse_bool, show_seconds


@dataclass(frozen=True, slots=True)
class ChangeRequest:
    """A request to change something, and the moment to judge it at. `body` None: none was sent, nor its length."""

    method: str
    path: str
    body: bytes | None
    snapshot: AgentSnapshot
    now: Instant
    wall: Wall


@dataclass(frozen=True, slots=True)
class AcceptedCommand:
    """A command for the queue. The client waits `timeout` seconds at most, and is then answered `timeout_reply`."""

    body: Mapping[str, object] | None
    timeout: Seconds
    timeout_reply: Reply


class Route(NamedTuple):
    """The level that the sender needs, the check before the command is queued, and the method of `CommandExecutor` or
    the feature's command that carries it out. `act` is empty if the check itself replies.
    """

    right: Level
    check: Callable[[ChangeRequest], Reply | AcceptedCommand | Ping]
    act: str = ""


Routes = Mapping[tuple[str, str], Route]
"""By method and path."""


class Refused(Exception):
    """Carries the reply; raised by the small checks below."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.reply = Reply(status, text)


def accepted(
    change: ChangeRequest, body: Mapping[str, object] | None, limit: float | None = None, text: str = ""
) -> AcceptedCommand:
    """Accepts the command. By default the client waits one TTL for the reply: no cycle takes that long."""
    seconds = change.snapshot.view.settings.ttl if limit is None else limit
    message = text or f"no answer within {seconds:.0f} seconds; the request may still be carried out"
    return AcceptedCommand(body, Seconds(seconds), Reply(503, message))


def body_of(change: ChangeRequest, *, required: bool) -> Mapping[str, object]:
    """The body as a JSON object. An empty one will do unless `required`. Raises Refused: 411, 400."""
    if required and change.body is None:
        raise Refused(411, "Length Required")
    text = (change.body or b"").decode(errors="replace").strip()
    if not text and not required:
        return {}
    body = json_values.mapping(json_values.load(text))
    if body is None:
        raise Refused(400, "the body is not a JSON object")
    if required and not body:
        raise Refused(400, "the body is an empty object")
    return body


def flag(body: Mapping[str, object], name: str) -> bool:
    value = body.get(name)
    if value is None:
        return False
    parsed = parse_bool(value)
    if parsed is None:
        raise Refused(400, f"{name} should be true or false")
    return parsed


def cluster_of(change: ChangeRequest) -> Cluster:
    """The cluster as last read from the DCS. Raises Refused when that reading failed or is too old."""
    cluster = api_status.known_cluster(change.snapshot, change.now)
    if cluster is None:
        read_at = change.snapshot.cluster_read_at
        old = "no reading yet" if read_at is None else f"the last reading is {show_seconds(change.now - read_at)} old"
        raise Refused(503, "the DCS cannot be read: " + (change.snapshot.view.dcs_problem or old))
    return cluster
