"""Forecasts what a switchover, restart or reinitialization would do: the steps, the downtime, and what could be lost. Pure.

The write downtime is not a guess: the event history records that of earlier events.
"""

import math
from collections.abc import Collection, Mapping, Sequence

from pgctl.model.event_history import leader_change
from pgctl.model.event_history.events import EventHistory, EventKind
from pgctl.model.failover import election, failover_outcome, holdups, promotion_losses, sync_candidate
from pgctl.model.failover.election import Assume, Election
from pgctl.model.failover.promotion_losses import Kind, Wal
from pgctl.model.members.member import Member
from pgctl.model.overview import pictures, restarts, strays, switchover_phases
from pgctl.model.overview.announcement import NO_LOSS, NO_WAIT, Announcement, Cost, WritesWait, leader_premise
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.pictures import WalLag
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import lsns, replay
from pgctl.primitives.units import show_bytes, show_duration, show_list

_NOTABLE_WAL = 1024**2
"""A candidate's replay is listed as a step of its own from this many bytes on."""
_WAL_ON_ITS_WAY = 128 * 1024
"""A walsender sends up to so many bytes at once, so the lag of a sound stream varies by that. Source: MAX_SEND_SIZE."""
_MAX_UNCERTAINTY_S = 5.0
"""A measured downtime predicts the next one only if its bounds are at most so many seconds apart."""


def measured_downtime(event_history: EventHistory, what: EventKind) -> WritesWait:
    """Returns the write downtime of the last successful events of this kind."""
    downtimes = []
    for event in sorted(event_history.events, key=lambda event: event.at):
        downtime = event.refused
        if event.what != what or event.failed or downtime is None or downtime.max_s is None:
            continue
        if what == EventKind.RESTART and leader_change.follows_stop(event_history, event):
            continue  # an earlier release has recorded a start as a restart, with all the time for which the server was down
        if downtime.max_s - downtime.min_s <= _MAX_UNCERTAINTY_S:
            day = event.at[:10]  # YYYY-MM-DD
            downtimes.append((downtime.max_s, day))
    if not downtimes:
        return WritesWait(f"Writes will pause. It is not known for how long, because no {what} has been measured here yet.")
    last_downtime_s, day = downtimes[-1]
    text = f"Writes will pause for about {show_duration(last_downtime_s)}, as in the last {what} ({day})."
    shortest = show_duration(min(seconds for seconds, _ in downtimes))
    longest = show_duration(max(seconds for seconds, _ in downtimes))
    if shortest != longest:
        text += f" The last {len(downtimes)} pauses were between {shortest} and {longest}."
    return WritesWait(text, last_downtime_s)


def of_switchover(
    cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus], action: str = "switchover"
) -> Announcement:
    """Returns what a switchover or failover will do, and what it costs."""
    steps = switchover_steps(cluster, request, statuses)
    if request.scheduled_at:
        steps = (f"At {request.scheduled_at.isoformat(timespec='seconds')}:", *steps)
    lost = _losses_besides_commits(cluster, request, statuses)
    stopped = [status for status in statuses.values() if status.name == cluster.leader_name]
    dropped_slots = strays.stop_warnings(cluster, stopped)
    warnings = (*cautions(cluster, request), *_leader_cautions(cluster, request, statuses), *dropped_slots)
    costs = (
        *(Cost(f"the promotion of {status.name}") for status in _candidates(cluster, request, statuses)),
        *(Cost(f"the loss of {what}") for what in lost),
        *(Cost(f"that {warning}") for warning in warnings),
    )
    announcement = Announcement(
        action,
        steps,
        _downtime_until_promoted(cluster, request, statuses),
        warnings=warnings,
        premises=leader_premise(cluster),
        costs=costs,
        cluster=cluster,
    )
    if request.switchover:
        keeps_commits = request.scheduled_at is None and silent_leader(cluster, statuses) is None
        return announcement._replace(loss=_loss_of_switchover(cluster, statuses, lost), keeps_commits=keeps_commits)
    also_lost = f" The promotion may also lose {' and '.join(lost)}." if lost else ""
    candidate = request.candidate or ""
    lag = _lag(cluster, statuses, candidate)
    status = statuses.get(candidate)
    reported_lag = lag if status is not None and status.reachable and status.lsn is not None else None
    is_behind = cluster.leader is not None and bool(lag.receive)
    repairs = (f"Servers with WAL that {candidate} lacks must then be rewound or cloned.",) if is_behind else ()
    return announcement._replace(
        steps=(*steps, *repairs),
        writes=announcement.writes if cluster.leader else _downtime_without_leader(candidate),
        loss=_wal_loss_of_failover(cluster, candidate, reported_lag) + also_lost,
        costs=(*costs, *_wal_costs_of_failover(cluster, candidate, reported_lag)),
    )


def leader_runs_patroni(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> bool:
    """Returns whether Patroni would carry a switchover out. It stops the primary at once, and checks nothing afterwards."""
    leader = statuses.get(cluster.leader_name or "")
    return leader is not None and leader.answered and leader.patroni


def silent_leader(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> str | None:
    """Returns the leader's name if it was asked and has not answered. A lost host keeps the leader lock for up to a ttl."""
    leader = statuses.get(cluster.leader_name or "")
    return cluster.leader_name if leader is not None and _is_silent(leader) else None


def _is_silent(status: PeerStatus) -> bool:
    return not (status.answered or status.refused or status.access_problem)


def _leader_cautions(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> tuple[str, ...]:
    """Returns warnings about a leader that may be lost already, and about a clone that its stop would end."""
    leader = statuses.get(cluster.leader_name or "")
    if leader is None or request.scheduled_at is not None:
        return ()
    if request.switchover and (name := silent_leader(cluster, statuses)):
        return (f"the leader {name} does not answer: if its host is lost, there is a failover, which may lose commits",)
    clone = restarts.clone_in_progress(cluster, leader.name, leader.report.replication or ())
    return () if clone is None else (f"this ends {clone}",)


def _loss_of_switchover(cluster: Cluster, statuses: Mapping[str, PeerStatus], lost: Sequence[str]) -> str:
    if (name := silent_leader(cluster, statuses)) and not lost:
        return f"No data will be lost if {name} still runs, and hands over."
    if leader_runs_patroni(cluster, statuses) and not lost:
        return f"No data will be lost if the new leader still streams when {cluster.leader_name} stops."
    return loss_with_all_wal(lost)


def _wal_costs_of_failover(cluster: Cluster, candidate: str, lag: WalLag | None) -> tuple[Cost, ...]:
    """Returns the WAL that a failover would lose. While a leader runs that figure always moves, so it may double."""
    unknown = Cost("the loss of an unknown amount of WAL", math.inf)
    if lag is None:
        return (unknown,)
    lost_bytes = lag.receive or lag.at_least or 0
    margin = lost_bytes + _WAL_ON_ITS_WAY if cluster.leader is not None else 0
    known = Cost(f"the loss of the WAL that {candidate} lacks", lost_bytes, margin)
    has_all_commits = cluster.synchronous and cluster.sync.lists(candidate) and cluster.sync.quorum == 0
    return (known, unknown) if lag.receive is None and not has_all_commits else (known,)


def _wal_loss_of_failover(cluster: Cluster, candidate: str, lag: WalLag | None) -> str:
    """Returns the sentences on the WAL that a manual failover to the candidate would lose.

    `lag` is None if the candidate has reported no position. `lag.receive` is the exact lag, or None if that is unknown.
    `lag.at_least` is a lower bound.
    """
    if lag is None:
        return f"An unknown amount of WAL may be lost, because {candidate} has not reported its position."
    if cluster.leader is not None:
        lower_bound = f"at least {show_bytes(lag.at_least)}" if lag.at_least else "unknown"
        return (
            f"The WAL that {candidate} has not received when {cluster.leader.name} stops will be lost. "
            f"At present that is {lower_bound if lag.receive is None else show_bytes(lag.receive)}."
        )
    loss = "Anything that the former leader wrote after it last reported its position may be lost."
    if lag.at_least:
        return f"{candidate} lacks {show_bytes(lag.at_least)} of WAL, which will be lost. {loss}"
    return loss


def _lag(cluster: Cluster, statuses: Mapping[str, PeerStatus], name: str) -> WalLag:
    member_picture = pictures.draw(cluster, statuses.values()).members.get(name)
    return member_picture.lag if member_picture else WalLag()


def loss_with_all_wal(lost: Sequence[str]) -> str:
    """Returns the sentence on what a planned change of primary loses. `lost` names what the WAL does not carry."""
    if lost:
        return f"The new leader receives all WAL, but {' and '.join(lost)} will be lost."
    return "No data will be lost, because the new leader receives all WAL before it is promoted."


def _downtime_without_leader(candidate: str) -> WritesWait:
    return WritesWait(f"Writes are refused already, and will resume when {candidate} is promoted.")


def _losses_besides_commits(
    cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]
) -> tuple[str, ...]:
    """Returns what is lost besides commits. Logical slots that are not ready count only if no switchover waits for them."""
    best_candidate = next(iter(_candidates(cluster, request, statuses)), None)
    leader = statuses.get(cluster.leader_name or "")
    received_wal = Wal.ALL if request.switchover else Wal.SOME
    losses = promotion_losses.find(leader.report if leader else None, best_candidate, received_wal)
    waits_for_slots = request.switchover and not request.allow_slot_loss
    ignored_kinds = (Kind.COMMITS, Kind.UNREADY_SLOTS) if waits_for_slots else (Kind.COMMITS,)
    lost = [loss.what for loss in losses if loss.kind not in ignored_kinds]
    if leader is not None:
        listed = leader.report.unmanaged_slots or ()
        lost += (f"the slot {slot.name}" for slot in strays.slots(cluster, leader) if slot.name not in listed)
    return tuple(lost)


def _downtime_until_promoted(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> WritesWait:
    """Returns the downtime of the last switchover, unless the next leader must replay much WAL while writes wait."""
    best_candidate = next(iter(_candidates(cluster, request, statuses)), PeerStatus("", reachable=False))
    backlog_bytes = replay.backlog(best_candidate.lsn, best_candidate.replayed)
    name = best_candidate.name
    is_small_backlog = backlog_bytes < replay.BACKLOG_STEP
    if is_small_backlog or _replays_beforehand(cluster, request, statuses, best_candidate):
        return measured_downtime(cluster.event_history, EventKind.SWITCHOVER)
    duration = replay.forecast(backlog_bytes)
    text = f"Writes will pause for {duration}, because {name} must replay {show_bytes(backlog_bytes)} of WAL first."
    longest_replay_s = backlog_bytes / replay.SLOW_REPLAY
    return WritesWait(text, longest_replay_s)


def _replays_beforehand(
    cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus], candidate: PeerStatus
) -> bool:
    """Returns whether the candidate replays its backlog while writes continue.

    pgctl's agent waits for that, unless replay is paused or delayed. Patroni does not, so there the command line waits
    before it sends the request, which it cannot do for a scheduled one.
    """
    is_left_to_patroni = request.scheduled_at is not None and leader_runs_patroni(cluster, statuses)
    return request.switchover and not candidate.replay_held and not is_left_to_patroni


def backlogs(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> dict[str, int]:
    """Returns the bytes that each possible new leader has yet to replay, if they are worth a mention."""
    sizes = {status.name: replay.backlog(status.lsn, status.replayed) for status in _candidates(cluster, request, statuses)}
    return {name: size for name, size in sizes.items() if size >= _NOTABLE_WAL}


def of_restart(
    cluster: Cluster,
    members: Sequence[Member],
    unready: Mapping[str, str],
    when: str = "",
    condition: str = "",
    *,
    moves: bool = False,
    answers: Collection[PeerStatus] = (),
    start_timeout: float | None = None,
) -> Announcement:
    """Returns the forecast of restarting `members` in this order. Those in `unready` are skipped, for the reason given.

    `when` says for when the restart is scheduled, and `condition` on which condition it is made. Each is empty, or a phrase
    that begins with a blank and follows a verb. With `moves` the leader switches over first. The members' `answers` show
    which slots would be dropped. `start_timeout` is the seconds that the request gives a server, if it sets a limit.
    """
    steps = [f"The agents will restart these servers one at a time, beginning{when}:"] if when else []
    writes = WritesWait(NO_WAIT)
    # A sound start does not reach the default limit, but it may reach one that the operator has chosen.
    has_short_limit = bool(start_timeout) or 0 < cluster.settings.primary_start_timeout < Settings().primary_start_timeout
    # Patroni does not fall back to the former settings if its server fails to start with the new ones.
    is_under_patroni = leader_runs_patroni(cluster, {answer.name: answer for answer in answers})
    may_not_start = is_under_patroni and cluster.leader_member is not None and cluster.leader_member.pending_restart
    may_be_replaced = (has_short_limit or may_not_start) and not moves and may_fail_over(cluster)
    picture = pictures.draw(cluster, answers)  # the key of Patroni 3.0 does not say whether a standby streams
    for member in members:
        if member.name in unready:
            steps.append(f"{member.name} will be skipped.")
        elif member.name == cluster.leader_name and moves:
            steps.append(f"{member.name} will hand over to a standby{condition}, and restart as a standby itself.")
            writes = measured_downtime(cluster.event_history, EventKind.SWITCHOVER)
        elif member.name == cluster.leader_name:
            in_time = " if it is up in time" if may_be_replaced else ""
            steps.append(f"{member.name} will be restarted{condition}, and stay the leader{in_time}.")
            writes = measured_downtime(cluster.event_history, EventKind.RESTART)
        else:
            steps.append(_restart_of_standby(picture, member, condition))
    problems = tuple(f"{name} {why}" for name, why in unready.items())
    restarted = {member.name for member in members} - unready.keys()
    stopped = [answer for answer in answers if answer.name in restarted]
    warnings = strays.stop_warnings(cluster, stopped)
    certainty = "will" if any(strays.slots(cluster, answer) for answer in stopped) else "may"
    loss = f"No commit will be lost, but a replication slot {certainty}." if warnings else NO_LOSS
    if may_be_replaced and cluster.leader_name in restarted:
        loss = f"{loss.removesuffix('.')}, unless there is a failover."
    if may_be_replaced and cluster.leader_name in restarted and start_timeout:
        warnings += (
            f"if the server on {cluster.leader_name} is not up again within {show_duration(start_timeout)}, a standby may "
            "take over, and that failover may lose commits. To limit only the command, put --timeout before `restart`",
        )
    costs = tuple(
        Cost(f"the restart of {'the leader ' if member.name == cluster.leader_name else ''}{member.name}")
        for member in members
    )
    return Announcement(
        "restart",
        tuple(steps),
        writes,
        f"Sessions on these servers will end. {loss}" if restarted else loss,
        problems,
        warnings=warnings,
        costs=(*costs, *(Cost(f"that {warning}") for warning in warnings)),
        keeps_commits=not when,
        cluster=cluster,
    )


def warnings_of_resume(cluster: Cluster, answer: PeerStatus | None = None) -> tuple[str, ...]:
    """Returns what follows the end of maintenance mode, if the last leader has gone missing in it.

    Its keys outlast it for a while, so its own `answer` counts too.
    """
    name = membership.last_leader(cluster)
    if not name or cluster.settings.standby_cluster is not None:
        return ()
    if cluster.leader is None and cluster.member(name) is None:
        missing = f"the last leader {name} is missing, and"
        without_fence = f"{missing} has no fence"
    elif answer is not None and _is_silent(answer):
        missing = f"the last leader {name} does not answer. If its agent is gone,"
        without_fence = f"{missing} it has no fence"
    else:
        return ()
    others = tuple(member for member in cluster.members if member.name != name)
    statuses = {str(member.name): election.stored_status(member) for member in others}
    outcome = failover_outcome.if_leader_fails(cluster._replace(members=others), statuses)
    # Of a server that is down, the agent finds out only by starting it whether it can take over.
    if not outcome.candidates and all(status.reachable for status in statuses.values()):
        reasons = "; ".join(f"{member} {blocker.text}" for member, blocker in outcome.blockers.items() if blocker)
        return (f"{missing} no failover follows: {reasons or 'there is no other member'}. `pgctl status` says more",)
    if cluster.synchronous:
        return (
            f"{without_fence}. If its server still runs, it cannot commit after a failover, but its clients read outdated "
            "rows. Start its agent, or make sure that the server is stopped",
        )
    deadline = show_duration(max(cluster.settings.primary_start_timeout, cluster.settings.ttl))
    return (
        f"{without_fence}. No failover follows while its server answers as a primary. If it does not answer, "
        f"a standby takes over within {deadline}, so make sure that it is stopped. `pgctl failover` then ends the wait",
    )


def may_fail_over(cluster: Cluster) -> bool:
    """Returns whether another member may be promoted by itself if the leader's server does not come up."""
    standbys = (member for member in cluster.members if member.name != cluster.leader_name)
    return not cluster.settings.pause and any(not standby.tags.nofailover for standby in standbys)


def _restart_of_standby(picture: pictures.Picture, member: Member, condition: str) -> str:
    expected = picture.members[member.name].expected if member.name in picture.members else Expected.STREAMS
    if expected is Expected.FOLLOWS_ARCHIVE:
        afterwards = "follow the archive again"
    elif member.delayed_by or expected is Expected.UNKNOWN:  # UNKNOWN is a standby of Patroni that may be delayed
        afterwards = "stream again once it has replayed its WAL"
    elif member.name in picture.members and picture.members[member.name].lacks_stream:
        afterwards = "try to stream, which it does not do now"
    else:
        afterwards = "stream again"
    dependents = picture.dependents(member.name)
    meanwhile = f" Meanwhile {show_list(dependents)} will receive no WAL." if dependents else ""
    return f"{member.name} will be restarted{condition}, and {afterwards}.{meanwhile}"


def cautions(cluster: Cluster, request: FailoverRequest) -> tuple[str, ...]:
    """Returns warnings about commits and slots that may be lost, and about an earlier request that this one replaces."""
    lines = []
    open_request = cluster.failover_request
    if open_request is not None and (open_request.scheduled_at or open_request.schedule_error):
        at = f" at {open_request.scheduled_at.isoformat()}" if open_request.scheduled_at else ""
        lines.append(f"this replaces the switchover that is scheduled{at}")
    elif open_request is not None and not request.switchover:
        lines.append(f"this replaces a {'switchover' if open_request.switchover else 'failover'} that is under way")
    name = request.candidate
    is_synchronous_cluster = cluster.settings.synchronous and cluster.sync.active
    if name and not request.switchover and is_synchronous_cluster and not cluster.sync.lists(name):
        lines.append(f"{name} is not synchronous: transactions that were acknowledged may be lost")
    if cluster.leader is not None and cluster.settings.standby_cluster is None:
        lost_slots = (slot for slot in cluster.status.lost_slots if slot in cluster.settings.slots)
        lines += (f"this drops any saved copy from which the lost slot {slot} could continue" for slot in lost_slots)
    return tuple(lines)


def switchover_steps(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> tuple[str, ...]:
    """Returns what will happen, and the state of each possible new leader."""
    leader = cluster.leader_name
    stays_down = not request.switchover and switchover_phases.is_leader_left_down(cluster)
    fate = "stay down in maintenance mode" if stays_down else "become a standby"
    opening = f"{leader} will be stopped and {fate}, and " if leader else "The cluster has no leader, and "
    ranked = _candidates(cluster, request, statuses)
    new_leader = describe_new_leader(cluster, request, statuses)
    best_candidate = ranked[0] if ranked else None
    steps: list[str] = []
    if best_candidate is not None and _replays_beforehand(cluster, request, statuses, best_candidate):
        steps += _replay_step(best_candidate)
    if sync_candidate.is_pending(cluster, request):
        steps.append(f"{new_leader} will first be made a synchronous standby, while writes continue.")
    steps.append(f"{opening}{new_leader} will be promoted.")
    if not leader_runs_patroni(cluster, statuses):
        steps += pooler_steps(cluster)
    steps += holdups.forecast(statuses.get(leader or ""), best_candidate)
    steps += _end_of_rollback_step(cluster)
    steps += [_describe_candidate(cluster, status) for status in ranked]
    return tuple(steps)


def describe_new_leader(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> str:
    """Returns the member that would be promoted now, or in words how it is chosen."""
    names = [status.name for status in _candidates(cluster, request, statuses)] or [request.candidate or "a standby"]
    return names[0] if len(names) == 1 else f"the most advanced of {', '.join(names)}"


def _replay_step(candidate: PeerStatus) -> tuple[str, ...]:
    """Returns the step in which the candidate replays its backlog before a switchover, if that is worth a mention."""
    backlog_bytes = replay.backlog(candidate.lsn, candidate.replayed)
    if backlog_bytes < _NOTABLE_WAL:
        return ()
    return (f"{candidate.name} will first replay {show_bytes(backlog_bytes)} of WAL, while writes continue.",)


def _candidates(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> tuple[PeerStatus, ...]:
    """Returns the requested member, or else those that could take over, best first. An unreachable one may return."""
    trial_election = election.from_answers(cluster, statuses, request)
    ranked = election.ranked(trial_election, election.candidates(cluster, statuses))
    return tuple(
        standby
        for standby in ranked
        if request.candidate or election.blocker(trial_election, standby, Assume.RETURNS) is None
    )


def _describe_candidate(cluster: Cluster, status: PeerStatus) -> str:
    name = status.name
    if not status.reachable or status.lsn is None:
        return f"  {name}: {status.why_unreachable}"
    lag = lsns.lag(cluster.status.optime, status.lsn)
    synchronous = ", synchronous" if cluster.sync.active and cluster.sync.is_standby(name) else ""
    slots = f", slots not ready: {', '.join(status.unready_slots)}" if status.unready_slots else ""
    return f"  {name}: {status.state}, {show_bytes(lag)} behind, timeline {status.timeline or 'unknown'}{synchronous}{slots}"


def pooler_steps(cluster: Cluster) -> tuple[str, ...]:
    """Returns what happens to clients of the poolers that the settings name."""
    poolers = cluster.settings.postgresql.get("poolers")
    names = [str(name) for name in poolers] if isinstance(poolers, (list, tuple)) and cluster.leader else []
    return (f"Meanwhile these poolers hold their clients: {', '.join(names)}.",) if names else ()


def _end_of_rollback_step(cluster: Cluster) -> tuple[str, ...]:
    """Returns the warning that a change of leader ends the chance to roll back an upgrade, if there is one."""
    can_roll_back = bool(cluster.upgrade.keeper)
    return (f"After that the cluster cannot roll back to PostgreSQL {cluster.upgrade.former}.",) if can_roll_back else ()


def reinit_step(name: str, why_data_go_first: str | None, *, sets_aside: bool = False) -> str:
    """Says what a reinitialization does with the data of that member.

    Usually the data is deleted after the clone. `why_data_go_first` is a reason to delete it before the clone, and with
    `sets_aside` it is not deleted at all.
    """
    if why_data_go_first is not None:
        return (
            f"{name} will be stopped, and its data will be deleted BEFORE it is cloned again, because {why_data_go_first}."
        )
    if sets_aside:
        why_kept = "may have commits that no other member has, so it stays beside the new data directory until you delete it"
        return f"{name} will be stopped and cloned again. Its present data {why_kept}."
    return f"{name} will be stopped and cloned again. Its present data will be deleted once the clone works."


def of_reinit(
    cluster: Cluster,
    members: Sequence[Member],
    unready: Mapping[str, str],
    data_go_first: Mapping[str, str],
    set_aside: Collection[str] = (),
    unanswered: Collection[str] = (),
) -> Announcement:
    """Returns the forecast of cloning `members` again.

    `unready` says why a member is skipped, and `data_go_first` why its data must be deleted before the clone. The members
    in `set_aside` keep their present data beside the new. Those in `unanswered` are not counted on to take over.
    """
    ready = [member.name for member in members if member.name not in unready]
    steps = [reinit_step(name, data_go_first.get(name), sets_aside=name in set_aside) for name in ready]
    other_standbys = [member for member in cluster.members if member.name not in {*ready, *unanswered, cluster.leader_name}]
    eligible = _eligible_by_keys(cluster, other_standbys)
    if ready:
        is_in_doubt = any(name not in (*ready, cluster.leader_name) and cluster.member(name) for name in unanswered)
        nobody = "no member that answers" if is_in_doubt else "no member"
        steps.append(f"Until then {', '.join(eligible) or nobody} could take over from {cluster.leader_name or 'a leader'}.")
    problems = tuple(f"{name} {why}" for name, why in unready.items())
    if cluster.leader is None:
        problems = (*problems, "there is no leader, and there is nothing to clone")
    deleted = [name for name in ready if name not in set_aside]
    loss = f"Any data that is only on {', '.join(deleted)} will be lost." if deleted else NO_LOSS
    costs = [
        *(Cost(f"the loss of the present data of {name}") for name in deleted),
        *(Cost(f"that {name} deletes its data before the clone") for name in ready if name in data_go_first),
    ]
    if ready and not eligible:
        costs.append(Cost("that no member could take over meanwhile"))
    return Announcement(
        "reinitialization",
        tuple(steps),
        WritesWait(NO_WAIT),
        loss,
        problems,
        premises=leader_premise(cluster),
        costs=tuple(costs),
        cluster=cluster,
    )


def _eligible_by_keys(cluster: Cluster, standbys: Sequence[Member]) -> tuple[str, ...]:
    """Returns which of the standbys could take over, by their keys in the DCS. Each that streams counts as synchronous."""
    statuses = [election.stored_status(standby) for standby in standbys if membership.is_streaming(standby)]
    return election.eligible(Election(cluster, made_synchronous=True), statuses)
