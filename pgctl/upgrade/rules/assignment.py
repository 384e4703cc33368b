"""The members' parts in a live upgrade, as `pgctl` announces them and the leader's agent writes them into the plan. Pure."""

from collections.abc import Collection
from typing import NamedTuple

from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import MemberName
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster


class Assignment(NamedTuple):
    """`new_primary` gets the new version, and is the leader afterwards; `copies` clone it before the handover."""

    new_primary: MemberName | None
    copies: tuple[str, ...] = ()


def assign(
    cluster: Cluster, leader: str, with_space: Collection[str] = (), among: Collection[str] | None = None
) -> Assignment:
    """Chooses the new primary, and the standbys that clone it. `with_space` have the disk space for a clone beside their
    data.

    Only a member of `among` may be the new primary; None allows all. It must be eligible afterwards. One without that space
    is preferred, because it needs none, and then one that no commit waits for. `new_primary` is None if no standby is
    eligible.
    """
    standbys = [member for member in cluster.members if member.name != leader and membership.is_streaming(member)]
    allowed = [member for member in standbys if among is None or member.name in among]
    eligible = [member for member in allowed if not member.tags.nofailover and not member.problems]
    if not eligible:
        return Assignment(None)
    new_primary = min(
        eligible, key=lambda member: (member.name in with_space, cluster.sync.lists(member.name), member.name)
    ).name
    return Assignment(new_primary, standbys_able_to_clone(cluster, (leader, new_primary), with_space))


def standbys_able_to_clone(cluster: Cluster, others: Collection[str], with_space: Collection[str]) -> tuple[str, ...]:
    """Returns the streaming standbys with the disk space for a clone, except `others`: the present and the next leader."""
    able = (member for member in cluster.members if member.name in with_space and member.name not in others)
    return tuple(member.name for member in able if membership.is_streaming(member))


def strict_mode_blocker(cluster: Cluster, copies: Collection[str] = (), primary: str | None = None) -> str | None:
    """Returns why the new version would accept no writes until a standby is cloned, which may take long; else None.

    In strict mode commits wait for a synchronous standby. `copies` are the members that have a clone before the handover.
    `primary` is the member that takes over, if any.
    """
    strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    cloned = (member for member in cluster.members if member.name in copies)
    if not strict or any(sync_eligibility.may_confirm(cluster, member, primary) for member in cloned):
        return None
    return "with synchronous_mode_strict writes would wait until a standby is cloned again"
