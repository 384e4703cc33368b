"""`pgctl doctor`: find what is wrong or risky, with the evidence and a fix."""

from collections import Counter
from collections.abc import Sequence

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import checks, differences, read
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.units import show_count
from pgctl.verdict import judge, promises
from pgctl.verdict.checks import describe_skipped
from pgctl.verdict.finding import PUBLISHED_FIELDS, Finding, Severity
from pgctl.verdict.judge import Level, Verdict
from pgctl.verdict.reading import Reading


@options.command("doctor")
@options.cluster
@click.option("--json", "as_json", is_flag=True, help="The same as -f json.")
def doctor(context: CommandContext, cluster: str | None, as_json: bool) -> ExitCode:
    """Find what is wrong or risky, and say what to do.

    Reads the cluster from its DCS, asks every member, and checks the configuration of this host's agent. If that
    member runs Patroni, it also says what will be different with pgctl-agent. Changes nothing. Exits with status 1
    when there is an error, and with 0 when there are only warnings. Findings that the setting
    accepted_findings names are shown as accepted, and do not count.
    """
    if as_json:
        context.output_format = Format.JSON
    reading = read.read(context, cluster)
    findings = checks.findings(reading)
    code = context.print_output(render(reading, findings))
    return reading.store_error.exit_code if reading.store_error else code


def render(reading: Reading, findings: Sequence[Finding]) -> CommandOutput:
    """Returns a few lines for each finding and the totals, or for programs a list of findings."""
    lines = [line for finding in findings for line in describe_finding(finding)]
    lines += differences.lines(reading)
    counts = Counter(finding.severity for finding in findings)
    error_count = counts[Severity.ERROR]
    verdict = judge.judge(reading)
    if verdict.level is not Level.HEALTHY:
        lines.append(verdict.headline)
    total = f"{reading.scope}: {show_count(error_count, 'error')}, {show_count(counts[Severity.WARNING], 'warning')}"
    if counts[Severity.ACCEPTED]:
        total += f", {counts[Severity.ACCEPTED]} accepted"
    rows = tuple(tuple(map(str, finding.to_mapping().values())) for finding in findings)
    value = [finding.to_mapping() for finding in findings]
    code = ExitCode.FAILED if error_count else ExitCode.DONE
    warnings = (*_skipped_checks(reading), *_unchecked_conditions(verdict))
    return CommandOutput((*lines, total), Table(PUBLISHED_FIELDS, rows), value, warnings=warnings, code=code)


def describe_finding(finding: Finding) -> tuple[str, ...]:
    """Returns the lines of one finding for people: the problem, any quoted cause, the evidence, the risk and the fix."""
    quoted_cause = []
    for index, line in enumerate(finding.cause_lines):
        label = "said:" if index == 0 else ""
        quoted_cause.append(f"  {label:<5} {line}")
    return (
        f"{finding.severity}: {finding.problem}",
        *quoted_cause,
        f"  seen: {finding.evidence}",
        f"  risk: {finding.risk}",
        f"  do:   {finding.remedy}",
        "",
    )


def _unchecked_conditions(verdict: Verdict) -> list[str]:
    """Returns a warning for each condition that the forecast of a failover relies on, and that could not be checked."""
    return [
        f'not checked for "{condition.promise}", because {why}: that {condition.claim}'
        for condition, _, why in promises.unchecked_assumptions(verdict.conditions)
    ]


def _skipped_checks(reading: Reading) -> tuple[str, ...]:
    """Returns warnings about what could not be checked."""
    warnings = []
    if reading.host is None:
        warnings.append("no agent's configuration was checked: run it on a member's host, or name the file with -c")
    return (*warnings, *describe_skipped(checks.all_checks(), reading))
