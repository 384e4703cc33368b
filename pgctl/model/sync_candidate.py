"""Whether the leader makes the candidate of a switchover synchronous first. Pure.

Only a member that `/sync` names may take over. So the leader adds the candidate to its synchronous standbys for as long as
the request is open (`ha.sync.candidates`), and stops once `/sync` names it. Nothing is stored for that: when the request
goes, for whatever reason, the choice is the usual one again.
"""

from pgctl.model import health, sync
from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.member import Member


def named(cluster: Cluster, request: FailoverRequest | None) -> Member | None:
    """The standby to which the present leader of a synchronous cluster is to switch over."""
    if request is None or not request.switchover or request.restored_to or not cluster.synchronous:
        return None
    meant = request.leader == cluster.leader_name and request.candidate != request.leader
    return cluster.member(request.candidate or "") if meant else None


def obstacle(cluster: Cluster, member: Member) -> str | None:
    """Why that member cannot be made synchronous, to follow its name in a sentence."""
    source = member.tags.replicatefrom
    if member.tags.nosync:
        return "has the tag nosync"
    if source not in (None, member.name, cluster.leader_name) and health.is_streaming(cluster.member(source or "")):
        return f"streams from {source} by its tag replicatefrom"
    return f"has a name that {error}" if (error := sync.name_error(member.name)) else None


def pending(cluster: Cluster, request: FailoverRequest | None) -> bool:
    """Whether the candidate is not synchronous yet, and can be made so."""
    member = named(cluster, request)
    return member is not None and not cluster.sync.lists(member.name) and obstacle(cluster, member) is None
