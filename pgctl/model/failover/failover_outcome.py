"""Predicts what happens if the leader fails now: who is promoted, what it fetches or waits for first, and what can be lost.

It does no I/O, and judges only by the DCS and by what members publish.

A member's `Standing` is its position in the election, and the `Outcome` follows from the standings of all members. A
candidate acts on its own standing, while a failing leader and every display read the outcome, so they all agree. Only how
long a candidate waits is decided elsewhere (`ha.failover`).

A member *votes* for a candidate if it has no WAL that the candidate lacks. A *source* is a standby that may not be promoted,
but from which a candidate can fetch WAL. In synchronous mode the DCS key `/sync` lists the leader and its synchronous
standbys, and its `quorum` is the number of votes that a candidate needs from the other listed members.

Invariant. A member that answers, has more WAL and is eligible is never passed over, unless `/sync` says otherwise, or it has
handed a standby cluster over. That also holds while its server recovers. Two equal members may both try, and one of them
acquires the leader lock. No candidate waits for an unreachable member: with asynchronous replication maximum_lag_on_failover
limits the loss.

With synchronous replication the winner must have every acknowledged commit. Among any `quorum` + 1 listed members at least
one has each such commit (`ha.sync.planner`); without quorum commit `quorum` is 0. The winner and its voters are that many,
and the winner is behind none of them, so it has those commits. The leader that `/sync` names needs no votes. A member that
is not listed may win once it has the WAL of a listed source.

A vote counts only if the voter's WAL position is *final*. A former primary may be frozen rather than dead, and commit again
later. So a position is final once the standby has stopped receiving from the former primary. It is also final if it was read
after the former primary has reported that it is no primary any more (`ha.failover.vote.second_question`). The winner stops
receiving by its promotion. So in every set of standbys that could confirm a commit of the former primary, at least one no
longer does.

All that assumes that a listed member still has the WAL that it had. Two signs say otherwise:

* A standby has less WAL than it has confirmed, or the leader less than its primary is known to have had. It is *stale*,
  and gives no vote. A stale standby is not eligible, and a stale leader needs the votes of its standbys. That is evidence,
  and no timeout overrules it.
* A member's data are *unverified*: its agent has not seen the server work since a start, so they may be from a snapshot.
  It then counts, as a candidate, voter or source, only for a candidate that lacks no WAL of any member that answers.
  The candidate fetches that WAL. That is mere doubt, because a busy primary nearly always has more WAL than its standby.
  So it ends at a deadline (`Election.doubts_over`).

Premises of the votes:

* `/sync` is true (`ha.sync.planner`), and is unchanged when the winner acquires the lock, which that write checks.
* A voter says whether it has stopped receiving. Patroni does not, which docs/reference/data-safety.md names.
* A member that has lost WAL shows one of the two signs. It shows none if the loss is later than the last position that
  anybody has kept (`ha.replication.confirmed_wal`), and no member with more WAL answers. That page names this too.

Premises of the election as a whole:

* Each acknowledged commit was flushed by the listed standbys, so that a winner's lag holds none. If the leader reports
  `local_commits`, or lists no standby, maximum_lag_on_failover applies again. That page names the other cases.
* Only the listed member confirms under its name. The leader checks that (`ambiguous_names`), and that page names the delay.
* A later timeline has the commits of the earlier ones. A member on a timeline that no leader has opened is not eligible,
  unless it has every commit (`ha.replication.foreign_timeline`).
* Only the winner is promoted. An agent stops a server that was promoted by hand while `/sync` names another leader
  (race.15). A requested failover skips the proof on purpose.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.model.failover import ambiguous_names, data_assessment
from pgctl.model.failover import election as elections
from pgctl.model.failover.election import Assume, Blocker, Election, Reason
from pgctl.model.members.member import DOWN_STATES, Role, slot_name
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import show_list


class Standing(NamedTuple):
    """This is one member's position in an election without a leader."""

    member: PeerStatus
    blocker: Blocker | None
    """This says why the member is not eligible with the WAL that it has."""
    voters: tuple[str, ...]
    """These other members in `/sync` vote for this one."""
    votes_needed: int
    missing_voters: tuple[str, ...]
    """If the DCS has lost `/sync`, all members that it had listed must vote. These have not voted for the member."""
    elected: bool
    """The member has the votes that it needs."""
    rivals: tuple[str, ...]
    """These members answer, and go before this one."""
    source: PeerStatus | None
    """The source from which the member should fetch WAL first."""
    awaited: tuple[PeerStatus, ...]
    """These members are not up yet, and may have more WAL."""
    needs_wal_of: tuple[str, ...]
    """These members have more WAL, and the member cannot win without it, because it relies on unverified data."""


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
    """Returns the result of the automatic election among `members`, once they have all noticed that the leader is gone.

    The election is played through as if the leader lock had expired. Each standby first gets the WAL of its source, if it
    has one. The winner is then the first in rank that has no blocker and has the votes that it needs.
    """
    cluster = election.cluster
    standbys = [_status_at_election(election, member) for member in members if member.name != cluster.leader_name]
    leaderless = _after_leader_lock_expired(election, members)
    before_fetching = [standing(leaderless, member, standbys) for member in elections.ranked(leaderless, standbys)]
    after_fetching = [_after_fetching(leaderless, before, standbys) for before in before_fetching]
    winner = next((contender for contender in after_fetching if contender.blocker is None and contender.elected), None)
    if winner is None:
        return Outcome({loser.member.name: _blocker_of_loser(loser) for loser in after_fetching})

    name = winner.member.name
    blockers = {contender.member.name: contender.blocker for contender in after_fetching}
    winner_lacked_wal = before_fetching[after_fetching.index(winner)].source is not None
    runners_up = (other for other, blocker in blockers.items() if blocker is None and other != name)
    # `local_commits` means that some commits wait for no standby.
    all_commits_reach_them = not cluster.local_commits and not ambiguous_names.voids_sync(cluster, election.leader)
    return Outcome(
        blockers,
        candidates=(name, *runners_up),
        source=_source_of_winner(leaderless, winner.member, standbys, lacked_wal=winner_lacked_wal),
        awaited=tuple(member.name for member in winner.awaited),
        behind=lsns.lag(_last_leader_position(election), winner.member.position),
        lossless=cluster.synchronous and bool(cluster.sync.standbys) and all_commits_reach_them,
    )


def _after_leader_lock_expired(election: Election, members: Collection[PeerStatus]) -> Election:
    """Returns the election without a leader. The members then know only the position that it last wrote into the DCS."""
    leader_without_position = replace(election.leader, lsn=None) if election.leader else None
    reported = data_assessment.reported_confirmations(election.cluster, members)
    cluster = data_assessment.with_confirmations(election.cluster, reported)
    return election._replace(cluster=cluster._replace(leader=None), leader=leader_without_position)


def _last_leader_position(election: Election) -> int:
    """Returns the leader's latest known WAL position, from its answer or from the DCS."""
    reported_lsn = election.leader.lsn if election.leader else None
    return max(election.cluster.status.optime, reported_lsn or 0)


def _source_of_winner(election: Election, winner: PeerStatus, standbys: Collection[PeerStatus], *, lacked_wal: bool) -> str:
    """Returns the name of the source from which the winner first fetches WAL, or "" if it needs none."""
    cluster = election.cluster
    sources = _sources(election, [standby for standby in standbys if standby is not winner])
    # An unlisted winner may rely on a listed source to prove that it has every commit, even if it lacks no WAL.
    is_unlisted = cluster.synchronous and not cluster.sync.lists(winner.name)
    if sources and (lacked_wal or is_unlisted):
        return max(sources, key=_wal_end).name
    return ""


def standing(election: Election, member: PeerStatus, members: Collection[PeerStatus]) -> Standing:
    """Returns the standing of `member` among `members`, as they answer now."""
    cluster = election.cluster
    sync = cluster.sync
    has_primary_retired = is_primary_retired(cluster, members)
    other_members = (other for other in members if other.name != member.name)
    others = [_as_voter(cluster, other, has_primary_retired=has_primary_retired) for other in other_members]
    doubts_count = cluster.synchronous and (not election.doubts_over or data_assessment.is_stale(cluster, member, others))
    ahead = data_assessment.members_ahead(cluster, member, others) if doubts_count else ()
    in_doubt = {each.name for each in (member, *others) if ahead and each.data_unverified and sync.lists(each.name)}
    sources = _sources(election, others)
    election = election._replace(sources=tuple(source for source in sources if source.name not in in_doubt))

    # An outcome has a standing for each member. So each costly test below is made only for the few that pass the cheap one.
    remembered = {name.lower() for name in election.remembered_voters}
    may_vote = (other for other in others if sync.lists(other.name) or other.name.lower() in remembered)
    trusted = (other for other in may_vote if other.name not in in_doubt)
    voters = {other.name.lower() for other in trusted if _gives_vote(cluster, other, member, others)}
    listed_voters = tuple(filter(sync.lists, sorted(voters)))
    votes_needed = _votes_needed(cluster, member, others, is_in_doubt=member.name in in_doubt)
    has_quorum = len(listed_voters) >= votes_needed
    missing_voters = _missing_voters(election, voters, others)
    # A stale standby may have lost commits that only a listed source has, so no other member's WAL makes up for that.
    needs_wal_of = ahead if in_doubt and not has_quorum and not data_assessment.lost_wal_bytes(cluster, member) else ()
    needed_sources = [other for other in needs_wal_of if other.reachable]
    source = _source_for(election, member, needed_sources) or _source_unless_needless(election, member, others, sources)

    own_rank = elections.rank(election, member)
    answering = (other for other in others if _is_reachable_and_listed(cluster, other))
    rivals = (other for other in answering if elections.rank(election, other) > own_rank and _contends(election, other))
    awaited = (other for other in others if _may_be_ahead(election, other, member) and _contends(election, other))
    return Standing(
        member=member,
        blocker=elections.blocker(election, member),
        voters=listed_voters,
        votes_needed=votes_needed,
        missing_voters=missing_voters,
        elected=has_quorum if cluster.synchronous else not missing_voters,
        rivals=tuple(rival.name for rival in rivals),
        source=source,
        # In synchronous mode the votes prove that the member has every synchronous commit, so it waits for nobody.
        awaited=() if cluster.synchronous else tuple(awaited),
        needs_wal_of=tuple(other.name for other in needs_wal_of),
    )


def _contends(election: Election, member: PeerStatus) -> bool:
    """Returns whether that member is willing to take over, and is eligible or may become so."""
    return not _has_left_standby_lead(election, member) and elections.worth_waiting_for(election, member)


def _has_left_standby_lead(election: Election, member: PeerStatus) -> bool:
    """Returns whether that member has just released the leader lock of a standby cluster for a switchover.

    It keeps receiving WAL, so it is often ahead, and it waits for another member to take over. If that one waited for it in
    turn, nobody would. Its further WAL is on the remote primary too.
    """
    is_standby_cluster = election.cluster.settings.standby_cluster is not None
    return is_standby_cluster and election.follows_switchover and member.name == election.former_leader


def _votes_needed(cluster: Cluster, member: PeerStatus, others: Collection[PeerStatus], *, is_in_doubt: bool) -> int:
    """Returns how many other members in `/sync` must vote for this one."""
    sync = cluster.sync
    if is_in_doubt or not sync.lists(member.name):  # it is not itself one of the `quorum` + 1
        return sync.quorum + 1
    if not sync.leads(member.name):
        return sync.quorum
    if not data_assessment.is_stale(cluster, member, others):
        return 0
    standbys_with_data = {name.lower() for name in sync.standbys} - _names_without_data(others)
    return min(sync.quorum + 1, len(standbys_with_data))


def _names_without_data(members: Collection[PeerStatus]) -> set[str]:
    """Returns the lowercase names of the members without data. They need not vote, because they have no commit to lose."""
    return {member.name.lower() for member in members if member.role == Role.UNINITIALIZED}


def _missing_voters(election: Election, voters: set[str], others: Collection[PeerStatus]) -> tuple[str, ...]:
    """Returns the members that `/sync` listed before the DCS lost it, and that are not among the lowercase `voters`."""
    not_missing = voters | _names_without_data(others)
    return tuple(name for name in election.remembered_voters if name.lower() not in not_missing)


def _is_reachable_and_listed(cluster: Cluster, member: PeerStatus) -> bool:
    """Returns whether the member answers and `/sync` lists it. With asynchronous replication any member counts as listed."""
    return member.reachable and (not cluster.synchronous or cluster.sync.lists(member.name))


def _blocker_of_loser(standing: Standing) -> Blocker:
    """Returns why a member does not win: its own blocker, or else that it lacks votes."""
    if standing.blocker:
        return standing.blocker
    if standing.needs_wal_of:
        return Blocker(Reason.STALE, f"may lack commits, and waits for the WAL of {show_list(standing.needs_wal_of)}")
    text = f"has {len(standing.voters)} of the {standing.votes_needed} votes that confirm that it has every commit"
    return Blocker(Reason.NOT_SYNCHRONOUS, text)


def is_primary_retired(cluster: Cluster, members: Collection[PeerStatus]) -> bool:
    """Returns whether the leader that `/sync` names says that its server is no primary, and is not about to be one."""
    former_leaders = (member for member in members if cluster.sync.leads(member.name) and not member.primary)
    return any(member.reachable or (member.has_probed and member.state in DOWN_STATES) for member in former_leaders)


def _status_at_election(election: Election, member: PeerStatus) -> PeerStatus:
    """Returns the status that a member will have in the election.

    A standby that streams from a leader has at least the WAL that the leader knows it to have flushed. By the time of the
    election it has stopped receiving (`detached`), so its position is final.
    """
    if not member.reachable:
        return member
    cluster = election.cluster
    follows_leader = (
        cluster.leader is not None and not member.primary and membership.is_streaming(cluster.member(member.name))
    )
    # Without a slot or a walsender nothing is more recent than the member's answer, except what it has confirmed.
    has_sender = election.leader is not None and election.leader.sender_to(member.name) is not None
    without_slot = 0 if has_sender else data_assessment.confirmed_lsn(cluster, member.name)
    confirmed = cluster.status.slots.get(slot_name(member.name), without_slot) if follows_leader else 0
    lsn = max(data_assessment.received_lsn(member, election.leader), confirmed)
    is_unverified = member.data_unverified and not follows_leader
    return replace(member, lsn=Lsn(lsn), up_to_date=True, final=True, detached=True, data_unverified=is_unverified)


# --- votes ------------------------------------------------------------------------------------------------------------


def _as_voter(cluster: Cluster, member: PeerStatus, *, has_primary_retired: bool) -> PeerStatus:
    """Returns the member's status, marked as not final while the member may still confirm the former primary's commits.

    `detached` is False if the member still has an upstream, and None if it does not say, as with Patroni. Even if the
    former primary has retired, a position from the member's last cycle may be from before its last commits.
    """
    is_position_recent = member.final or member.report.current_lsn
    has_seen_last_commit = is_position_recent and has_primary_retired
    may_still_confirm = member.detached is False and cluster.synchronous and not has_seen_last_commit
    return replace(member, up_to_date=False, final=False) if may_still_confirm else member


def _gives_vote(cluster: Cluster, voter: PeerStatus, member: PeerStatus, others: Collection[PeerStatus]) -> bool:
    """Returns whether the voter proves that it has no commit that the member lacks.

    A voter that has lost WAL which it had confirmed cannot vote, because its position no longer shows which commits were
    acknowledged. A later timeline is ahead of any position on an earlier one, and an unknown timeline counts as equal.
    """
    has_current_position = voter.reachable and voter.up_to_date and not voter.primary and bool(voter.lsn)
    is_foreign = data_assessment.is_foreign(cluster, voter.identifier)
    if not has_current_position or is_foreign or data_assessment.is_stale(cluster, voter, (member, *others)):
        return False
    if voter.timeline is None or member.timeline is None:
        return voter.position <= member.position
    return _wal_end(voter) <= _wal_end(member)


# --- WAL that only other members have ---------------------------------------------------------------------------------


def _sources(election: Election, others: Collection[PeerStatus]) -> tuple[PeerStatus, ...]:
    """Returns the sources among `others`: the standbys that may not be promoted, but whose WAL a candidate can fetch.

    In synchronous mode a source must be listed in `/sync`. If each listed standby has every commit, no source is needed
    as long as one of them can be promoted.
    """
    cluster = election.cluster
    # A failover_catchup_timeout of 0 turns fetching off.
    if not cluster.settings.failover_catchup_timeout or cluster.settings.standby_cluster is not None:
        return ()
    standbys = [other for other in others if _is_reachable_and_listed(cluster, other)]
    after_promises = election._replace(promises_over=True)
    each_has_every_commit = cluster.synchronous and not cluster.sync.quorum
    if each_has_every_commit and any(elections.blocker(after_promises, standby) is None for standby in standbys):
        return ()
    return tuple(standby for standby in standbys if elections.is_wal_donor(election, standby) and not standby.tags.nostream)


def _source_for(election: Election, member: PeerStatus, sources: Collection[PeerStatus]) -> PeerStatus | None:
    """Returns the most advanced of the sources, if the member is behind it, and would be eligible with its WAL."""
    source = max(sources, key=_wal_end, default=None)
    if source is None or not member.reachable or _wal_end(source) <= _wal_end(member):
        return None
    return None if elections.blocker(election, member, Assume.FETCHES) else source


def _source_unless_needless(
    election: Election, member: PeerStatus, others: Collection[PeerStatus], sources: Collection[PeerStatus]
) -> PeerStatus | None:
    """Returns the member's source, unless another member is a primary already, or is eligible and as advanced as that."""
    source = _source_for(election, member, sources)
    if source is None:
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

    A member whose server is not up reports the end of its WAL on disk as `wal_end`. There are three cases:

    1. There is no such report. The member is awaited only if it was the last leader, its host is up without an agent
       (`unserved`), and no leader was seen yet. Then all members have just started, as after a power cut.
    2. The report has a position, which is compared.
    3. The report says that the end is unknown. Only the last leader is then assumed to be ahead, or every member if the
       last leader is unknown too.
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
    is_last_leader_unknown = last_leader == ""
    return is_last_leader_unknown or last_leader == other.name


def _wal_end(member: PeerStatus) -> WalEnd:
    return WalEnd(member.timeline or 0, member.position)
