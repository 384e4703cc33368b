"""Which members may take the lead in a race, and which are ahead of this one. Pure; positions in bytes.

Law. A member that answers, has more WAL and may lead is never passed over, unless `/sync` says otherwise. That also holds
while its server recovers (`recovering`). With equal WAL, a member that has clearly less to replay goes first, as it takes
writes sooner. Two equal members may both try, and one of them creates the leader key. A silent member holds no other back:
with asynchronous replication maximum_lag_on_failover limits the loss.

With synchronous replication the law of `sync.planner` holds instead. The winner and its voters are `quorum` + 1 members of
`/sync`, and the winner is behind none of them; in priority mode the quorum is 0. Then the winner has every acknowledged
commit, so a member with still more WAL gets only a moment to go first. The leader that `/sync` names needs no votes. But its
data directory may have been replaced, so it lets a voter with more WAL go first for two TTLs: a new agent may not lead in
the first one. A position counts as a vote only if it was read after the leader was gone.
"""

from datetime import UTC, datetime

from pgctl.ha.failover import crash_recovery, failsafe, foreign_timeline
from pgctl.ha.failover import request as failover_requests
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from pgctl.model.lsn import Lsn, lag
from pgctl.model.member import Member, slot_name
from pgctl.model.orders import replay
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase
from pgctl.model.settings import SyncMode
from pgctl.model.values import json_values
from pgctl.units import show_seconds

FITTER_GRACE = 3.0
"""Seconds that a member with more WAL has to take the lead, if this one is as good by `/sync`."""
HEARING_GRACE = 1.0
"""Seconds that a reachable member has to notice that the leader is gone. After them its last known position counts."""
BACKOFF_FIRST_LOOK = 0.6
"""Seconds after which a second look has been had."""
BACKOFF_SILENCE = 1.5
"""Seconds without any WAL after which the old primary counts as silent."""


def electorate(view: View) -> tuple[tuple[str, str], ...]:
    """(name, api_url) of the members to ask: those of the last view with a leader, of this one, and in `/failsafe`, except
    this member.
    """
    known = {member.name: member for member in view.memory.known_members}
    known.update({member.name: member for member in view.stored.members})
    heard = dict(failsafe.named_members(view))
    heard |= {name: member.api_url for name, member in known.items() if member.api_url}
    passed = {name for name, member in known.items() if not _matters(view, member)}
    if failsafe.left_out(view, view.me):
        passed -= set(failsafe.named_members(view))
    return tuple((name, url) for name, url in sorted(heard.items()) if name != view.me and name not in passed)


def voting(view: View) -> bool:
    """Whether `/sync` decides who may be promoted."""
    return view.stored.sync.active and view.settings.synchronous


def _matters(view: View, member: Member) -> bool:
    """Whether to ask this member. A race with voters asks only them, unless the data here may be an older copy."""
    request = view.stored.failover_request
    named = request is not None and request.candidate == member.name
    if named and request is not None and request.restored_to:
        return True
    if not voting(view):
        return not member.tags.nofailover
    replaced = bool(view.server.to_recover) or crash_recovery.older_copy(view) or crash_recovery.unverified(view)
    fit = not member.tags.nofailover and (view.stored.leader is not None or named or replaced)
    return view.stored.sync.lists(member.name) or fit


def votes(view: View) -> int:
    """The number of other members in `/sync` that have no more WAL than this one; one less if this one is not listed."""
    sync = view.stored.sync
    mine = 0 if sync.lists(view.me) else -1
    heard = [
        peer
        for peer in view.peers or ()
        if peer.reachable and peer.up_to_date and not peer.primary and peer.lsn
        if not failover_requests.has_other_data(view, peer) and not confirmed_and_gone(view, peer.name, peer.lsn)
    ]
    return mine + sum(1 for peer in heard if sync.lists(peer.name) and _place(peer) <= _own_place(view, peer))


def confirmed_and_gone(view: View, name: str, position: Lsn | int) -> int:
    """Bytes of WAL that this synchronous standby had confirmed to the last leader, and no longer has: its data is an older
    copy.
    """
    if not voting(view) or not view.stored.sync.is_standby(name):
        return 0
    return max(0, view.stored.status.slots.get(slot_name(name), 0) - position)


def elected(view: View) -> bool:
    """Whether this member has enough votes. The leader that `/sync` names has every commit, and needs none."""
    sync = view.stored.sync
    return votes(view) >= sync.quorum or sync.leads(view.me)


def entitled(view: View) -> bool:
    """Whether `/sync` allows this member to be promoted. Without synchronous replication it always does."""
    if not voting(view):
        return True
    return elected(view) and (view.stored.sync.lists(view.me) or view.settings.synchronous_mode is SyncMode.QUORUM)


def _place(peer: PeerStatus) -> tuple[int, int]:
    return peer.timeline or 0, peer.lsn


def _own_place(view: View, peer: PeerStatus) -> tuple[int, int]:
    """A later timeline is ahead of any position on an earlier one; an unknown timeline counts as equal."""
    timeline = view.server.timeline if peer.timeline is not None else 0
    return (peer.timeline or 0) if timeline is None else timeline, view.server.lsn or 0


def unaware_members(view: View) -> tuple[str, ...]:
    """Members that answered, but have not looked since the leader vanished; none after the grace."""
    if view.since(view.memory.leaderless_since) > HEARING_GRACE:
        return ()
    return tuple(peer.name for peer in view.peers or () if peer.reachable and not peer.up_to_date)


def fitter_members(view: View) -> tuple[str, ...]:
    """Members that answer and should lead instead: those with more WAL, or with as much and less to replay or a higher
    priority.
    """
    if voting(view):
        grace = 2 * view.settings.ttl if view.stored.sync.leads(view.me) else FITTER_GRACE
        if crash_recovery.older_copy(view):
            grace = max(grace, view.settings.primary_start_timeout)
        if view.since(view.memory.leaderless_since) > grace:
            return ()
    return tuple(peer.name for peer in view.peers or () if _fitter(view, peer))


def may_lead(view: View, peer: PeerStatus) -> bool:
    """Whether nothing known here forbids that member to take the lead."""
    return not (peer.tags.nofailover or peer.watchdog_failed or peer.primary or _kept_out(view, peer))


def _fitter(view: View, peer: PeerStatus) -> bool:
    if not peer.reachable or not may_lead(view, peer):
        return False
    mine = view.server.lsn or 0
    if voting(view):
        if not view.stored.sync.lists(peer.name):
            return False
        if _place(peer)[0] != _own_place(view, peer)[0]:
            return _place(peer) > _own_place(view, peer)
    if peer.lsn != mine:
        return peer.lsn > mine
    theirs, ours = replay.steps(peer.lsn, peer.replayed), replay.steps(view.server.lsn, view.server.replay_lsn)
    if theirs != ours:
        return theirs < ours
    former = peer.name == view.memory.former_leader
    return not former and peer.tags.failover_priority > view.host.tags.failover_priority


def _kept_out(view: View, peer: PeerStatus) -> bool:
    """Whether something known here forbids that member to take the lead. Waiting for it would never end."""
    outrun = peer.timeline is not None and peer.timeline < view.stored.history.timeline
    if failsafe.left_out(view, peer.name) or failover_requests.has_other_data(view, peer) or _cut_off(view, peer):
        return True
    return outrun and remote_primary.section(view) is None


def _cut_off(view: View, peer: PeerStatus) -> bool:
    """Whether that member has not read the store for a TTL, by its own clock. The lead is taken through the store."""
    seen = json_values.integer(peer.body.get("dcs_last_seen"))
    if not seen or not peer.date:
        return False
    try:
        answered = datetime.strptime(peer.date, "%a, %d %b %Y %H:%M:%S GMT").replace(tzinfo=UTC)
    except ValueError:
        return False
    return answered.timestamp() - seen > view.settings.ttl


def why_barred(view: View) -> str:
    """Why this member may not take the lead in a race without a request; empty if it may."""
    cluster, server = view.cluster, view.server
    if cluster is None:
        return "the store cannot be read"
    if server.phase is not Phase.STANDBY:
        return f"the server is {server.phase}, not a standby that accepts connections"
    if foreign := foreign_timeline.why(view):
        return foreign
    if view.host.tags.nofailover:
        return "tagged nofailover"
    if crash_recovery.lets_others_lead(view):
        return "it gave up the lead a moment ago, for its server did not come up: the others go first"
    if view.host.watchdog_fault:
        return f"the watchdog that it requires cannot be used: {view.host.watchdog_fault}"
    if failsafe.excluded(view):
        return "not in the failsafe topology: a leader without the store would not ask this member"
    if server.lsn is None:
        return "the server's WAL position is not known"
    priority = voting(view) and view.settings.synchronous_mode is SyncMode.ON
    if priority and not cluster.sync.lists(view.me):
        return f"not synchronous: only {' and '.join((cluster.sync.leader or '', *cluster.sync.standbys))} had every commit"
    if gone := confirmed_and_gone(view, view.me, server.lsn):
        return f"{gone} bytes that it had confirmed are missing: its data is an older copy, or is still being replayed"
    request = cluster.failover_request
    standby_cluster = remote_primary.section(view) is not None
    planned = request is not None and request.switchover and failover_requests.wait_for(view) == 0 and not standby_cluster
    behind = lag(cluster.status.optime, server.lsn)
    if planned and behind and view.since(view.memory.leaderless_since) < 2 * failover_requests.GRACE:
        return f"{behind} bytes of the log that the leader wrote before it stepped down are missing"
    complete = cluster.sync.leads(view.me) or (cluster.sync.quorum == 0 and cluster.sync.is_standby(view.me))
    claimed = voting(view) and complete  # whatever it lacks was never acknowledged
    if behind > view.settings.maximum_lag_on_failover and not claimed:
        return f"{behind} bytes behind the last leader's position, more than maximum_lag_on_failover"
    unsure = view.settings.check_timeline and server.timeline is None and not standby_cluster
    if older_timeline(view) or unsure:
        return f"on timeline {server.timeline}, and the cluster is on {cluster.history.timeline}"
    wait = backoff(view)
    if wait > 0:
        return f"the old primary still sends: it has {show_seconds(wait)} of primary_race_backoff left to come back"
    return ""


def older_timeline(view: View) -> bool:
    """Whether the cluster has moved to a later timeline than this server's.

    If it were promoted, it would open a second timeline of the same number, which cannot be told apart. In a standby cluster
    no member is promoted, and the remote primary decides on timelines.
    """
    timeline = view.server.timeline
    if remote_primary.section(view) is not None:
        return False
    return timeline is not None and timeline < view.stored.history.timeline


def backoff(view: View) -> float:
    """Seconds that the old primary, which still sends WAL, has left to take its lease again (`primary_race_backoff`); 0:
    none.

    Only arriving WAL counts, as the connection to a lost host stays open. So a dead primary costs only two looks. A request
    never waits.
    """
    since, grew = view.memory.leaderless_since, view.memory.wal_grew_at
    patience = view.settings.primary_race_backoff
    streams = view.server.replication_state == "streaming"
    ordered = view.stored.failover_request is not None
    if patience <= 0 or since is None or not streams or ordered or remote_primary.section(view) is not None:
        return 0.0
    waited = view.now - since
    arrives = grew is not None and grew > since and view.now - grew < BACKOFF_SILENCE
    return max(0.0, patience - waited) if arrives or waited < BACKOFF_FIRST_LOOK else 0.0
