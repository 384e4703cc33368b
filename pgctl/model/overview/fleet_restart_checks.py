"""This module decides which clusters `pgctl restart --pending --all` must skip. It does no I/O.

A run stops at a server that does not start again. But the next run, or one that overlaps, would skip the failed cluster and
try the same bad value on the next one. So a failed cluster *holds back* every cluster in which one of the same changes is
pending.

A *change* is a parameter's name and its new value. If a member does not say which changes are pending, as with Patroni 3.0,
`restarts.UNNAMED_CHANGE` stands for them.
"""

from collections.abc import Iterable
from itertools import chain

from pgctl.model.members.member import Member, PendingParameter, State, state_phrase
from pgctl.model.overview import acting_leader, agent_advice, restarts
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values

_Changes = frozenset[tuple[str, str]]
_BETWEEN_ATTEMPTS = (State.STARTING, State.STOPPED, State.CRASHED)
"""A member shows one of these states while Patroni tries again and again to start its server."""


def outage(cluster: Cluster) -> str | None:
    """Returns why the cluster has no working leader, or None if it has one. A restarting leader counts as working."""
    leader = cluster.leader_member
    if cluster.leader_name is None and not cluster.members:
        remove_command = f"pgctl remove {restarts.shell_word(cluster.scope)}"
        return f"there is no leader, and no member. If it is retired, `{remove_command}` deletes its keys"
    if leader is None:
        return f"{cluster.leader_name} is unreachable" if cluster.leader_name else "there is no leader"
    if acting_leader.without_dcs(cluster):
        return f"its leader {leader.name} cannot reach the DCS"
    if membership.is_leading(leader) or leader.state == State.RESTARTING:
        return None
    state = "read-only" if leader.state == State.RUNNING else leader.state
    return f"its leader {leader.name} {state_phrase(state)}"


def obstacle(cluster: Cluster) -> str | None:
    """Returns why the cluster must not be restarted although its members may be healthy, or None."""
    if cluster.settings.pause:
        return "it is in maintenance mode"
    return "an upgrade is under way" if cluster.upgrade.open else None


def failed_members(cluster: Cluster) -> list[Member]:
    """Returns the members whose servers have failed to start, or seem to be failing."""
    return [
        member for member in cluster.members if restarts.has_failed_start(member) or _is_between_attempts(cluster, member)
    ]


def _is_between_attempts(cluster: Cluster, member: Member) -> bool:
    """Returns whether Patroni may be retrying a failed start. Its key then shows the failure only for moments."""
    is_down = member.state in _BETWEEN_ATTEMPTS and not cluster.settings.pause
    return is_down and agent_advice.PATRONI in agent_advice.programs(cluster, member.name)


def why_held_back(cluster: Cluster, failed_cluster: Cluster) -> str | None:
    """Returns why a failed start in `failed_cluster` forbids the pending restarts of `cluster`, or None."""
    failed = failed_members(failed_cluster)
    if not failed:
        return None
    pending = _pending_changes(cluster)
    suspects = _suspect_changes(failed_cluster)
    shared_changes = pending & suspects
    if not shared_changes:
        return None
    if restarts.UNNAMED_CHANGE in pending | suspects:
        subject_and_verb = "the same change may be"
    else:
        names = sorted({name for name, _ in shared_changes})
        subject_and_verb = f"the same value of {', '.join(names)} is"
    return (
        f"{failed[0].name} of {failed_cluster.scope} has not started with its settings, and {subject_and_verb} pending here"
    )


def _suspect_changes(cluster: Cluster) -> _Changes:
    """Returns the changes that may be what keeps a server of this cluster from starting.

    These are the parameters that the failed members report. Otherwise, if another server runs, they are the changes that
    are still pending. If none runs, every configured value is suspect.
    """
    reported_parameters: list[PendingParameter] = []
    for member in cluster.members:
        if member.failed_start:
            reported_parameters += member.failed_start.parameters
    if reported_parameters:
        return _new_values(cluster, reported_parameters)
    if any(member.state == State.RUNNING for member in cluster.members):
        return _pending_changes(cluster)
    return _configured_values(cluster) | {restarts.UNNAMED_CHANGE}


def _pending_changes(cluster: Cluster) -> _Changes:
    """Returns the changes that wait for a restart. If a member does not name them, every configured value counts."""
    parameters_by_member = [member.pending_restart_reason for member in cluster.members if member.pending_restart]
    named_changes = _new_values(cluster, chain.from_iterable(parameters_by_member))
    all_name_their_changes = all(parameters_by_member)
    if all_name_their_changes:
        return named_changes
    return named_changes | _configured_values(cluster) | {restarts.UNNAMED_CHANGE}


def _new_values(cluster: Cluster, parameters: Iterable[PendingParameter]) -> _Changes:
    """Returns each parameter with the new value that its member reports, and also with its value in the settings.

    The two may be in different units, and a match of either with another cluster's change is to count.
    """
    reported = frozenset((parameter.name, parameter.new) for parameter in parameters)
    names = {name for name, _ in reported}
    return reported | {(name, value) for name, value in _configured_values(cluster) if name in names}


def _configured_values(cluster: Cluster) -> _Changes:
    """Returns every parameter of the cluster-wide settings, with its value."""
    parameters = json_values.fields(cluster.settings.postgresql.get("parameters"))
    return frozenset((name.lower(), str(value)) for name, value in parameters.items())
