"""Works with the sites of a cluster's members: their racks, rooms or availability zones. Pure.

A site is a name without a hierarchy. A member without one may be anywhere, so it never counts as being in another site.
"""

from collections.abc import Mapping

from pgctl.model.failover import election, sync_candidate
from pgctl.model.failover.election import Assume
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest


def differ(site: str | None, other: str | None) -> bool:
    """Returns whether two members with these sites are known to be in different ones."""
    return site is not None and other is not None and site != other


def by_host(cluster: Cluster) -> dict[str, str]:
    """Returns the site of each member and each witness that has one, by name.

    A witness runs no agent that could publish its site, so a setting has it.
    """
    of_members = {str(member.name): member.site for member in cluster.members if member.site}
    of_witnesses = {name: site for name, site in cluster.settings.witness_sites.items() if cluster.member(name) is None}
    return of_members | of_witnesses


def standbys_in(cluster: Cluster, site: str) -> tuple[Member, ...]:
    """Returns the members of that site, except the leader."""
    return tuple(member for member in cluster.members if member.site == site and member.name != cluster.leader_name)


def with_candidate(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> FailoverRequest:
    """Turns a switchover to a site into one to the best standby there. Any other request is returned as it is.

    From then on it is an ordinary switchover to a candidate, which is made synchronous first if it is not. If no standby
    of the site is eligible, one is named all the same, so that the refusal gives its reason. The request keeps its site
    only if there is no standby at all.
    """
    if request.site is None:
        return request
    standbys = {str(member.name): member for member in standbys_in(cluster, request.site)}
    answers = [statuses.get(name) or election.stored_status(member) for name, member in standbys.items()]
    ranked = election.ranked(election.from_answers(cluster, statuses, request), answers)

    def request_for(standby: PeerStatus) -> FailoverRequest:
        return request._replace(candidate=standby.name, site=None)

    def preference(standby: PeerStatus) -> tuple[bool, ...]:
        """Returns a sort key, in which each criterion decides only between standbys that are equal in those before.

        The standby is eligible now. It is eligible once it has caught up. It is eligible by its key in the DCS, once it is
        back and has caught up. It is synchronous already.
        """
        request_with_candidate = request_for(standby)
        switchover = election.from_answers(cluster, statuses, request_with_candidate)
        switchover = switchover._replace(made_synchronous=sync_candidate.is_pending(cluster, request_with_candidate))
        status_from_key = election.stored_status(standbys[standby.name])
        return (
            election.blocker(switchover, standby) is None,
            election.blocker(switchover, standby, Assume.CATCHES_UP) is None,
            election.blocker(switchover, status_from_key, Assume.RETURNS) is None,
            cluster.sync.is_standby(standby.name),
        )

    # Of standbys with equal preference `max` takes the first, which is the best in the election.
    return request_for(max(ranked, key=preference)) if ranked else request
