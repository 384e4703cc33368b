"""Decides whether the leader makes the candidate of a switchover synchronous first. Pure.

In synchronous mode only a member that the DCS key `/sync` names may take over. So the leader adds the candidate to its
synchronous standbys for as long as the request is open (`ha.sync.candidates`), and stops its server once `/sync` names the
candidate. Nothing is stored for that: when the request is removed, for whatever reason, the synchronous standbys are chosen
as usual again.
"""

from pgctl.model.event_history.events import BY_AGENT_EXIT
from pgctl.model.failover import cross_site, sync_eligibility
from pgctl.model.members.member import Member
from pgctl.model.stored import membership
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


def request_to_hand_over(cluster: Cluster, leader: str | None) -> FailoverRequest:
    """Returns the switchover for a command that must move the primary, no matter to which standby.

    Usually it names no candidate, and a synchronous standby takes over. But `synchronous_cross_site` may prefer the site of
    a standby with the tag nofailover. The leader then makes another one synchronous only if the request names it.
    """
    mode = cluster.settings.synchronous_cross_site
    if mode is None or leader is None or not cluster.synchronous:
        return FailoverRequest(leader)
    streaming = (member for member in cluster.members if member.name != leader and membership.is_streaming(member))
    allowed = (member for member in streaming if sync_eligibility.site_allows(cluster, member.name))
    standbys = sorted(
        (member for member in allowed if sync_eligibility.obstacle(cluster, member) is None),
        key=lambda member: (member.tags.nofailover, bool(member.hazard), -member.tags.failover_priority, member.name),
    )
    site_ranks = cross_site.sort_keys(mode, cluster.site_of(leader), [member.site for member in standbys])
    is_first_choice_ineligible = bool(standbys) and standbys[site_ranks.index(min(site_ranks))].tags.nofailover
    if not is_first_choice_ineligible or standbys[0].tags.nofailover:
        return FailoverRequest(leader)
    return FailoverRequest(leader, standbys[0].name)
