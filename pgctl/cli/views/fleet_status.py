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
_MAX_NAMES = 10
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
    return Line(verdict, verdict_view.render(reading, verdict).value, drained)


def unread_line(scope: str, why: str) -> Line:
    """Returns the line of a cluster that could not be read."""
    verdict = Verdict(
        scope, Level.UNKNOWN, f"It was not checked: {why}.", Writes(False, "that is unknown"), Failover("unknown")
    )
    return Line(verdict, judge.document(verdict) | {"members": []})


def in_order(lines: Iterable[Line]) -> list[Line]:
    """Sorts by level. Within a level, clusters that are not ready for a failover come first."""

    def rank(line: Line) -> tuple[int, bool, str]:
        return _WORST_FIRST.index(line.verdict.level), bool(line.verdict.failover.candidates), line.verdict.scope

    return sorted(lines, key=rank)


def render(lines: Sequence[Line]) -> CommandOutput:
    """Returns the output. The totals come last, because the first rows of a long table scroll out of sight."""
    verdicts = [line.verdict for line in lines]
    summaries = {line.verdict.scope: line.summary for line in lines}
    cells = tuple(
        (verdict.scope, verdict.level, _first_words(verdict.failover), summaries[verdict.scope]) for verdict in verdicts
    )
    table = Table(("Cluster", "Level", "Failover", "Summary"), cells, narrow=NarrowLayout(wrapped_column=3))
    rows = tuple(
        (
            verdict.scope,
            verdict.level,
            "true" if verdict.failover.candidates else "false",
            verdict.failover.text,
            summaries[verdict.scope],
        )
        for verdict in verdicts
    )
    all_are_healthy = all(verdict.level is Level.HEALTHY for verdict in verdicts)
    advice = () if all_are_healthy else ("`pgctl status CLUSTER` says what to do.",)
    return CommandOutput(
        (table, _totals(verdicts), *_not_checked(verdicts), *advice),
        Table(("cluster", "level", "failover_ready", "failover", "summary"), rows),
        [line.document for line in lines],
        code=ExitCode.DONE if all_are_healthy else ExitCode.FAILED,
    )


def nagios(lines: Sequence[Line]) -> tuple[Level, str]:
    """Returns the worst level, and the line of a Nagios plugin that names the worst clusters. `lines` are `in_order`."""
    verdicts = [line.verdict for line in lines]
    worst = [
        f"{verdict.scope} is {verdict.level}." for verdict in verdicts[:_MAX_NAMES] if verdict.level is not Level.HEALTHY
    ]
    level = verdicts[0].level if verdicts else Level.UNKNOWN
    return level, verdict_view.nagios(level, " ".join((_totals(verdicts), *worst)))


def _first_words(failover: Failover) -> str:
    """Returns the forecast of a failover up to its first colon, comma or "if", such as "ready" or "not possible"."""
    return re.split("[:,]| if ", failover.text)[0]


def _not_checked(verdicts: Sequence[Verdict]) -> list[str]:
    """Returns a line for each unchecked condition on which "ready for a failover" rests, with the number of its clusters.

    A verdict assumes that such a condition holds if it could not check it. The table has no space to say so.
    """
    counts: Counter[str] = Counter()
    for verdict in verdicts:
        for result in promises.unchecked_assumptions(verdict.conditions):
            if result.condition.promise is Promise.READY:
                counts[result.condition.topic] += 1
    return [
        f"Not checked for {count} of those: {topic}. `pgctl doctor CLUSTER` says why." for topic, count in counts.items()
    ]


def _totals(verdicts: Sequence[Verdict]) -> str:
    counts = Counter(verdict.level for verdict in verdicts)
    levels = ", ".join(f"{counts[level]} {level}" for level in _WORST_FIRST if counts[level])
    ready = sum(bool(verdict.failover.candidates) for verdict in verdicts)
    return f"{show_count(len(verdicts), 'cluster')}: {levels}. Ready for a failover: {ready}."
