"""This module says which members are out of service. It imports little, because `pgctl list` needs it in a pipe."""

from collections.abc import Mapping, Sequence

from pgctl.model import lsn as lsns
from pgctl.model import states
from pgctl.model.cluster import Cluster
from pgctl.model.health import catches_up_later, is_leading, silent
from pgctl.model.member import Member, State
from pgctl.primitives.units import show_bytes


def problems(cluster: Cluster) -> tuple[str, ...]:
    """A sentence for each problem: no leader, a leader that does not run, a standby that does not stream or is far behind,
    each problem that a member reports itself, and a DCS that refuses writes.

    Maintenance mode and pending restarts do not count as problems.
    """
    of_members = (problem for found in problems_by_member(cluster).values() for problem in found)
    return (*(f"{alarm.problem}, so no failover is possible" for alarm in cluster.alarms), *of_members)


def problems_by_member(cluster: Cluster) -> Mapping[str, Sequence[str]]:
    """Member → its problems, the leader first. A missing leader is listed under ""."""
    leader = cluster.leader_name or ""
    found: dict[str, list[str]] = {leader: _leader_problems(cluster)}
    found |= {name: [f"{name} is unreachable"] for name in silent(cluster) if name != leader}
    found |= {member.name: _standby_problems(cluster, member) for member in cluster.members if member.name != leader}
    return {name: wrong for name, wrong in found.items() if wrong}


def lag(cluster: Cluster, member: Member) -> int:
    """Bytes that a standby is behind the cluster's last known position; 0 if its own position is unknown."""
    position = max(member.receive_lsn or 0, member.replay_lsn or 0) or member.xlog_location
    return lsns.lag(cluster.status.optime, position) if position else 0


def _leader_problems(cluster: Cluster) -> list[str]:
    if cluster.leader is None:
        return ["the cluster has no leader"]
    leader = cluster.leader_member
    if leader is None:
        return [f"{cluster.leader.name} holds the leader lock and is unreachable"]
    if leader.state != State.RUNNING:
        return [_with_problems(f"the leader {leader.name} {states.predicate(leader.state)}", leader)]
    if not is_leading(leader):
        return [_with_problems(f"{leader.name} holds the leader lock and runs as {leader.role or 'nothing known'}", leader)]
    return _own_problems(leader)


def _with_problems(problem: str, member: Member) -> str:
    return ": ".join((problem, *(["; ".join(member.problems)] if member.problems else ())))


def _own_problems(member: Member) -> list[str]:
    return [f"{member.name}: {problem}" for problem in member.problems]


def _standby_problems(cluster: Cluster, member: Member) -> list[str]:
    if member.state != State.RUNNING:
        return [_with_problems(f"{member.name} {states.predicate(member.state)}", member)]
    if catches_up_later(member):
        return _own_problems(member)
    if member.replication_state != "streaming" and not member.tags.nostream:
        return [_with_problems(f"{member.name} does not stream", member)]
    limit = cluster.settings.maximum_lag_on_failover
    if (bytes_behind := lag(cluster, member)) > limit:
        behind = (
            f"{member.name} is {show_bytes(bytes_behind)} behind, more than maximum_lag_on_failover ({show_bytes(limit)})"
        )
        return [_with_problems(behind, member)]
    return _own_problems(member)
