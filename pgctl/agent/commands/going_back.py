"""Checks a handover that returns the whole cluster to an earlier moment. Pure."""

from pgctl.model.cluster import Cluster
from pgctl.model.peer_status import PeerStatus


def objection(cluster: Cluster, me: str) -> str:
    """Why the lead cannot be handed over now, to any member; empty if it can. `cluster` is a fresh reading."""
    if cluster.leader_name != me:
        return f"only the leader hands over, and {cluster.leader_name or 'no member'} leads"
    if cluster.settings.pause:
        return "no member is promoted in maintenance mode"
    if cluster.settings.standby_cluster is not None:
        return "a standby cluster has the data of its remote primary"
    return ""


def unready(candidate: PeerStatus, to: str) -> str:
    """Why the candidate cannot take over yet, judged by its own status; empty if it can."""
    if not candidate.reachable:
        return f"{candidate.name} does not answer: {candidate.problem}"
    return "" if candidate.restored_to == to else f"{candidate.name} does not have the data of {to}"
