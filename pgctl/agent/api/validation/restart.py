"""Checks the request to restart this member's server, with the texts that Patroni's clients know. Pure."""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime

from pgctl.agent.api.validation.request import (
    AcceptedCommand,
    ChangeRequest,
    Refused,
    accepted,
    body_of,
    flag,
)
from pgctl.model import holdups, restarts
from pgctl.model.api_answers import ApiAnswer
from pgctl.model.values import json_values
from pgctl.primitives.units import parse_seconds

_UNCLEAR = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"
_ROLES = ("primary", "standby_leader", "replica")


def check(change: ChangeRequest) -> AcceptedCommand:
    body = body_of(change, required=False)
    settings = change.snapshot.view.settings
    if "schedule" in body and settings.pause:
        raise Refused(500, "Can't schedule restart in the paused state")
    checked = {name: _RESTART_FIELDS[name](value, change) for name, value in body.items() if _known_filter(name)}
    if "schedule" in checked:
        return accepted(change, checked)
    if checked.get("in_turn"):
        raise Refused(400, "in_turn needs a schedule")
    timeout = checked.get("timeout")
    start = timeout if isinstance(timeout, float) else settings.primary_start_timeout
    limit = holdups.longest_restart(settings, start)
    late = f"{ApiAnswer.RESTART_UNFINISHED} after {limit:.0f} seconds; it may still be in progress"
    return accepted(change, checked, limit, late)


def _known_filter(name: str) -> bool:
    if name not in _RESTART_FIELDS:
        raise Refused(400, f"Unknown filter for the scheduled restart: {name}")
    return True


def _restart_role(value: object, _: ChangeRequest) -> str:
    if value not in _ROLES:
        raise Refused(400, "PostgreSQL role should be either primary, standby_leader, or replica")
    return str(value)


def _restart_version(value: object, _: ChangeRequest) -> str:
    if (why := restarts.version_error(str(value))) is not None:
        raise Refused(400, why)
    return str(value)


def _restart_timeout(value: object, _: ChangeRequest) -> float:
    try:
        seconds = float(parse_seconds(value)) if isinstance(value, (str, int, float)) else 0.0
    except ValueError:
        seconds = 0.0
    if not 0 < seconds < 1e9:
        raise Refused(400, "Timeout should be a positive number of seconds")
    return seconds


def _restart_pending(value: object, _: ChangeRequest) -> bool:
    return value is None or flag({"restart_pending": value}, "restart_pending")


def _restart_schedule(value: object, change: ChangeRequest) -> str:
    """A future time in ISO 8601, with its time zone."""
    at, _ = json_values.timestamp(value)
    if json_values.lacks_zone(value):
        raise Refused(400, "Timezone information is mandatory for the scheduled restart")
    if at is None:
        raise Refused(422, _UNCLEAR)
    if at <= datetime.fromtimestamp(change.wall, UTC):
        raise Refused(422, restarts.IN_THE_PAST)
    return at.isoformat()


_RESTART_FIELDS: Mapping[str, Callable[[object, ChangeRequest], object]] = {
    "schedule": _restart_schedule,
    "role": _restart_role,
    "postgres_version": _restart_version,
    "timeout": _restart_timeout,
    "restart_pending": _restart_pending,
    "in_turn": lambda value, _: flag({"in_turn": value}, "in_turn"),
}
