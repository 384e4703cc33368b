"""Decides which members may become the primary, and which goes first.

It does no I/O, and judges only by the DCS and by what members publish.

A *blocker* is a reason why a member cannot be promoted; a member without one is *eligible*. `rank` gives their order.
A switchover and its dry run use only these two. An automatic failover also needs votes: see `failover_outcome`.

An election has one of three causes. A *switchover* is requested, and must lose nothing. A *manual failover* is requested
too, and may lose commits. An *automatic failover* has no request, and may lose only what the settings allow.

In synchronous mode the DCS key `/sync` *lists* the leader and its synchronous standbys. If its `quorum` is 0, each listed
standby has every synchronous commit. With quorum commit only the most advanced of any `quorum` + 1 is sure to have them.

In failsafe mode a leader without the DCS stays the primary as long as all members *promise* it not to take over for a while.
The key `/failsafe` lists the members that it asks for that promise.

A *hazard* makes a standby a bad primary although it has all WAL: see `hazards`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import NamedTuple

from pgctl.model.event_history.events import BY_AGENT_EXIT
from pgctl.model.failover import ambiguous_names, data_assessment, hazards, sync_candidate, sync_eligibility
from pgctl.model.failover.data_assessment import Assessment, DataState
from pgctl.model.members.member import Member, MemberName, State, state_phrase
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import replay
from pgctl.primitives.units import show_bytes

CATCH_UP_WITHIN = 8.0
"""A leader waits so many seconds for a candidate that is catching up, before it refuses a request."""


class Election(NamedTuple):
    """The circumstances in which the next leader is chosen. Without a `request` it is an automatic failover."""

    cluster: Cluster
    request: FailoverRequest | None = None
    leader: PeerStatus | None = None
    """This is the status of the member that holds the leader lock."""
    follows_switchover: bool = False
    """The former leader has just released the leader lock for a switchover."""
    promises_over: bool = False
    """The election is held after the promises of failsafe mode have ended."""
    made_synchronous: bool = False
    """The election is held after the leader has made the candidate a synchronous standby."""
    former_leader: str | None = None
    """The member that has just given up or lost the leader lock. Its site and failover_priority do not count in `rank`.

    It is None while there is a leader, and if that member itself evaluates this election.
    """
    seen_leader: str | None = None
    """The last leader that the evaluating member has seen, even if that is itself. It is None if it has seen none yet."""
    remembered_voters: tuple[str, ...] = ()
    """If the DCS has lost its keys: the members that `/sync` had named. A candidate then needs the votes of all of them."""
    sources: tuple[PeerStatus, ...] = ()
    """A *source* is a standby that may not be promoted, but whose WAL a candidate can fetch."""
    voters_reduced: bool = False
    """The election is held after the leader has taken the unreachable standbys out of its quorum."""
    resumable_leader: str | None = None
    """The last leader, if it answers that it lacks the DCS, and may resume in failsafe mode (`ha.outage.resumption`)."""
    doubts_over: bool = False
    """The deadline for waits that rest on mere doubt has passed (`ha.remembered.vacancy.doubt_left`)."""


class Reason(Enum):
    """These are the reasons why a member cannot become the primary."""

    UNREACHABLE = auto()
    WRONG_DATA = auto()  # its data is another cluster's, or is not at the recovery target that is wanted
    WITHDRAWN = auto()  # its agent keeps it out of elections
    NOFAILOVER = auto()
    WATCHDOG = auto()
    REPLAY_HANGS = auto()
    PARTITIONED = auto()  # it cannot reach the DCS
    PROMISED = auto()  # it has promised a leader in failsafe mode not to take over
    NOT_SYNCHRONOUS = auto()
    NO_LOGIN = auto()  # its agent cannot log in to its server
    IS_PRIMARY = auto()
    NOT_IN_FAILSAFE = auto()  # `/failsafe` does not list it
    STALE = auto()  # it has lost WAL that it had confirmed
    LAG = auto()
    TIMELINE = auto()
    NOT_STREAMING = auto()
    SLOT_NOT_READY = auto()
    SLOT_NOT_COPIED = auto()  # no setting names the slot, so waiting does not help
    HAZARD = auto()
    NO_STANDBY = auto()  # as the primary it would have no synchronous standby, which strict mode needs


# These groups of reasons make up the values of `Assume`.
_ENDS_BY_CATCHING_UP = {Reason.NOT_IN_FAILSAFE, Reason.LAG, Reason.TIMELINE, Reason.NOT_STREAMING, Reason.SLOT_NOT_READY}
_MAY_LACK_COMMITS = {Reason.NOT_SYNCHRONOUS, Reason.STALE, Reason.LAG}
_CAN_END_WITHOUT_LEADER = {*_MAY_LACK_COMMITS, Reason.UNREACHABLE, Reason.PROMISED}

# These reasons forbid a promotion, but cast no doubt on the member's WAL.
_AGAINST_PROMOTION_ONLY = {
    Reason.NOFAILOVER,
    Reason.WATCHDOG,
    Reason.REPLAY_HANGS,
    Reason.NOT_IN_FAILSAFE,
    Reason.PARTITIONED,
}


class Assume(Enum):
    """What a caller assumes of a member when it asks for blockers. Each value is the set of reasons that it ignores.

    For example, `blocker(election, member, Assume.CATCHES_UP)` says what would still block the member after catching up.
    """

    NOTHING = frozenset[Reason]()
    ANSWERS = frozenset({Reason.UNREACHABLE})
    """The member is reachable."""
    CATCHES_UP = frozenset(_ENDS_BY_CATCHING_UP)
    """The member catches up while the primary keeps running, as after a restart or a burst of writes."""
    RETURNS = frozenset({*_ENDS_BY_CATCHING_UP, Reason.UNREACHABLE})
    """The member catches up, although it is unreachable now or was not asked."""
    ENOUGH_WAL = frozenset(_MAY_LACK_COMMITS)
    """The caller compares the WAL itself."""
    FETCHES = frozenset({*_MAY_LACK_COMMITS, Reason.TIMELINE, Reason.NOT_IN_FAILSAFE})
    """The member gets the WAL of another standby."""
    ANY_DATA = frozenset({Reason.UNREACHABLE, Reason.IS_PRIMARY, Reason.TIMELINE})
    """The member's data is accepted as it is, whether its server runs or not."""
    RECOVERS = frozenset(_CAN_END_WITHOUT_LEADER)
    """Every blocker has ended that can end while there is no leader."""
    STAYS_STANDBY = frozenset(_CAN_END_WITHOUT_LEADER | _AGAINST_PROMOTION_ONLY)
    """Only the member's WAL is wanted, and not its promotion."""


class Blocker(NamedTuple):
    """This keeps a member from becoming the primary. `text` follows the member's name in a sentence."""

    reason: Reason
    text: str

    @property
    def lacks_wal(self) -> bool:
        """The member is kept out because it may lack commits."""
        return self.reason in {*_MAY_LACK_COMMITS, Reason.TIMELINE}


def blocker(election: Election, member: PeerStatus, assume: Assume = Assume.NOTHING) -> Blocker | None:
    """Returns the first reason why that member cannot become the primary, or None if it is eligible."""
    data = data_assessment.judge(election.cluster, member, election.leader)
    blockers = (
        *_member_blockers(election, member, data),
        *_replication_blockers(election, member, data),
        *_resumption_blockers(election, member),
        *_switchover_harm_blockers(election, member),
    )
    return next((blocker for blocker in blockers if blocker.reason not in assume.value), None)


def worth_waiting_for(election: Election, member: PeerStatus) -> bool:
    """Returns whether that member is eligible, or may become so without a leader. A wait for any other would never end."""
    return blocker(election, member, Assume.RECOVERS) is None


def is_wal_donor(election: Election, member: PeerStatus) -> bool:
    """Returns whether that member may not be promoted, as with the tag nofailover, although others may use its WAL."""
    return blocker(election, member, Assume.STAYS_STANDBY) is None and not worth_waiting_for(election, member)


def rank(election: Election, member: PeerStatus) -> tuple[int, ...]:
    """Returns the member's rank as a tuple, which is compared from left to right. The highest rank goes first.

    Three groups of criteria are compared, in this order:

    1. WAL: in synchronous mode the later timeline, then whether the member replaces a synchronous standby that has a hazard,
       and then the higher position.
    2. Readiness: no hazard, few logical slots that are not ready, and little WAL left to replay.
    3. The operator's preference, by site and failover_priority.

    If the leader hands over on request, readiness counts before WAL.
    """
    cluster = election.cluster
    # A commit that was acknowledged on a later timeline is missing on an earlier one, whatever the positions.
    timeline = (member.timeline or cluster.history.timeline) if cluster.settings.synchronous else 0
    goes_before_hazard = _replaces_standby_with_hazard(cluster, member)
    wal = (timeline, goes_before_hazard, data_assessment.received_lsn(member, election.leader))
    unready_slot_count = len(member.unready_slots or ())
    replay_backlog = replay.backlog_steps(member.lsn, member.replayed)
    readiness = (not member.hazard, -unready_slot_count, -replay_backlog)
    # After a switchover the former leader waits for the other members to take over. If its site or its priority ranked it
    # above them, they would also wait for it, and none would take over.
    no_preference = (0, 0)
    preference = no_preference if member.name == election.former_leader else _preference(cluster, member)
    # A leader that stops on request sends the rest of its WAL to every candidate.
    gets_all_wal = election.request is not None and _has_other_leader(election, member)
    return (*readiness, *wal, *preference) if gets_all_wal else (*wal, *readiness, *preference)


def _preference(cluster: Cluster, member: PeerStatus) -> tuple[int, int]:
    """Returns whether the member is in the primary's site, and its failover_priority, in the order in which they count."""
    primary_site = cluster.status.current_site
    is_in_primary_site = primary_site is not None and cluster.site_of(member.name) == primary_site
    priority = member.tags.failover_priority
    return (is_in_primary_site, priority) if cluster.settings.site_before_priority else (priority, is_in_primary_site)


def _replaces_standby_with_hazard(cluster: Cluster, member: PeerStatus) -> bool:
    """Returns whether the member goes before a synchronous standby that has a hazard, even if that standby has more WAL.

    That is safe if `/sync` says that both have every commit. `local_commits` means that some commits wait for no standby.
    """
    sync = cluster.sync
    each_standby_has_every_commit = cluster.synchronous and not sync.quorum and not cluster.local_commits
    has_every_commit = each_standby_has_every_commit and sync.is_standby(member.name)
    if member.hazard or not has_every_commit:
        return False
    return any(other.hazard and sync.is_standby(other.name) for other in cluster.members)


def ranked(election: Election, members: Iterable[PeerStatus]) -> tuple[PeerStatus, ...]:
    """Returns the members that the election is about, best first: the request's candidate, or else all but the leader."""
    requested_name = election.request.candidate if election.request else None
    standbys = (member for member in members if member.name != election.cluster.leader_name)
    contenders = (member for member in standbys if not requested_name or member.name == requested_name)
    # The second sort is stable, so the name decides between equal ranks.
    by_name = sorted(contenders, key=lambda member: member.name)
    return tuple(sorted(by_name, key=lambda member: rank(election, member), reverse=True))


def eligible(election: Election, members: Collection[PeerStatus], assume: Assume = Assume.NOTHING) -> tuple[str, ...]:
    """Returns the names of the members that could take over now, best first."""
    if Reason.NOT_SYNCHRONOUS not in assume.value and quorum_blocker(election, members):
        return ()
    return tuple(member.name for member in ranked(election, members) if blocker(election, member, assume) is None)


def explain(election: Election, members: Collection[PeerStatus], assume: Assume = Assume.NOTHING) -> tuple[str, ...]:
    """Returns a sentence for each member that could not take over, or one sentence for all of them."""
    if lack_of_quorum := quorum_blocker(election, members):
        return (lack_of_quorum.text,)
    sentences = []
    for member in ranked(election, members):
        first_blocker = blocker(election, member, assume)
        if member.is_cut_short:
            sentences.append(f"the answer of {member.name} was not awaited")
        elif first_blocker is not None:
            sentences.append(f"{member.name} {first_blocker.text}")
    return tuple(sentences)


def quorum_blocker(election: Election, members: Collection[PeerStatus]) -> Blocker | None:
    """Returns a blocker if, with quorum commit, too few standbys answer to prove that one of them has every commit."""
    sync = election.cluster.sync
    needs_votes = election.cluster.synchronous and sync.quorum > 0
    if not needs_votes or election.made_synchronous or election.voters_reduced or _accepts_losses(election):
        return None
    answering_count = sum(member.reachable and not member.primary and sync.is_standby(member.name) for member in members)
    text = f"only {answering_count} of the {sync.quorum + 1} quorum standbys that are needed can be reached"
    return None if answering_count > sync.quorum else Blocker(Reason.NOT_SYNCHRONOUS, text)


def from_answers(cluster: Cluster, statuses: Mapping[str, PeerStatus], request: FailoverRequest | None = None) -> Election:
    """Returns the election as the leader would hold it, for a caller that has asked the members."""
    leader = statuses.get(cluster.leader_name or "")
    leader_agent_is_gone = leader is not None and not leader.state  # an agent that answers always reports a state
    if leader_agent_is_gone and request is not None and not request.switchover:
        # No agent will act on this manual failover before the leader lock expires, so the election has no leader.
        cluster = cluster._replace(leader=None)
        leader = None
    resumable = resumable_leader(statuses.values())
    return Election(cluster, request, leader, seen_leader=cluster.leader_name, resumable_leader=resumable)


def resumable_leader(statuses: Iterable[PeerStatus]) -> str | None:
    """Returns the member that answers that it may resume as the leader without the DCS, if any."""
    return next((status.name for status in statuses if status.report.may_resume), None)


def after_waiting(election: Election) -> Election:
    """Returns the election as it will be if the leader waits for its candidate, and serves meanwhile.

    Only an agent that shuts down also waits for promises of failsafe mode to end. Any other request can simply be repeated.
    """
    request = election.request
    can_change_sync = not election.cluster.settings.pause and _leader_in_failsafe_mode(election) is None
    return election._replace(
        voters_reduced=can_change_sync and _primary_asked_to_switch(election) is not None,
        made_synchronous=sync_candidate.is_awaited(election.cluster, request),
        promises_over=election.promises_over or (request is not None and request.by == BY_AGENT_EXIT),
    )


def with_leader(cluster: Cluster, name: str) -> Cluster:
    """Returns the cluster as if that member held the leader lock. The lock is not in the DCS, so its revision is 0."""
    return cluster._replace(leader=Leader(MemberName(name), Revision(0)))


def candidates(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> tuple[PeerStatus, ...]:
    """Returns the answers of all members except the leader. A member that gave none counts as unreachable."""
    others = (member.name for member in cluster.members if member.name != cluster.leader_name)
    return tuple(statuses.get(name) or PeerStatus(name, reachable=False) for name in others)


def stored_status(member: Member) -> PeerStatus:
    """Returns a member's status as far as its key in the DCS shows it, for callers that do not ask the member."""
    return PeerStatus(
        member.name,
        reachable=member.state in (State.RUNNING, State.RESTORED),
        role=member.role,
        state=member.state,
        primary=membership.is_leading(member),
        lsn=member.xlog_location,
        replayed=member.replay_lsn,
        replay_hangs=member.replay_hangs,
        timeline=member.timeline,
        tags=member.tags,
        unready_slots=member.unready_slots,
        hazard=member.hazard,
        live=False,
        problem=f"its server {state_phrase(member.state)}",
    )


def _member_blockers(election: Election, member: PeerStatus, data: Assessment) -> Iterator[Blocker]:
    """Yields the blockers that do not depend on how much WAL the member has."""
    yield from _reachability_blockers(election, member)
    yield from _data_and_tag_blockers(election, member, data)
    yield from _health_blockers(election, member)
    yield from _promise_blockers(election, member)
    if member.primary:
        yield Blocker(Reason.IS_PRIMARY, "is not a standby")
    failsafe_members = election.cluster.failsafe_members
    if failsafe_members and member.name not in failsafe_members:
        yield Blocker(
            Reason.NOT_IN_FAILSAFE, "is not in the failsafe topology, so a leader without the DCS would not ask it"
        )


def _reachability_blockers(election: Election, member: PeerStatus) -> Iterator[Blocker]:
    """Yields a blocker if the member's server does not answer."""
    is_starting = not member.reachable and member.state in (State.STARTING, State.RESTARTING)
    if is_starting and _primary_asked_to_switch(election):  # the primary can wait for it
        yield Blocker(Reason.NOT_STREAMING, state_phrase(member.state))
    elif not member.reachable:
        yield Blocker(Reason.UNREACHABLE, member.why_unreachable)


def _data_and_tag_blockers(election: Election, member: PeerStatus, data: Assessment) -> Iterator[Blocker]:
    """Yields a blocker if the member has the wrong data, or if its agent or its tag keeps it out of elections."""
    recovery_target = election.request.restored_to if election.request else ""
    if recovery_target:
        # Restored data carries the tag nofailover, which only prevents an automatic failover to it.
        if member.restored_to != recovery_target:
            yield Blocker(Reason.WRONG_DATA, f"does not have the data of {recovery_target}")
    elif data.state in (DataState.FOREIGN, DataState.RESTORED):
        yield Blocker(Reason.WRONG_DATA, data.evidence)
    elif member.withdrawn:
        yield Blocker(Reason.WITHDRAWN, member.withdrawn)
    elif member.tags.nofailover:
        yield Blocker(Reason.NOFAILOVER, election.cluster.why_tagged(member.name, "nofailover"))


def _health_blockers(election: Election, member: PeerStatus) -> Iterator[Blocker]:
    """Yields the failures on the member's host that would keep a promotion from succeeding."""
    if member.watchdog_failed is True:
        yield Blocker(Reason.WATCHDOG, "has no working watchdog, which it requires")
    if member.replay_hangs is True and not _accepts_losses(election):
        yield Blocker(Reason.REPLAY_HANGS, "has a replay that hangs, so its promotion would not end")
    if member.dcs_unseen_for > election.cluster.settings.ttl:  # it could not acquire the leader lock
        yield Blocker(Reason.PARTITIONED, "cannot reach the DCS")


def _promise_blockers(election: Election, member: PeerStatus) -> Iterator[Blocker]:
    """Yields the blockers that follow from the member's promise to a leader in failsafe mode."""
    if (leader := _leader_in_failsafe_mode(election)) is not None:
        yield from _failsafe_handover_blockers(election, leader, member)
    elif member.failsafe is True and not election.promises_over:  # on a standby, `failsafe` means a promise
        yield Blocker(Reason.PROMISED, "has promised a leader in failsafe mode not to take over for a while")


def _leader_in_failsafe_mode(election: Election) -> PeerStatus | None:
    """Returns the leader if it is asked to hand over while it lacks the DCS (`ha.outage.failsafe_handover`)."""
    leader = election.leader
    return leader if election.request is not None and leader is not None and leader.failsafe is True else None


def _failsafe_handover_blockers(election: Election, leader: PeerStatus, member: PeerStatus) -> Iterator[Blocker]:
    """Yields what keeps a leader in failsafe mode from handing over to the member.

    Without the DCS the former leader cannot follow the new primary, so strict mode needs a third member as its standby.
    """
    cluster = election.cluster
    if not leader.knows_failsafe_handover or not member.knows_failsafe_handover:
        text = f"has promised {leader.name} not to take over in failsafe mode, which ends only when that agent is stopped"
        yield Blocker(Reason.PROMISED, text)
    if sync_eligibility.leaves_commits_waiting(cluster, member.name, without=leader.name) and not _accepts_losses(election):
        yield Blocker(Reason.PROMISED, _text_without_standby(leader.name))


def _resumption_blockers(election: Election, member: PeerStatus) -> Iterator[Blocker]:
    """Yields a blocker if the member could not commit as the primary, whereas the last leader may resume with its help.

    A promotion would rule that out, and the last leader cannot follow a new primary without the DCS.
    """
    last_leader = election.resumable_leader
    is_automatic = election.request is None and election.cluster.leader is None
    if last_leader and is_automatic and sync_eligibility.leaves_commits_waiting(election.cluster, member.name, last_leader):
        yield Blocker(Reason.NO_STANDBY, _text_without_standby(last_leader))


def _text_without_standby(leader: str) -> str:
    return f"would have no synchronous standby in strict mode while {leader} lacks the DCS"


def _replication_blockers(election: Election, member: PeerStatus, data: Assessment) -> Iterator[Blocker]:
    """Yields the reasons why promoting the member could lose commits, or leave it unable to accept new ones."""
    if election.request is not None and election.request.restored_to:
        return  # point-in-time recovery gives up later commits on purpose
    if not _accepts_losses(election):
        yield from _commit_loss_blockers(election, member, data)
    allowed_lag = _allowed_lag(election, member)
    if allowed_lag is not None and data.lag > allowed_lag:
        limit = "more than maximum_lag_on_failover" if allowed_lag else "and no WAL may be lost"
        yield Blocker(Reason.LAG, f"is {show_bytes(data.lag)} behind, {limit}")
    yield from _timeline_blockers(election, member, data)
    if (primary := _primary_asked_to_switch(election)) is not None:
        yield from _streaming_blockers(election.cluster, primary, member)
    elif _may_cut_standby_cluster_off(election, member):
        yield Blocker(Reason.NOT_STREAMING, "does not stream, so the cluster might get no more WAL with it as the leader")


def _commit_loss_blockers(election: Election, member: PeerStatus, data: Assessment) -> Iterator[Blocker]:
    """Yields the blockers that protect acknowledged commits. Only a manual failover overrides them."""
    cluster = election.cluster
    settings = cluster.settings
    # A leader that hands over can make sure that the candidate has every commit: it makes the candidate synchronous first,
    # or in failsafe mode it resigns only once the candidate has all of its WAL.
    leader_ensures_commits = election.made_synchronous or _leader_in_failsafe_mode(election) is not None
    counts_as_listed = leader_ensures_commits or cluster.sync.lists(member.name) or _has_wal_of_source(election, member)
    # With quorum commit an unlisted member can win by votes, but only without a leader: a running primary is not stopped
    # for a candidate that may then fail to get them.
    must_be_listed = _has_other_leader(election, member) or settings.synchronous_mode is SyncMode.ON
    if cluster.synchronous and must_be_listed and not counts_as_listed:
        is_in_excluded_site = not sync_eligibility.site_allows(cluster, member.name)
        because = f", because synchronous_cross_site is {settings.synchronous_cross_site}" if is_in_excluded_site else ""
        yield Blocker(Reason.NOT_SYNCHRONOUS, f"is not synchronous{because}")
    member_key = cluster.member(member.name)
    is_strict = settings.synchronous and settings.synchronous_mode_strict
    if is_strict and member_key is not None and member_key.agent_has_no_session:
        yield Blocker(Reason.NO_LOGIN, "cannot be promoted with synchronous_mode_strict while its agent cannot log in")
    if data.state is DataState.STALE:
        yield Blocker(Reason.STALE, data.evidence)


def _timeline_blockers(election: Election, member: PeerStatus, data: Assessment) -> Iterator[Blocker]:
    """Yields a blocker if the member is on an old timeline, or on an unknown one."""
    settings = election.cluster.settings
    # A manual failover may give up a whole timeline, if its only host is lost.
    may_give_up_timeline = (
        _accepts_losses(election) and not _has_other_leader(election, member) and not settings.check_timeline
    )
    if data.on_old_timeline and not may_give_up_timeline:
        yield Blocker(Reason.TIMELINE, data.evidence)
    timeline_is_unknown = member.reachable and member.timeline is None and settings.standby_cluster is None
    if timeline_is_unknown and settings.check_timeline and election.request is None:
        yield Blocker(Reason.TIMELINE, "is on an unknown timeline, and check_timeline is on")


def _switchover_harm_blockers(election: Election, member: PeerStatus) -> Iterator[Blocker]:
    """Yields the harm that a switchover to the member would do. In a failover it matters more that writes resume."""
    request = election.request
    if request is None or not request.switchover or not _has_other_leader(election, member):
        return
    if member.hazard and not request.allow_hazard:
        hazard = hazards.of_promotion(election.cluster, member, election.leader)
        yield Blocker(Reason.HAZARD, f"{hazard}: see `pgctl doctor`, or use `pgctl switchover --allow-hazard`")
    uncopied = uncopied_slots(election.cluster, member.unready_slots or ())
    if uncopied and not request.allow_slot_loss:
        ways_out = "list them in `slots`, or use `pgctl switchover --allow-slot-loss`"
        yield Blocker(Reason.SLOT_NOT_COPIED, f"lacks slots that no setting names ({', '.join(uncopied)}): {ways_out}")
    if member.unready_slots and not request.allow_slot_loss:
        names = ", ".join(member.unready_slots)
        text = (
            f"has slots that are not ready ({names}): list them in `slots` and let them catch up, or use --allow-slot-loss"
        )
        yield Blocker(Reason.SLOT_NOT_READY, text)
    if why_no_standby := sync_eligibility.why_sites_leave_no_standby(election.cluster, member.name):
        yield Blocker(Reason.NO_STANDBY, why_no_standby)


def uncopied_slots(cluster: Cluster, unready_slots: Collection[str]) -> list[str]:
    """Returns those of a standby's unready slots that it will never get."""
    consumers = cluster.status.consumers
    unknown = {*consumers.physical, *consumers.logical}.difference(cluster.settings.slots, consumers.ignored)
    return sorted(unknown.intersection(unready_slots).difference(consumers.synchronized))


def _allowed_lag(election: Election, member: PeerStatus) -> int | None:
    """Returns the bytes by which the member may be behind the leader's last known position, or None for any number."""
    cluster = election.cluster
    is_requested = election.request is not None
    if is_requested and _has_other_leader(election, member):
        # The leader sends the remaining WAL as it stops. Writes wait meanwhile, so a switchover limits the lag all the same.
        # A manual failover is the way to a member that cannot catch up, but Patroni's leader would refuse it.
        leader_runs_patroni = election.leader is not None and election.leader.patroni
        return None if _accepts_losses(election) and not leader_runs_patroni else cluster.settings.maximum_lag_on_failover
    is_standby_cluster = cluster.settings.standby_cluster is not None
    if is_requested or (election.follows_switchover and not is_standby_cluster):
        # No leader is left to send the remaining WAL, so a switchover allows no lag. A standby cluster has no writes of its
        # own to lose.
        may_lose_wal = _accepts_losses(election) or is_standby_cluster
        return None if may_lose_wal else 0
    # Patroni applies the limit to itself in every mode.
    is_limited = member.patroni or not _wins_only_with_every_commit(election, member)
    return cluster.settings.maximum_lag_on_failover if is_limited else None


def _wins_only_with_every_commit(election: Election, member: PeerStatus) -> bool:
    """Returns whether the member has every acknowledged commit if it wins, so that its lag is WAL that nobody relies on.

    `/sync` ensures that by its names and by the votes that it asks for, unless some commits wait for no standby.
    """
    cluster = election.cluster
    commits_reach_standbys = bool(cluster.sync.standbys) and not cluster.local_commits
    return cluster.synchronous and (commits_reach_standbys or cluster.sync.leads(member.name))


def _has_wal_of_source(election: Election, member: PeerStatus) -> bool:
    """Returns whether the member has every synchronous commit, because it has all WAL of a source that has them.

    Each member in `/sync` has those commits if the quorum is 0 (`ha.sync.planner`). The source's position must be `final`:
    the end of its WAL, read after the leader was gone. Positions on different timelines cannot be compared.
    """
    cluster = election.cluster
    if not cluster.synchronous or cluster.sync.quorum or cluster.leader is not None or member.timeline is None:
        return False
    listed_sources = (source for source in election.sources if source.final and cluster.sync.lists(source.name))
    intact_sources = (source for source in listed_sources if not data_assessment.is_stale(cluster, source))
    return any(
        source.timeline == member.timeline and source.lsn and source.lsn <= member.position for source in intact_sources
    )


def _streaming_blockers(cluster: Cluster, leader: PeerStatus, member: PeerStatus) -> Iterator[Blocker]:
    """Yields a blocker if the member does not stream. A primary that stops sends its last WAL only to connected standbys."""
    member_key = cluster.member(member.name)
    if member.state in (State.STOPPING, State.RESTARTING):
        yield Blocker(Reason.NOT_STREAMING, state_phrase(member.state))
    if member_key is not None and member_key.tags.replicatefrom not in (None, leader.name):
        return  # a cascading standby is not meant to stream from the leader
    if leader.senders is None or member.name in ambiguous_names.find(cluster, leader.senders):
        # The primary's pg_stat_replication does not tell, so the standby's member key is believed. That is safe, because the
        # stopped leader still checks that the candidate has all WAL.
        is_connected = membership.is_streaming(member_key)
    else:
        sender = leader.sender_to(member.name)
        is_connected = sender is not None and sender.state == "streaming"
    if not is_connected:
        yield Blocker(Reason.NOT_STREAMING, "does not stream from the leader")


def _may_cut_standby_cluster_off(election: Election, member: PeerStatus) -> bool:
    """Returns whether a switchover would replace a standby leader that streams by a member that does not.

    If the leader gets no WAL either, any other member may do better. Such a leader does not wait for its candidate, so one
    that is connected counts as streaming while it still catches up, or while its key is late.
    """
    cluster = election.cluster
    is_switchover = election.request is not None and election.request.switchover and _has_other_leader(election, member)
    if not is_switchover or cluster.settings.standby_cluster is None or not membership.is_streaming(cluster.leader_member):
        return False
    key = cluster.member(member.name)
    is_connected = election.leader is not None and election.leader.sender_to(member.name) is not None
    return key is not None and not (is_connected or membership.is_streaming(key) or membership.omits_stream(key))


def _primary_asked_to_switch(election: Election) -> PeerStatus | None:
    """Returns the primary that is asked for a switchover, if any. It still runs, so it can wait for a standby."""
    leader = election.leader
    is_switchover = election.request is not None and election.request.switchover
    return leader if is_switchover and leader is not None and leader.primary else None


def _has_other_leader(election: Election, member: PeerStatus) -> bool:
    """Returns whether another member holds the leader lock, and would release it for this one."""
    return election.cluster.leader_name not in (None, member.name)


def _accepts_losses(election: Election) -> bool:
    """Returns whether an operator has requested a failover, which may lose commits."""
    return election.request is not None and not election.request.switchover
