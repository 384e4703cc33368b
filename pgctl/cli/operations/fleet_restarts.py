"""Decides which clusters an unattended restart of many leaves alone. Pure.

A run stops at a server that does not start again. That alone would let the next run, or one that overlaps, pass the failed
cluster and try the same value on the next. So a failed cluster holds back all others that wait for one of its changes.
"""

from collections.abc import Iterable

from pgctl.model.members.member import Member, PendingParameter, State, state_phrase
from pgctl.model.overview import agent_advice, restarts
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values

_Changes = frozenset[tuple[str, str]]
"""Each is the name of a parameter and its new value."""
_BETWEEN_ATTEMPTS = (State.STARTING, State.STOPPED, State.CRASHED)


def outage(cluster: Cluster) -> str | None:
    """Returns why the cluster has no working leader, or None if it has one or that is being restarted."""
    leader = cluster.leader_member
    if cluster.leader_name is None and not cluster.members:
        remove = f"pgctl remove {restarts.shell_word(cluster.scope)}"
        return f"there is no leader, and no member. If it is retired, `{remove}` deletes its keys"
    if leader is None:
        return f"{cluster.leader_name} is unreachable" if cluster.leader_name else "there is no leader"
    if membership.is_leading(leader) or leader.state == State.RESTARTING:
        return None
    return f"its leader {leader.name} {state_phrase('read-only' if leader.state == State.RUNNING else leader.state)}"


def obstacle(cluster: Cluster) -> str | None:
    """Returns why the cluster is unfit although its members may be sound, or None."""
    if cluster.settings.pause:
        return "it is in maintenance mode"
    return "an upgrade is under way" if cluster.upgrade.open else None


def failed_members(cluster: Cluster) -> list[Member]:
    """Returns the members whose servers do not start, or may not."""
    return [
        member for member in cluster.members if restarts.has_failed_start(member) or _is_between_attempts(cluster, member)
    ]


def _is_between_attempts(cluster: Cluster, member: Member) -> bool:
    """Returns whether Patroni may be trying again and again. Its key then shows the failure only for moments."""
    is_down = member.state in _BETWEEN_ATTEMPTS and not cluster.settings.pause
    return is_down and agent_advice.PATRONI in agent_advice.programs(cluster, member.name)


def why_held_back(cluster: Cluster, other: Cluster) -> str | None:
    """Returns why a failed start in `other` forbids the pending restarts of the cluster, or None."""
    failed = failed_members(other)
    shared = _pending_changes(cluster) & _suspect_changes(other) if failed else frozenset()
    if not shared:
        return None
    is_certain = restarts.UNNAMED_CHANGE not in _pending_changes(cluster) | _suspect_changes(other)
    change = (
        f"the same value of {', '.join(sorted({name for name, _ in shared}))} is" if is_certain else "the same change may be"
    )
    return f"{failed[0].name} of {other.scope} has not started with its settings, and {change} pending here"


def _suspect_changes(cluster: Cluster) -> _Changes:
    """Returns the changes that may keep a server from starting. There are none if another one runs with them all."""
    if named := [each for member in cluster.members if member.failed_start for each in member.failed_start.parameters]:
        return _new_values(cluster, named)
    if any(member.state == State.RUNNING for member in cluster.members):
        return _pending_changes(cluster)
    return _configured_values(cluster) | {restarts.UNNAMED_CHANGE}


def _pending_changes(cluster: Cluster) -> _Changes:
    reasons = [member.pending_restart_reason for member in cluster.members if member.pending_restart]
    named = _new_values(cluster, (each for reason in reasons for each in reason))
    return named if all(reasons) else named | _configured_values(cluster) | {restarts.UNNAMED_CHANGE}


def _new_values(cluster: Cluster, parameters: Iterable[PendingParameter]) -> _Changes:
    """Returns the new values as members report them and as they are configured, because the units may differ."""
    reported = frozenset((each.name, each.new) for each in parameters)
    names = {name for name, _ in reported}
    return reported | {(name, value) for name, value in _configured_values(cluster) if name in names}


def _configured_values(cluster: Cluster) -> _Changes:
    parameters = json_values.fields(cluster.settings.postgresql.get("parameters"))
    return frozenset((name.lower(), str(value)) for name, value in parameters.items())
