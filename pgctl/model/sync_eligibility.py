"""Answers whether a member may be a synchronous standby. No other module reads the tag nosync for that. Pure.

This is about what a member is configured to be. Whether it streams, and confirms in time, is for the leader to see
(`ha.sync.candidates`).
"""

from typing import Protocol

from pgctl.model import membership, sync
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member, Tags


class Configured(Protocol):
    """This is a member as its key in the DCS, its answer or its own configuration describes it."""

    @property
    def name(self) -> str: ...

    @property
    def tags(self) -> Tags: ...


def may_be_synchronous(member: Configured) -> bool:
    """Returns whether the member's tags and name let it be synchronous, once it streams from the primary."""
    return _own_obstacle(member) is None


def obstacle(cluster: Cluster, member: Member) -> str | None:
    """Returns why the present leader cannot make this member synchronous, or None. The text follows the member's name."""
    if member.tags.nosync:
        return cluster.why_tagged(member.name, "nosync")
    if own := _own_obstacle(member):
        return own
    upstream = member.tags.replicatefrom or member.name
    cascades = upstream not in (member.name, cluster.leader_name, *cluster.drains) and membership.is_streaming(
        cluster.member(upstream)
    )
    return f"streams from {upstream} by its tag replicatefrom" if cascades else None


def name_error(member: Configured) -> str | None:
    """Returns what is wrong with the name of a member that is meant to be able to be synchronous, or None."""
    return None if member.tags.nosync else sync.name_error(member.name)


def _own_obstacle(member: Configured) -> str | None:
    if member.tags.nosync:
        return "has the tag nosync"
    error = sync.name_error(member.name)
    return None if error is None else f"has a name that {error}"
