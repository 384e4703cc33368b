"""A member whose server still recovers: what it reports to the others, and how long they wait for it. Pure.

After a power cut all hosts start together. The former leader has the last commits, and its server recovers longest.

Invariant. Of the members that answer, one whose server recovers, and that has more WAL than this one, is waited for, as long
as a crashed primary has to come up: `primary_start_timeout`. A member reports how far its WAL goes only while nothing
prevents it from coming up and taking over; one that does not report it holds up no other.

Where `/sync` says who may be promoted there is no wait, for such a member has every commit that was acknowledged
(`sync.planner`). If its data has become stale since, it waits for each member that has more by any sign, and does not hold
the lease meanwhile. A last leader whose host has just started cannot know whether its data is complete. So it waits for the
synchronous standbys, unless a member answers that had all WAL of which the DCS knows. Nor does it keep the leader lock on
the word of a member that cannot tell its current position: without a leader, every member probes its server again.
It waits for a synchronous standby that may not be promoted as well, until it has fetched the WAL that it lost.

The last leader is also waited for while its host is up and its agent is not, if this agent has seen no leader yet either:
both have just started, as after a power cut. If only an agent has ended, the others have seen it as the leader, and take
over. That member reports nothing and may never return, so it has only a ttl.
"""

from dataclasses import replace
from datetime import UTC, datetime

from pgctl.ha.failover import candidates, crash_recovery, failover_requests
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.replication import own_data
from pgctl.ha.retries import Retries
from pgctl.ha.types.jobs import Restart, StartPrimary, StartStandby
from pgctl.ha.types.view import ReadView, View
from pgctl.ha.vacancy import Vacancy
from pgctl.model.failover import election
from pgctl.model.members.member import Role, slot_name
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, Phase, WalEnd
from pgctl.model.wal import lsns


def reported_wal_end(view: View) -> WalEnd | None:
    """How far the server here will get by its own WAL; None if it runs, failed to start, or would be ineligible."""
    server, job = view.server, view.job
    busy = job is not None and not job.ended and not isinstance(job.job, StartStandby | StartPrimary | Restart)
    failed = view.recall(Retries).start_failures >= crash_recovery.MAX_STARTS or view.recall(Downtime).gave_up_at is not None
    ineligible = failed or failover_requests.handing_over(view) or server.restored_to
    if server.phase not in (Phase.DOWN, Phase.STARTING) or busy or ineligible:
        return None
    return server.wal_end or (UNKNOWN_END if server.control is None else None)


def members(view: ReadView) -> tuple[PeerStatus, ...]:
    """The members to wait for."""
    if view.peers is None:
        return ()
    asked = {peer.name.lower() for peer in view.peers} | {view.me.lower()}
    without_key = (PeerStatus(name, False) for name in view.cluster.sync.standbys if name.lower() not in asked)
    return tuple(
        peer
        for peer in (*view.peers, *without_key)
        if _may_have_more_wal(view, peer) and _time_left(view, peer) > 0
        if election.worth_waiting_for(candidates.election_for(view), peer) or _is_wal_donor(view, peer)
    )


def _is_wal_donor(view: ReadView, peer: PeerStatus) -> bool:
    """Whether that is a synchronous standby of this member that cannot take over, but has sound WAL for `catch_up`."""
    sync = view.cluster.sync
    own_standby = view.cluster.synchronous and sync.leads(view.me) and sync.is_standby(peer.name)
    fetches = own_standby and bool(view.settings.failover_catchup_timeout)
    return fetches and election.is_wal_donor(candidates.election_for(view), peer)


def _may_have_more_wal(view: ReadView, peer: PeerStatus) -> bool:
    """Whether that member may have WAL that this one must not give up."""
    if peer.outdated and view.leads and own_data.may_have_lost_wal(view):
        return True
    if own_data.lost_own_wal(view):
        return _has_newer_data(view, peer)
    if view.cluster.synchronous:
        return _no_current_member_answers(view) and _is_sync_standby_without_position(view, peer)
    return not view.leads and peer in candidates.standing(view).awaited


def _no_current_member_answers(view: ReadView) -> bool:
    """Whether the data here may be stale, and no member answers that was up to date at the last write of `/status`."""
    known = max(view.cluster.status.optime, 1)
    return own_data.may_have_lost_wal(view) and all(peer.lacks(known) for peer in view.peers or ())


def _is_sync_standby_without_position(view: ReadView, peer: PeerStatus) -> bool:
    """Whether `/sync` names that member, and it has data, but has not reported how much.

    If all standbys in `/sync` have lost their data, any member may have the last copy of a commit.
    """
    sync = view.cluster.sync
    empty = {each.name for each in view.peers or () if each.role == Role.UNINITIALIZED}
    listed = sync.is_standby(peer.name) or (bool(sync.standbys) and empty.issuperset(sync.standbys))
    return view.cluster.synchronous and listed and not peer.position and peer.name not in empty


def _time_left(view: ReadView, peer: PeerStatus) -> float:
    """Seconds for which this member still waits for that one.

    One that does not report a recovery has a ttl, unless it may have synchronous commits that are lost here, or the data
    here is stale.
    """
    limit = view.settings.primary_start_timeout
    if peer.wal_end is None and not (view.cluster.synchronous or own_data.lost_own_wal(view)):
        limit = min(limit, view.settings.ttl)
    return limit - view.since(view.recall(Vacancy).awaiting_since)


def _has_newer_data(view: ReadView, peer: PeerStatus) -> bool:
    """Whether that member has more WAL than the stale data here: as it says, as `/status` does, or as `/sync` does, which
    names it. One that runs and can take over is left to the election.
    """
    end = own_data.wal_end(view)
    if end is None:
        return False
    own = replace(own_data.status(view), wal_end=end)
    if peer.reachable:
        return peer.timeline == end.timeline and peer.position > end.lsn and _is_wal_donor(view, peer)
    if peer.wal_end not in (None, UNKNOWN_END):
        return peer.wal_end.lsn > end.lsn
    starts = peer.wal_end is not None or peer.unserved
    confirmed = starts and own.lacks(view.cluster.status.slots.get(slot_name(peer.name), 0)) > 0
    return confirmed or _is_sync_standby_without_position(view, peer)


def describe(view: ReadView) -> str:
    """Which members this one waits for, why, and until when."""
    peers = members(view)
    until = datetime.fromtimestamp(view.wall + max((_time_left(view, peer) for peer in peers), default=0), UTC)
    ends = (
        f"{peer.name} has not reported yet how much WAL it has"
        if peer.outdated or not peer.position
        else f"{peer.name} has WAL up to {lsns.show(peer.position)}"
        for peer in peers
    )
    end = own_data.wal_end(view)
    own = lsns.show(end.lsn) if end is not None else "an unknown position"
    return f"{', '.join(ends)}; here it ends at {own}; the wait ends at {until:%H:%M:%S} UTC at the latest"
