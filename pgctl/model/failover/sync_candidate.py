"""Decides whether the leader makes the candidate of a switchover synchronous first. Pure.

In synchronous mode only a member that the DCS key `/sync` names may take over. So the leader adds the candidate to its
synchronous standbys for as long as the request is open (`ha.sync.candidates`), and stops its server once `/sync` names the
candidate. Nothing is stored for that: when the request is removed, for whatever reason, the synchronous standbys are chosen
as usual again.
"""

from pgctl.model.event_history.events import BY_AGENT_EXIT
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import Member
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest


def requested_standby(cluster: Cluster, request: FailoverRequest | None) -> Member | None:
    """Returns the standby to which the present leader of a synchronous cluster is to switch over, if any."""
    if request is None or not request.switchover or request.restored_to or not cluster.synchronous:
        return None
    is_for_this_leader = request.leader == cluster.leader_name and request.candidate != request.leader
    return cluster.member(request.candidate or "") if is_for_this_leader else None


def is_pending(cluster: Cluster, request: FailoverRequest | None) -> bool:
    """Returns whether the candidate is not synchronous yet, and can be made so."""
    member = requested_standby(cluster, request)
    return member is not None and not cluster.sync.lists(member.name) and sync_eligibility.obstacle(cluster, member) is None


def is_awaited(cluster: Cluster, request: FailoverRequest | None) -> bool:
    """Returns whether the leader waits for a standby to become synchronous, before it refuses the request.

    Usually it waits for the request's candidate. But a leader's agent that shuts down requests a switchover itself
    (`BY_AGENT_EXIT`), and names no candidate. Its server stops in any case, so any standby will do.
    """
    if request is None or request.by != BY_AGENT_EXIT or not cluster.synchronous:
        return is_pending(cluster, request)
    unlisted = (member for member in cluster.members if not cluster.sync.lists(member.name))
    allowed = (member for member in unlisted if sync_eligibility.site_allows(cluster, member.name))
    return any(sync_eligibility.obstacle(cluster, member) is None for member in allowed)
