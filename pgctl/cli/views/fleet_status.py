"""The output of `status --all`: the verdict on each cluster in a line, the worst first.

The *verdict* has a cluster's level, such as healthy or degraded, and says whether it is *ready* for a failover: it is if a
member could be promoted.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.cli.views import verdict_view
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.units import show_count
from pgctl.verdict import judge, promises
from pgctl.verdict.failover_forecast import Failover
from pgctl.verdict.judge import Level, Verdict, Writes
from pgctl.verdict.promises import Promise
from pgctl.verdict.reading import Reading

_WORST_FIRST = (Level.DOWN, Level.UNKNOWN, Level.DEGRADED, Level.HEALTHY)
_MAX_NAGIOS_CLUSTERS = 10
"""The line for Nagios names at most so many clusters."""


class Line(NamedTuple):
    """One cluster's line. `document` is what `pgctl status` of that cluster prints in JSON and YAML."""

    verdict: Verdict
    document: Mapping[str, object]
    drained: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """The verdict's summary, with the drained members. A drain is no finding, so the verdict does not name them."""
        return f"{self.verdict.summary} Drained: {', '.join(self.drained)}." if self.drained else self.verdict.summary


def cluster_line(reading: Reading) -> Line:
    verdict = judge.judge(reading)
    drained = tuple(reading.known_cluster.drains) if reading.known_cluster else ()
    return Line(verdict, document=verdict_view.render(reading, verdict).value, drained=drained)


def unread_line(scope: str, why: str) -> Line:
    """Returns the line of a cluster that could not be read."""
    verdict = Verdict(
        scope,
        Level.UNKNOWN,
        summary=f"It was not checked: {why}.",
        writes=Writes(work=False, why="that is unknown"),
        failover=Failover("unknown"),
    )
    return Line(verdict, judge.document(verdict) | {"members": []})


def _is_ready(verdict: Verdict) -> bool:
    """Whether a failover would find a member to promote."""
    return bool(verdict.failover.candidates)


def in_order(lines: Iterable[Line]) -> list[Line]:
    """Sorts by level. Within a level, clusters that are not ready for a failover come first."""

    def rank(line: Line) -> tuple[int, bool, str]:
        return _WORST_FIRST.index(line.verdict.level), _is_ready(line.verdict), line.verdict.scope

    return sorted(lines, key=rank)


def render(lines: Sequence[Line]) -> CommandOutput:
    """Returns the output. The totals come last, because the first rows of a long table scroll out of sight."""
    verdicts = [line.verdict for line in lines]
    summaries = {line.verdict.scope: line.summary for line in lines}
    pretty_rows = tuple(
        (verdict.scope, verdict.level, _short_forecast(verdict.failover), summaries[verdict.scope]) for verdict in verdicts
    )
    table = Table(("Cluster", "Level", "Failover", "Summary"), pretty_rows, narrow=NarrowLayout(wrapped_column=3))
    tsv_rows = tuple(
        (
            verdict.scope,
            verdict.level,
            "true" if _is_ready(verdict) else "false",
            verdict.failover.text,
            summaries[verdict.scope],
        )
        for verdict in verdicts
    )
    all_are_healthy = all(verdict.level is Level.HEALTHY for verdict in verdicts)
    advice = () if all_are_healthy else ("`pgctl status CLUSTER` says what to do.",)
    return CommandOutput(
        pretty=(table, _totals_line(verdicts), *_unchecked_condition_lines(verdicts), *advice),
        rows=Table(("cluster", "level", "failover_ready", "failover", "summary"), tsv_rows),
        value=[line.document for line in lines],
        code=ExitCode.DONE if all_are_healthy else ExitCode.FAILED,
    )


def nagios(lines: Sequence[Line]) -> tuple[Level, str]:
    """Returns the worst level, and the line of a Nagios plugin that names the worst clusters.

    `lines` must be sorted by `in_order`, so that the worst comes first.
    """
    verdicts = [line.verdict for line in lines]
    worst = [
        f"{verdict.scope} is {verdict.level}."
        for verdict in verdicts[:_MAX_NAGIOS_CLUSTERS]
        if verdict.level is not Level.HEALTHY
    ]
    level = verdicts[0].level if verdicts else Level.UNKNOWN
    return level, verdict_view.nagios(level, " ".join((_totals_line(verdicts), *worst)))


def _short_forecast(failover: Failover) -> str:
    """Returns the forecast of a failover up to its first colon, comma or "if", such as "ready" or "not possible"."""
    return re.split("[:,]| if ", failover.text)[0]


def _unchecked_condition_lines(verdicts: Sequence[Verdict]) -> list[str]:
    """Returns a line for each precondition of a failover that could not be checked, with the number of clusters affected.

    A verdict assumes that such a condition holds, so "ready" may be too hopeful. The table has no space to say so.
    """
    counts: Counter[str] = Counter()
    for verdict in verdicts:
        for result in promises.unchecked_assumptions(verdict.conditions):
            if result.condition.promise is Promise.READY:
                counts[result.condition.topic] += 1
    return [
        f"Not checked for {count} of those: {topic}. `pgctl doctor CLUSTER` says why." for topic, count in counts.items()
    ]


def _totals_line(verdicts: Sequence[Verdict]) -> str:
    counts = Counter(verdict.level for verdict in verdicts)
    levels = ", ".join(f"{counts[level]} {level}" for level in _WORST_FIRST if counts[level])
    ready_count = sum(_is_ready(verdict) for verdict in verdicts)
    return f"{show_count(len(verdicts), 'cluster')}: {levels}. Ready for a failover: {ready_count}."
