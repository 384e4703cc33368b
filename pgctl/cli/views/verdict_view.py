"""The verdict as `pgctl status` shows it: on one screen, for programs, or as the line of a Nagios plugin.

The *verdict* is the judgement of a cluster's health: its level, whether a failover would work, and its *findings*. Those
that need a person are problems and risks, and the others are advice.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.views import cluster_view
from pgctl.model.overview.pictures import MemberPicture, Picture, Source
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.escapes import escape
from pgctl.primitives.units import show_bytes, show_count, show_duration, show_list
from pgctl.verdict import judge
from pgctl.verdict.finding import Finding
from pgctl.verdict.judge import Level, Verdict
from pgctl.verdict.reading import Reading

_MAX_FINDINGS = 2
"""More would not fit on a screen of 24 lines."""
_NAGIOS_STATES = ("OK", "WARNING", "CRITICAL", "UNKNOWN")


class MemberLine(NamedTuple):
    """One member's line, with the fields of JSON and YAML. The replay lag is None for the leader, or if unknown."""

    name: str
    role: str
    state: str
    lag_bytes: int | None
    lag_seconds: float | None


def members(reading: Reading) -> tuple[MemberLine, ...]:
    """Returns a line for each member, the leader first."""
    reading = reading.with_acting_leader
    lines = []
    for row in sorted(cluster_view.rows(reading.picture, for_people=True), key=lambda row: not row.leader):
        member_picture = reading.picture.members[row.name]
        lag_bytes = member_picture.lag.replay
        # Only a standby's own answer has its lag in seconds, as a series of samples with the newest last.
        lag_samples = reading.answer_by_name[row.name].report.lag if member_picture.source is Source.ANSWER else None
        lag_seconds: float | None = None
        if lag_bytes == 0:
            lag_seconds = 0.0
        elif lag_bytes and lag_samples:
            lag_seconds = lag_samples[-1].seconds
        state = row.state
        if member_picture.source is Source.NONE:
            state = "unreachable" if member_picture.is_unreachable else "unknown"
        lines.append(MemberLine(row.name, row.role, state, lag_bytes=lag_bytes, lag_seconds=lag_seconds))
    return tuple(lines)


def _member_document(line: MemberLine, member_picture: MemberPicture) -> dict[str, object]:
    site = {"site": member_picture.member.site} if member_picture.member.site else {}
    return line._asdict() | site | {"source": member_picture.source, "age_s": member_picture.age}


def _note_on_stale_rows(picture: Picture) -> list[str]:
    """Returns a line that names the members whose state is known only from their keys in the DCS, if there are any."""
    names = sorted(member.name for member in picture.members.values() if member.source is Source.DCS)
    max_age = show_duration(picture.cluster.settings.ttl)
    return [f"The state of {show_list(names)} is from the DCS, and up to {max_age} old."] if names else []


def render(reading: Reading, verdict: Verdict) -> CommandOutput:
    """Returns the verdict, the members, and the most urgent findings."""
    member_lines = members(reading)
    pretty: list[Table | str] = [verdict.headline]
    for label, text in (("Failover", verdict.failover.text), *verdict.lines):
        pretty.append(f"{label + ':':<10} {text}")
    if member_lines:
        known_members = reading.known_cluster.members if reading.known_cluster else ()
        site_by_member = {str(member.name): member.site for member in known_members if member.site}
        pretty.append(_member_table(member_lines, site_by_member))
    pretty += _note_on_stale_rows(reading.picture)
    pretty += _urgent_findings(reading, verdict)

    tsv_rows = tuple((verdict.scope, verdict.level, *_tsv_cells(line)) for line in member_lines)
    documents = [_member_document(line, reading.picture.members[line.name]) for line in member_lines]
    return CommandOutput(
        pretty=tuple(pretty),
        rows=Table(("cluster", "level", *MemberLine._fields), tsv_rows),
        value=judge.document(verdict) | {"members": documents},
        code=_exit_code(reading, verdict),
    )


def _tsv_cells(line: MemberLine) -> list[str]:
    return ["" if cell is None else str(cell) for cell in line]


def _urgent_findings(reading: Reading, verdict: Verdict) -> list[str]:
    """Returns the lines of the most urgent findings, and one that says how many more `pgctl doctor` has."""
    urgent = verdict.needs_person[:_MAX_FINDINGS]
    lines = finding_lines(urgent)
    if omitted := len(verdict.needs_person) + len(verdict.advice) - len(urgent):
        lines.append(f"`{reading.command('doctor')}` has {show_count(omitted, 'more finding' if urgent else 'finding')}.")
    return lines


def _exit_code(reading: Reading, verdict: Verdict) -> ExitCode:
    if reading.store_error:
        return reading.store_error.exit_code
    return ExitCode.DONE if verdict.level is Level.HEALTHY else ExitCode.FAILED


def _member_table(lines: Iterable[MemberLine], site_by_member: Mapping[str, str]) -> Table:
    """Returns the table of members. It begins with their sites if any member has one."""
    headings = ("Member", "Role", "State", "Lag")
    rows = {line.name: (line.name, line.role, line.state, _format_lag(line)) for line in lines}
    if not site_by_member:
        return Table(headings, tuple(rows.values()), right=frozenset({3}))
    with_sites = tuple((escape(site_by_member.get(name, "")), *row) for name, row in rows.items())
    return Table(("Site", *headings), with_sites, right=frozenset({4}))


def finding_lines(findings: Iterable[Finding]) -> list[str]:
    """Returns the lines of these findings: each problem, and below it its cause and its remedy."""
    return [line for finding in findings for line in finding.summary]


def _format_lag(line: MemberLine) -> str:
    if not line.lag_bytes:
        return "" if line.lag_bytes is None else "0"
    return show_bytes(line.lag_bytes) + (f", {show_duration(line.lag_seconds)}" if line.lag_seconds else "")


def nagios(level: Level, text: str, lines: Iterable[MemberLine] = ()) -> str:
    """Returns the line of a Nagios plugin, with the standbys' lag as performance data.

    A "|" would end the text, so it is replaced. Source: Monitoring Plugins Development Guidelines, "Plugin Output".
    """
    lags = [line.lag_bytes for line in lines if line.lag_bytes is not None]
    performance_data = f" | standbys={len(lags)} lag={max(lags)}B" if lags else ""
    single_line = " ".join(text.replace("|", "/").split())
    return f"{_NAGIOS_STATES[level.number]} - {single_line}{performance_data}"
