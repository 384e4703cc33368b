"""This module decides which member does what in a live upgrade. It is pure.

The command line uses it to announce the upgrade, and the leader's agent to write the plan.

One standby, the *new primary*, gets the new version first. Other standbys may clone it before the *handover*, which is the
switchover to the new version.
"""

from collections.abc import Collection
from typing import NamedTuple

from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import Member, MemberName
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster


class Assignment(NamedTuple):
    """This says what the standbys do in a live upgrade."""

    new_primary: MemberName | None
    """This standby gets the new version first, and is the leader afterwards. None if no standby is eligible."""
    copies: tuple[str, ...] = ()
    """These standbys clone the new primary before the handover."""


def assign(
    cluster: Cluster, leader: str, members_with_space: Collection[str] = (), candidates: Collection[str] | None = None
) -> Assignment:
    """Chooses the new primary, and the standbys that clone it.

    `members_with_space` have the disk space for a clone beside their data. The new primary must be one of the
    `candidates`, unless that is None, and must be eligible as a leader.
    """
    standbys = [member for member in cluster.members if member.name != leader and membership.is_streaming(member)]
    allowed = [member for member in standbys if candidates is None or member.name in candidates]
    eligible = [member for member in allowed if not member.tags.nofailover and not member.problems]
    if not eligible:
        return Assignment(None)

    def rank(member: Member) -> tuple[bool, bool, str]:
        """Prefers a member without space for a clone, as the new primary needs none; then one that is not synchronous."""
        return member.name in members_with_space, cluster.sync.lists(member.name), member.name

    new_primary = min(eligible, key=rank).name
    return Assignment(new_primary, standbys_able_to_clone(cluster, (leader, new_primary), members_with_space))


def standbys_able_to_clone(
    cluster: Cluster, leaders: Collection[str], members_with_space: Collection[str]
) -> tuple[str, ...]:
    """Returns the streaming standbys with the disk space for a clone. `leaders`, the present and the next, are left out."""
    candidates = (member for member in cluster.members if member.name in members_with_space and member.name not in leaders)
    return tuple(member.name for member in candidates if membership.is_streaming(member))


def strict_mode_blocker(cluster: Cluster, copies: Collection[str] = (), primary: str | None = None) -> str | None:
    """Returns why the new version would accept no writes until a standby is cloned, which may take long; else None.

    In strict mode commits wait for a synchronous standby. `copies` are the members that have a clone before the handover.
    `primary` is the member that takes over, if any.
    """
    is_strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    cloned_members = (member for member in cluster.members if member.name in copies)
    if not is_strict or any(sync_eligibility.may_confirm(cluster, member, primary) for member in cloned_members):
        return None
    return "with synchronous_mode_strict writes would wait until a standby is cloned again"
