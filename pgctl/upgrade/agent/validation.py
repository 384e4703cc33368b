"""Checks the requests of upgrades. Whether this member may upgrade now is checked later, with a fresh reading. Pure."""

from pgctl.agent.api.validation.request import AcceptedCommand, ChangeRequest, Refused, accepted, body_of, cluster_of, flag
from pgctl.model.upgrade import BACK, IN_PLACE, LIVE
from pgctl.model.values import json_values

UPGRADE_CHECK_WITHIN = 300.0
"""Seconds: `pg_upgrade --check` looks into every database."""
_RESTART_AGENT_WITHIN = 25.0


def check(change: ChangeRequest) -> AcceptedCommand:
    """The request names a version and no directory: only this host decides which binaries may run."""
    to = body_of(change, required=False).get("to")
    if to is not None and (not isinstance(to, int) or isinstance(to, bool) or not 0 < to < 100):
        raise Refused(400, "to should be the number of a major version, such as 17")
    return accepted(change, {"to": to}, UPGRADE_CHECK_WITHIN)


def restart_agent(change: ChangeRequest) -> AcceptedCommand:
    return accepted(change, {"dry_run": flag(body_of(change, required=False), "dry_run")}, _RESTART_AGENT_WITHIN)


def begin(change: ChangeRequest) -> AcceptedCommand:
    """Whether this member may upgrade now is checked with a fresh reading."""
    body = body_of(change, required=True)
    to, way, keep = body.get("to"), body.get("way", IN_PLACE), body.get("way_back", False)
    copies = body.get("copies", [])
    if not isinstance(copies, list) or not all(isinstance(name, str) for name in copies):
        raise Refused(400, "copies should be a list of members' names")
    if flag(body, "cancel"):
        return accepted(change, {"cancel": True, "dry_run": flag(body, "dry_run")})
    if way == BACK:
        if flag(body, "force"):
            return accepted(change, {"way": way, "force": True, "dry_run": flag(body, "dry_run")})
        if json_values.flag(body.get("dry_run")):
            return accepted(change, {"way": way, "dry_run": True}, UPGRADE_CHECK_WITHIN)
        return accepted(change, {"way": way, **({"copies": copies} if copies else {})})
    if not isinstance(to, int) or isinstance(to, bool) or not 0 < to < 100:
        raise Refused(400, "to should be the number of a major version, such as 17")
    if way not in (IN_PLACE, LIVE):
        raise Refused(400, f'way should be "{IN_PLACE}", "{LIVE}" or "{BACK}"')
    if not isinstance(keep, bool):
        raise Refused(400, "way_back should be true or false")
    first = body.get("first")
    if first is not None and not isinstance(first, str):
        raise Refused(400, "first should be a member's name")
    more = {"first": first, "copies": copies, "way_back": keep}
    return accepted(change, {"to": to, "way": way, **{name: value for name, value in more.items() if value}})


def finish(change: ChangeRequest) -> AcceptedCommand:
    plan = cluster_of(change).upgrade
    if plan.open:
        raise Refused(409, f"the upgrade to PostgreSQL {plan.to} is not over: {plan.step}")
    return accepted(change, None, UPGRADE_CHECK_WITHIN)
