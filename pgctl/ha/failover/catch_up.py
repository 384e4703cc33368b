"""This module lets a candidate fetch the last WAL from a member that may not be promoted. It does no I/O.

A member tagged nofailover can have commits that no candidate has. A candidate streams from it first. With asynchronous
replication that saves commits, and it may take `failover_catchup_timeout`. A candidate that could not be promoted without
that WAL continues for as long as it takes. `model.failover.failover_outcome` says which member is the source.

A member that cannot reach the DCS is a source too. Once its key has expired, only its answer has its server's address. If
that has none, as with Patroni, an asynchronous candidate waits for the key, within the same time limit.

Streaming from another standby promises nothing to a client, so it needs no lock, and several candidates may do it at once.
"""

from pgctl.ha.failover import candidates, takeover
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import ReadView
from pgctl.ha.vacancy import Vacancy
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase


def wal_source(view: ReadView) -> tuple[PeerStatus, Upstream | None] | None:
    """Returns the member to fetch WAL from now, and its server if that is known yet.

    Returns None if there is no such member, or the time is over.
    """
    standing = candidates.standing(view)
    donor = standing.source
    if donor is None or view.server.phase is not Phase.STANDBY or candidates.race_backoff_left(view) > 0:
        return None
    # A member that can take over goes first, also as a substitute: the data here may be too old to stream from it.
    if donor.name in candidates.rivals(view) or takeover.substitute_has_wal_of(view, donor):
        return None
    time_is_over = view.since(view.recall(Vacancy).fetching_since) >= view.settings.failover_catchup_timeout
    wins_without_that_wal = standing.blocker is None and standing.elected
    if time_is_over and wins_without_that_wal:
        return None
    member = view.cluster.member(donor.name) or Member.from_addresses(view.scope, donor.name, None, donor.report.conn_url)
    upstream = upstreams.member_as_upstream(view, member, slot=False)
    awaits_key = view.cluster.member(donor.name) is None and wins_without_that_wal and not view.cluster.synchronous
    return (donor, upstream) if upstream is not None or (awaits_key and not time_is_over) else None
