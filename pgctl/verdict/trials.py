"""These checks report failed trials. They do no I/O.

In a *trial* a member tries in advance what it would have to do after a change of primary: to open each database, to find
each library, and to log in to the other members for replication and for pg_rewind.
"""

from collections import defaultdict
from collections.abc import Iterator

from pgctl.model.failover import hazards
from pgctl.model.members.member import State
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.verdict import refusals
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading


def _failed_trials(reading: Reading, trial: Trial) -> Iterator[tuple[str, FailedTrial]]:
    """Yields each running member's name with each of its failures. Those of a server that is down are out of date."""
    for answer in reading.answers:
        if answer.state != State.RUNNING:
            continue
        for failure in answer.report.failed_trials or ():
            if failure.trial == trial:
                yield answer.name, failure


def _failures_by_target(reading: Reading, trial: Trial) -> Iterator[tuple[FailedTrial, list[str]]]:
    """Yields a failure for each database or library, with the members that have it."""
    members_by_target: dict[str, list[str]] = defaultdict(list)
    first_failure_by_target: dict[str, FailedTrial] = {}
    for name, failure in _failed_trials(reading, trial):
        members_by_target[failure.target].append(name)
        first_failure_by_target.setdefault(failure.target, failure)
    return ((first_failure_by_target[target], names) for target, names in members_by_target.items())


def _application_finding(reading: Reading, problem: str, failure: FailedTrial, names: list[str], remedy: str) -> Finding:
    """Returns the finding for a failure that applications would get on these members. On the primary it is an error."""
    on_primary = reading.last_leader in names
    evidence = "applications get that error now" if on_primary else "applications would get that error after a promotion"
    member = names[0] if len(names) == 1 else ""
    severity = Severity.ERROR if on_primary else None
    return Finding(problem, evidence, remedy, member, severity, cause=failure.message)


def unusable_databases(reading: Reading) -> Iterator[Finding]:
    for failure, names in _failures_by_target(reading, Trial.DATABASE):
        member_list = ", ".join(names)
        remedy = (
            f"on the host of {member_list}, install what the message names. A server finds a new locale only after "
            f"`{reading.command('restart', *names)}`"
        )
        yield _application_finding(
            reading, f'the database "{failure.target}" cannot be used on {member_list}', failure, names, remedy
        )


def untried_databases(reading: Reading) -> Iterator[Finding]:
    """Reports the databases that have not passed their trial, although nothing is known against them."""
    for answer in reading.answers:
        if answer.state == State.RUNNING and (why := hazards.why_unknown(answer)):
            remedy = f"run `{reading.command('doctor')}`, which tries all, when the server is not too busy"
            yield Finding(f"{answer.name} {why}", "its trials have not got that far, or had no answer", remedy, answer.name)
    for failure, names in _failures_by_target(reading, Trial.SKIPPED):
        problem = f'the database "{failure.target}" cannot be tried on {", ".join(names)}'
        remedy = "let the agent's superuser into it, or check it yourself before a switchover"
        yield Finding(problem, "the error concerns only the agent's own session", remedy, cause=failure.message)


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields a line of the verdict if some databases have no result, so that "healthy" does not seem to include them."""
    running = (answer for answer in reading.answers if answer.state == State.RUNNING)
    if counts := [f"{count} on {answer.name}" for answer in running if (count := answer.report.untried_databases)]:
        yield "Databases", f"not checked, so their state is unknown: {', '.join(counts)}"


def missing_libraries(reading: Reading) -> Iterator[Finding]:
    for failure, names in _failures_by_target(reading, Trial.LIBRARY):
        member_list = ", ".join(names)
        remedy = f"install the extension's package on the host of {member_list}, or drop the extension or slot that needs it"
        yield _application_finding(
            reading, f'the library "{failure.target}" is missing on {member_list}', failure, names, remedy
        )


def failed_logins(reading: Reading, *, trial: Trial) -> Iterator[Finding]:
    """Reports the connections that fail for the same reason as one finding, such as all that use an expired password."""
    running = {name for name, status in reading.statuses.items() if status.state == State.RUNNING}
    by_reason: dict[tuple[str, str], list[tuple[str, FailedTrial]]] = defaultdict(list)
    for name, failure in _failed_trials(reading, trial):
        if failure.target in running:
            by_reason[failure.role, failure.sqlstate].append((name, failure))
    for attempts in by_reason.values():
        yield _login_finding(reading, trial, attempts)


def _login_finding(reading: Reading, trial: Trial, attempts: list[tuple[str, FailedTrial]]) -> Finding:
    """Returns one finding for logins that fail with the same role and SQLSTATE. Each comes with the member that tried."""
    first_source, failure = attempts[0]
    sources = list(dict.fromkeys(source for source, _ in attempts))
    targets = list(dict.fromkeys(attempt.target for _, attempt in attempts))
    action = "open a replication connection to" if trial is Trial.REPLICATION else "run pg_rewind against"
    target_list = "each other" if set(sources) == set(targets) else ", ".join(targets)
    problem = f"{', '.join(sources)} cannot {action} {target_list}"
    if failure.expired:
        problem = f"the password of {failure.role} has expired, so {problem}"
    routes = ", ".join(f"from {source} to {attempt.target}" for source, attempt in attempts)
    is_limit_reached = failure.sqlstate == refusals.TOO_MANY_CONNECTIONS
    return Finding(
        problem,
        f"the login was tried as {failure.role}, {routes}",
        _login_fix(reading, failure, first_source),
        member=first_source if len(sources) == 1 else "",
        cause=failure.message,
        follows=tuple(("limit", target) for target in targets) if is_limit_reached else (),
    )


def rewind_without_password(reading: Reading) -> Iterator[Finding]:
    """Reports the members that cannot be rewound because their role has no password, as with Debian's file for Patroni."""
    failures = dict(_failed_trials(reading, Trial.NO_REWIND))
    if not failures:
        return
    failure = next(iter(failures.values()))
    remedy = (
        f"{refusals.how_to_set_password(failure.role)}, and let pg_hba admit it from the members. "
        f"Then put the password into postgresql.authentication of each member's file, and run `{reading.command('reload')}`"
    )
    problem = f"pg_rewind cannot be used on {', '.join(failures)}"
    yield Finding(problem, f"the role {failure.role} has no password there", remedy, cause=failure.message)


def _login_fix(reading: Reading, failure: FailedTrial, member: str) -> str:
    if failure.hint:
        return failure.hint
    if not failure.sqlstate:
        return f"make sure that {member} can reach the server of {failure.target} at its connect_address"
    login = refusals.Refusal(
        failure.role, failure.message, replication=failure.trial == Trial.REPLICATION, expired=failure.expired
    )
    return refusals.fix(login, member, reading)
