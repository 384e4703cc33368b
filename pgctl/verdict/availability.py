"""This module says which members are out of service. It imports little, so that `pgctl list` starts quickly.

A member's *key* is what its agent publishes in the DCS. The key expires when the agent stops renewing it. The `Picture`
combines the keys with what the agents answer.
"""

from collections.abc import Collection, Mapping, Sequence

from pgctl.model.members.member import Member, Role, State, state_phrase
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.pictures import MemberPicture, Picture, Source
from pgctl.model.stored import membership
from pgctl.primitives.units import show_bytes, show_duration


def problems(picture: Picture, excused: Collection[str] = ()) -> tuple[str, ...]:
    """Returns a sentence for each alarm of the DCS, and for each problem of a member whose name is not in `excused`.

    A state that is only unknown does not count as a problem.
    """
    sentences = [f"{alarm.problem}, so no failover is possible" for alarm in picture.cluster.alarms]
    for name, member_problems in problems_by_member(picture).items():
        if name not in excused:
            sentences += member_problems
    if lost_stream := lost_remote_primary(picture):
        sentences.append(lost_stream)
    return tuple(sentences)


def lost_remote_primary(picture: Picture) -> str | None:
    """Returns a sentence if the leader of a standby cluster runs without the stream that is expected of it."""
    remote = picture.cluster.settings.standby_cluster
    leader = picture.cluster.leader_member
    if remote is None or leader is None or leader.role != Role.STANDBY_LEADER or leader.state != State.RUNNING:
        return None
    may_stream = membership.is_streaming(leader) or membership.omits_stream(leader)
    if may_stream or not picture.members[leader.name].expected.is_to_stream:
        return None
    return f"the standby cluster receives no WAL from {remote.host or 'localhost'}"


def may_be_absent(picture: Picture, now: float) -> set[str]:
    """Returns the standbys that `pgctl drain` has taken out of service, and whose announced time has not run out.

    `now` is in seconds since 1970.
    """
    announced = {name for name, drain in picture.cluster.drains.items() if now < drain.until and not drain.is_misdated(now)}
    return announced - {picture.last_leader}


def problems_by_member(picture: Picture) -> Mapping[str, Sequence[str]]:
    """Returns the problems of each member that has any, the leader's first. A missing leader is listed under ""."""
    cluster = picture.cluster
    leader = cluster.leader_name or ""
    members_with_key = {str(member.name): member for member in cluster.members}
    by_member = {leader: _leader_problems(picture)}
    for name, member_picture in picture.members.items():
        if name not in members_with_key and name != leader:
            by_member[member_picture.name] = [f"{member_picture.name} {why_key_is_missing(member_picture)}"]
    for name, member in members_with_key.items():
        if name != leader:
            by_member[name] = _standby_problems(picture, member)
    return {name: sentences for name, sentences in by_member.items() if sentences}


def delays(picture: Picture) -> dict[str, str]:
    """Returns an explanation for each standby that has, or may have, a replay delay and therefore need not stream."""
    explanations = {}
    for standby in picture.standbys:
        if standby.expected is Expected.DELAYED and standby.upstream is not None:
            delay = show_duration(standby.member.delayed_by)
            explanations[standby.name] = f"it is delayed by {delay}, and streams again once it has replayed its WAL"
        elif standby.expected is Expected.UNKNOWN and standby.streams is False:  # UNKNOWN: it may have a delay or not
            explanations[standby.name] = (
                "it does not stream, and may still have WAL to replay. If it runs Patroni, a delay is not reported"
            )
    return explanations


def why_key_is_missing(member_picture: MemberPicture | None) -> str:
    """Returns why a member has no key in the DCS, as words that follow its name."""
    is_alive = member_picture is not None and member_picture.source is not Source.DCS and not member_picture.is_unreachable
    return "does not report to the DCS" if is_alive else "is unreachable"


def _leader_problems(picture: Picture) -> list[str]:
    """Returns why the leader is out of service, as one sentence, or else the problems that the leader itself reports."""
    name = picture.cluster.leader_name
    leader = picture.cluster.leader_member
    if name is None:
        return ["the cluster has no leader"]
    if leader is None:
        return [f"{name} holds the leader lock and {why_key_is_missing(picture.members.get(name))}"]
    if leader.state != State.RUNNING:
        return [_with_reported_problems(f"the leader {name} {state_phrase(leader.state)}", leader)]
    if not membership.is_leading(leader):
        return [
            _with_reported_problems(f"{name} holds the leader lock and runs as {leader.role or 'nothing known'}", leader)
        ]
    return _reported_problems(leader)


def _standby_problems(picture: Picture, member: Member) -> list[str]:
    """Returns why a standby is out of service, as one sentence, or else the problems that the standby itself reports."""
    standby = picture.members[member.name]
    # A member whose data a major upgrade is converting is out of service on purpose.
    if picture.cluster.upgrade.is_converting(member.name):
        return _reported_problems(member)
    if member.state != State.RUNNING:
        return [_with_reported_problems(f"{member.name} {state_phrase(member.state)}", member)]
    # A delayed standby need not stream or keep up. Patroni reports no delay, so there the tag nofailover may mean one.
    may_be_delayed = standby.expected is Expected.UNKNOWN and member.tags.nofailover
    if standby.expected is Expected.DELAYED or may_be_delayed:
        return _reported_problems(member)
    if standby.lacks_stream:
        return [_with_reported_problems(f"{member.name} does not stream", member)]
    limit = picture.cluster.settings.maximum_lag_on_failover
    # The positions were read at different times, so only the certain lower bound of the lag counts.
    if standby.lag.at_least > limit:
        lag_bytes = max(standby.lag.receive or 0, standby.lag.at_least)
        behind = f"{member.name} is {show_bytes(lag_bytes)} behind"
        return [_with_reported_problems(f"{behind}, more than maximum_lag_on_failover ({show_bytes(limit)})", member)]
    return _reported_problems(member)


def _with_reported_problems(problem: str, member: Member) -> str:
    """Appends to the sentence the problems that the member itself reports, which may explain it."""
    return f"{problem}: {'; '.join(member.problems)}" if member.problems else problem


def _reported_problems(member: Member) -> list[str]:
    return [f"{member.name}: {problem}" for problem in member.problems]
