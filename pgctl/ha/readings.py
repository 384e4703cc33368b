"""This module decides which further readings a view needs, beyond the DCS and the server. It does no I/O.

Each public function returns a *question*, which is a request for a reading that the cycle then yields. It returns None if
this view does not need the answer. The *electorate* are the other members that an election asks (`failover.candidates`).

An *upstream* is the server that a standby streams from. The *remote primary* is the upstream of a standby cluster's leader.
A leader *gives way* if it releases the leader lock because its own server fails. `Situation` names the state of this
member: LAME is a leader whose server is down, CUT cannot read the DCS, RACE has no leader, and in a paused cluster the
leader is PAUSED and the other members are RESTING.
"""

from collections.abc import Callable
from dataclasses import replace

from pgctl.ha import enough_answers
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.facts import leadership as leadership_facts
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import (
    candidates,
    crash_recovery,
    failover_requests,
    giving_way,
    preferred,
    reset_guard,
    serving,
    succession,
    switchover,
    takeover,
    vote,
)
from pgctl.ha.lease import failsafe
from pgctl.ha.outage import failsafe_service, resumption
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import divergence, outdated_dcs, own_data, remote_primary, upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.situation import Situation, situation
from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import AskPeers, FindMissingWal, ReadActivity, ReadLeaderSyncNames, ReadUpstreamHistory
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.members.member import Role
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Step
from pgctl.model.stored import membership
from pgctl.model.wal.lsns import Lsn

STALLED_FOR = 15.0
"""Seconds without any WAL, after which a standby checks whether its next WAL still exists."""

_UNKNOWN_POSITION = Lsn(0)
"""This stands for the WAL position of a standby that is still starting."""

_GRACE = 0.1
"""An election waits this many seconds more for members that may be lost, but whose WAL counts if they are alive."""


def peers(view: View) -> AskPeers | None:
    """Returns the question for the other members' status, if it is needed. A host that seems to be lost is not asked."""
    question = _choose_peers(view)
    return None if question is None else replace(question, silent=host_loss.suspected(view))


def _choose_peers(view: View) -> AskPeers | None:
    """Returns whom to ask in an election, before a handover, or when the leader's server is in trouble.

    The first case that applies decides. The `optional` members get only `grace` seconds more than the others. With
    `current` each member queries its server, instead of answering with the WAL position from its last cycle.
    """
    situation_now = situation(view)
    if failsafe_service.failure(view) is not None:
        return AskPeers(failsafe.other_members(view))
    if not was_read(view):
        if situation_now is not Situation.CUT:
            return None
        # Without the DCS, only the other members can tell the last leader to resume, or a standby to vote.
        return resumption.members_to_ask(view) or vote.members_to_ask(view)
    if _is_candidate_in_election(view, situation_now):
        question = _election_question(view)
        if failover_requests.is_due(view):
            return _until(enough_answers.after_handover, view, question)
        return _until(enough_answers.to_stand_back, view, question) if enough_answers.may_stand_back(view) else question
    if view.cluster.leader is None and server_facts.primary(view) and succession.objection(view):
        return AskPeers(candidates.electorate(view))  # the predecessor's agent may know that it has retired
    if serving.must_act_on_failure(view):  # the server runs but serves no clients, so a failover may be due
        return AskPeers(candidates.electorate(view))
    if _has_stopped_to_hand_over(view, situation_now):
        return _until(enough_answers.to_hand_over, view, switchover.members_to_ask(view))
    if takeover.is_failover_held_up_by_server(view):
        return AskPeers(candidates.electorate(view))
    restarts_in_pause = situation_now in (Situation.PAUSED, Situation.RESTING) and job_facts.restart_requested(view)
    is_about_to_start = situation_now is Situation.LAME or restarts_in_pause
    if is_about_to_start and (own_data.may_have_lost_wal(view) or own_data.has_lost_own_wal(view)):
        # The former primary's data may be stale. Before it starts, the others must show whether they have more WAL.
        return AskPeers(candidates.electorate(view), current=True)
    failover_beats_crash_recovery = crash_recovery.time_until_failover_is_quicker(view) == 0
    if failover_beats_crash_recovery:
        # If the crash recovery is short, even the WAL that a standby has got since its last cycle may decide.
        is_close_call = not crash_recovery.has_much_to_recover(view)
        question = AskPeers(candidates.electorate(view), optional=_members_outside_sync(view), current=is_close_call)
        return _until(enough_answers.to_give_way, view, question)
    request = view.cluster.failover_request
    if request is not None and _must_judge_request(view, situation_now):
        # Only the detailed status, which `current` asks for, shows whether a candidate has tried its databases.
        unreachable = sync_candidates.unreachable_standbys(view)
        question = AskPeers(candidates.electorate(view), optional=unreachable, current=request.scheduled_at is not None)
        return _until(enough_answers.to_accept_request, view, question)
    if _may_have_to_give_way(view, situation_now):
        return _until(enough_answers.to_give_way, view, AskPeers(candidates.electorate(view)))
    return None


def _until(has_enough_answers: Callable[[ReadView], bool], view: ReadView, question: AskPeers) -> AskPeers:
    """Returns the question so that it ends as soon as the condition holds for the view with the answers so far."""

    def are_enough(statuses: tuple[PeerStatus, ...]) -> bool:
        answered_view = replace(view, peers=statuses)
        # If the DCS has lost a promotion, any member may know of a still later one.
        return not outdated_dcs.with_lost_promotion(answered_view).lost_promotion and has_enough_answers(answered_view)

    return replace(question, are_enough=are_enough, first=_members_to_ask_first(view, question))


def _members_to_ask_first(view: ReadView, question: AskPeers) -> frozenset[str]:
    """Returns the members with a part in the failover. If they are enough, the other standbys cost no time."""
    request = view.cluster.failover_request
    if request is not None and not request.candidate:  # the choice among the members needs all answers
        return frozenset()
    named = (view.recall(Vacancy).former_leader, request and request.candidate)
    return frozenset(name for name, _ in question.members if name in named or view.cluster.sync.lists(name))


def _must_judge_request(view: ReadView, situation_now: Situation) -> bool:
    """Returns whether a switchover or failover is due, and this leader has yet to learn who can take over.

    A leader that prepares its stop knows that, and so does the one that has just taken over. A cycle that waited for
    answers there would be late to notice the shutdown or the promotion.
    """
    is_leader = situation_now in (Situation.LEAD, Situation.STANDBY_LEAD, Situation.PAUSED)
    is_decided = (view.running is not None and server_facts.handing_over(view)) or failover_requests.is_fulfilled(view)
    return is_leader and failover_requests.seconds_until_due(view) == 0 and not is_decided


def _has_stopped_to_hand_over(view: ReadView, situation_now: Situation) -> bool:
    """Returns whether this leader hands over, and its server has written its last WAL."""
    has_stopped = situation_now in (Situation.LAME, Situation.PAUSED) and server_facts.cleanly_stopped(view)
    job_runs_on_leader = situation_now is Situation.JOB and server_facts.holds_lock(view)
    has_nearly_stopped = job_runs_on_leader and server_facts.nearly_stopped(view)
    return server_facts.handing_over(view) and (has_stopped or has_nearly_stopped)


def _is_candidate_in_election(view: ReadView, situation_now: Situation) -> bool:
    """Returns whether there is an election, and the server here is a standby that may be promoted."""
    # A pause has no automatic election. But one on request needs the same votes.
    on_request = (
        situation_now is Situation.RESTING and server_facts.leaderless(view) and leadership_facts.asked_to_lead(view)
    )
    has_election = situation_now is Situation.RACE or on_request
    return has_election and view.server.phase is Phase.STANDBY and not view.host.tags.nofailover


def _election_question(view: ReadView) -> AskPeers:
    """Returns the question to the electorate. The former leader's answer is awaited only if it can matter."""
    former_leader = view.recall(Vacancy).former_leader
    former_leader_key = view.cluster.member(former_leader) if former_leader else None
    # A former leader may be gone if its member key is missing, or still says primary. Otherwise it may be recovering.
    former_leader_may_recover = former_leader_key is not None and not membership.is_leading(former_leader_key)
    answer_matters = former_leader_may_recover or succession.objection(view) or failsafe.leader_to_ask(view)
    optional = candidates.bystanders(view) | ({former_leader} if former_leader and not answer_matters else set())
    needs_grace = not view.cluster.synchronous or bool(candidates.bystanders(view))
    return AskPeers(candidates.electorate(view), optional=optional, grace=_GRACE if needs_grace else 0.0)


def _may_have_to_give_way(view: ReadView, situation_now: Situation) -> bool:
    """Returns whether the server here is slow to come up, or has a restored backup, so that another member may be better."""
    has_failed = view.recall(Retries).start_failures >= 1 or server_facts.recovery_failed(view)
    stays_down = situation_now is Situation.LAME and has_failed
    starts_too_long = situation_now is Situation.LEAD and server_facts.starting_too_long(view)
    job_runs_on_leader = situation_now is Situation.JOB and server_facts.holds_lock(view)
    start_job_overdue = job_runs_on_leader and job_facts.primary_start_overdue(view)
    promotion_overdue = situation_now in (Situation.LEAD, Situation.JOB) and crash_recovery.is_promotion_overdue(view)
    fails_as_leader = view.leads and has_failed
    backup_may_give_way = situation_now is Situation.BACKUP and (view.cluster.leader is None or fails_as_leader)
    return stays_down or backup_may_give_way or starts_too_long or start_job_overdue or promotion_overdue


def _members_outside_sync(view: ReadView) -> frozenset[str]:
    """Returns the members that `/sync` does not list, if a crashed leader need not wait for their answers.

    A lossless failover does not need them. But all members are awaited once the leader has another reason to give way, and
    in strict mode, where the next primary needs one of them to confirm its commits.
    """
    if view.settings.synchronous_mode_strict or giving_way.why_give_way(view) is not None:
        return frozenset()
    return frozenset(name for name, _ in candidates.electorate(view) if not view.cluster.sync.lists(name))


def upstream_history(view: View) -> ReadUpstreamHistory | None:
    """Returns the question for the leader's timeline history, if this server's history may differ from it.

    It is asked before a start, while a standby does not stream, and before data that may be unique is replaced.
    """
    if (upstream := failsafe_service.missing_upstream(view)) is not None:
        return ReadUpstreamHistory(upstream, view.server.replay_lsn)
    if not was_read(view) or view.cluster.leader_name in host_loss.suspected(view):
        return None
    situation_now = situation(view)
    if view.leads:
        return _remote_history_question(view, situation_now)
    if situation_now is Situation.RESTING and view.cluster.leader is None:
        # In a pause a primary may return without the leader lock, so the standby compares itself with its last upstream.
        former_upstream = reset_guard.upstream_without_lock(view)
        return None if former_upstream is None else ReadUpstreamHistory(former_upstream, view.server.replay_lsn)
    upstream = upstreams.leader_upstream(view)
    leader = view.cluster.leader_member
    # Only a server that has the role of a leader shows which timeline the cluster continues on.
    if upstream is None or leader is None or leader.role not in (Role.PRIMARY, Role.PROMOTED, Role.STANDBY_LEADER):
        return None
    if _awaits_start_or_reinit(view, situation_now):
        return ReadUpstreamHistory(upstream)
    # A running standby that replays the leader's stream has not diverged, so only one without that stream asks.
    is_standby = situation_now in (Situation.FOLLOW, Situation.RESTING) and view.server.phase is Phase.STANDBY
    lacks_stream = is_standby and not _replays_stream(view, leader.timeline)
    return ReadUpstreamHistory(upstream, view.server.replay_lsn) if lacks_stream else None


def _awaits_start_or_reinit(view: ReadView, situation_now: Situation) -> bool:
    """Returns whether the server is down, is starting as a standby, or is about to be started or reinitialized."""
    may_be_reinitialized = situation_now in (Situation.DOWN, Situation.FOLLOW, Situation.RESTING, Situation.RESTORED)
    awaits_reinit = may_be_reinitialized and job_facts.replacement_requested(view)
    restarts_in_pause = situation_now is Situation.RESTING and job_facts.restart_requested(view)
    awaits_start = restarts_in_pause and view.server.phase is Phase.DOWN
    is_recovering = situation_now is Situation.FOLLOW and _recovers_as_standby(view)
    return awaits_reinit or awaits_start or is_recovering or situation_now is Situation.DOWN


def _replays_stream(view: View, timeline: int | None) -> bool:
    """Returns whether this standby streams on that timeline, and replays what it receives.

    A stream begins at the start of a segment, so even a standby with more WAL than the leader may appear to stream. Its
    replay position is then ahead of what it receives.
    """
    server = view.server
    is_ahead_of_stream = server.receive_lsn is not None and (server.replay_lsn or 0) > server.receive_lsn
    return server.replication_state == "streaming" and server.timeline == timeline and not is_ahead_of_stream


def missing_wal(view: View) -> FindMissingWal | None:
    """Returns the question whether the WAL that this standby needs next still exists.

    A standby asks it if it has not diverged, and has got no WAL for a while or does not come up. The leader of a standby
    cluster asks the remote primary.
    """
    if not was_read(view) or view.cluster.leader_name in host_loss.suspected(view):
        return None
    situation_now = situation(view)
    lsn = view.server.lsn
    upstream = remote_primary.upstream(view) if situation_now is Situation.STANDBY_LEAD else upstreams.leader_upstream(view)
    follows = situation_now in (Situation.FOLLOW, Situation.STANDBY_LEAD)
    may_have_diverged = follows and divergence.has_diverged(view) is not False  # None means unknown
    if not follows or may_have_diverged or view.host.tags.nostream:
        return None
    if upstream is not None and _recovers_as_standby(view):
        return FindMissingWal(upstream, _UNKNOWN_POSITION)
    if upstream is None or lsn is None or view.since(view.recall(Progress).stalled_since) < STALLED_FOR:
        return None
    return FindMissingWal(upstream, lsn)


def _recovers_as_standby(view: ReadView) -> bool:
    """Returns whether the server starts as a standby, and is not consistent yet.

    A primary that has crashed does not count, because its position is known only after its recovery. But a base backup that
    lacks its very first WAL still has the primary's pg_control. It is recognized by having the leader's timeline.
    """
    control = view.server.control
    leader = view.cluster.leader_member
    is_on_leaders_timeline = control is not None and leader is not None and control.last_timeline == leader.timeline
    return view.server.phase is Phase.STARTING and (is_on_leaders_timeline or not divergence.was_primary(control))


def leader_sync_names(view: View) -> ReadLeaderSyncNames | None:
    """Returns the question for the leader's synchronous_standby_names, if the data of this standby are to be replaced.

    The leader may be about to list a standby in `/sync` as long as that standby streams. It first adds the name to
    synchronous_standby_names, and a standby that is named there must not give up its data.
    """
    if not was_read(view) or not view.settings.synchronous or not job_facts.replacement_requested(view):
        return None
    streams_unlisted = view.server.replication_state == "streaming" and not view.cluster.sync.lists(view.me)
    leader = upstreams.leader_upstream(view) if streams_unlisted and view.another_leads else None
    return None if leader is None else ReadLeaderSyncNames(leader)


def activity(view: View) -> ReadActivity | None:
    """Returns the question whether a stop of the primary would interrupt a backup or a long transaction.

    It is asked only if nothing else keeps this leader from switching over to the member tagged `preferred_leader`.
    """
    would_switch_over = was_read(view) and situation(view) is Situation.LEAD and preferred.why_not_now(view) is None
    return ReadActivity() if would_switch_over else None


def _remote_history_question(view: ReadView, situation_now: Situation) -> ReadUpstreamHistory | None:
    """Returns the question for the remote primary's timeline history, if this leader's may differ from it.

    The leader of a standby cluster asks it before it starts a former primary, after a failed start, and without a stream.
    """
    upstream = remote_primary.upstream(view)
    has_failed_to_start = view.recall(Retries).start_failures > 0
    may_have_diverged = divergence.was_primary(view.server.control) or has_failed_to_start
    may_need_rewind = situation_now is Situation.LAME and may_have_diverged
    # An emergency promotion must not wait for a host that is lost.
    is_being_promoted = view.settings.pair is not None and view.settings.pair.step is Step.FENCING
    misses_stream = remote_primary.is_stream_lost(view) and not is_being_promoted
    needs_stream = situation_now is Situation.STANDBY_LEAD and (misses_stream or _recovers_as_standby(view))
    if upstream is None or not (may_need_rewind or needs_stream):
        return None
    return ReadUpstreamHistory(upstream, view.server.replay_lsn)
