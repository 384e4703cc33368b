"""This module decides how long an election waits for a member whose server still recovers. It does no I/O.

After a power cut all hosts start together. The former leader has the last commits, and its server recovers longest.

Invariant: this member waits for each *peer* (another member) whose agent answers, whose server still recovers, and which
has more WAL. The wait lasts at most `primary_start_timeout`. A recovering member reports the end of its WAL (`wal_end`)
only while nothing prevents it from coming up and taking over. Apart from the cases below, a peer without that report is not
waited for.

There are three special cases:

* With synchronous replication the votes decide instead. But a former leader whose data are *stale*, as after a snapshot was
  restored, waits for each member that may have more WAL, without the leader lock and without a timeout.
* A former leader whose host has just started cannot know whether its data is complete. So it gives the synchronous
  standbys a TTL to answer, unless a peer answers that has all WAL up to the position in `/status`. If a peer reports only an
  outdated position, it releases the leader lock, because every member probes its server again when there is no leader.
* If the former leader's host is up but its agent is not, this member waits for it only if this agent has seen no leader yet.
  Then both hosts have just started, as after a power cut. If only the leader's agent has ended, the others have seen it as
  the leader, and take over. A member without an agent reports nothing and may never return, so it gets only one TTL.

A peer is `reachable` if its server runs and answers, and `unserved` if its host is up but no agent listens there. Its
position is `outdated` if it is only a lower bound. A *WAL donor* is a peer that may not be promoted, but from which a
candidate can stream missing WAL.
"""

import math
from dataclasses import replace
from datetime import UTC, datetime

from pgctl.ha.failover import candidates, crash_recovery, failover_requests, takeover
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import own_data
from pgctl.ha.types.jobs import Restart, StartPrimary, StartStandby
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover import data_assessment, election
from pgctl.model.members.member import Role, slot_name
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, Phase, WalEnd
from pgctl.model.stored import membership
from pgctl.model.wal import lsns


def reported_wal_end(view: View) -> WalEnd | None:
    """Returns where the WAL of the recovering server here ends, so that other members can wait for it.

    Returns None if they should not wait: the server has replayed it all, has failed to start, or would not be eligible.
    """
    server = view.server
    running = view.running
    is_busy_otherwise = running is not None and not isinstance(running.job, StartStandby | StartPrimary | Restart)
    fails_to_start = view.recall(Retries).start_failures >= crash_recovery.MAX_STARTS
    has_given_up = view.recall(Downtime).gave_up_at is not None
    is_ineligible = fails_to_start or has_given_up or failover_requests.is_handing_over(view) or server.restored_to
    if is_busy_otherwise or is_ineligible:
        return None
    if server.wal_end is not None or server.phase not in (Phase.DOWN, Phase.STARTING):
        return server.wal_end
    # Until pg_control has been read, the end is reported as not known yet. If it is unknown after that, none is reported.
    return UNKNOWN_END if server.control is None else None


def members(view: ReadView) -> tuple[PeerStatus, ...]:
    """Returns the members for which this one still waits, because they may have more WAL."""
    if view.peers is None:
        return ()
    asked_names = {peer.name.lower() for peer in view.peers} | {view.me.lower()}
    # A member without a key could not be asked. It counts as unreachable.
    known_names = dict.fromkeys((*view.cluster.sync.standbys, *membership.silent_members(view.cluster)))
    unasked_names = (name for name in known_names if name.lower() not in asked_names)
    unasked = (PeerStatus(name, reachable=False) for name in unasked_names)
    return tuple(peer for peer in (*view.peers, *unasked) if _must_wait_for(view, peer))


def _must_wait_for(view: ReadView, peer: PeerStatus) -> bool:
    """Returns whether the peer may have more WAL, still has time, and is worth the wait."""
    if not _may_have_more_wal(view, peer) or _time_left(view, peer) <= 0:
        return False
    if view.cluster.synchronous:  # a member may have the only copy of a commit, whatever keeps it from a promotion
        return not data_assessment.is_foreign(view.cluster, peer.identifier) and not peer.restored_to
    return election.worth_waiting_for(candidates.election_for(view), peer)


def _may_have_more_wal(view: ReadView, peer: PeerStatus) -> bool:
    """Returns whether the peer may have WAL that this member must not give up."""
    # This leader cannot yet tell whether its data is complete, and the peer may be further than it has reported.
    if peer.outdated and view.leads and own_data.may_have_lost_wal(view):
        return True
    # The data here is known to be stale: it lacks WAL that it wrote as the primary.
    if _was_found_stale(view):
        return _has_newer_data(view, peer)
    # With synchronous replication, only a former primary whose data is in doubt waits, and only for a standby that
    # has reported no position.
    if view.cluster.synchronous:
        return _may_be_stale_and_all_peers_lag(view) and _is_sync_standby_without_position(view, peer)
    # With asynchronous replication, a candidate waits for the recovering peers that the election finds ahead of it.
    return not view.leads and peer in candidates.standing(view).awaited


def _was_found_stale(view: ReadView) -> bool:
    """Returns whether this former primary lacks WAL that it wrote, or did until it fetched some. More may be missing."""
    has_fetched_wal = view.recall(Vacancy).fetching_since is not None
    return own_data.has_lost_own_wal(view) or (has_fetched_wal and own_data.may_have_lost_wal(view))


def _may_be_stale_and_all_peers_lag(view: ReadView) -> bool:
    """Returns whether the data here may be stale, and no peer has WAL up to the leader's position in `/status`."""
    last_known_lsn = max(view.cluster.status.optime, 1)  # at least 1, so that a peer without a position always lacks it
    return own_data.may_have_lost_wal(view) and all(peer.lacks(last_known_lsn) for peer in view.peers or ())


def _is_sync_standby_without_position(view: ReadView, peer: PeerStatus) -> bool:
    """Returns whether `/sync` names the peer, and the peer has data, but has not reported its WAL position.

    Any member may have the last copy of a commit if all standbys in `/sync` have lost their data, or if `/sync` has none
    and the data here is stale.
    """
    sync = view.cluster.sync
    without_data = {other.name for other in view.peers or () if other.role == Role.UNINITIALIZED}
    any_member_counts = without_data.issuperset(sync.standbys) if sync.standbys else _was_found_stale(view)
    may_have_commits = sync.is_standby(peer.name) or any_member_counts
    return view.cluster.synchronous and may_have_commits and not peer.position and peer.name not in without_data


def _time_left(view: ReadView, peer: PeerStatus) -> float:
    """Returns the seconds for which this member still waits for the peer. That is infinite if commits are known to be lost.

    A peer that does not report a recovery gets only one TTL, unless the data here is stale, or the mode is strict.
    """
    is_stale = _was_found_stale(view)
    if is_stale and view.cluster.synchronous:
        return math.inf
    limit = view.settings.primary_start_timeout
    reports_recovery = peer.wal_end is not None
    is_strict = view.cluster.synchronous and view.settings.synchronous_mode_strict
    if not (reports_recovery or is_stale or is_strict):
        limit = min(limit, view.settings.ttl)
    return limit - view.since(view.recall(Vacancy).awaiting_since)


def _has_newer_data(view: ReadView, peer: PeerStatus) -> bool:
    """Returns whether the peer has more WAL than the stale data here.

    The evidence is the peer's own report, the position of its slot in `/status`, or its name in `/sync`. A peer that runs
    and can take over does not count, because the election deals with it.
    """
    local_end = own_data.wal_end(view)
    if local_end is None:
        return False
    local_status = replace(own_data.status(view), wal_end=local_end)
    if peer.reachable and peer.position >= peer.end_on_disk.lsn:  # its server runs, and shows all of its WAL
        is_donor = view.cluster.synchronous and not election.worth_waiting_for(candidates.election_for(view), peer)
        is_ahead = peer.timeline == local_end.timeline and peer.position > local_end.lsn
        return is_donor and is_ahead and not takeover.substitute_has_wal_of(view, peer)
    if peer.wal_end not in (None, UNKNOWN_END):  # its server recovers, and its agent knows where the WAL ends
        return peer.wal_end.lsn > local_end.lsn
    # The peer has reported no position. It is starting if it has yet to read its WAL, or if only its host is up so far.
    is_starting = peer.wal_end is not None or peer.unserved
    slot_lsn = view.cluster.status.slots.get(slot_name(peer.name), 0)
    slot_is_ahead = is_starting and local_status.lacks(slot_lsn) > 0
    # Enough standbys that have no more WAL than is here prove that no commit is missing, as they do for any candidate.
    has_every_commit = view.cluster.synchronous and len(candidates.standing(view).voters) > view.cluster.sync.quorum
    return not has_every_commit and (slot_is_ahead or _is_sync_standby_without_position(view, peer))


def longest_wait(view: ReadView) -> float:
    """Returns the seconds after which this member no longer waits for any peer."""
    return max((_time_left(view, peer) for peer in members(view)), default=0)


def describe(view: ReadView) -> str:
    """Returns a message that says which members this one waits for, why, and until when."""
    peers = members(view)
    peer_positions = (_describe_position(peer) for peer in peers)
    local_end = own_data.wal_end(view)
    local_position = lsns.show(local_end.lsn) if local_end is not None else "an unknown position"
    positions = f"{', '.join(peer_positions)}; here it ends at {local_position}"
    if math.isinf(seconds := longest_wait(view)):
        return f"{positions}; the data here is stale, so no timeout applies"
    return f"{positions}; the wait ends at {datetime.fromtimestamp(view.wall + seconds, UTC):%H:%M:%S} UTC at the latest"


def _describe_position(peer: PeerStatus) -> str:
    if peer.outdated or not peer.position:
        return f"{peer.name} has not reported yet how much WAL it has"
    return f"{peer.name} has WAL up to {lsns.show(peer.end_on_disk.lsn)}"
