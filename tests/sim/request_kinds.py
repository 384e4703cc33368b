"""Says which requests of a command can change something, and notes them as orders for the agents' invariants."""

import json
import math
from collections.abc import Mapping
from datetime import datetime

from pgctl.agent import handlers, wiring
from pgctl.dcs import keys
from pgctl.rest import schema
from tests.sim import modes
from tests.sim.record import RequestSent
from tests.sim.world import World

_HANDLERS = (*handlers.core_handlers(lambda: None), *wiring.FEATURES.handlers)
_QUESTIONS = [each.operation for each in _HANDLERS if each.operation.is_question]
_BY_REQUEST = {
    f"POST {schema.RESTART}": "restart",
    f"POST {schema.SWITCHOVER}": "switchover",
    f"POST {schema.FAILOVER}": "failover",
    f"POST {schema.REINITIALIZE}": "reinitialize",
    f"POST {schema.DRAIN}": modes.DRAIN,
    "POST /stop": "stop",
    "POST /recover": modes.RECOVER,
    f"DELETE {schema.SWITCHOVER}": modes.WITHDRAWAL,
}
_BY_COMMAND = {"promote-cluster": modes.TURNS[0], "pause": "pause"}
"""Every request of these commands is that order. A demotion counts only once it is stored (`history.Watchers`)."""


def may_change_something(method: str, path: str, body: Mapping[str, object]) -> bool:
    """Judges by what is sent, because a command that bypasses its outbox would not say so."""
    is_question = any((each.method, each.path) == (method, path) and each.is_meant_by(body) for each in _QUESTIONS)
    return method != "GET" and not is_question and not body.get("dry_run")


def note_call(world: World, command: str, member: str, what: str, body: Mapping[str, object], late_by: float) -> None:
    kind = _BY_REQUEST.get(what) or _BY_COMMAND.get(command)
    if kind == modes.RECOVER and body.get("candidate"):
        kind = "failover"
    if kind is not None:
        _note(world, kind, member, body, late_by)


def note_write(world: World, command: str, key: str, value: str | None, late_by: float) -> None:
    if key == keys.FAILOVER and value is None:
        _note(world, modes.WITHDRAWAL, "", {}, late_by)
    elif key == keys.FAILOVER:
        request = json.loads(value)
        _note(world, modes.WRITTEN_REQUEST, "", {}, late_by)
        _note(world, "switchover" if request.get("leader") else "failover", "", request, late_by)
    elif command in _BY_COMMAND:
        _note(world, _BY_COMMAND[command], "", {}, late_by)


def _note(world: World, kind: str, member: str, body: Mapping[str, object], late_by: float) -> None:
    """The order lasts until the request has arrived, and is due."""
    until = world.now + (late_by if late_by < math.inf else 0.0)
    if due := body.get("schedule") or body.get("scheduled_at"):
        kind = f"scheduled {kind}"
        until = max(until, world.now + datetime.fromisoformat(due).timestamp() - world.clock.wall())
    world.note(RequestSent(world.now, kind, member, until, order=True))
