"""Tells from two readings of the DCS how far a switchover or failover has come. It does no I/O."""

from pgctl.model.event_history import event_text
from pgctl.model.members.member import Role, State
from pgctl.model.overview import expectations
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_streaming


def has_new_leader(before: Cluster, now: Cluster) -> bool:
    return now.leader_name not in (None, before.leader_name)


def is_promoted(before: Cluster, now: Cluster) -> bool:
    """Returns whether another member holds the leader lock, and has been promoted."""
    return has_new_leader(before, now) and membership.is_leading(now.leader_member)


def is_leader_left_down(cluster: Cluster) -> bool:
    """Returns whether a failover would leave the leader's server down. In maintenance mode only a clean stop is undone."""
    leader = cluster.leader_member
    if leader is None or not cluster.settings.pause:
        return False
    return leader.state != State.RUNNING or leader.xlog_location is None  # a server that hangs has no position


def split_standbys(before: Cluster, now: Cluster) -> tuple[list[str], list[str]]:
    """Returns the names of the standbys that stream from the current leader, and of those that should but do not yet.

    A member should stream if it streamed `before`, or was the leader then. Members that are not meant to stream now, such as
    a delayed standby, are in neither list.
    """
    streamed_before = {member.name for member in before.members if is_streaming(member)}
    exempt = {member.name for member in now.members if not expectations.of_member(now, member).is_to_stream}
    stays_down = now.settings.pause and is_leader_left_down(before)
    in_service_before = streamed_before if stays_down else {*streamed_before, before.leader_name}
    expected = sorted(name for name in in_service_before - exempt if name and name != now.leader_name)
    timeline = now.leader_member.timeline if now.leader_member else None
    streaming = {member.name for member in now.members if is_streaming(member) and member.timeline == timeline}
    return [name for name in expected if name in streaming], [name for name in expected if name not in streaming]


def describe_phases(before: Cluster, now: Cluster) -> tuple[str, ...]:
    """Returns a sentence for each phase that has been reached, in the order in which they happen.

    A member's key lags behind the leader lock. So a phase counts as reached once a later one is. The side effects
    that the members' events report come last, when the request has ended.
    """
    phases = _former_leader_phases(before, now)
    leader = now.leader_member
    if has_new_leader(before, now):
        phases.append(f"{now.leader_name} has acquired the leader lock.")
    if leader is not None and is_promoted(before, now):
        role = "primary" if leader.role == Role.PRIMARY else "standby leader"
        timeline = f", on timeline {leader.timeline}" if leader.timeline else ""
        phases.append(f"{leader.name} is the {role} now{timeline}.")
        streaming, _late = split_standbys(before, now)
        phases += [f"{name} streams from {leader.name}." for name in streaming]
    given_up = now.leader_name == before.leader_name and now.failover_request is None
    if given_up or waiting_for(before, now) is None:
        phases += _side_effects(before, now)
    return tuple(phases)


def _side_effects(before: Cluster, now: Cluster) -> list[str]:
    """Returns the sentences about side effects that the new events report, each once."""
    sentences = (sentence for event in now.events_since(before) for sentence in event_text.side_effects(event))
    return list(dict.fromkeys(sentences))


def _former_leader_phases(before: Cluster, now: Cluster) -> list[str]:
    """Returns how far the former leader has come. An agent releases the lock only after its primary has stopped."""
    name = before.leader_name
    if name is None:
        return []
    former = now.member(name)
    stopped = f"The primary on {name} has stopped."
    if now.leader_name == name:
        state = former.state if former is not None else None
        if state == State.STOPPING:
            return [f"The primary on {name} is stopping."]
        return [stopped] if state == State.STOPPED else []
    if former is None:  # its key has gone, so the lock may have expired, and nothing is known of its server
        return [f"{name} no longer holds the leader lock."]
    was_primary = before.leader_member is not None and before.leader_member.role == Role.PRIMARY
    released = f"{name} has released the leader lock."
    return [stopped, released] if was_primary else [released]


def waiting_for(before: Cluster, now: Cluster) -> str | None:
    """Returns what is awaited: a new leader, its promotion, or the standbys that do not stream yet. None means nothing."""
    if not has_new_leader(before, now):
        return "another leader"
    if not is_promoted(before, now):
        return f"the promotion of {now.leader_name}"
    _streaming, late = split_standbys(before, now)
    return ", ".join(late) or None
