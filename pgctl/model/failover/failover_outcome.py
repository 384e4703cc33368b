"""Predicts what happens if the leader fails now: who is promoted, what it fetches or waits for first, and what can be lost.
Pure, over the DCS and what members publish.

A member's `Standing` is its position in the election, and the `Outcome` follows from the standings of all members. A
candidate acts on its own standing, while a failing leader and every display read the outcome, so they all agree. Only how
long a candidate waits is decided elsewhere (`ha.failover`).

A member *votes* for a candidate if it has no WAL that the candidate lacks. A *source* is a standby that may not be promoted,
but from which a candidate can fetch WAL.

Invariant. A member that answers, has more WAL and is eligible is never passed over, unless `/sync` says otherwise. That also
holds while its server recovers. Two equal members may both try, and one of them acquires the leader lock. An unreachable
member holds no other back: with asynchronous replication maximum_lag_on_failover limits the loss.

With synchronous replication the invariant of `ha.sync.planner` holds instead. The winner and its voters are `quorum` + 1
members of `/sync`, and the winner is behind none of them; without quorum commit `quorum` is 0. The leader that `/sync`
names needs no votes. A member that `/sync` does not name may win once it has the WAL of a source that `/sync` names.

A position proves this only if it is final. A former primary may be frozen rather than dead, and commit again later. So a
standby's position counts once it has stopped receiving from the former primary, or once that member reports that it is no
primary any more. The winner stops receiving by its promotion. So in every set of standbys that could confirm a commit, at
least one no longer does.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.model.failover import data_assessment
from pgctl.model.failover import election as elections
from pgctl.model.failover.election import Assume, Blocker, Election, Reason
from pgctl.model.members.member import Role, State, slot_name
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn


class Standing(NamedTuple):
    """This is one member's position in an election without a leader."""

    member: PeerStatus
    blocker: Blocker | None
    """This says why the member is not eligible with the WAL that it has."""
    votes: int
    """Each other member in `/sync` that has no more WAL gives a vote. A member that is not listed itself loses one."""
    missing_voters: tuple[str, ...]
    """These members of `Election.remembered_voters` do not vote for the member."""
    elected: bool
    """The member has the votes that it needs."""
    rivals: tuple[str, ...]
    """These members answer, and go before this one."""
    source: PeerStatus | None
    """The source from which the member should fetch WAL first."""
    awaited: tuple[PeerStatus, ...]
    """These members are not up yet, and may have more WAL."""


class Outcome(NamedTuple):
    """This is the result of an automatic failover. Without `candidates` no member is promoted."""

    blockers: Mapping[str, Blocker | None]
    """This says for each member except the leader why it could not take over."""
    candidates: tuple[str, ...] = ()
    """These members could take over. The winner comes first."""
    source: str = ""
    """The winner first fetches the WAL that it lacks from this member."""
    awaited: tuple[str, ...] = ()
    """The winner first waits for these members."""
    behind: int = 0
    """The winner would lack so many bytes of the leader's WAL, as far as is known."""
    lossless: bool = False
    """The winner has every acknowledged commit."""


def if_leader_fails(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> Outcome:
    """Returns the outcome for a caller that has asked the members.

    Promises to a leader in failsafe mode end within a ttl of its failure, whether or not it still has the leader lock.
    """
    election = elections.from_answers(cluster, statuses)._replace(promises_over=True)
    return outcome(election, elections.candidates(cluster, statuses))


def outcome(election: Election, members: Collection[PeerStatus]) -> Outcome:
    """Returns the result of the automatic election among `members`, once they have all noticed that the leader is gone."""
    cluster = election.cluster
    leader = election.leader
    reported_lsn = leader.lsn if leader else None
    leader_position = max(cluster.status.optime, reported_lsn or 0)
    standbys = [_status_at_election(election, member) for member in members if member.name != cluster.leader_name]
    # The members will know only the position that the leader last wrote into the DCS.
    leader_without_position = replace(leader, lsn=None) if leader else None
    leaderless = election._replace(cluster=cluster._replace(leader=None), leader=leader_without_position)
    before_fetching = [standing(leaderless, member, standbys) for member in elections.ranked(leaderless, standbys)]
    after_fetching = [_after_fetching(leaderless, before, standbys) for before in before_fetching]
    winner = next((contender for contender in after_fetching if contender.blocker is None and contender.elected), None)
    if winner is None:
        return Outcome({loser.member.name: _blocker_of_loser(leaderless, loser) for loser in after_fetching})

    name = winner.member.name
    blockers = {contender.member.name: contender.blocker for contender in after_fetching}
    sources = _sources(leaderless, [standby for standby in standbys if standby is not winner.member])
    winner_lacked_wal = before_fetching[after_fetching.index(winner)].source is not None
    is_unlisted = cluster.synchronous and not cluster.sync.lists(name)
    fetches_from_source = bool(sources) and (winner_lacked_wal or is_unlisted)
    runners_up = (other for other, blocker in blockers.items() if blocker is None and other != name)
    return Outcome(
        blockers,
        candidates=(name, *runners_up),
        source=max(sources, key=_wal_end).name if fetches_from_source else "",
        awaited=tuple(member.name for member in winner.awaited),
        behind=lsns.lag(leader_position, winner.member.position),
        lossless=cluster.synchronous and bool(cluster.sync.standbys) and not cluster.local_commits,
    )


def standing(election: Election, member: PeerStatus, members: Collection[PeerStatus]) -> Standing:
    """Returns the standing of `member` among `members`, as they answer now."""
    cluster = election.cluster
    sync = cluster.sync
    others = [_as_voter(election, other, members) for other in members if other.name != member.name]
    election = election._replace(sources=_sources(election, others))

    voters = {other.name.lower() for other in others if _gives_vote(cluster, other, member)}
    listed_voters = sum(sync.lists(voter) for voter in voters)
    votes = listed_voters if sync.lists(member.name) else listed_voters - 1
    # A member without data has no commit to lose.
    without_data = {other.name.lower() for other in others if other.role == Role.UNINITIALIZED}
    missing_voters = tuple(name for name in election.remembered_voters if name.lower() not in voters | without_data)
    has_quorum = votes >= sync.quorum or sync.leads(member.name)

    contenders = [other for other in others if elections.worth_waiting_for(election, other)]
    answering = (other for other in contenders if _answers_and_counts(cluster, other))
    rivals = (other for other in answering if elections.rank(election, other) > elections.rank(election, member))
    awaited = (other for other in contenders if _may_be_ahead(election, other, member))
    return Standing(
        member=member,
        blocker=elections.blocker(election, member),
        votes=votes,
        missing_voters=missing_voters,
        elected=has_quorum if cluster.synchronous else not missing_voters,
        rivals=tuple(rival.name for rival in rivals),
        source=_source_for(election, member, others),
        awaited=() if cluster.synchronous else tuple(awaited),
    )


def _answers_and_counts(cluster: Cluster, member: PeerStatus) -> bool:
    """Returns whether the member answers, and with synchronous replication also whether `/sync` names it."""
    return member.reachable and (not cluster.synchronous or cluster.sync.lists(member.name))


def _blocker_of_loser(election: Election, standing: Standing) -> Blocker:
    """Returns why a member does not win: its own blocker, or else that it lacks votes."""
    if standing.blocker:
        return standing.blocker
    sync = election.cluster.sync
    extra_vote = 0 if sync.lists(standing.member.name) else 1  # it needs one more in place of its own
    text = f"has {standing.votes + extra_vote} of the {sync.quorum + extra_vote} votes that confirm that it has every commit"
    return Blocker(Reason.NOT_SYNCHRONOUS, text)


def is_primary_retired(cluster: Cluster, members: Collection[PeerStatus]) -> bool:
    """Returns whether the leader that `/sync` names says that its server is no primary, and is not about to be one."""
    down_states = (State.STOPPED, State.CRASHED, State.START_FAILED)
    former_leaders = (member for member in members if cluster.sync.leads(member.name) and not member.primary)
    return any(member.reachable or (member.has_probed and member.state in down_states) for member in former_leaders)


def _status_at_election(election: Election, member: PeerStatus) -> PeerStatus:
    """Returns the status that a member will have in the election.

    A standby that streams from a leader has at least the WAL that the leader knows it to have flushed.
    """
    if not member.reachable:
        return member
    cluster = election.cluster
    follows_leader = (
        cluster.leader is not None and not member.primary and membership.is_streaming(cluster.member(member.name))
    )
    confirmed = cluster.status.slots.get(slot_name(member.name), 0) if follows_leader else 0
    lsn = max(data_assessment.received_lsn(member, election.leader), confirmed)
    return replace(member, lsn=Lsn(lsn), up_to_date=True, final=True, detached=True)


# --- votes ------------------------------------------------------------------------------------------------------------


def _as_voter(election: Election, member: PeerStatus, members: Collection[PeerStatus]) -> PeerStatus:
    """Returns the member's status, marked as not final while the member may still confirm the former primary's commits."""
    cluster = election.cluster
    may_still_confirm = member.detached is False and cluster.synchronous and not is_primary_retired(cluster, members)
    return replace(member, up_to_date=False, final=False) if may_still_confirm else member


def _gives_vote(cluster: Cluster, voter: PeerStatus, member: PeerStatus) -> bool:
    """Returns whether the voter proves that it has no commit that the member lacks.

    A voter that has lost what it confirmed proves nothing by having little WAL. A later timeline is ahead of any position on
    an earlier one, and an unknown timeline counts as equal.
    """
    has_answered = voter.reachable and voter.up_to_date and not voter.primary and bool(voter.lsn)
    is_foreign = data_assessment.is_foreign(cluster, voter.identifier)
    if not has_answered or is_foreign or data_assessment.lost_wal_bytes(cluster, voter):
        return False
    if voter.timeline is None or member.timeline is None:
        return voter.position <= member.position
    return _wal_end(voter) <= _wal_end(member)


# --- WAL that only other members have ---------------------------------------------------------------------------------


def _sources(election: Election, others: Collection[PeerStatus]) -> tuple[PeerStatus, ...]:
    """Returns the standbys that may not be promoted, although their WAL is the cluster's.

    In synchronous mode a source must be listed in `/sync`. If each listed standby has every commit, no source is needed
    as long as one of them can be promoted.
    """
    cluster = election.cluster
    if not cluster.settings.failover_catchup_timeout or cluster.settings.standby_cluster is not None:
        return ()
    standbys = [other for other in others if _answers_and_counts(cluster, other)]
    after_promises = election._replace(promises_over=True)
    each_has_every_commit = cluster.synchronous and not cluster.sync.quorum
    if each_has_every_commit and any(elections.blocker(after_promises, standby) is None for standby in standbys):
        return ()
    return tuple(standby for standby in standbys if elections.is_wal_donor(election, standby) and not standby.tags.nostream)


def _source_for(election: Election, member: PeerStatus, others: Collection[PeerStatus]) -> PeerStatus | None:
    """Returns the most advanced source, if the member could take over with its WAL, and no other member has that already."""
    source = max(election.sources, key=_wal_end, default=None)
    if source is None or not member.reachable or _wal_end(source) <= _wal_end(member):
        return None
    if elections.blocker(election, member, Assume.FETCHES):
        return None
    for other in others:
        could_take_over = _wal_end(other) >= _wal_end(source) and elections.blocker(election, other) is None
        if other.reachable and (other.primary or could_take_over):
            return None
    return source


def _after_fetching(election: Election, before: Standing, members: Collection[PeerStatus]) -> Standing:
    """Returns the standing that a member will have once it has the WAL of its source, if it has one."""
    if before.source is None:
        return before
    return standing(election, replace(before.member, lsn=before.source.lsn, timeline=before.source.timeline), members)


def _may_be_ahead(election: Election, other: PeerStatus, member: PeerStatus) -> bool:
    """Returns whether the server of `other` is not up yet, and may have more WAL than `member`.

    While the end of its WAL is unknown, that is assumed only of the last leader, or of all if that is unknown too.

    The last leader is also expected while its host is up and its agent is not, if no leader was seen yet. Then all members
    have just started, as after a power cut.
    """
    history = election.cluster.history.lines
    last_promoted = history[-1].leader if history else ""
    if other.reachable or other.wal_end is None:
        was_leader = last_promoted == other.name if history else membership.is_leading(election.cluster.member(other.name))
        all_have_just_started = election.seen_leader is None
        return other.unserved and all_have_just_started and was_leader
    if other.wal_end != UNKNOWN_END:
        return other.wal_end.lsn > member.position
    last_leader = election.seen_leader or last_promoted
    return last_leader in ("", other.name)


def _wal_end(member: PeerStatus) -> WalEnd:
    return WalEnd(member.timeline or 0, member.position)
