"""The verdict as `pgctl status` shows it: on one screen, for programs, or as the line of a Nagios plugin."""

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

_MOST_FINDINGS = 2
"""More would not fit on a screen of 24 lines."""
_NAGIOS = ("OK", "WARNING", "CRITICAL", "UNKNOWN")


class MemberLine(NamedTuple):
    """The fields are those of JSON and YAML. The lag is that of replay; None if unknown, and for the leader."""

    name: str
    role: str
    state: str
    lag_bytes: int | None
    lag_seconds: float | None


def members(reading: Reading) -> tuple[MemberLine, ...]:
    """Returns a line for each member, the leader first."""
    lines = []
    for row in sorted(cluster_view.rows(reading.picture, for_people=True), key=lambda row: not row.leader):
        shown = reading.picture.members[row.name]
        lag = shown.lag.replay
        record = reading.answer_by_name[row.name].report.lag if shown.source is Source.ANSWER else None
        seconds = record[-1].seconds if lag and record else None
        state = "unreachable" if shown.source is Source.NONE else row.state
        lines.append(MemberLine(row.name, row.role, state, lag, 0.0 if lag == 0 else seconds))
    return tuple(lines)


def _document(line: MemberLine, shown: MemberPicture) -> dict[str, object]:
    site = {"site": shown.member.site} if shown.member.site else {}
    return line._asdict() | site | {"source": shown.source, "age_s": shown.age}


def _sources(picture: Picture) -> list[str]:
    """Returns a line that names the members whose rows are not their own answers, if there are any."""
    names = sorted(each.name for each in picture.members.values() if each.source is Source.DCS)
    age = show_duration(picture.cluster.settings.ttl)
    return [f"The state of {show_list(names)} is from the DCS, and up to {age} old."] if names else []


def render(reading: Reading, verdict: Verdict) -> CommandOutput:
    """Returns the verdict, the members, and the most urgent findings."""
    found = members(reading)
    labelled = (("Failover", verdict.failover.text), *verdict.lines)
    site_of = (
        {str(member.name): member.site for member in reading.known_cluster.members if member.site}
        if reading.known_cluster
        else {}
    )
    table = [_table(found, site_of)] if found else []
    shown = verdict.needs_person[:_MOST_FINDINGS]
    rest = len(verdict.needs_person) + len(verdict.advice) - len(shown)
    more = [f"`{reading.command('doctor')}` has {show_count(rest, 'more finding' if shown else 'finding')}."] if rest else []
    head = (verdict.headline, *(f"{label + ':':<10} {text}" for label, text in labelled))
    pretty: tuple[Table | str, ...] = (*head, *table, *_sources(reading.picture), *finding_lines(shown), *more)
    rows = tuple((verdict.scope, verdict.level, *("" if cell is None else str(cell) for cell in line)) for line in found)
    documents = [_document(line, reading.picture.members[line.name]) for line in found]
    value = judge.document(verdict) | {"members": documents}
    code = ExitCode.DONE if verdict.level is Level.HEALTHY else ExitCode.FAILED
    code = reading.store_error.exit_code if reading.store_error else code
    return CommandOutput(pretty, Table(("cluster", "level", *MemberLine._fields), rows), value, code=code)


def _table(lines: Iterable[MemberLine], site_of: Mapping[str, str]) -> Table:
    """Returns the table of members. It begins with their sites if any member has one."""
    headings = ("Member", "Role", "State", "Lag")
    rows = {line.name: (line.name, line.role, line.state, _lag(line)) for line in lines}
    if not site_of:
        return Table(headings, tuple(rows.values()), frozenset({3}))
    with_sites = tuple((escape(site_of.get(name, "")), *row) for name, row in rows.items())
    return Table(("Site", *headings), with_sites, frozenset({4}))


def finding_lines(findings: Iterable[Finding]) -> list[str]:
    """Each condition, and below it its cause and what fixes it."""
    return [line for each in findings for line in each.summary]


def _lag(line: MemberLine) -> str:
    if not line.lag_bytes:
        return "" if line.lag_bytes is None else "0"
    return show_bytes(line.lag_bytes) + (f", {show_duration(line.lag_seconds)}" if line.lag_seconds else "")


def nagios(level: Level, text: str, found: Iterable[MemberLine] = ()) -> str:
    """One line with performance data. Source: Monitoring Plugins Development Guidelines, "Plugin Output"."""
    lags = [line.lag_bytes for line in found if line.lag_bytes is not None]
    data = f" | standbys={len(lags)} lag={max(lags)}B" if lags else ""
    return f"{_NAGIOS[level.number]} - {' '.join(text.replace('|', '/').split())}{data}"
