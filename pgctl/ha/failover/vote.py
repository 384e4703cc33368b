"""This module decides when a synchronous standby stops streaming, so that its vote counts. It does no I/O.

In quorum mode a candidate needs *votes*: reports of other synchronous standbys that they have no more WAL than it has. Such
a report holds only if the standby can confirm no further commit of the former primary, so the standby *detaches* from its
upstream first. `model.failover.failover_outcome` has the proof.

The standby gets an upstream again only from a reading of the DCS that has a leader, or from a leader that has the promises
of all members (`failsafe_service`). So it confirms nothing before it knows the result. A standby that cannot read the DCS
learns of the election from a member that can.
"""

from pgctl.ha.failover import candidates, failover_requests
from pgctl.ha.lease import failsafe
from pgctl.ha.types.effects import AskPeers
from pgctl.ha.types.view import View, was_read
from pgctl.model.failover import election, failover_outcome
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.cluster import Cluster


def must_detach(view: View) -> bool:
    """Returns whether this standby must stop streaming from the former primary.

    It must if an election is under way that another member may win by the WAL position here.
    """
    cluster = view.last_read
    peers = view.peers or ()
    if cluster is None or not _is_voter_free_to_detach(view, cluster) or any(peer.primary for peer in peers):
        return False
    if not was_read(view):
        return _needs_votes(cluster) and any(_has_seen_leader_vanish(peer) for peer in peers)
    # The standby keeps streaming if there is a leader, or while `primary_race_backoff` lets the former one return. And it
    # need not stop if the former leader says that its server is no primary, because that one commits nothing more
    # without the candidate's promise, which ends this election (`resumption`).
    if (
        cluster.leader is not None
        or candidates.race_backoff_left(view) > 0
        or failover_outcome.is_primary_retired(cluster, peers)
    ):
        return False
    # The position here also counts if this member may not be promoted, and a candidate is to fetch WAL from it.
    return _needs_votes(cluster) or election.is_wal_donor(candidates.election_for(view), candidates.own_status(view))


def needs_current_position(view: View) -> bool:
    """Returns whether a candidate may take this standby's position for a vote, although WAL can arrive between cycles.

    That `/sync` does not list this member proves nothing, because it may have changed since the last cycle.
    """
    is_attached = view.server.phase is Phase.STANDBY and not view.server.detached
    return view.settings.synchronous and is_attached and not view.another_leads


def is_cast_while_attached(view: View, *, has_current_lsn: bool) -> bool:
    """Returns whether this standby votes although it has an upstream: its position was just read, and covers all its WAL."""
    return needs_current_position(view) and has_current_lsn and view.server.receive_lsn is not None


def _has_seen_leader_vanish(peer: PeerStatus) -> bool:
    """Returns whether the peer's answer shows that an election is under way.

    A member reports its WAL position as `final` once it has seen that there is no leader. Patroni's position always counts
    as final, so it shows nothing.
    """
    return peer.final and not peer.patroni


def members_to_ask(view: View) -> AskPeers | None:
    """Returns the question to the members that may know of an election, if this voter cannot read the DCS.

    The leader may be gone, so its answer is not awaited.
    """
    last_cluster = view.memory.cluster
    if view.cluster is not None or last_cluster is None or view.server.detached:
        return None
    if not _needs_votes(last_cluster) or not _is_voter_free_to_detach(view, last_cluster):
        return None
    others = tuple(
        (member.name, member.api_url) for member in last_cluster.members if member.api_url and member.name != view.me
    )
    leader_names = frozenset(name for name, _api_url in others if last_cluster.sync.leads(name))
    return AskPeers(others, optional=leader_names)


def second_question(view: View) -> AskPeers | None:
    """Returns the question to the standbys that vote while attached, once the former primary has said that it has stopped.

    All members were asked at once, so such a standby may have confirmed a commit between its answer and the former
    primary's. Its next answer is later than both.
    """
    peers = view.peers or ()
    if not was_read(view) or view.cluster.leader is not None or not failover_outcome.is_primary_retired(view.cluster, peers):
        return None
    if not candidates.were_all_awaited(view) and not failover_requests.is_due_for_this_member(view):
        return None  # this cycle cannot win, so it needs no votes
    attached = {peer.name for peer in peers if peer.detached is False and view.cluster.sync.is_standby(peer.name)}
    voters = tuple((name, api_url) for name, api_url in candidates.electorate(view) if name in attached)
    return AskPeers(voters) if voters else None


def _is_voter_free_to_detach(view: View, cluster: Cluster) -> bool:
    """Returns whether this is a running synchronous standby, and is free to stop streaming.

    It is not free under a leader in failsafe mode, which needs its standbys, or in a pause, which leaves the server alone.
    """
    is_sync_standby = cluster.synchronous and cluster.sync.is_standby(view.me) and view.server.phase is Phase.STANDBY
    return is_sync_standby and not cluster.settings.pause and not failsafe.is_any_member_bound(view)


def _needs_votes(cluster: Cluster) -> bool:
    """Returns whether commits wait for a quorum, so that a candidate needs the votes of other standbys."""
    return cluster.sync.quorum > 0 or cluster.settings.synchronous_mode is SyncMode.QUORUM
