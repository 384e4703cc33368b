"""What happens if the leader fails now: who is promoted, after fetching from whom or waiting for what, and what can be lost.
Pure, over the DCS and what members publish.

`outcome` is the `standing` of every member. A candidate acts on its own standing, and a leader that fails and every view
read the outcome, so they agree. Only how long a candidate waits is its own affair (`ha.failover`).

Invariant. A member that answers, has more WAL and is eligible is never passed over, unless `/sync` says otherwise. That also
holds while its server recovers. Two equal members may both try, and one of them acquires the leader lock. An unreachable
member holds no other back: with asynchronous replication maximum_lag_on_failover limits the loss.

With synchronous replication the invariant of `ha.sync.planner` holds instead. The winner and its voters are `quorum` + 1
members of `/sync`, and the winner is behind none of them; in priority mode the quorum is 0. The leader that `/sync` names
needs no votes. A member that it does not name may win by the WAL of one that it names and that may not be promoted.

A position proves this only if it is final. A former primary may be frozen rather than dead, and commit again later. So a
position counts once its owner has stopped receiving from that primary, or that member says itself that it is none. The
winner stops receiving by its promotion. So of any standbys that could confirm a commit, one no longer does.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.model import data_assessment, election, health
from pgctl.model import lsn as lsns
from pgctl.model.cluster import Cluster
from pgctl.model.election import Assume, Blocker, Election, Reason
from pgctl.model.lsn import Lsn
from pgctl.model.member import Role, State, slot_name
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import UNKNOWN_END, WalEnd


class Standing(NamedTuple):
    """One member's place in an election without a leader."""

    member: PeerStatus
    blocker: Blocker | None
    """Why it is not eligible with the WAL that it has."""
    votes: int
    """Other members in `/sync` that have no more WAL; one less if it is not listed itself."""
    missing_voters: tuple[str, ...]
    """The members whose votes it lacks in an emptied DCS."""
    elected: bool
    """It has the votes that it needs."""
    rivals: tuple[str, ...]
    """Members that answer, and go before it."""
    source: PeerStatus | None
    """A member that may not be promoted, and has WAL that this one should fetch first."""
    awaited: tuple[PeerStatus, ...]
    """Members that are not up yet, and may have more WAL."""


class Outcome(NamedTuple):
    """The result of an automatic failover. Without `candidates` there is none."""

    blockers: Mapping[str, Blocker | None]
    """For each member except the leader, why it could not take over."""
    candidates: tuple[str, ...] = ()
    """Those that could, the winner first."""
    source: str = ""
    """The member from which the winner first fetches the WAL that it lacks."""
    awaited: tuple[str, ...] = ()
    """The members for which the winner first waits."""
    behind: int = 0
    """Bytes of the leader's WAL that the winner would lack, as far as is known."""
    lossless: bool = False
    """No acknowledged commit is in them."""


def if_leader_fails(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> Outcome:
    """The outcome for a caller that has asked the members. Promises to the leader end with its lease."""
    held = election.of_answers(cluster, statuses)._replace(promises_over=cluster.leader is not None)
    return outcome(held, election.candidates(cluster, statuses))


def outcome(held: Election, members: Collection[PeerStatus]) -> Outcome:
    """The result of the automatic election among `members`, once they have all noticed that the leader is gone."""
    cluster, leader = held.cluster, held.leader
    written = max(cluster.status.optime, (leader and leader.lsn) or 0)
    settled = [_settled(held, member) for member in members if member.name != cluster.leader_name]
    # The members will know only the position that the leader last wrote into the DCS.
    held = held._replace(cluster=cluster._replace(leader=None), leader=leader and replace(leader, lsn=None))
    first = [standing(held, member, settled) for member in election.ranked(held, settled)]
    last = [standing(held, _fetched(each.member, each.source), settled) if each.source else each for each in first]
    blockers = {each.member.name: each.blocker for each in last}
    winner = next((each for each in last if each.blocker is None and each.elected), None)
    if winner is None:
        return Outcome({each.member.name: each.blocker or _lacking_votes(held, each) for each in last})
    name, sources = winner.member.name, _sources(held, [each for each in settled if each is not winner.member])
    fetches = first[last.index(winner)].source is not None or (cluster.synchronous and not cluster.sync.lists(name))
    return Outcome(
        blockers,
        candidates=(name, *(other for other, blocker in blockers.items() if blocker is None and other != name)),
        source=max(sources, key=_end).name if fetches and sources else "",
        awaited=tuple(each.name for each in winner.awaited),
        behind=lsns.lag(written, winner.member.position),
        lossless=cluster.synchronous and bool(cluster.sync.standbys) and not cluster.local_commits,
    )


def standing(held: Election, member: PeerStatus, members: Collection[PeerStatus]) -> Standing:
    """The place of `member` among `members` as they answer now."""
    cluster, sync = held.cluster, held.cluster.sync
    others = [_as_witness(held, each, members) for each in members if each.name != member.name]
    held = held._replace(sources=_sources(held, others))
    voters = {each.name.lower() for each in others if _gives_vote(cluster, each, member)}
    votes = sum(map(sync.lists, voters)) - (not sync.lists(member.name))
    # A member without data has no commit to lose.
    agreed = voters | {each.name.lower() for each in others if each.role == Role.UNINITIALIZED}
    missing = tuple(name for name in held.kept_voters if name.lower() not in agreed)
    hopeful = [each for each in others if election.worth_waiting_for(held, each)]
    running = (each for each in hopeful if each.reachable and (not cluster.synchronous or sync.lists(each.name)))
    return Standing(
        member,
        election.blocker(held, member),
        votes,
        missing,
        elected=(votes >= sync.quorum or sync.leads(member.name)) if cluster.synchronous else not missing,
        rivals=tuple(each.name for each in running if election.rank(held, each) > election.rank(held, member)),
        source=_source_for(held, member, others),
        awaited=() if cluster.synchronous else tuple(each for each in hopeful if _may_be_ahead(held, each, member)),
    )


def _lacking_votes(held: Election, place: Standing) -> Blocker:
    """The blocker of a member that is not elected."""
    text = f"has {max(0, place.votes)} of the {held.cluster.sync.quorum} votes that confirm that it has every commit"
    return Blocker(Reason.NOT_SYNCHRONOUS, text)


def primary_retired(cluster: Cluster, members: Collection[PeerStatus]) -> bool:
    """Whether the leader that `/sync` names says that its server is no primary, and is not about to be one."""
    down = (State.STOPPED, State.CRASHED, State.START_FAILED)
    former = (each for each in members if cluster.sync.leads(each.name) and not each.primary)
    return any(each.reachable or each.state in down for each in former)


def _settled(held: Election, member: PeerStatus) -> PeerStatus:
    """The status that a member will have in the election. Under a leader it has what that knows it to have flushed."""
    if not member.reachable:
        return member
    cluster = held.cluster
    confirmed = cluster.status.slots.get(slot_name(member.name), 0) if cluster.leader and not member.primary else 0
    streams = (stored := cluster.member(member.name)) is not None and health.is_streaming(stored)
    lsn = max(data_assessment.received(member, held.leader), confirmed if streams else 0)
    return replace(member, lsn=Lsn(lsn), up_to_date=True, final=True, detached=True)


# --- votes ------------------------------------------------------------------------------------------------------------


def _as_witness(held: Election, member: PeerStatus, members: Collection[PeerStatus]) -> PeerStatus:
    """The status, as a mere lower bound while its owner could still confirm a commit of the former primary."""
    attached = member.detached is False and held.cluster.synchronous and not primary_retired(held.cluster, members)
    return replace(member, up_to_date=False, final=False) if attached else member


def _gives_vote(cluster: Cluster, voter: PeerStatus, member: PeerStatus) -> bool:
    """A member that has lost what it confirmed proves nothing by having little WAL. A later timeline is ahead of any
    position on an earlier one; an unknown timeline counts as equal.
    """
    heard = voter.reachable and voter.up_to_date and not voter.primary and bool(voter.lsn)
    sound = not data_assessment.is_foreign(cluster, voter.identifier) and not data_assessment.lost_wal(cluster, voter)
    known = voter.timeline is not None and member.timeline is not None
    return heard and sound and (_end(voter) <= _end(member) if known else voter.position <= member.position)


# --- WAL that only other members have ---------------------------------------------------------------------------------


def _sources(held: Election, others: Collection[PeerStatus]) -> tuple[PeerStatus, ...]:
    """The standbys whose WAL is the cluster's, but that may not be promoted.

    In synchronous mode only those that `/sync` names count, and only while none that it names could take over by itself.
    """
    cluster, settings = held.cluster, held.cluster.settings
    if not settings.failover_catchup_timeout or settings.standby_cluster is not None:
        return ()
    standbys = [each for each in others if each.reachable and (not cluster.synchronous or cluster.sync.lists(each.name))]
    unbound = held._replace(promises_over=True)
    if cluster.synchronous and not cluster.sync.quorum and any(not election.blocker(unbound, each) for each in standbys):
        return ()
    return tuple(each for each in standbys if election.only_a_source(held, each) and not each.tags.nostream)


def _source_for(held: Election, member: PeerStatus, others: Collection[PeerStatus]) -> PeerStatus | None:
    """The most advanced source, if the member could take over with its WAL, and no other member has that already."""
    best = max(held.sources, key=_end, default=None)
    if best is None or not member.reachable or _end(best) <= _end(member) or election.blocker(held, member, Assume.FETCHES):
        return None
    running = (each for each in others if each.reachable)
    needless = any(each.primary or (_end(each) >= _end(best) and not election.blocker(held, each)) for each in running)
    return None if needless else best


def _fetched(member: PeerStatus, source: PeerStatus) -> PeerStatus:
    return replace(member, lsn=source.lsn, timeline=source.timeline)


def _may_be_ahead(held: Election, other: PeerStatus, member: PeerStatus) -> bool:
    """Whether `other` is coming up with more WAL. If nothing is known of it, only the last leader may have more.

    The last leader is also expected while its host is up and its agent is not, if no leader was seen yet: all have just
    started, as after a power cut.
    """
    lines = held.cluster.history.lines
    if other.reachable or other.wal_end is None:
        stored = held.cluster.member(other.name)
        led = lines[-1].leader == other.name if lines else stored is not None and health.is_leading(stored)
        return other.unserved and held.seen_leader is None and led
    if other.wal_end != UNKNOWN_END:
        return other.wal_end.lsn > member.position
    return (held.seen_leader or (lines[-1].leader if lines else "")) in ("", other.name)


def _end(member: PeerStatus) -> WalEnd:
    return WalEnd(member.timeline or 0, member.position)
