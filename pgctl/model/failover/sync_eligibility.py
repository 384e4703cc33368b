"""Answers whether a member may be a synchronous standby. No other module reads the tag nosync for that. Pure.

This is about what a member is configured to be. Whether it streams, and confirms in time, is for the leader to see
(`ha.sync.candidates`).
"""

from collections.abc import Collection
from typing import Protocol

from pgctl.model.failover import cross_site
from pgctl.model.members.member import Member, State, Tags
from pgctl.model.stored import membership, sync
from pgctl.model.stored.cluster import Cluster


class Configured(Protocol):
    """This is a member as its key in the DCS, its answer or its own configuration describes it."""

    @property
    def name(self) -> str: ...

    @property
    def tags(self) -> Tags: ...


def may_be_synchronous(member: Configured) -> bool:
    """Returns whether the member's tags and name let it be synchronous, once it streams from the primary."""
    return _obstacle_in_tags_or_name(member) is None


def possible_standbys(cluster: Cluster, forgotten: Collection[str]) -> list[Member]:
    """Returns the members that have a key, and the standbys in `/sync` that have none and are neither drained nor forgotten.

    Any other member without a key is left out, because its tags and its site are unknown.
    """
    retired = {name.lower() for name in (*forgotten, *cluster.drains)}
    without_key = (member for member in membership.with_silent(cluster) if member.state == membership.SILENT)
    kept = (member for member in without_key if cluster.sync.is_standby(member.name) and member.name.lower() not in retired)
    return [*cluster.members, *kept]


def may_confirm(cluster: Cluster, member: Configured, primary: str | None = None) -> bool:
    """Returns whether the member's tags, name and also its site let it be synchronous for `primary`, or else the leader.

    The site of a switchover's candidate is not checked, so that the primary can move to any site.
    """
    return may_be_synchronous(member) and site_allows(cluster, member.name, primary)


def may_become_candidate(cluster: Cluster, member: Member) -> bool:
    """Returns whether a switchover that names no candidate may go to that standby, by its tags and its site."""
    return not member.tags.nofailover and (not cluster.synchronous or may_confirm(cluster, member))


def site_allows(cluster: Cluster, name: str, primary: str | None = None) -> bool:
    """Returns whether `synchronous_cross_site` lets that primary, or else the present one, choose the member."""
    primary = primary or cluster.leader_name
    primary_site = cluster.site_of(primary) if primary else cluster.status.current_site
    return cross_site.allows(cluster.settings.synchronous_cross_site, primary_site, cluster.site_of(name))


def indispensable_standby(cluster: Cluster) -> Member | None:
    """Returns the only standby that may be synchronous, if synchronous_mode_strict makes commits wait for it."""
    standbys = [member for member in cluster.members if member.name != cluster.leader_name and may_confirm(cluster, member)]
    is_strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    return standbys[0] if is_strict and len(standbys) == 1 else None


def leaves_commits_waiting(cluster: Cluster, primary: str, without: str = "") -> bool:
    """Returns whether strict mode would keep that primary from committing, as no other member runs that may confirm.

    `without` is left out. So is a member without a key, because a standby needs the DCS to follow a new primary.
    """
    is_strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    others = (member for member in cluster.members if member.name not in (primary, without))
    return is_strict and not any(other.state == State.RUNNING and may_confirm(cluster, other, primary) for other in others)


def why_sites_leave_no_standby(cluster: Cluster, primary: str) -> str | None:
    """Returns a text, to follow the primary's name, if `synchronous_cross_site` leaves it no standby in strict mode."""
    settings = cluster.settings
    running = (member for member in cluster.members if member.name != primary and member.state == State.RUNNING)
    possible_standbys = [member for member in running if may_be_synchronous(member)]
    is_strict = settings.synchronous and settings.synchronous_mode_strict
    if not is_strict or not possible_standbys:  # without any possible standby, the sites are not the cause
        return None
    if any(site_allows(cluster, member.name, primary) for member in possible_standbys):
        return None
    return (
        f"would have no synchronous standby in strict mode, because synchronous_cross_site is "
        f"{settings.synchronous_cross_site}, so its commits would wait"
    )


def obstacle(cluster: Cluster, member: Member) -> str | None:
    """Returns why the present leader cannot make this member synchronous, not even for a switchover, or None.

    The text follows the member's name.
    """
    if member.tags.nosync:  # the cluster can say more than the tag does, such as that the member is drained
        return cluster.why_tagged(member.name, "nosync")
    if member_obstacle := _obstacle_in_tags_or_name(member):
        return member_obstacle
    # A cascading standby cannot be synchronous. It streams from the leader instead if its upstream is drained or down.
    upstream = member.tags.replicatefrom or member.name
    prefers_other_standby = upstream not in (member.name, cluster.leader_name, *cluster.drains)
    cascades = prefers_other_standby and membership.is_streaming(cluster.member(upstream))
    return f"streams from {upstream} by its tag replicatefrom" if cascades else None


def name_error(member: Configured) -> str | None:
    """Returns what is wrong with the name of a member that is meant to be able to be synchronous, or None."""
    return None if member.tags.nosync else sync.name_error(member.name)


def _obstacle_in_tags_or_name(member: Configured) -> str | None:
    if member.tags.nosync:
        return "has the tag nosync"
    error = sync.name_error(member.name)
    return None if error is None else f"has a name that {error}"
