"""This module lets a candidate fetch the last WAL from a member that may not be promoted. It does no I/O.

A member tagged nofailover can have commits that no candidate has. A candidate streams from it first. With asynchronous
replication that saves commits, and it may take `failover_catchup_timeout`. A candidate that could not be promoted without
that WAL continues for as long as it takes. `model.failover.failover_outcome` says which member is the source.

The winner also fetches what any other standby has beyond its own WAL, or that standby would have to be rewound while the new
primary commits alone. With synchronous replication no client relies on that WAL, so it gets only a moment.

A member that cannot reach the DCS is a source too. Once its key has expired, only its answer has its server's address. If
that has none, as with Patroni, an asynchronous candidate waits for the key, within the same time limit.

Streaming from another standby promises nothing to a client, so it needs no lock, and several candidates may do it at once.
"""

from pgctl.ha.failover import candidates, succession, takeover
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import ReadView
from pgctl.model.failover import data_assessment, election
from pgctl.model.failover.election import Assume
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase

MOMENT = 1.0


def wal_source(view: ReadView) -> tuple[PeerStatus, Upstream | None] | None:
    """Returns the member to fetch WAL from now, and its server if that is known yet.

    Returns None if there is no such member, or the time is over.
    """
    standing = candidates.standing(view)
    donor = standing.source or _standby_ahead_of_winner(view)
    if donor is None or view.server.phase is not Phase.STANDBY or candidates.race_backoff_left(view) > 0:
        return None
    # A member that can take over goes first, also as a substitute: the data here may be too old to stream from it.
    if donor.name in candidates.rivals(view) or takeover.substitute_has_wal_of(view, donor):
        return None
    time_is_over = time_left(view) <= 0
    wins_without_that_wal = standing.blocker is None and standing.elected
    if time_is_over and wins_without_that_wal:
        return None
    member = view.cluster.member(donor.name) or Member.from_addresses(view.scope, donor.name, None, donor.report.conn_url)
    upstream = upstreams.member_as_upstream(view, member, slot=False)
    awaits_key = view.cluster.member(donor.name) is None and wins_without_that_wal and not view.cluster.synchronous
    return (donor, upstream) if upstream is not None or (awaits_key and not time_is_over) else None


def time_left(view: ReadView) -> float:
    """Returns the seconds for which a candidate that could win without that WAL still fetches it."""
    timeout = view.settings.failover_catchup_timeout
    is_unacknowledged = view.cluster.synchronous and candidates.standing(view).source is None
    return (min(timeout, MOMENT) if is_unacknowledged else timeout) - view.since(view.recall(Vacancy).fetching_since)


def _standby_ahead_of_winner(view: ReadView) -> PeerStatus | None:
    """Returns the standby with the most WAL, if this member lacks some of that, and nothing else holds it back."""
    standing = candidates.standing(view)
    if standing.blocker or not standing.elected or candidates.rivals(view) or succession.objection(view):
        return None
    ahead = data_assessment.members_ahead(view.cluster, standing.member, view.peers or ())
    donors = (peer for peer in ahead if peer.reachable and not peer.tags.nostream and view.settings.standby_cluster is None)
    sound = (peer for peer in donors if not election.blocker(candidates.election_for(view), peer, Assume.STAYS_STANDBY))
    return max(sound, key=lambda peer: peer.position, default=None)
