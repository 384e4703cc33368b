"""This module tracks the time without a leader, and whether the former leader may still accept writes. It does no I/O.

Invariant. A lease that ends takes the leader key with it, and leaves `/status`. If both are gone, the DCS has lost its keys,
and the former leader accepts writes for a TTL more. No member is promoted in that time, unless the former leader says that
its server is a standby. The same holds for a member whose promotion the DCS has lost.

A pause disarms the fence, and a leader that is cut off from the DCS does not hear that the pause is over. Then the end of
its lease proves nothing, and only its answer shows that it still accepts writes.
"""

from typing import NamedTuple

from pgctl.ha.types.view import ReadView, View
from pgctl.model.members.member import Member
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant


class Vacancy(NamedTuple):
    """The agent remembers this about the last leader, and about the time since it has gone.

    All times except `paused_at` are None while there is a leader.
    """

    since: Instant | None = None
    former_leader: str | None = None
    known_members: tuple[Member, ...] = ()
    """Members of the last view that had a leader: who must be heard in an election."""
    former_lease_until: Instant | None = None
    """Until when the former leader may believe in its lease, as the DCS has lost all keys and not that one alone."""
    awaiting_since: Instant | None = None
    """Since when this member waits for one whose server recovers."""
    others_unready_at: Instant | None = None
    """When this member, with a restored backup, last saw another that could not take over yet."""
    fetching_since: Instant | None = None
    """Since when this member fetches WAL from one that may not be promoted."""
    paused_at: Instant | None = None
    """Until when the cluster was last seen in a pause."""


def observe(view: View) -> Vacancy:
    """Returns the memory of the time without a leader for this cycle."""
    cluster = view.cluster
    last_cluster = view.memory.cluster
    vacancy = view.recall(Vacancy)
    if cluster is None:
        return vacancy
    if last_cluster is not None and last_cluster.settings.pause:
        vacancy = vacancy._replace(paused_at=view.now)
    if cluster.leader is not None:
        return Vacancy(former_leader=cluster.leader.name, known_members=cluster.members, paused_at=vacancy.paused_at)
    if last_cluster is not None and last_cluster.leader is not None:
        keys_lost = last_cluster.status.optime and not cluster.status.optime
        vacancy = vacancy._replace(former_lease_until=Instant(view.now + last_cluster.settings.ttl) if keys_lost else None)
    awaiting_since = None if cluster.settings.pause else vacancy.awaiting_since
    return vacancy._replace(since=view.began(vacancy.since), awaiting_since=awaiting_since)


def duration(view: View) -> float:
    """Returns the seconds for which there has been no leader."""
    return view.since(view.recall(Vacancy).since)


def former_leader_may_write(view: View) -> bool:
    """Returns whether the former leader may still accept writes because the DCS has lost its keys, or a promotion."""
    vacancy = view.recall(Vacancy)
    lease_end = vacancy.former_lease_until
    former_leader = vacancy.former_leader
    if view.lost_promotion:
        lease_end = Instant(view.began(vacancy.since) + view.settings.ttl)
        former_leader = view.lost_promotion
    if lease_end is None or view.now >= lease_end or former_leader == view.me:
        return False
    return not any(peer.name == former_leader and peer.reachable and not peer.primary for peer in view.peers or ())


def former_leader_may_be_unfenced(view: View) -> bool:
    """Returns whether the former leader may have lost the DCS during a pause. Its key lasts at most two TTLs after that."""
    vacancy = view.recall(Vacancy)
    return vacancy.paused_at is not None and view.began(vacancy.since) - vacancy.paused_at < 2 * view.settings.ttl


def former_leader_lsn(view: ReadView) -> Lsn | None:
    """Returns the furthest WAL position that the former leader has reported. It may have written more.

    Returns None if this member was the leader itself. Even a synchronous standby may lack WAL, of commits that did not wait.
    """
    cluster = view.cluster
    vacancy = view.recall(Vacancy)
    former_leader = vacancy.former_leader
    if former_leader in (None, view.me):
        return None
    keys = [member for member in (*cluster.members, *vacancy.known_members) if member.name == former_leader]
    reported = [key.xlog_location or 0 for key in keys if key.timeline in (None, view.server.timeline)]
    return Lsn(max(cluster.status.optime, *reported, 0)) or None
