"""These checks report a missing leader, and the problems of the leader and of the standbys. They do no I/O.

`availability` says which problems there are. This module makes a finding of each: it adds the evidence, the cause and the
remedy. A member is *in service* if it streams or runs as the leader.

A problem is a sentence. Its `Meaning` is the risk and the fix that `reported` has for that kind of problem. A *hint* is the
fix that an agent has attached to a failure. A member's *key* is what its agent publishes in the DCS.
"""

from collections.abc import Iterator, Mapping, Sequence

from pgctl.model.event_history import leader_change
from pgctl.model.failover import ways_out
from pgctl.model.members.member import Member, Role, State, slot_name
from pgctl.model.overview import agent_advice, restarts
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.model.server.observations import JobProgress, Trial
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import quoting
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_duration
from pgctl.verdict import availability, dcs_outage, failures, idle_jobs, leaderless, reported, waits
from pgctl.verdict.finding import ANY_MEMBER, Finding, Severity
from pgctl.verdict.reading import Reading
from pgctl.verdict.reported import Meaning

STALLED_AFTER_S = 60.0
"""A job that has made no progress for this many seconds has stalled."""
_IDLE_SHOWN_FROM_S = 10.0
"""A finding mentions that a job makes no progress once that has lasted this many seconds."""
_NO_LEADER = ""
"""`availability` lists the problem that there is no leader under this name."""
_LAG_QUERY = "SELECT application_name, write_lag, flush_lag FROM pg_stat_replication"


def leader_problems(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the leader's problems, or that there is no leader, as `list --check` does."""
    name = cluster.leader_name or _NO_LEADER
    for problem in _problems_by_member(cluster, reading).get(name, ()):
        finding = _member_finding(cluster, reading, name, problem) if name else _no_leader_finding(cluster, reading, problem)
        # The check's own severity always applies. A standby cluster that waits for its partner has a finding of its own.
        yield finding._replace(severity=None, follows=(("pair-waits", ANY_MEMBER),))


def standby_problems(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the problems of the members other than the leader, as `list --check` does.

    A sound member that only lacks a server to stream from, or to clone, is hidden behind the finding about the leader.
    """
    has_upstream = any(_is_upstream(status) and not status.probe_failure for status in reading.statuses.values())
    leader_findings = (("leader", ANY_MEMBER), ("agent", reading.last_leader), ("probe", reading.last_leader))
    for name, problems in _problems_by_member(cluster, reading).items():
        if name in (_NO_LEADER, cluster.leader_name):
            continue
        member = cluster.member(name)
        follows: tuple[tuple[str, str], ...] = ()
        if member is not None and not member.problems and not has_upstream:
            lacks_stream = member.state == State.RUNNING and not membership.is_streaming(member)
            awaited = tuple((check, ANY_MEMBER) for check in waits.of_member(reading, name).covered_by)
            follows = leader_findings if lacks_stream or leaderless.has_no_data(reading, name) else awaited
        for problem in problems:
            yield _member_finding(cluster, reading, name, problem)._replace(follows=follows)


def _no_leader_finding(cluster: Cluster, reading: Reading, problem: str) -> Finding:
    """Returns the finding that there is no leader, with the failures of the members whose servers run."""
    errors = []
    for member in cluster.members:
        if member.state == State.RUNNING and (error := _blocking_failure(cluster, reading, member.name)):
            errors.append(error._replace(message=f"{member.name}: {error.message}"))
    remedy = next((error.hint for error in errors if error.hint), None) or _how_to_get_leader(cluster, reading)
    has_sign_of_life = cluster.members or reading.listening or any(answer.answered for answer in reading.answers)
    if not has_sign_of_life:
        remedy = f"{remedy.rstrip('.')}. If the cluster is retired, `{reading.command('remove')}` deletes its keys"
    if reading.with_acting_leader.picture.is_led:
        problem = "the leader lock has expired"
    return Finding(problem, _evidence(cluster, reading, _NO_LEADER), remedy, cause=error_messages.show(errors, reading.now))


def _member_finding(cluster: Cluster, reading: Reading, name: str, problem: str) -> Finding:
    """Returns the finding for one problem of a member, with its cause or with the job that is fixing it."""
    member = cluster.member(name)
    meaning = reported.meaning_of_cause(member, problem)
    finding = Finding(
        problem,
        _evidence(cluster, reading, name),
        _remedy(cluster, reading, name, meaning),
        name,
        risk=meaning.risk if meaning else _risk_of_absence(reading, name),
        may_be_lost_writes=reported.may_be_lost_writes(member, problem),
    )
    has_failed = _blocking_failure(cluster, reading, name) is not None
    stop = (
        leader_change.requested_stop(member.recent_events) if member is not None and member.state == State.STOPPED else None
    )
    if stop is not None and not has_failed:  # what its server has logged before is no cause
        return finding._replace(problem=f"{problem}, as requested by {stop.by}")
    if member is not None and member.state == State.RESTORED and not has_failed:
        finding = finding._replace(severity=Severity.WARNING)  # an operator has requested this point-in-time recovery
    answer = reading.answer_by_name.get(name)
    job = answer.report.job if answer is not None else None
    is_being_cloned = member is not None and member.state == State.CREATING_REPLICA
    if job is not None and is_being_cloned and not job.progress and not job.ended:
        job = job._replace(progress="preparing")  # it first logs in to its source, which takes seconds on a busy host
    if job is None or not job.progress:
        return finding._replace(cause=_cause(cluster, reading, name))
    # A job's progress replaces the cause only if the job is likely to fix the problem. That is not so for a young job after
    # a failure, which may fail in the same way, or for a member that is in service anyway.
    is_retry = has_failed and job.for_s < STALLED_AFTER_S
    if is_retry or _is_in_service(member):
        return finding._replace(cause=_cause(cluster, reading, name))
    return _with_job_progress(reading, finding, job)


def _with_job_progress(reading: Reading, finding: Finding, job: JobProgress) -> Finding:
    """Adds the progress of the job that is fixing the problem. The finding is only a warning, unless the job stalls."""
    cause = f"{job.name}, for {show_duration(job.for_s)}: {quoting.clean(job.progress)}"
    if job.idle_s >= _IDLE_SHOWN_FROM_S:
        cause += f"; no progress for {show_duration(job.idle_s)}"
    idleness = idle_jobs.meaning(reading, finding.member, job)
    if not idleness.has_stalled:
        return finding._replace(cause=cause, severity=Severity.WARNING, remedy=idleness.fix)
    if job.idle_s < STALLED_AFTER_S:
        return finding._replace(cause=cause, severity=Severity.WARNING, remedy="wait for it to end")
    return finding._replace(problem=f"{finding.problem}, and has stalled", cause=cause, remedy=idleness.fix)


def _risk_of_absence(reading: Reading, name: str) -> str:
    """Returns the risk of a standby that is out of service but may still be promoted, or "" for the check's own risk."""
    if name in reading.outcome.candidates:
        return "It could still be promoted, but may soon be unable to take over."
    return "It is unknown whether this standby could be promoted." if name in reading.in_doubt else ""


def _is_in_service(member: Member | None) -> bool:
    return membership.is_streaming(member) or membership.is_leading(member)


def _blocking_failure(cluster: Cluster, reading: Reading, name: str) -> ErrorMessage | None:
    """Returns the failure that keeps a member out of service: that of a job, or of its agent's start."""
    member = cluster.member(name)
    job_failures = reading.failures(name, Subject.JOB) or failures.pre_promote_failures(reading, name)
    if member is None or not job_failures or _is_in_service(member):
        return reading.agent_start_failure(name)
    # The agent repeats a job that it needs. An old failure that the member does not report belongs to an earlier trouble.
    latest = job_failures[-1]
    is_recent = reading.now.timestamp() - latest.last < STALLED_AFTER_S
    return latest if is_recent or latest.message in map(_message_without_hint, member.problems) else None


def _message_without_hint(problem: str) -> str:
    return quoting.clean(str(Failure.parse(problem)))


def _problem_with_hint(cluster: Cluster, reading: Reading, member: Member) -> Failure | None:
    """Returns the first problem that a member out of service reports with a hint, unless another failure explains it."""
    if _is_in_service(member):
        return None
    has_other_explanation = (
        member.agent_has_no_session or member.failed_start or _blocking_failure(cluster, reading, member.name)
    )
    if has_other_explanation:
        return None
    return next((problem for problem in map(Failure.parse, member.problems) if problem.hint), None)


def _problems_by_member(cluster: Cluster, reading: Reading) -> Mapping[str, Sequence[str]]:
    """Returns each member's problems, without the parts that a finding shows as its cause or its remedy."""
    members = tuple(_without_repetitions(cluster, reading, member) for member in cluster.members)
    return availability.problems_by_member(reading.picture._replace(cluster=cluster._replace(members=members)))


def _without_repetitions(cluster: Cluster, reading: Reading, member: Member) -> Member:
    """Removes from a member's problems the failures that a finding quotes, and the hint that becomes the remedy."""
    if not member.problems:
        return member
    errors = (_blocking_failure(cluster, reading, member.name), *reading.failures(member.name, Subject.FILES))
    quoted_messages = {error.message for error in errors if error}
    problem_with_hint = _problem_with_hint(cluster, reading, member)
    problems = (
        problem_with_hint.message if problem_with_hint and problem == problem_with_hint.line else problem
        for problem in member.problems
    )
    unquoted = (problem for problem in problems if _message_without_hint(problem) not in quoted_messages)
    return member._replace(problems=tuple(unquoted))


def _cause(cluster: Cluster, reading: Reading, name: str) -> str:
    """Returns why a member does not serve or stream, or "" if that is unknown.

    The first of these applies: another agent answers at its address, a job has failed, the server has logged an error, or
    the trial of its replication login has failed.
    """
    member = cluster.member(name)
    answer = reading.answer_by_name.get(name) or PeerStatus(name, reachable=False)
    if answer.other_agent:
        return answer.problem
    log_errors = error_messages.of_last_attempt(answer.report.errors_about(Subject.SERVER, Subject.CRASH))
    if (failure := _blocking_failure(cluster, reading, name)) is not None:
        return error_messages.show(_most_detailed_errors(failure, log_errors), reading.now)
    if member is None and not answer.answered and reading.picture.members[name].streams:
        return f"the server of {name} is still listed as streaming, so its agent may have ended, or lack only the DCS"
    if member is None or _is_in_service(member):
        return ""
    failed_logins = (
        trial
        for trial in answer.report.failed_trials or ()
        if (trial.trial, trial.target) == (Trial.REPLICATION, cluster.leader_name)
    )
    return error_messages.show(log_errors, reading.now) or next((trial.message for trial in failed_logins), "")


def _most_detailed_errors(failure: ErrorMessage, log_errors: Sequence[ErrorMessage]) -> Sequence[ErrorMessage]:
    """Returns the errors in the server's log if the failure quotes one of them and they say more, or else the failure."""
    # A logged message begins with its severity, as in "FATAL: ...", which is cut off for the comparison.
    is_quoted = any(error.message.partition(": ")[2] in failure.message for error in log_errors)
    log_says_more = len(log_errors) > 1 or any(error.detail or error.hint for error in log_errors)
    return log_errors if is_quoted and log_says_more else [failure]


def _how_to_get_leader(cluster: Cluster, reading: Reading) -> str:
    for member in cluster.members:
        failure = _blocking_failure(cluster, reading, member.name)
        if failure is not None and failure.work == "bootstrap":
            return f"fix what keeps {member.name} from creating the cluster"
    return leaderless.advice(cluster, reading)


def _remedy(cluster: Cluster, reading: Reading, name: str, meaning: Meaning | None) -> str:
    """Returns the fix for a member's problem, what is left if that fails, and when the member's own wait ends."""
    fix = _fix(cluster, reading, name, meaning)
    has_timed_wait = waits.of_member(reading, name).ends_in_s is not None and not _is_in_service(cluster.member(name))
    timed_wait = waits.advice(reading, name) if has_timed_wait else None
    additions = [part for part in (_last_resort(cluster, reading, name, fix), timed_wait) if part and part not in fix]
    return waits.sentences(fix, *additions)


def _last_resort(cluster: Cluster, reading: Reading, name: str, fix: str) -> str | None:
    """Returns how to do without the data of a member that is out of service, if the fix may well lead nowhere."""
    member = cluster.member(name)
    if member is None or _is_in_service(member) or cluster.settings.pause:
        return None
    if name == cluster.leader_name:
        has_failed = member.state == State.START_FAILED or _blocking_failure(cluster, reading, name) is not None
        keeps_lock = has_failed and len(cluster.members) > 1 and not reading.outcome.candidates
        return ways_out.give_up_leader(cluster.scope, name) if keeps_lock else None
    if not membership.is_leading(cluster.leader_member) or member.role == Role.UNINITIALIZED:
        return None
    reinitialize = ways_out.reinitialize(cluster.scope, name)
    if fix == error_messages.FIX_NAMED_CAUSE:
        return f"If its files are damaged, {reinitialize}"
    reports_no_causes = name in reading.answer_by_name and reading.answer_by_name[name].patroni and not member.problems
    if reports_no_causes:
        return f"If the logs show that its data is damaged, has diverged or needs WAL that is gone, {reinitialize}"
    return None


def _is_damaged_standby(cluster: Cluster, reading: Reading, member: Member) -> bool:
    """Returns whether a standby's server complains of its own files, and the leader could be cloned."""
    if member.name == cluster.leader_name or not membership.is_leading(cluster.leader_member):
        return False
    failure = _blocking_failure(cluster, reading, member.name)
    if failure is not None and failure.work not in ("start", "restart"):  # a clone or rewind also reads the leader's files
        return False
    failed_trials = (trial for answer in reading.answers for trial in answer.report.failed_trials or ())
    # Another member's login may have been told more. It counts only while the agent here is refused too, as it may be old.
    refusals = (trial.message for trial in failed_trials if trial.target == member.name and member.agent_has_no_session)
    messages = (*_cause(cluster, reading, member.name).splitlines(), *member.problems, *refusals)
    return any(map(error_messages.shows_damage, messages))


def _fix(cluster: Cluster, reading: Reading, name: str, meaning: Meaning | None) -> str:
    """Returns what to do about a member with a problem. `meaning` is that of the cause, if the member has reported it.

    The most specific advice wins: to revert settings with which the server did not start, or to replace damaged data, then
    the agent's own hint, then the fix for that kind of problem, and last what the member's state and its rule suggest.
    """
    member = cluster.member(name)
    has_other_cause = meaning not in (None, reported.FAILED_START, reported.UNKNOWN)
    if member is not None and member.failed_start is not None and not has_other_cause:
        return restarts.revert_advice(cluster, member.failed_start)
    if member is not None and meaning is not reported.NEEDS_DECISION and _is_damaged_standby(cluster, reading, member):
        return f"the data of {name} is damaged: check its disk, and {ways_out.reinitialize(cluster.scope, name)}"
    if (failure := _blocking_failure(cluster, reading, name)) is not None and failure.hint:
        return failure.hint
    if member is None:
        return _remedy_for_missing_key(cluster, reading, name)
    if (problem := _problem_with_hint(cluster, reading, member)) is not None:
        return problem.hint
    if meaning is reported.NEEDS_DECISION and (way_out := waits.way_out(reading, name)):
        return way_out
    if meaning is not None and meaning.fix != reported.SEARCH_LOGS:  # the state may suggest more than to search the logs
        return reported.fix(reading, name, meaning)
    return _remedy_from_state(cluster, reading, member)


def _remedy_for_missing_key(cluster: Cluster, reading: Reading, name: str) -> str:
    """Returns what to do about a member that has no key in the DCS."""
    answer = reading.answer_by_name.get(name)
    forget = reading.command("forget", name)
    if answer is not None and answer.other_agent:
        return f"run `{forget}` if {name} is retired, or `{reading.command('remove')}` if the whole cluster is"
    if answer is not None and answer.answered and reading.lacks_writes(name):
        return dcs_outage.ACCEPT_WRITES
    if answer is not None and answer.answered:
        return f"read in {agent_advice.describe_log(cluster, name, reading.answers)} why it cannot reach the DCS"
    remedy = agent_advice.for_unreachable_agent(cluster, name, reading.answers)
    leader_runs_patroni = (
        agent_advice.describe_programs(cluster, reading.last_leader, reading.answers) == agent_advice.PATRONI
    )
    if name != cluster.leader_name and not leader_runs_patroni:
        remedy += f". If the host is permanently lost, run `{forget}`"
    return remedy


def _remedy_from_state(cluster: Cluster, reading: Reading, member: Member) -> str:
    """Returns what to do about a member that has not named a fix itself."""
    name = member.name
    answer = reading.answer_by_name.get(name)
    waits_for_stream = member.state == State.RUNNING and not membership.is_streaming(member) and name != cluster.leader_name
    if waits_for_stream and not any(map(_is_upstream, reading.statuses.values())):
        return f"nothing is needed on {name}, which will follow the next leader by itself"
    if waits_for_stream and answer is not None and answer.report.new_binaries:
        return f"run `{reading.command('restart', name)}`, because an update has replaced the binaries of its server"
    if cluster.settings.pause and member.state == State.STOPPED:
        start = f"in maintenance mode no agent starts a server by itself. {leaderless.how_to_start_in_maintenance(reading)}"
        may_have_diverged = member.role == Role.DEMOTED and cluster.leader_name not in (None, name)
        return f"{start}. If {name} has commits that the leader lacks, it then loses them" if may_have_diverged else start
    own_advice = None if _is_in_service(member) else waits.advice(reading, name)
    if _cause(cluster, reading, name):
        return waits.sentences(failures.KEEPS_TRYING.format(member=name), own_advice)
    if own_advice is not None:
        return own_advice
    search_logs = (
        f"look for the cause in the server's log and in {agent_advice.describe_log(cluster, name, reading.answers)}"
    )
    if name == cluster.leader_name or member.problems:
        return search_logs
    if not membership.is_streaming(member):
        may_run_patroni = agent_advice.PATRONI in agent_advice.programs(cluster, name, reading.answers)
        return search_logs if may_run_patroni else f"{search_logs}. The agent has found no message about it"
    # The standby streams, so its problem is its lag.
    show_lags = reading.command("query", "-r", "leader", "-c", _LAG_QUERY)
    return f"check its network if write_lag is high, and its disk if flush_lag is high. To see both, run `{show_lags}`"


def _is_upstream(status: PeerStatus) -> bool:
    """Returns whether standbys can stream from this member, because it is a primary or a standby leader."""
    return status.primary or status.role == Role.STANDBY_LEADER


def _evidence(cluster: Cluster, reading: Reading, name: str) -> str:
    """Returns the evidence: what the member's agent answers now, and what the DCS has."""
    if name == _NO_LEADER:
        return "no member holds the leader key in the DCS"
    answer = reading.answer_by_name.get(name)
    key_has_expired = "its agent has not reported to the DCS for longer than the ttl" + _slot_retention_note(cluster, name)
    if answer is None or not answer.answered:
        without_answer = f"its agent is unreachable: {answer.problem}" if answer else "its key in the DCS says so"
        return key_has_expired if name in membership.silent_members(cluster) else without_answer
    agent_reports = f"its agent reports the role {answer.role or 'unknown'} and the state {answer.state or 'unknown'}"
    return f"{key_has_expired}, but {agent_reports}" if name in membership.silent_members(cluster) else agent_reports


def _slot_retention_note(cluster: Cluster, name: str) -> str:
    if slot_name(name) not in cluster.status.retain_slots:
        return ""
    return f" (its slot is kept for {show_duration(cluster.settings.member_slots_ttl)} after that)"
