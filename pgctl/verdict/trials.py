"""Checks of what has failed when the members tried what a change of primary needs. Pure."""

from collections import defaultdict
from collections.abc import Iterator

from pgctl.model.failover import hazards
from pgctl.model.members.member import State
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.verdict import refusals
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading


def _failures(reading: Reading, trial: Trial) -> Iterator[tuple[str, FailedTrial]]:
    """Yields each running member's name with each of its failures. Those of a server that is down are out of date."""
    for answer in reading.answers:
        for failure in answer.report.failed_trials or () if answer.state == State.RUNNING else ():
            if failure.trial == trial:
                yield answer.name, failure


def _by_target(reading: Reading, trial: Trial) -> Iterator[tuple[FailedTrial, list[str]]]:
    """Yields a failure for each database or library, with the members that have it."""
    members: dict[str, list[str]] = defaultdict(list)
    examples: dict[str, FailedTrial] = {}
    for name, failure in _failures(reading, trial):
        members[failure.target].append(name)
        examples.setdefault(failure.target, failure)
    return ((examples[target], names) for target, names in members.items())


def _local_finding(reading: Reading, problem: str, failure: FailedTrial, names: list[str], remedy: str) -> Finding:
    on_primary = reading.last_leader in names
    evidence = "applications get that error now" if on_primary else "applications would get that error after a promotion"
    member = names[0] if len(names) == 1 else ""
    return Finding(problem, evidence, remedy, member, Severity.ERROR if on_primary else None, failure.message)


def unusable_databases(reading: Reading) -> Iterator[Finding]:
    for failure, names in _by_target(reading, Trial.DATABASE):
        listed = ", ".join(names)
        remedy = (
            f"on the host of {listed}, install what the message names. A server finds a new locale only after "
            f"`{reading.command('restart', *names)}`"
        )
        yield _local_finding(reading, f'the database "{failure.target}" cannot be used on {listed}', failure, names, remedy)


def untried_databases(reading: Reading) -> Iterator[Finding]:
    """Reports the databases that have not passed their trial, although nothing is known against them."""
    for answer in reading.answers:
        if answer.state == State.RUNNING and (why := hazards.untried(answer)):
            remedy = f"run `{reading.command('doctor')}`, which tries all, when the server is not too busy"
            yield Finding(f"{answer.name} {why}", "its trials have not got that far, or had no answer", remedy, answer.name)
    for failure, names in _by_target(reading, Trial.SKIPPED):
        problem = f'the database "{failure.target}" cannot be tried on {", ".join(names)}'
        remedy = "let the agent's superuser into it, or check it yourself before a switchover"
        yield Finding(problem, "the error concerns only the agent's own session", remedy, cause=failure.message)


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields a line of the verdict if some databases have no result, so that "healthy" does not seem to include them."""
    running = (answer for answer in reading.answers if answer.state == State.RUNNING)
    if counts := [f"{count} on {answer.name}" for answer in running if (count := answer.report.untried_databases)]:
        yield "Databases", f"not checked, so their state is unknown: {', '.join(counts)}"


def missing_libraries(reading: Reading) -> Iterator[Finding]:
    for failure, names in _by_target(reading, Trial.LIBRARY):
        listed = ", ".join(names)
        remedy = f"install the extension's package on the host of {listed}, or drop the extension or slot that needs it"
        yield _local_finding(reading, f'the library "{failure.target}" is missing on {listed}', failure, names, remedy)


def failed_logins(reading: Reading, *, trial: Trial) -> Iterator[Finding]:
    """Reports the connections that fail for the same reason as one finding, such as all that use an expired password."""
    running = {name for name, status in reading.statuses.items() if status.state == State.RUNNING}
    by_reason: dict[tuple[str, str], list[tuple[str, FailedTrial]]] = defaultdict(list)
    for name, failure in _failures(reading, trial):
        if failure.target in running:
            by_reason[failure.role, failure.sqlstate].append((name, failure))
    for (role, _), failed in by_reason.items():
        name, failure = failed[0]
        sources = list(dict.fromkeys(source for source, _ in failed))
        targets = list(dict.fromkeys(each.target for _, each in failed))
        what = "open a replication connection to" if trial is Trial.REPLICATION else "run pg_rewind against"
        problem = f"{', '.join(sources)} cannot {what} {', '.join(targets)}"
        if set(sources) == set(targets):
            problem = f"{', '.join(sources)} cannot {what} each other"
        if failure.expired:
            problem = f"the password of {role} has expired, so {problem}"
        evidence = f"the login was tried as {role}, " + ", ".join(
            f"from {source} to {each.target}" for source, each in failed
        )
        remedy = _login_fix(reading, failure, name)
        follows = [("limit", target) for target in targets if failure.sqlstate == refusals.TOO_MANY_CONNECTIONS]
        yield Finding(
            problem, evidence, remedy, name if len(sources) == 1 else "", cause=failure.message, follows=tuple(follows)
        )


def rewind_without_password(reading: Reading) -> Iterator[Finding]:
    """Reports the members that cannot be rewound because their role has no password, as with Debian's file for Patroni."""
    failures = dict(_failures(reading, Trial.NO_REWIND))
    if not failures:
        return
    failure = next(iter(failures.values()))
    remedy = (
        f"{refusals.renewal(failure.role)}, and let pg_hba admit it from the members. Then put the password into "
        f"postgresql.authentication of each member's file, and run `{reading.command('reload')}`"
    )
    problem = f"pg_rewind cannot be used on {', '.join(failures)}"
    yield Finding(problem, f"the role {failure.role} has no password there", remedy, cause=failure.message)


def _login_fix(reading: Reading, failure: FailedTrial, member: str) -> str:
    if failure.hint:
        return failure.hint
    if not failure.sqlstate:
        return f"make sure that {member} can reach the server of {failure.target} at its connect_address"
    login = refusals.Refusal(failure.role, failure.message, failure.trial == Trial.REPLICATION, failure.expired)
    return refusals.fix(login, member, reading)
