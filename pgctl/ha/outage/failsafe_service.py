"""This module keeps a leader in failsafe mode only for as long as its clients can commit. It does no I/O.

Such a leader cannot replace a synchronous standby, because it cannot write `/sync`. And its promises keep the others from
replacing it. So if clients cannot commit, these remedies are tried, the cheapest first:

1. A standby that has no upstream, as after a boot, follows the leader that asks for its promise.
2. The leader lets its lease end if a member that reaches the DCS may be elected. It just stops asking for promises, which
   is always safe. If no member is elected after all, the leader may resume (`resumption`).
3. Otherwise it names a *successor* that reaches the DCS and streams. That member requests a switchover to itself
   (`failsafe_handover`), which loses nothing although `/sync` does not list it.
"""

from typing import NamedTuple

from pgctl.ha.failover import crash_recovery, serving
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import View
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored import sync
from pgctl.model.stored.failsafe import HandoverReport
from pgctl.primitives.units import Instant

RETRY_AFTER = 600.0
"""A leader that has let its lease end in vain does not do so again for this many seconds."""

# --- the standbys -----------------------------------------------------------------------------------------------------


def missing_upstream(view: View) -> Upstream | None:
    """Returns the server that this standby should follow, if it has no upstream under a leader in failsafe mode.

    The standby may have detached in order to vote (`vote`). That election is over only if all members have promised.
    """
    promise = view.promise
    server = view.server
    if promise is None or promise.ping is None or view.now >= promise.until or view.leads or view.another_leads:
        return None
    is_left_alone = view.host.tags.nostream or view.settings.pause or server.restored_to or view.running is not None
    if server.phase is not Phase.STANDBY or not server.detached or is_left_alone:
        return None
    ping = promise.ping
    if (view.settings.synchronous_mode is SyncMode.QUORUM or _votes_needed(view)) and not ping.has_all_promises:
        return None
    record = view.leader_record
    name = ping.name
    conn_url = ping.conn_url
    if record is not None and record.leader == ping.name and record.replication.upstream_url:
        name = record.replication.upstream
        conn_url = record.replication.upstream_url
    return upstreams.member_as_upstream(view, Member.from_addresses("", name, "", conn_url))


def _votes_needed(view: View) -> int:
    """Returns how many other standbys must vote for a candidate, by the last known `/sync`."""
    known = view.last_read or view.leader_record
    return 0 if known is None else known.sync.quorum


# --- the leader -------------------------------------------------------------------------------------------------------


class Confirmations(NamedTuple):
    """A leader without the DCS remembers how far its standbys have confirmed its WAL."""

    flushed: int = 0
    confirmed: int | None = None
    stalled_since: Instant | None = None


class AbandonedLease(NamedTuple):
    """The leader remembers when it has last let its lease run out, why, and whether it has resumed since."""

    at: Instant | None = None
    reason: str = ""
    was_in_vain: bool = False


def observe(view: View) -> Confirmations:
    """Returns the memory for this cycle. Commits stall if standbys are missing, or confirm nothing of what they lack."""
    server = view.server
    last = view.recall(Confirmations)
    if view.cluster is not None or view.lease.seconds_left(view.now) <= 0:
        return Confirmations()
    if server.phase is not Phase.PRIMARY or not server.queried:
        return Confirmations(last.flushed)
    confirmed = _confirmed_position(server)
    is_stalled = confirmed is None or (confirmed == last.confirmed and confirmed < last.flushed)
    return Confirmations(server.lsn or 0, confirmed, view.began(last.stalled_since) if is_stalled else None)


def _confirmed_position(server: ServerState) -> int | None:
    """Returns up to where commits are acknowledged, or None if too few standbys are connected."""
    needed = sync.standbys_needed(server.sync_names)
    if not needed or not (server.commits_wait or sync.waits_for_standby(server.synchronous_commit)):
        return server.lsn or 0
    positions = sorted(sender.flush_lsn or 0 for sender in server.senders if sender.sync_state in ("sync", "quorum"))
    return positions[-needed] if len(positions) >= needed else None


def commits_stalled_for(view: View) -> float:
    """Returns the seconds for which no commit could be acknowledged on this leader without the DCS."""
    return view.since(view.recall(Confirmations).stalled_since)


def failure(view: View) -> str | None:
    """Returns why clients cannot commit on this leader in failsafe mode, once waiting is no longer the quickest remedy."""
    settings = view.settings
    if not view.lease.rests_on_promises(view.now) or view.cluster is not None or view.recall(HandoverReport).is_under_way:
        return None
    last = view.recall(AbandonedLease)
    is_abandoning = last.at is not None and view.since(last.at) < settings.ttl and not last.was_in_vain
    is_stopping = view.busy or view.server.phase is not Phase.PRIMARY
    if is_abandoning and is_stopping:  # the stop hides the failure, and is no cure
        return last.reason
    if commits_stalled_for(view) > settings.ttl:
        return "commits wait for a synchronous standby"
    if serving.has_timed_out(view):
        return f"the server does not serve: {serving.failure(view)}"
    fails_to_start = view.recall(Retries).start_failures >= crash_recovery.MAX_STARTS
    is_overdue = view.since(view.recall(Downtime).since) > max(settings.primary_start_timeout, settings.ttl)
    return (
        "the server does not come up" if view.server.phase is not Phase.PRIMARY and (fails_to_start or is_overdue) else None
    )


def electable_member(view: View) -> str | None:
    """Returns a member that could be elected in place of this failing leader."""
    last = view.recall(AbandonedLease)
    if last.was_in_vain and last.at is not None and view.since(last.at) < RETRY_AFTER:
        return None
    electable = (peer.name for peer in _possible_leaders(view) if _would_be_elected(view, peer))
    return next(electable, None)


def successor(view: View) -> str:
    """Returns the member that should request a switchover from this leader, whose commits wait, or "" if there is none."""
    streaming = [sender for sender in view.server.senders if sender.state == "streaming"]
    able = (
        peer
        for peer in _possible_leaders(view)
        if peer.knows_failsafe_handover and any(sender.confirms_as(peer.name) for sender in streaming)
    )
    best = max(able, key=lambda peer: peer.position, default=None)
    return best.name if best is not None and commits_stalled_for(view) else ""


def _possible_leaders(view: View) -> list[PeerStatus]:
    """Returns the standbys that could serve in place of this leader, if it has failed.

    This member cannot follow the next leader without the DCS, so in strict mode a third one must confirm its commits.
    """
    if failure(view) is None:
        return []
    settings = view.settings
    with_dcs = [peer for peer in view.peers or () if peer.reachable and peer.can_use_dcs(settings.ttl)]
    is_strict = settings.synchronous and settings.synchronous_mode_strict
    return [
        peer
        for peer in with_dcs
        if not (peer.tags.nofailover or peer.watchdog_failed or peer.replay_hangs)
        and (not is_strict or any(other is not peer and sync_eligibility.may_be_synchronous(other) for other in with_dcs))
    ]


def _would_be_elected(view: View, peer: PeerStatus) -> bool:
    if not view.settings.synchronous:
        # An election compares with the position in the DCS, which is as old as the outage, so this is stricter.
        return peer.lacks(view.recall(Confirmations).flushed) <= view.settings.maximum_lag_on_failover
    known = view.last_read or view.leader_record
    listed = [each for each in view.peers or () if each.reachable and known is not None and known.sync.is_standby(each.name)]
    return peer in listed and len(listed) > _votes_needed(view)
