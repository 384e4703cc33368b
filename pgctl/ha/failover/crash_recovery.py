"""How long a leader waits for its own server before another may lead, and when it has crashed too often. Pure.

A crashed primary that comes back in place loses nothing, and others can only take over what they have received. So it is
started at once, and others get the lead when that has not helped:

* it failed to start MAX_STARTS times, or crashed CRASHES times within SPAN: another try would not help;
* it is not up within `primary_start_timeout` (0: do not even try);
* with synchronous replication nothing is lost by a failover, so there it has QUICK seconds at most;
* the same limit holds for a copy that is not consistent yet, as after the promotion of a standby cluster whose leader was
  just rewound;
* its data was replaced by an older copy, such as a snapshot of its host, and another member has more of its WAL.

In each case the leader goes on waiting if no other member can take over.

A promotion has the same time, but never less than QUICK seconds. It may have much to replay, and a server that is stopped
begins that again; so it is given up only for a member that could take writes at once.
"""

from pgctl.ha.replication import divergence, remote_primary
from pgctl.ha.types.jobs import HandOverUpgrade, Rebuild, Restart, Rewind, Stop, UpgradeData
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import View
from pgctl.model import lsn as lsns
from pgctl.model.lsn import Lsn
from pgctl.model.member import Role
from pgctl.model.server import UNKNOWN_END, Phase, WalEnd
from pgctl.model.settings import Settings
from pgctl.units import show_seconds

MAX_STARTS = 3
CRASHES, SPAN = 3, 300.0
QUICK = 10.0
DEFAULT = Settings().primary_start_timeout
"""For a promotion where `primary_start_timeout` is 0, which gives a crashed primary no time at all."""
OTHERS_FIRST = 10.0
"""Seconds that others have to take the lead that this member gave up, before it may take it again."""
AWAY = (Phase.DOWN, Phase.STARTING)


def update(view: View, memory: Memory) -> Memory:
    """The memory with the news of this look at the server: since when it is down, and when it crashed.

    Only for the leader. A server that a job has stopped did not crash. No time runs in a pause, or before the first
    promotion.
    """
    leading = view.lease.held or view.leads
    if not leading or view.settings.pause:
        return memory._replace(primary_up=False, server_down_since=None, crashes=(), giving_way=False)
    phase = view.server.phase
    unpromoted = phase is Phase.STANDBY and remote_primary.section(view) is None
    if phase not in AWAY and not unpromoted:
        up = phase is Phase.PRIMARY or (memory.primary_up and phase in (Phase.HUNG, Phase.STOPPING))
        return memory._replace(
            primary_up=up, server_down_since=None, giving_way=memory.giving_way and phase is not Phase.PRIMARY
        )
    deliberate = view.job is not None and isinstance(
        view.job.job, Stop | Restart | Rewind | Rebuild | UpgradeData | HandOverUpgrade
    )
    crashes = tuple(at for at in memory.crashes if view.now - at <= SPAN)
    if memory.primary_up and not deliberate and not unpromoted:
        crashes = (*crashes, view.now)
    away = memory.server_down_since if memory.server_down_since is not None else view.now
    return memory._replace(primary_up=False, server_down_since=away, crashes=crashes)


def allowance(view: View) -> float:
    """Seconds that the server has to come up."""
    limit = view.settings.primary_start_timeout
    if view.server.phase is Phase.STANDBY:
        return max(QUICK, limit or DEFAULT)
    control = view.server.control
    copied = view.server.standby_signal and control is not None and control.incomplete
    return min(limit, QUICK) if view.settings.synchronous or copied else limit


def overdue(view: View) -> bool:
    """Whether the server should be up by now."""
    since = view.memory.server_down_since
    return since is not None and view.now - since >= allowance(view)


def promotion_overdue(view: View) -> bool:
    """Whether this member leads, and its server should have been promoted by now, or cannot be."""
    leads_standby = view.server.phase is Phase.STANDBY and view.memory.server_down_since is not None
    return leads_standby and (overdue(view) or view.memory.start_failures >= MAX_STARTS)


def lets_others_lead(view: View) -> bool:
    """Whether this member has just given up the lead. Others see the tag nofailover meanwhile, and do not wait for it."""
    since = view.memory.gave_up_at
    return since is not None and view.now - since < OTHERS_FIRST


def why_give_way(view: View) -> str:
    """Why another member should lead, if one can; empty while waiting is better."""
    memory = view.memory
    if memory.start_failures >= MAX_STARTS:
        return f"it failed to start {memory.start_failures} times: {memory.last_failure}"
    if len(memory.crashes) >= CRASHES:
        return f"it crashed {len(memory.crashes)} times within {show_seconds(view.now - memory.crashes[0])}"
    if overdue(view):
        return f"it is not up within {show_seconds(allowance(view))}"
    return "it did not come up in time" if memory.giving_way else _why_too_old(view)


def older_copy(view: View) -> bool:
    """Whether this member was promoted last, and lacks WAL that it had then."""
    end = own_end(view)
    if end is None or not _promoted_last(view):
        return False
    newest = max(end.timeline, view.stored.history.timeline, _unrecorded_timeline(view))
    return end < WalEnd(newest, _written(view, end.timeline))


def unverified(view: View) -> bool:
    """Whether this member was promoted last, and its agent has not seen the server at work yet.

    The host may have been put back to a snapshot, or its disk may have lost the last writes. The position in the store does
    not show that for certain, as it is up to a loop_wait old. Only the other members know more.
    """
    at_work = view.memory.seen_primary or view.memory.streamed_at is not None
    return not at_work and _promoted_last(view) and remote_primary.section(view) is None


def needs_new_timeline(view: View) -> bool:
    """Whether another member has WAL that this one wrote and lost, or may have it and was not heard.

    On the same timeline that member would have other WAL at the same positions, and neither PostgreSQL nor pg_rewind looks
    for that.
    """
    heard = {view.me, *(peer.name for peer in view.peers or () if peer.position)}
    silent = any(member.name not in heard and member.role != Role.UNINITIALIZED for member in view.stored.members)
    crashed = view.server.control is not None and not view.server.control.cleanly_stopped
    return older_copy(view) or (unverified(view) and crashed and silent)


def _promoted_last(view: View) -> bool:
    cluster = view.stored
    lines = cluster.history.lines
    first = view.me if divergence.was_primary(view.server.control) else None  # before any promotion only one was a primary
    recorded = lines[-1].leader if lines else cluster.leader_name or cluster.sync.leader or first
    return view.me == recorded or bool(_unrecorded_timeline(view))


def _unrecorded_timeline(view: View) -> int:
    """The timeline that this member has claimed and opened, if `/history` does not show it yet; otherwise 0.

    A new primary takes writes before its agent writes `/history` and `/status`.
    """
    claim, end = view.stored.timeline_claim, own_end(view)
    if claim.member != view.me or claim.timeline <= view.stored.history.timeline:
        return 0
    seen = {end and end.timeline, *(member.timeline for member in view.stored.members)}
    return claim.timeline if claim.timeline in seen else 0


def _written(view: View, timeline: int) -> Lsn:
    """How far the last leader's WAL is known to have gone: by the store, and by what standbys have of this timeline."""
    peers = (view.peers or ()) if unverified(view) else ()
    standbys = (peer for peer in peers if not peer.primary and peer.identifier in ("", view.server.system_identifier))
    unrecorded = _unrecorded_timeline(view)
    stored = Lsn(0) if unrecorded else view.stored.status.optime  # until then it is the former leader's
    return max([stored, *(peer.position for peer in standbys if peer.timeline == (unrecorded or timeline))])


def own_end(view: View) -> WalEnd | None:
    """Where the WAL here ends, if the server is no primary, and that is known."""
    server = view.server
    if server.phase is Phase.STANDBY and server.timeline is not None and server.lsn is not None:
        return WalEnd(server.timeline, server.lsn)
    return None if server.phase is not Phase.DOWN or server.wal_end == UNKNOWN_END else server.wal_end


def _why_too_old(view: View) -> str:
    """The store or a standby knows of WAL from this member that is not here.

    The last record may be written in part: a member with no more WAL than this one is no better.
    """
    end = own_end(view)
    if view.server.phase is not Phase.DOWN or end is None or end.lsn >= (written := _written(view, end.timeline)):
        return ""
    if view.peers is not None and not any(peer.reachable and peer.lsn > end.lsn for peer in view.peers):
        return ""
    return f"its data is an older copy: the WAL ends at {lsns.show(end.lsn)}, and went to {lsns.show(written)} before"
