"""The time without a leader, and the leader before it: whether that may still accept writes, and how far it wrote. Pure.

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
    """All times except `paused_at` are None while there is a leader."""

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
    cluster, last, found = view.cluster, view.memory.cluster, view.recall(Vacancy)
    if cluster is None:
        return found
    if last is not None and last.settings.pause:
        found = found._replace(paused_at=view.now)
    if cluster.leader is not None:
        return Vacancy(former_leader=cluster.leader.name, known_members=cluster.members, paused_at=found.paused_at)
    if last is not None and last.leader is not None:
        keys_lost = last.status.optime and not cluster.status.optime
        found = found._replace(former_lease_until=Instant(view.now + last.settings.ttl) if keys_lost else None)
    awaiting = None if cluster.settings.pause else found.awaiting_since
    return found._replace(since=view.began(found.since), awaiting_since=awaiting)


def duration(view: View) -> float:
    """Seconds for which there has been no leader."""
    return view.since(view.recall(Vacancy).since)


def may_accept_writes(view: View) -> bool:
    """Whether it may, as far as its lease and its answer show."""
    found = view.recall(Vacancy)
    until, former = found.former_lease_until, found.former_leader
    if view.lost_promotion:
        until, former = Instant(view.began(found.since) + view.settings.ttl), view.lost_promotion
    if until is None or view.now >= until or former == view.me:
        return False
    return not any(peer.name == former and peer.reachable and not peer.primary for peer in view.peers or ())


def may_be_unfenced(view: View) -> bool:
    """Whether the former leader may have lost the DCS during a pause. Its key lasts for at most two TTLs after that."""
    found = view.recall(Vacancy)
    return found.paused_at is not None and view.began(found.since) - found.paused_at < 2 * view.settings.ttl


def written_lsn(view: ReadView) -> Lsn | None:
    """The furthest position that the former leader reported; it may have written more.

    None if this member was the leader itself. A synchronous standby may lack WAL too: that of commits that did not wait.
    """
    cluster, found = view.cluster, view.recall(Vacancy)
    former = found.former_leader
    if former in (None, view.me):
        return None
    keys = [member for member in (*cluster.members, *found.known_members) if member.name == former]
    reported = [key.xlog_location or 0 for key in keys if key.timeline in (None, view.server.timeline)]
    return Lsn(max(cluster.status.optime, *reported, 0)) or None
