"""Checks the requests to list base backups and to recover. Pure."""

from collections.abc import Mapping
from datetime import UTC, datetime

from pgctl.agent.api.validation.request import (
    AcceptedCommand,
    ChangeRequest,
    Refused,
    accepted,
    body_of,
    cluster_of,
    flag,
)
from pgctl.backup.rules import catalog, served
from pgctl.backup.rules.served import Goal
from pgctl.ha.types.view import with_reading
from pgctl.model.values import json_values

BACKUPS_WITHIN = 65.0
"""Seconds: the archive may be far away."""
RECOVERY_BEGUN_WITHIN = 150.0
"""Seconds: the archive is asked for its backups, and for the WAL."""


def recover(change: ChangeRequest) -> AcceptedCommand:
    """Requests a member to recover to the target `to`, or the leader to hand over to a `candidate` that has done so.

    The member looks for a suitable backup before it changes anything.
    """
    body = body_of(change, required=True)
    moment = _target(change, body).isoformat()
    if candidate := json_values.name(body.get("candidate")):
        limit = 2 * max(10.0, change.snapshot.view.settings.loop_wait)
        late = f"not done after {limit:.0f} seconds; it may still be in progress"
        return accepted(change, {"to": moment, "candidate": candidate, "dry_run": flag(body, "dry_run")}, limit, late)
    cluster = cluster_of(change)
    if cluster.leader_name == change.snapshot.view.me and len(cluster.members) > 1:
        raise Refused(503, "I am the leader: point-in-time recovery runs on another member")
    text = f"it has not begun after {RECOVERY_BEGUN_WITHIN:.0f} seconds, and may still"
    return accepted(change, {"to": moment}, RECOVERY_BEGUN_WITHIN, text)


def backups(change: ChangeRequest) -> AcceptedCommand:
    """With `to` the answer names the timeline of that time. With `check` too, the recovery to it is checked instead.

    With `links` the answer lists what in this member's data acts on other systems. With `used` it names the archive
    of the last restore.
    """
    body, view = body_of(change, required=False), change.snapshot.view
    if "to" not in body:
        return accepted(change, {name: flag(body, name) for name in ("links", "used")}, BACKUPS_WITHIN)
    cluster = cluster_of(change)
    goal = Goal(
        _target(change, body),
        catalog.present_line(cluster),
        served.known(cluster),
        served.archiver(with_reading(view, cluster)),
    )
    return accepted(change, {"goal": goal, "check": json_values.name(body.get("check"))}, BACKUPS_WITHIN)


def _target(change: ChangeRequest, body: Mapping[str, object]) -> datetime:
    to, fault = json_values.timestamp(body.get("to"))
    if to is None:
        raise Refused(400, f"to should be a timestamp in ISO 8601, with its time zone{f': {fault}' if fault else ''}")
    if to > datetime.fromtimestamp(change.wall, UTC):
        raise Refused(422, "the recovery target is in the future")
    return to.astimezone(UTC)
