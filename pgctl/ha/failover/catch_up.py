"""Fetches the last WAL from a member that may not be promoted, before this one is. Pure.

A member tagged nofailover can have commits that no candidate has. A candidate streams from it first. With asynchronous
replication that saves commits, and it may take `failover_catchup_timeout`. A candidate that could not be promoted without
that WAL continues for as long as it takes. `model.election` says which members are sources, and when a member that `/sync`
does not name has every commit.

Streaming from another standby promises nothing to a client, so it needs no lock, and several candidates may do it at once.
"""

from pgctl.ha.failover import awaited, candidates
from pgctl.ha.replication import own_data
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.types.view import View
from pgctl.ha.vacancy import Vacancy
from pgctl.model import election
from pgctl.model.election import Reason
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import WalEnd
from pgctl.model.server_config import Upstream

_LACKS_WAL = frozenset({Reason.NOT_SYNCHRONOUS, Reason.STALE, Reason.LAG, Reason.TIMELINE})
"""The blockers that the WAL of a source can end."""


def source(view: View) -> tuple[PeerStatus, Upstream] | None:
    """The member to stream from now, with its server; None if there is none, or the time is over."""
    held, own = candidates.election_for(view), own_data.wal_end(view)
    best = max(held.sources, key=_end, default=None)
    if best is None or own is None or _end(best) <= own or candidates.backoff(view) > 0:
        return None
    if election.blocker(held, candidates.own_status(view), {*_LACKS_WAL, Reason.NOT_IN_FAILSAFE}) is not None:
        return None
    others = [peer for peer in view.peers or () if peer.reachable]
    if any(peer.primary or (_end(peer) >= _end(best) and election.blocker(held, peer) is None) for peer in others):
        return None
    over = view.since(view.recall(Vacancy).fetching_since) >= view.settings.failover_catchup_timeout
    if over and candidates.own_blocker(view) is None and candidates.elected(view) and best not in awaited.awaited(view):
        return None
    member = view.stored.member(best.name)
    upstream = upstreams.upstream_of(view, member, slot=False) if member is not None else None
    return None if upstream is None else (best, upstream)


def able(view: View) -> tuple[str, ...]:
    """For a leader whose server is down: the members that could take over with the WAL of a source."""
    held = candidates.election_for(view)
    complete = election.eligible(held, held.sources, election.MAY_NOT_LEAD)
    return election.eligible(held, view.peers or (), _LACKS_WAL - {Reason.TIMELINE}) if complete else ()


def _end(peer: PeerStatus) -> WalEnd:
    return WalEnd(peer.timeline or 0, peer.lsn)
