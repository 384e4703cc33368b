"""The problems of a cluster, as far as the DCS shows them."""

from collections.abc import Collection, Mapping, Sequence

from pgctl.model import lsn as lsns
from pgctl.model import states
from pgctl.model.cluster import Cluster
from pgctl.model.identity import ClusterId
from pgctl.model.member import Member, MemberName, Role, State, slot_name
from pgctl.primitives.units import show_bytes, show_duration

SILENT = "silent"
"""The state of a member that is known, and whose key is not in the DCS."""
_LEADING = (Role.PRIMARY, Role.STANDBY_LEADER)


def is_leading(member: Member | None) -> bool:
    """Whether its server runs as a primary, or as the leader of a standby cluster."""
    return member is not None and member.state == State.RUNNING and member.role in _LEADING


def is_streaming(member: Member | None) -> bool:
    """Whether its server runs and receives WAL from its upstream."""
    return member is not None and member.state == State.RUNNING and member.replication_state == "streaming"


def catches_up_later(member: Member | None) -> bool:
    """Whether a standby is delayed on purpose, and does not stream for that reason.

    PostgreSQL connects again, as after a switchover, only when it has replayed all WAL that it has.
    """
    return member is not None and member.state == State.RUNNING and member.delayed_by > 0 and not is_streaming(member)


def delays(cluster: Cluster) -> Mapping[str, str]:
    """Member → why it does not stream, for those that catch up later. That is no problem."""
    return {
        member.name: f"it is delayed by {show_duration(member.delayed_by)}, and streams again once it has replayed its WAL"
        for member in cluster.members
        if catches_up_later(member) and not member.tags.nostream
    }


def complete(cluster: Cluster, names: Collection[str]) -> bool:
    """Whether a primary runs, and all other members of `names` stream on its timeline."""
    leader = cluster.leader_member
    if leader is None or not is_leading(leader) or leader.timeline is None:
        return False
    others = [cluster.member(name) for name in names if name != leader.name]
    return all(member is not None and is_streaming(member) and member.timeline == leader.timeline for member in others)


def problems(cluster: Cluster) -> tuple[str, ...]:
    """A sentence for each problem: no leader, a leader that does not run, a standby that does not stream or is far behind,
    each problem that a member reports itself, and a DCS that refuses writes.

    Maintenance mode and pending restarts do not count as problems.
    """
    of_members = (problem for found in problems_by_member(cluster).values() for problem in found)
    return (*(f"{alarm.problem}, so no failover is possible" for alarm in cluster.alarms), *of_members)


def archive_problems(cluster: Cluster) -> tuple[str, ...]:
    """The problems of the archive. The cluster works, but could not be restored to a recent point in time."""
    leader = cluster.leader_member
    own = leader.archive_problems if leader is not None else ()
    return (*own, *(problem.text for problem in cluster.backup.problems))


def problems_by_member(cluster: Cluster) -> Mapping[str, Sequence[str]]:
    """Member → its problems, the leader first. A missing leader is listed under ""."""
    leader = cluster.leader_name or ""
    found: dict[str, list[str]] = {leader: _leader_problems(cluster)}
    found |= {name: [f"{name} is unreachable"] for name in silent(cluster) if name != leader}
    found |= {member.name: _standby_problems(cluster, member) for member in cluster.members if member.name != leader}
    return {name: wrong for name, wrong in found.items() if wrong}


def silent(cluster: Cluster) -> dict[str, str]:
    """Name → API URL (or "") of the members that have no key but are still known.

    Such a member holds the leader key, is synchronous, is in the failsafe topology, or has a retained slot. A former leader
    counts only while its slot is kept; without one it left on purpose.
    """
    registered = {member.name.lower() for member in cluster.members}
    failsafe = cluster.failsafe or {} if cluster.settings.failsafe_mode else {}
    synchronous = (cluster.sync.leader or "", *cluster.sync.standbys) if cluster.settings.synchronous else ()
    urls = dict.fromkeys((cluster.leader_name or "", *synchronous), "") | dict(failsafe)
    slots = {slot_name(member.name) for member in cluster.members}
    if ownerless := [slot for slot in cluster.status.retain_slots if slot not in slots]:
        named = (name for event in cluster.journal.events for name in (event.member, event.source, event.target))
        leaders = (line.leader for line in cluster.history.lines)
        past = {slot_name(name): name for name in (*named, *cluster.journal.reported.members, *leaders, *urls) if name}
        for slot in ownerless:
            urls.setdefault(past.get(slot, slot), "")
    return {name: url for name, url in urls.items() if name and name.lower() not in registered}


def last_leader(cluster: Cluster) -> str:
    """The leader, or the last one if there is none; empty if the DCS does not say."""
    promoted = cluster.history.lines[-1].leader if cluster.history.lines else ""
    return cluster.leader_name or cluster.journal.reported.leader or cluster.sync.leader or promoted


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
    if leader.role not in _LEADING:
        return [_with_problems(f"{leader.name} holds the leader lock and runs as {leader.role or 'nothing known'}", leader)]
    return _own_problems(leader)


def _with_problems(problem: str, member: Member) -> str:
    return ": ".join((problem, *(["; ".join(member.problems)] if member.problems else ())))


def with_silent(cluster: Cluster) -> tuple[Member, ...]:
    """All members, also the `silent` ones, of which only the name and perhaps the API URL are known."""
    identifier = None if cluster.upgrade.open else cluster.known_identifier
    expected = ClusterId(cluster.scope, identifier or "")
    unseen = (
        Member(MemberName(name), api_url=url or None, state=SILENT, cluster=expected)
        for name, url in silent(cluster).items()
    )
    return (*cluster.members, *unseen)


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
