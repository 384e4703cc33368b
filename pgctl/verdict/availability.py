"""This module says which members are out of service. It imports little, because `pgctl list` needs it in a pipe."""

from collections.abc import Collection, Mapping, Sequence

from pgctl.model.members.member import Member, State, state_phrase
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.pictures import MemberPicture, Picture, Source
from pgctl.model.stored import membership
from pgctl.primitives.units import show_bytes, show_duration


def problems(picture: Picture, excused: Collection[str] = ()) -> tuple[str, ...]:
    """Returns a sentence for each problem of a member, and for a DCS that refuses writes. What is unknown is no problem."""
    of_members = (problem for name, found in problems_by_member(picture).items() if name not in excused for problem in found)
    return (*(f"{alarm.problem}, so no failover is possible" for alarm in picture.cluster.alarms), *of_members)


def may_be_absent(picture: Picture, now: float) -> set[str]:
    """Returns the drained standbys whose announced time has not run out. `now` is in seconds since 1970."""
    return {name for name, drain in picture.cluster.drains.items() if now < drain.until and name != picture.last_leader}


def problems_by_member(picture: Picture) -> Mapping[str, Sequence[str]]:
    """Returns the problems of each member that has any, the leader's first. A missing leader is listed under ""."""
    cluster = picture.cluster
    leader = cluster.leader_name or ""
    keys = {str(member.name): member for member in cluster.members}
    without_key = (shown for name, shown in picture.members.items() if name not in keys and name != leader)
    found = {leader: _leader_problems(picture)}
    found |= {shown.name: [f"{shown.name} {_why_no_key(shown)}"] for shown in without_key}
    found |= {name: _standby_problems(picture, member) for name, member in keys.items() if name != leader}
    return {name: wrong for name, wrong in found.items() if wrong}


def delays(picture: Picture) -> dict[str, str]:
    """Returns why standbys do not stream that are delayed, or may be. That is no problem."""
    found = {}
    for shown in picture.standbys:
        if shown.expected is Expected.DELAYED and shown.upstream is not None:
            delay = show_duration(shown.member.delayed_by)
            found[shown.name] = f"it is delayed by {delay}, and streams again once it has replayed its WAL"
        elif shown.expected is Expected.UNKNOWN and shown.streams is False:
            found[shown.name] = "it does not stream, and may still have WAL to replay. Patroni does not report a delay"
    return found


def _why_no_key(shown: MemberPicture | None) -> str:
    return "does not report to the DCS" if shown is not None and shown.source is Source.ANSWER else "is unreachable"


def _leader_problems(picture: Picture) -> list[str]:
    name = picture.cluster.leader_name
    leader = picture.cluster.leader_member
    if name is None:
        return ["the cluster has no leader"]
    if leader is None:
        return [f"{name} holds the leader lock and {_why_no_key(picture.members.get(name))}"]
    if leader.state != State.RUNNING:
        return [_with_problems(f"the leader {name} {state_phrase(leader.state)}", leader)]
    if not membership.is_leading(leader):
        return [_with_problems(f"{name} holds the leader lock and runs as {leader.role or 'nothing known'}", leader)]
    return _own_problems(leader)


def _standby_problems(picture: Picture, member: Member) -> list[str]:
    shown = picture.members[member.name]
    if member.state != State.RUNNING:
        return [_with_problems(f"{member.name} {state_phrase(member.state)}", member)]
    may_be_delayed = shown.expected is Expected.UNKNOWN and member.tags.nofailover
    if shown.expected is Expected.DELAYED or may_be_delayed:
        return _own_problems(member)
    if shown.lacks_stream:
        return [_with_problems(f"{member.name} does not stream", member)]
    limit = picture.cluster.settings.maximum_lag_on_failover
    if shown.lag.at_least > limit:
        behind = f"{member.name} is {show_bytes(max(shown.lag.receive or 0, shown.lag.at_least))} behind"
        return [_with_problems(f"{behind}, more than maximum_lag_on_failover ({show_bytes(limit)})", member)]
    return _own_problems(member)


def _with_problems(problem: str, member: Member) -> str:
    return f"{problem}: {'; '.join(member.problems)}" if member.problems else problem


def _own_problems(member: Member) -> list[str]:
    return [f"{member.name}: {problem}" for problem in member.problems]
