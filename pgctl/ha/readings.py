"""Which further readings this view needs. Fetches none."""

from dataclasses import replace

from pgctl.ha import early_loss, reset_guard, vacancy
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.facts import leadership as leadership_facts
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import (
    candidates,
    crash_recovery,
    failover_requests,
    failsafe,
    giving_way,
    preferred,
    serving,
    switchover,
    vote,
)
from pgctl.ha.replication import divergence, own_data, remote_primary, upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.retries import Retries
from pgctl.ha.situation import Situation, situation
from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import AskPeers, FindMissingWal, ReadActivity, ReadLeaderSyncNames, ReadUpstreamHistory
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.members.member import Role
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Step
from pgctl.model.stored import membership
from pgctl.model.wal.lsns import Lsn

STALLED_FOR = 15.0
"""Seconds without any WAL, after which a standby checks whether its next WAL still exists."""

_FORMER_LEADER_GRACE = 0.1
"""Without a synchronous standby, the former leader may have the only copy of a commit. If it is alive, its answer must count
even if it comes after all others, by up to these seconds."""


def peers(view: View) -> AskPeers | None:
    """The members to ask for their status. None waits for a host that is silent."""
    question = _peers(view)
    return question and replace(question, silent=host_loss.suspected(view))


def _peers(view: View) -> AskPeers | None:
    """All in a race, possible candidates before a handover."""
    where = situation(view)
    if not was_read(view):
        return vote.members_to_ask(view) if where is Situation.CUT else None
    # A pause has no automatic election. But one on request needs the same votes.
    on_request = where is Situation.RESTING and server_facts.leaderless(view) and leadership_facts.asked_to_lead(view)
    if (where is Situation.RACE or on_request) and view.server.phase is Phase.STANDBY and not view.host.tags.nofailover:
        former = view.recall(Vacancy).former_leader
        last = view.cluster.member(former) if former else None
        # A former leader without a key, or whose key still says primary, may be gone: do not wait. Any other may recover.
        heard = last is not None and not membership.is_leading(last)
        may_write = vacancy.may_accept_writes(view) or vacancy.may_be_unfenced(view) or early_loss.time_to_wait(view) > 0
        unheard = not (heard or may_write or failsafe.leader_to_ask(view))
        if former and unheard:
            grace = 0.0 if view.cluster.synchronous else _FORMER_LEADER_GRACE
            return AskPeers(candidates.electorate(view), frozenset({former}), grace=grace)
        return AskPeers(candidates.electorate(view))
    if serving.overdue(view):
        return AskPeers(candidates.electorate(view))
    stopped = where in (Situation.LAME, Situation.PAUSED) and server_facts.cleanly_stopped(view)
    ending = where is Situation.JOB and server_facts.holds_lock(view) and server_facts.nearly_stopped(view)
    if server_facts.handing_over(view) and (stopped or ending):
        return switchover.members_to_ask(view)
    restarting = where in (Situation.PAUSED, Situation.RESTING) and job_facts.restart_requested(view)
    if (where is Situation.LAME or restarting) and own_data.may_have_lost_wal(view):
        return AskPeers(candidates.electorate(view), current=True)
    if crash_recovery.failover_quicker_in(view) == 0:
        # Against a short recovery, even the backlog that a standby got since its last cycle counts.
        is_close_call = not crash_recovery.has_much_to_recover(view)
        return AskPeers(candidates.electorate(view), _members_outside_sync(view), current=is_close_call)
    request = view.cluster.failover_request
    if where in (Situation.LEAD, Situation.STANDBY_LEAD, Situation.PAUSED) and request is not None:
        return AskPeers(candidates.electorate(view)) if failover_requests.seconds_until_due(view) == 0 else None
    failing = view.recall(Retries).start_failures >= 1 or server_facts.recovery_failed(view)
    starting = where is Situation.LEAD and server_facts.starting_too_long(view)
    recovering = where is Situation.JOB and server_facts.holds_lock(view) and job_facts.primary_start_overdue(view)
    promoting = where in (Situation.LEAD, Situation.JOB) and crash_recovery.promotion_overdue(view)
    restored = where is Situation.BACKUP and (view.cluster.leader is None or (view.leads and failing))
    if (where is Situation.LAME and failing) or restored or starting or recovering or promoting:
        return AskPeers(candidates.electorate(view))
    return None


def _members_outside_sync(view: ReadView) -> frozenset[str]:
    """Returns the members whose answers a lossless failover does not need. Once it is overdue, all are awaited.

    In strict mode the next primary needs one of them to confirm its commits.
    """
    if view.settings.synchronous_mode_strict or giving_way.why_give_way(view) is not None:
        return frozenset()
    return frozenset(name for name, _ in candidates.electorate(view) if not view.cluster.sync.lists(name))


def upstream_history(view: View) -> ReadUpstreamHistory | None:
    """The leader's timeline history, if this server's may differ: before a start, while a standby does not stream, and
    before data that may be unique are replaced.
    """
    if not was_read(view) or view.cluster.leader_name in host_loss.suspected(view):
        return None
    where = situation(view)
    if view.leads:
        return _remote_history(view, where)
    if where is Situation.RESTING and view.cluster.leader is None:
        former = reset_guard.upstream_without_lock(view)
        return None if former is None else ReadUpstreamHistory(former, view.server.replay_lsn)
    upstream = upstreams.leader_upstream(view)
    leader = view.cluster.leader_member
    if upstream is None or leader is None or leader.role not in (Role.PRIMARY, Role.PROMOTED, Role.STANDBY_LEADER):
        return None
    may_be_reinitialized = where in (Situation.DOWN, Situation.FOLLOW, Situation.RESTING, Situation.RESTORED)
    replaced = may_be_reinitialized and job_facts.reinit_requested(view)
    restarted = where is Situation.RESTING and job_facts.restart_requested(view) and view.server.phase is Phase.DOWN
    recovers = where is Situation.FOLLOW and _recovers_as_standby(view)
    if replaced or restarted or recovers or where is Situation.DOWN:
        return ReadUpstreamHistory(upstream)
    is_standby = where in (Situation.FOLLOW, Situation.RESTING) and view.server.phase is Phase.STANDBY
    no_stream = is_standby and not _replays_stream(view, leader.timeline)
    return ReadUpstreamHistory(upstream, view.server.replay_lsn) if no_stream else None


def _replays_stream(view: View, timeline: int | None) -> bool:
    """A stream begins at the start of a segment. So a standby that has more WAL than the leader may stream, too."""
    server = view.server
    ahead = server.receive_lsn is not None and (server.replay_lsn or 0) > server.receive_lsn
    return server.replication_state == "streaming" and server.timeline == timeline and not ahead


def missing_wal(view: View) -> FindMissingWal | None:
    """Asked by a standby on the leader's branch that has got no WAL for a while, or does not come up. A standby cluster's
    leader asks the remote primary.
    """
    if not was_read(view) or view.cluster.leader_name in host_loss.suspected(view):
        return None
    where, lsn = situation(view), view.server.lsn
    leader = remote_primary.upstream(view) if where is Situation.STANDBY_LEAD else upstreams.leader_upstream(view)
    follows = where in (Situation.FOLLOW, Situation.STANDBY_LEAD)
    if not follows or divergence.diverged(view) is not False or view.host.tags.nostream:
        return None
    if leader is not None and _recovers_as_standby(view):
        return FindMissingWal(leader, Lsn(0))
    if leader is None or lsn is None or view.since(view.recall(Progress).stalled_since) < STALLED_FOR:
        return None
    return FindMissingWal(leader, lsn)


def _recovers_as_standby(view: ReadView) -> bool:
    """It is not consistent yet. A primary that crashed recovers first, and only then is it known where it is.

    A base backup that lacks its very first WAL has the primary's pg_control still, and so the leader's timeline.
    """
    control, leader = view.server.control, view.cluster.leader_member
    copied = control is not None and leader is not None and control.last_timeline == leader.timeline
    return view.server.phase is Phase.STARTING and (copied or not divergence.was_primary(control))


def leader_sync_names(view: View) -> ReadLeaderSyncNames | None:
    """Asked by a streaming standby that is to be reinitialized, as the leader may be about to list it in `/sync`."""
    if not was_read(view) or not view.settings.synchronous or not job_facts.reinit_requested(view):
        return None
    streams_unlisted = view.server.replication_state == "streaming" and not view.cluster.sync.lists(view.me)
    leader = upstreams.leader_upstream(view) if streams_unlisted and view.another_leads else None
    return None if leader is None else ReadLeaderSyncNames(leader)


def activity(view: View) -> ReadActivity | None:
    """Asked by a leader that would switch over to the preferred leader now."""
    return (
        ReadActivity()
        if was_read(view) and situation(view) is Situation.LEAD and preferred.why_not_now(view) is None
        else None
    )


def _remote_history(view: ReadView, where: Situation) -> ReadUpstreamHistory | None:
    """The remote primary's history, for a standby cluster's leader in the same cases."""
    upstream = remote_primary.upstream(view)
    stopped = where is Situation.LAME and (
        divergence.was_primary(view.server.control) or view.recall(Retries).start_failures
    )
    # An emergency promotion must not wait for a host that is lost.
    is_being_promoted = view.settings.pair is not None and view.settings.pair.step is Step.FENCING
    misses_stream = remote_primary.stream_lost(view) and not is_being_promoted
    no_stream = where is Situation.STANDBY_LEAD and (misses_stream or _recovers_as_standby(view))
    if upstream is None or not (stopped or no_stream):
        return None
    return ReadUpstreamHistory(upstream, view.server.replay_lsn)
