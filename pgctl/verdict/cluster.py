"""Checks of the cluster's state in the DCS. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from pgctl.model.event_history.events import EventKind
from pgctl.model.failover import election
from pgctl.model.failover.election import Reason
from pgctl.model.members.member import Member, Role, State, slot_name
from pgctl.model.overview import agent_advice, forecast, restarts, upgrade_status
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.model.server.observations import JobProgress, Trial
from pgctl.model.settings import pair_setting, settings_document
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives import quoting
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_bytes, show_duration
from pgctl.verdict import availability, drained, failures, reported
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import MUCH_WAL, Reading
from pgctl.verdict.reported import Meaning

STALLED_AFTER = 60.0
"""Seconds without progress after which long work is an error."""
_IDLE_SHOWN_FROM = 10.0


def alarms(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    for alarm in cluster.alarms:
        yield Finding(alarm.problem, "the DCS has raised an alarm", alarm.remedy)


def leader_problems(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the leader's problems, as `list --check` does."""
    name = cluster.leader_name or ""
    for problem in _problems(cluster, reading).get(name, ()):
        finding = _of_member(cluster, reading, name, problem) if name else _of_vacancy(cluster, reading, problem)
        yield finding._replace(severity=None, follows=(("pair-waits", ""),))


def _of_vacancy(cluster: Cluster, reading: Reading, problem: str) -> Finding:
    """Returns the finding that there is no leader, with the failures of the members whose servers run."""
    failed = [
        error._replace(message=f"{member.name}: {error.message}")
        for member in cluster.members
        if member.state == State.RUNNING and (error := _failure(cluster, reading, member.name))
    ]
    remedy = next((error.hint for error in failed if error.hint), None) or _without_leader(cluster, reading)
    if not (cluster.members or reading.listening or any(answer.answered for answer in reading.answers)):
        remedy = f"{remedy.rstrip('.')}. If the cluster is retired, `{reading.command('remove')}` deletes its keys"
    return Finding(problem, _seen(cluster, reading, ""), remedy, cause=error_messages.show(failed, reading.now))


def _of_member(cluster: Cluster, reading: Reading, name: str, problem: str) -> Finding:
    """Returns a member's problem with its cause. While a job is at work on it, that is an error only if the job stalls."""
    member = cluster.member(name)
    meaning = reported.meaning_of_cause(member, problem)
    finding = Finding(
        problem,
        _seen(cluster, reading, name),
        _fix(cluster, reading, name, meaning),
        name,
        risk=meaning.risk if meaning else _risk_of_absence(reading, name),
        may_be_lost_writes=reported.may_be_lost_writes(member, problem),
    )
    job = (reading.answer_by_name[name].report.job if name in reading.answer_by_name else None) or JobProgress()
    is_retry = job.for_s < STALLED_AFTER and _failure(cluster, reading, name) is not None
    if member is not None and member.state == State.RESTORED and _failure(cluster, reading, name) is None:
        finding = finding._replace(severity=Severity.WARNING)  # an operator has asked for that
    if not job.progress or is_retry or _is_in_service(member):
        return finding._replace(cause=_cause(cluster, reading, name))
    idle = job.idle_s
    cause = f"{job.name}, for {show_duration(job.for_s)}: {quoting.clean(job.progress)}"
    if idle >= _IDLE_SHOWN_FROM:
        cause += f"; no progress for {show_duration(idle)}"
    if idle < STALLED_AFTER:
        return finding._replace(cause=cause, severity=Severity.WARNING, remedy="wait for it to end")
    log = agent_advice.log(cluster, name, reading.answers)
    remedy = f"check the disks and the network of {name} and of its source, and read {log}"
    return finding._replace(problem=f"{problem}, and has stalled", cause=cause, remedy=remedy)


def _risk_of_absence(reading: Reading, name: str) -> str:
    """Returns the risk of a standby that is out of service, as the election sees it. It is empty for that of the row."""
    if name in reading.outcome.candidates:
        return "It could still be promoted, but may soon be unable to take over."
    return "It is unknown whether this standby could be promoted." if name in reading.in_doubt else ""


def _is_in_service(member: Member | None) -> bool:
    return membership.is_streaming(member) or membership.is_leading(member)


def _failure(cluster: Cluster, reading: Reading, name: str) -> ErrorMessage | None:
    """Returns the failure of the job or of the agent that keeps a member out of service."""
    member = cluster.member(name)
    jobs = reading.failures(name, Subject.JOB) or failures.pre_promote_failures(reading, name)
    if member is None or not jobs or _is_in_service(member):
        return reading.agent_start_failure(name)
    # The agent repeats a job that it needs. An old failure that the member does not report belongs to an earlier trouble.
    is_recent = reading.now.timestamp() - jobs[-1].last < STALLED_AFTER
    return jobs[-1] if is_recent or jobs[-1].message in map(_message, member.problems) else None


def _message(problem: str) -> str:
    return quoting.clean(str(Failure.parse(problem)))


def _with_own_fix(cluster: Cluster, reading: Reading, member: Member) -> Failure | None:
    """Returns the problem for which a member that is out of service names the fix itself, unless a job has failed."""
    if _is_in_service(member) or member.unanswered or member.failed_start or _failure(cluster, reading, member.name):
        return None
    return next((problem for problem in map(Failure.parse, member.problems) if problem.hint), None)


def _problems(cluster: Cluster, reading: Reading) -> Mapping[str, Sequence[str]]:
    """Returns each member's problems, without the failures that a finding quotes."""

    def shortened(member: Member) -> Member:
        failed = (_failure(cluster, reading, member.name), *reading.failures(member.name, Subject.FILES))
        quoted = {error.message for error in failed if error}
        own = _with_own_fix(cluster, reading, member)
        problems = (own.message if own and each == own.line else each for each in member.problems)
        return member._replace(problems=tuple(each for each in problems if _message(each) not in quoted))

    members = tuple(shortened(member) if member.problems else member for member in cluster.members)
    return availability.problems_by_member(reading.picture._replace(cluster=cluster._replace(members=members)))


def _cause(cluster: Cluster, reading: Reading, name: str) -> str:
    """Returns why a member does not serve or stream. What its agent has seen fail outranks the server's log."""
    member = cluster.member(name)
    answer = reading.answer_by_name.get(name) or PeerStatus(name, False)
    if answer.other_agent:
        return answer.problem
    logged = error_messages.of_last_attempt(answer.report.errors_about(Subject.SERVER, Subject.CRASH))
    if (failure := _failure(cluster, reading, name)) is not None:
        # The log has the same message without the agent's explanation, so it says more only by a detail or a hint.
        is_logged = any(error.message.partition(": ")[2] in failure.message for error in logged)
        says_more = len(logged) > 1 or any(error.detail or error.hint for error in logged)
        return error_messages.show(logged if is_logged and says_more else [failure], reading.now)
    if member is None or _is_in_service(member):
        return ""
    tried = (
        each
        for each in answer.report.failed_trials or ()
        if (each.trial, each.target) == (Trial.REPLICATION, cluster.leader_name)
    )
    return error_messages.show(logged, reading.now) or next((each.message for each in tried), "")


def _without_leader(cluster: Cluster, reading: Reading) -> str:
    """Returns how the cluster gets a leader again, and what that costs."""
    if (fallback := upgrade_status.lost_primary(cluster)) is not None:
        return fallback
    for member in cluster.members:
        if (failure := _failure(cluster, reading, member.name)) is not None and failure.work == "bootstrap":
            return f"fix what keeps {member.name} from creating the cluster"
    explain = reading.explain_command()
    if cluster.settings.pause:
        start = reading.command("start")
        resume = reading.command("resume")
        return f"`{start}` starts the servers that are down, with the same primary; `{resume}` lets the agents decide"
    if primary := next((answer.name for answer in reading.answers if _is_primary(cluster, answer)), None):
        answer = reading.answer_by_name[primary]
        if answer.failsafe is True and answer.knows_failsafe_handover:
            return (
                f"restore the connection from {primary} to the DCS; until then it continues in failsafe mode. "
                f"Or move the primary with `{reading.command('switchover')}`"
            )
        return (
            f"promote no other member, because {primary} is still a primary. `{explain}` says why it lacks the leader lock"
        )
    if able := reading.outcome.candidates:
        return f"wait for {' or '.join(able)} to take over. If that does not happen, `{explain}` says why"
    synchronous = (name for name in cluster.sync.standbys if cluster.synchronous and name in membership.silent(cluster))
    complete = dict.fromkeys((reading.last_leader or "the former primary", *synchronous))
    running = {name for name, shown in reading.picture.members.items() if shown.source is not Source.NONE}
    if absent := [name for name in complete if name not in running]:
        back = f"{agent_advice.start(cluster, ' or '.join(absent), reading.answers)}, which loses nothing"
    else:
        back = f"fix what keeps {' or '.join(complete)} from becoming the leader, which loses nothing"
    if (takeover := drained.takeover_advice(cluster, reading)) is not None:
        return f"{back}. Or {takeover}"
    forced = election.of_answers(cluster, reading.statuses, FailoverRequest(None, None))
    names = election.eligible(forced, election.candidates(cluster, reading.statuses))
    if not names:
        return f"{back}. No other member can be promoted, and `{explain}` says why"
    command = reading.command("failover", "--candidate", names[0])
    loss = forecast.of_switchover(cluster, FailoverRequest(None, names[0]), reading.statuses, "failover").loss
    return f"{back}. Or promote {names[0]} now with `{command}`. {loss}"


def _fix(cluster: Cluster, reading: Reading, name: str, meaning: Meaning | None) -> str:
    """Returns what to do about a member with a problem. `meaning` is that of the cause, if the member has reported it."""
    member = cluster.member(name)
    logs = agent_advice.log(cluster, name, reading.answers)
    is_about_other = meaning not in (None, reported.FAILED_START, reported.UNKNOWN)
    if member is not None and member.failed_start is not None and not is_about_other:
        return restarts.remedy(cluster, member.failed_start)
    if (failure := _failure(cluster, reading, name)) is not None and failure.hint:
        return failure.hint
    if member is None:
        if name in reading.answer_by_name and reading.answer_by_name[name].other_agent:
            forget = reading.command("forget", name)
            return f"run `{forget}` if {name} is retired, or `{reading.command('remove')}` if the whole cluster is"
        if name in reading.answer_by_name and reading.answer_by_name[name].answered:
            return f"read in {logs} why it cannot reach the DCS"
        lost = f". If the host is permanently lost, run `{reading.command('forget', name)}`"
        patroni_leads = agent_advice.program(cluster, reading.last_leader, reading.answers) == agent_advice.PATRONI
        can_be_forgotten = name != cluster.leader_name and not patroni_leads
        return f"{agent_advice.find_cause(cluster, name, reading.answers)}{lost if can_be_forgotten else ''}"
    if (problem := _with_own_fix(cluster, reading, member)) is not None:
        return problem.hint
    if meaning is not None and meaning.fix != reported.SEARCH:
        return reported.fix(reading, name, meaning)
    is_waiting = member.state == State.RUNNING and not membership.is_streaming(member) and name != cluster.leader_name
    if is_waiting and not any(map(_serves, reading.statuses.values())):
        return f"nothing is needed on {name}, which will follow the next leader by itself"
    if is_waiting and name in reading.answer_by_name and reading.answer_by_name[name].report.new_binaries:
        return f"run `{reading.command('restart', name)}`, because an update has replaced the binaries of its server"
    if _cause(cluster, reading, name):
        return failures.KEEPS_TRYING.format(member=name)
    if name == cluster.leader_name or member.problems:
        return f"look for the cause in the server's log and in {logs}"
    if not membership.is_streaming(member):
        has_searched = agent_advice.PATRONI not in agent_advice.programs(cluster, name, reading.answers)
        nothing_found = ". The agent has found no message about it" if has_searched else ""
        return f"look for the cause in the server's log and in {logs}{nothing_found}"
    sending = reading.command("query", "-r", "leader", "-c", _SENDING)
    return f"check its network if write_lag is high, and its disk if flush_lag is high. To see both, run `{sending}`"


def _is_primary(cluster: Cluster, answer: PeerStatus) -> bool:
    return (
        answer.role == Role.PRIMARY
        and answer.state == State.RUNNING
        and not cluster.upgrade.is_upgrade_subscriber(answer.name)
    )


def _serves(status: PeerStatus) -> bool:
    return status.primary or status.role == Role.STANDBY_LEADER


_SENDING = "SELECT application_name, write_lag, flush_lag FROM pg_stat_replication"


def standby_problems(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the other members' problems, as `list --check` does."""
    has_upstream = any(_serves(each) and not each.probe_failure for each in reading.statuses.values())
    of_leader = (("leader", ""), *((check, reading.last_leader) for check in ("agent", "probe")))
    for name, problems in _problems(cluster, reading).items():
        member = cluster.member(name)
        is_sound = member is not None and member.state == State.RUNNING and not member.problems
        only_waits = is_sound and not has_upstream and not membership.is_streaming(member)
        for problem in problems if name not in ("", cluster.leader_name) else ():
            yield _of_member(cluster, reading, name, problem)._replace(follows=of_leader if only_waits else ())


def _seen(cluster: Cluster, reading: Reading, name: str) -> str:
    """Returns the evidence: what the member's agent answers now, and what the DCS has."""
    if not name:
        return "no member holds the leader key in the DCS"
    answer = reading.answer_by_name.get(name)
    gone = "its agent has not reported to the DCS for longer than the ttl" + _kept_slot(cluster, name)
    if answer is None or not answer.answered:
        unheard = f"its agent is unreachable: {answer.problem}" if answer else "its key in the DCS says so"
        return gone if name in membership.silent(cluster) else unheard
    says = f"its agent reports the role {answer.role or 'unknown'} and the state {answer.state or 'unknown'}"
    return f"{gone}, but {says}" if name in membership.silent(cluster) else says


def _kept_slot(cluster: Cluster, name: str) -> str:
    if slot_name(name) not in cluster.status.retain_slots:
        return ""
    return f" (its slot is kept for {show_duration(cluster.settings.member_slots_ttl)} after that)"


def ineligible_standbys(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports standbys that stream but are not eligible."""
    troubled = availability.problems_by_member(reading.picture).keys()
    for name, blocker in sorted(reading.outcome.blockers.items()) if cluster.leader else ():
        # Any standby may become a synchronous one, and the tag nofailover is intended.
        if blocker is None or blocker.reason in (Reason.NOT_SYNCHRONOUS, Reason.NOFAILOVER):
            continue
        if name in troubled or cluster.upgrade.is_upgrade_subscriber(name) or not reading.statuses[name].answered:
            continue
        yield Finding(
            f"{name} is not eligible for promotion", f"{name} {blocker.text}.", reading.explain_command(name), name
        )


def maintenance_mode(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    if cluster.settings.pause:
        last = next((event for event in reversed(cluster.event_history.events) if event.what == EventKind.PAUSE), None)
        since = (
            f"since {last.at}{f', by {last.by}' if last.by else ''}" if last else "the event history does not say since when"
        )
        yield Finding("the cluster is in maintenance mode", since, reading.command("resume"))


def slots_retaining_wal(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports slots that retain more WAL than the leader would keep for itself."""
    of_member = {slot_name(member.name): member.name for member in cluster.members}
    for name, position in sorted(cluster.status.slots.items()):
        held = cluster.status.optime - position
        if held <= MUCH_WAL:
            continue
        if name in of_member:
            owner = f"the member {of_member[name]}"
            remedy = reading.explain_command(of_member[name])
        elif name in cluster.status.retain_slots:
            owner = "a member that is unreachable"
            program = agent_advice.service(cluster, name, reading.answers)
            remedy = f"start {program} on its host. If the host is permanently lost, run `{reading.command('forget', name)}`"
        elif name in cluster.settings.slots:
            owner = "the setting `slots`"
            remedy = reading.command("edit-config", "-s", f"slots.{name}=null")
        elif name == pair_setting.SLOT and cluster.settings.pair is not None:
            owner = f"the standby cluster {cluster.settings.pair.partner}"
            remedy = (
                "let it catch up, or if it is permanently lost, run `pgctl unpair`. The WAL goes before the disk is full"
            )
        elif cluster.upgrade.keeps_slot(name):
            owner = f"the rollback to PostgreSQL {cluster.upgrade.former}"
            remedy = (
                f"look for the cause in the server log of {cluster.upgrade.keeper}, "
                f"or give up the rollback with `{reading.command('upgrade', '--finish')}`"
            )
        else:
            owner = "another program"
            remedy = reading.command("query", "-r", "leader", "-c", f"SELECT pg_drop_replication_slot($${name}$$)")
        yield Finding(f"the slot {name} holds {show_bytes(held)} of WAL", f"it belongs to {owner}", remedy)


def pending_restarts(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports all pending restarts as one finding, because one command restarts the members in the right order."""
    waiting: dict[str, list[str]] = {}
    for member in cluster.members:
        if restarts.is_due(cluster, member):
            changes = ", ".join(f"{each.name}: {each.old} -> {each.new}" for each in member.pending_restart_reason)
            waiting.setdefault(changes or "the parameters are not reported", []).append(member.name)
    if waiting:
        evidence = "; ".join(f"{changes} (on {', '.join(names)})" for changes, names in waiting.items())
        remedy = restarts.blocker(cluster) or reading.command("restart", "--pending")
        yield Finding("changed parameters wait for a restart", evidence, remedy)


def settings_errors(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    if held := restarts.held_by_remote_primary(cluster):
        yield Finding(held, "PostgreSQL allows no standby less than its primary has", restarts.LOWER_THERE_FIRST)
    for fault in settings_document.errors(settings_document.plain_numbers(cluster.config or {})):
        yield Finding(
            fault, "it is in the cluster's settings, which `pgctl show-config` prints", reading.command("edit-config")
        )


def open_apis(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the members' own warnings. Currently their only warning is about an API without access control."""
    for member in cluster.members:
        for warning in member.warnings:
            remedy = f"change that in its configuration file, and then run `{reading.command('reload', member.name)}`"
            yield Finding(f"{member.name}: {warning}", "its agent reports this", remedy, member.name)
