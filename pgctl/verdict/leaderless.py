"""Says how a cluster without a leader gets one again, and what that costs. It does no I/O.

The advice follows from the election's blockers, which are known for Patroni's members too, and from the waits that pgctl's
agents report. A step that loses data is never advised without a condition or an alternative.
"""

from collections.abc import Mapping
from dataclasses import replace

from pgctl.model.failover import data_assessment, election, failover_outcome, sync_eligibility, ways_out
from pgctl.model.failover.election import Assume, Election, Reason
from pgctl.model.members.member import Role, State, Tags
from pgctl.model.overview import agent_advice, forecast, upgrade_status
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import show_list
from pgctl.verdict import blockers, dcs_outage, waits
from pgctl.verdict.reading import Reading

_CREATING_STATES = (State.INITIALIZING, State.RUNNING_CUSTOM_BOOTSTRAP, State.STARTING_AFTER_CUSTOM_BOOTSTRAP)
_RESTORE_BACKUP = "stop one agent, restore a backup into its data directory, and start it again"


def advice(cluster: Cluster, reading: Reading) -> str:
    """Returns how the cluster gets a leader again. The first case that applies decides."""
    return (
        upgrade_status.lost_primary_advice(cluster)
        or dcs_outage.advice_without_writes(reading)
        or _for_primary_without_lock(cluster, reading)
        or _for_new_primary_with_stale_data(cluster, reading)
        or _for_members_without_data(cluster, reading)
        or _for_maintenance_mode(cluster, reading)
        or _for_pending_takeover(cluster, reading)
        or _for_blocked_election(cluster, reading)
    )


def how_to_start_in_maintenance(reading: Reading) -> str:
    start = reading.command("start")
    resume = reading.command("resume")
    if reading.cluster is not None and membership.has_no_primary_to_start(reading.cluster):
        return f"`{start}` starts the servers that are down, and lets the agents elect a primary"
    return f"`{start}` starts the servers that are down, with the same primary; `{resume}` lets the agents decide"


def has_no_data(reading: Reading, name: str) -> bool:
    """Returns whether that member answers that its data directory is empty, and is not filling it."""
    answer = reading.answer_by_name.get(name)
    if answer is None or not answer.has_probed:
        return False
    # With a restored backup pgctl reports the same role, and an identifier. Patroni may report that of deleted data.
    return answer.role == Role.UNINITIALIZED and answer.state == State.STOPPED and (answer.patroni or not answer.identifier)


def _is_absent(reading: Reading, name: str) -> bool:
    return name not in reading.picture.members or reading.picture.members[name].source is Source.NONE


def _timed_wait(reading: Reading) -> str | None:
    """Returns the advice of the member whose wait lasts longest, among those that end by themselves."""
    seconds = {answer.name: waits.of_member(reading, answer.name).ends_in_s or 0 for answer in reading.answers}
    return waits.advice(reading, max(seconds, key=seconds.__getitem__)) if any(seconds.values()) else None


def _for_primary_without_lock(cluster: Cluster, reading: Reading) -> str | None:
    primary = next((answer for answer in reading.answers if _is_running_primary(cluster, answer)), None)
    if primary is None:
        return None
    if primary.failsafe is True and primary.knows_failsafe_handover:
        advice = f"restore the connection from {primary.name} to the DCS; at present it continues in failsafe mode"
        alternative = f". If a standby is eligible, `{reading.command('switchover')}` moves the primary"
        return advice + alternative if len(reading.picture.members) > 1 and not cluster.settings.pause else advice
    warning = f"promote no other member, because {primary.name} is still a primary"
    if reading.cannot_read_dcs(primary):
        return f"{warning}. Restore its connection to the DCS"
    return f"{warning}. `{reading.explain_command()}` says why it lacks the leader lock"


def _is_running_primary(cluster: Cluster, answer: PeerStatus) -> bool:
    is_primary = answer.role == Role.PRIMARY and answer.state == State.RUNNING
    return is_primary and not cluster.upgrade.is_upgrade_subscriber(answer.name)


def _for_new_primary_with_stale_data(cluster: Cluster, reading: Reading) -> str | None:
    """Returns the advice if the new primary of a live upgrade is back without the data that it was handed.

    Its promotion would lose more than a fallback to the former leader, which has all that was written until the handover.
    """
    plan = cluster.upgrade
    may_fall_back = plan.can_fall_back and (plan.open or plan.keeper) and not _is_absent(reading, plan.leader)
    answer = reading.answer_by_name.get(plan.new_primary)
    if not may_fall_back or answer is None or reading.outcome.candidates or cluster.settings.pause:
        return None
    has_other_data = answer.identifier not in ("", plan.new)
    is_on_old_timeline = 0 < (answer.timeline or 0) < plan.timeline
    if not has_other_data and not is_on_old_timeline:
        return None
    return (
        f"{plan.new_primary} has data from before its switchover to PostgreSQL {plan.to}. Unless you can bring back its "
        f"later data, `{reading.command('upgrade', '--back')}` falls back to {plan.leader}, and loses what only those had"
    )


def _for_members_without_data(cluster: Cluster, reading: Reading) -> str | None:
    """Returns the advice if no member that answers has data: the cluster is new, or its data is gone."""
    if creator := next((member.name for member in cluster.members if member.state in _CREATING_STATES), None):
        return f"wait for {creator} to create the cluster"
    names = sorted({*reading.picture.members, reading.last_leader} - {""})
    absent = [name for name in names if _is_absent(reading, name)]
    if absent == names or not all(has_no_data(reading, name) for name in names if name not in absent):
        return None
    remove = reading.command("remove")
    if cluster.initialize is None:
        return _timed_wait(reading) or (
            "wait for a member to create the cluster. Only one whose file has a bootstrap section, and no tag nofailover, "
            "does that. If there is none, change one file and restart its agent. If a member has data, start that instead"
        )
    if cluster.known_identifier is None:
        return _timed_wait(reading) or f"if no member is creating the cluster any more, `{remove}` lets another one try"
    if cluster.settings.standby_cluster is not None and (until_clone := _timed_wait(reading)):
        return until_clone
    if absent:
        start = agent_advice.how_to_start(cluster, " or ".join(absent), reading.answers)
        find_data = f"{start}, because no other member has data"
    else:
        find_data = "no member has data, but the DCS still knows the cluster: check data_dir, and that its volume is mounted"
    return (
        f"{find_data}. If the data is lost, {_RESTORE_BACKUP}. If you want a new, empty cluster instead, run `{remove}`, "
        "which deletes the settings and the history of this one"
    )


def _for_maintenance_mode(cluster: Cluster, reading: Reading) -> str | None:
    if not cluster.settings.pause:
        return None
    answer = reading.leader_answer
    has_answered = answer is not None and answer.answered
    silent_members = membership.silent_members(cluster)
    if reading.last_leader in silent_members and not has_answered:
        start_agent = agent_advice.how_to_start(cluster, reading.last_leader, reading.answers)
        return f"{start_agent}. If that host is lost, `{reading.command('resume')}` lets a standby take over"
    if silent_members and not cluster.members and not any(each.answered for each in reading.answers):
        return agent_advice.how_to_start(cluster, " or ".join(silent_members), reading.answers)
    if answer is not None and reading.cannot_read_dcs(answer):
        return f"restore the connection from {answer.name} to the DCS, without which it starts no primary"
    return how_to_start_in_maintenance(reading)


def _for_pending_takeover(cluster: Cluster, reading: Reading) -> str | None:
    """Returns the advice if a standby has no blocker. Only its agent knows what it still waits for."""
    candidates = reading.outcome.candidates
    if not candidates:
        return None
    winner = candidates[0]
    if (own_advice := waits.advice(reading, winner)) is not None:
        return own_advice
    wait = f"wait for {' or '.join(candidates)} to take over"
    return waits.sentences(
        f"{wait}. If that does not happen, `{reading.explain_command()}` says why", _for_mixed_data(reading)
    )


def _for_mixed_data(reading: Reading) -> str | None:
    """Returns a sentence for a DCS that was emptied in a major upgrade, after which the data of both versions may yield."""
    identifiers = {answer.identifier for answer in reading.answers} - {""}
    if reading.cluster is None or reading.cluster.known_identifier is not None or len(identifiers) < 2:
        return None
    return (
        "If the DCS has lost its keys during a major upgrade, delete pgctl.yields.json in the data directory of each member "
        "with the version that has accepted writes last"
    )


def _for_blocked_election(cluster: Cluster, reading: Reading) -> str:
    """Returns the choice between bringing back a member that has all commits, and promoting another one."""
    lossless = _lossless_recovery(cluster, reading)
    promotion = _manual_promotion(cluster, reading)
    choice = waits.sentences(lossless, f"Or {promotion}") if lossless else promotion
    return waits.sentences(choice, _timed_wait(reading))


def _lossless_recovery(cluster: Cluster, reading: Reading) -> str | None:
    """Returns how to bring back the last leader or a synchronous standby, or None if none may still have all commits."""
    sync_standbys = cluster.sync.standbys if cluster.synchronous else ()
    names = dict.fromkeys((reading.last_leader or "the former primary", *sync_standbys))
    answers = (answer for answer in reading.answers if answer.name in names)
    # A last leader reports `may_resume` only while it lacks the DCS.
    if partitioned := [answer.name for answer in answers if answer.report.may_resume or reading.cannot_read_dcs(answer)]:
        return f"restore the connection from {' or '.join(partitioned)} to the DCS, which loses nothing"
    replaying = [answer.name for answer in reading.answers if _replays_all_that_it_confirmed(cluster, answer)]
    # With quorum commit one standby may lack commits, so a member that is absent is the better advice.
    if replaying and not (cluster.sync.quorum and any(_is_absent(reading, name) for name in names)):
        return f"wait until {' or '.join(replaying)} has replayed its WAL, which loses nothing"
    refusing = [name for name in names if reading.agent_start_failure(name) is not None]
    if absent := [name for name in names if _is_absent(reading, name) and name not in refusing]:
        return f"{agent_advice.how_to_start(cluster, ' or '.join(absent), reading.answers)}, which loses nothing"
    statuses = (reading.statuses[name] for name in names if name in reading.statuses)
    down = refusing or [status.name for status in statuses if not status.reachable and status.role != Role.UNINITIALIZED]
    if not down:
        return None
    return f"fix what keeps {' or '.join(down)} from becoming the leader, which loses nothing if its data is intact"


def _replays_all_that_it_confirmed(cluster: Cluster, member: PeerStatus) -> bool:
    """Returns whether that synchronous standby has yet to replay WAL after its start, and shows no sign of a loss."""
    end = member.end_on_disk.lsn
    is_replaying = member.reachable and member.position < end
    is_intact = end >= data_assessment.confirmed_lsn(cluster, member.name)
    return cluster.synchronous and cluster.sync.is_standby(member.name) and is_replaying and is_intact


def _manual_election(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> Election:
    """A request stays open until the promises of failsafe mode have ended, so those block nobody."""
    return election.from_answers(cluster, statuses, FailoverRequest())._replace(promises_over=True)


def _manual_promotion(cluster: Cluster, reading: Reading) -> str:
    """Returns which member an operator could promote, what must be done before that, and what it would lose."""
    drained = [name for name, drain in cluster.drains.items() if not drain.nofailover]
    tagged = [name for name, status in reading.statuses.items() if status.tags.nofailover]
    # A drain sets the tag nofailover only for a while, so it is given up sooner than a tag in a member's file.
    for untagged in (drained, tagged):
        statuses = {
            name: replace(status, tags=Tags()) if name in untagged else status for name, status in reading.statuses.items()
        }
        if eligible := election.eligible(_manual_election(cluster, statuses), election.candidates(cluster, statuses)):
            best = eligible[0]
            steps = _promotion_steps(cluster, reading, statuses, best)
            alternative = _for_unlisted_member(cluster, reading) if best in tagged else None
            return waits.sentences(steps, _loss(cluster, statuses, best), alternative)
    return _without_eligible_member(cluster, reading)


def _for_unlisted_member(cluster: Cluster, reading: Reading) -> str | None:
    """Returns a sentence on promoting a member that `/failsafe` does not list, if there is one."""
    manual_election = _manual_election(cluster, reading.statuses)
    for member in election.ranked(manual_election, election.candidates(cluster, reading.statuses)):
        blocker = election.blocker(manual_election, member)
        if blocker is not None and blocker.reason is Reason.NOT_IN_FAILSAFE:
            return f"Or {blockers.fix(reading, member.name, blocker)}"
    return None


def _promotion_steps(cluster: Cluster, reading: Reading, statuses: Mapping[str, PeerStatus], name: str) -> str:
    """Returns the steps that promote a member. In `statuses` it has lost its tag nofailover."""
    failover = reading.command("failover", "--candidate", name)
    if cluster.is_drained(name):
        first_step = f"{name} could take over, but is drained: {ways_out.allow_promotion(cluster, name)}"
    elif reading.statuses[name].tags.nofailover:
        first_step = f"if {name} is to take over, {ways_out.allow_promotion(cluster, name)}"
    else:
        return f"promote {name} now with `{failover}`"
    wins_by_itself = name in failover_outcome.if_leader_fails(cluster, statuses).candidates
    return f"{first_step}. It is then promoted" if wins_by_itself else f"{first_step}, and then `{failover}`"


def _loss(cluster: Cluster, statuses: Mapping[str, PeerStatus], name: str) -> str:
    """Returns sentences on what a failover to that member would lose, and on commits that would wait afterwards."""
    loss = forecast.of_switchover(cluster, FailoverRequest(candidate=name), statuses, "failover").loss
    if not sync_eligibility.leaves_commits_waiting(cluster, name):
        return loss
    return waits.sentences(loss, f"Commits then wait for a standby, unless you {ways_out.end_strict_mode(cluster.scope)}")


def _without_eligible_member(cluster: Cluster, reading: Reading) -> str:
    """Returns the fix for the blocker of the best member that has the cluster's data, or else the last resort."""
    manual_election = _manual_election(cluster, reading.statuses)
    members = election.candidates(cluster, reading.statuses)
    for member in election.ranked(manual_election, members):
        has_backup = member.role == Role.UNINITIALIZED and bool(member.identifier) and not member.patroni
        blocker = election.blocker(manual_election, member, Assume.ANSWERS)
        if (member.reachable or has_backup) and blocker is not None and blocker.reason is not Reason.WRONG_DATA:
            return waits.sentences(
                blockers.fix(reading, member.name, blocker), _loss(cluster, reading.statuses, member.name)
            )
    if cloning := [member.name for member in members if member.state == State.CREATING_REPLICA]:
        return f"wait for the clone of {show_list(cloning)}"
    reasons = "; ".join(election.explain(manual_election, members))
    last_resort = f"if no member's data can be used, {_RESTORE_BACKUP}. That loses what was not archived"
    advice = f"{last_resort}. At present {reasons}" if reasons else last_resort
    return waits.sentences(advice, _return_to_former_version(cluster, reading))


def _return_to_former_version(cluster: Cluster, reading: Reading) -> str | None:
    """Returns a sentence on how to serve the data from before a major upgrade again, if a member still has them."""
    plan = cluster.upgrade
    holders = sorted(answer.name for answer in reading.answers if answer.identifier == plan.old != "")
    if cluster.known_identifier != plan.new or not holders:
        return None
    return (
        f"If the data of PostgreSQL {plan.to} are lost, the former version can serve again, without the writes since the "
        f"upgrade: run `{reading.command('remove')}`, and then delete pgctl.yields.json in the data directory of "
        f"{show_list(holders)}"
    )
