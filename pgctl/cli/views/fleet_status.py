"""The output of `status --all`: the verdict on each cluster in a line, the worst first."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.cli.views import verdict_view
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.units import show_count
from pgctl.verdict import judge, promises
from pgctl.verdict.failover_forecast import Failover
from pgctl.verdict.judge import Level, Verdict, Writes
from pgctl.verdict.promises import Promise
from pgctl.verdict.reading import Reading

_WORST_FIRST = (Level.DOWN, Level.UNKNOWN, Level.DEGRADED, Level.HEALTHY)
_MOST_NAMES = 10


class Line(NamedTuple):
    """`document` is what `status` of that cluster gives in JSON and YAML."""

    verdict: Verdict
    document: Mapping[str, object]
    drained: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """A drain is no finding, so the verdict's own summary does not name it."""
        return f"{self.verdict.summary} Drained: {', '.join(self.drained)}." if self.drained else self.verdict.summary


def line(reading: Reading) -> Line:
    verdict = judge.judge(reading)
    return Line(
        verdict,
        verdict_view.render(reading, verdict).value,
        tuple(reading.known_cluster.drains if reading.known_cluster else ()),
    )


def unread_line(scope: str, why: str) -> Line:
    verdict = Verdict(
        scope, Level.UNKNOWN, f"It was not checked: {why}.", Writes(False, "that is unknown"), Failover("unknown")
    )
    return Line(verdict, judge.document(verdict) | {"members": []})


def in_order(lines: Iterable[Line]) -> list[Line]:
    """Sorts by level. Within a level, clusters that are not ready for a failover come first."""

    def rank(each: Line) -> tuple[int, bool, str]:
        return _WORST_FIRST.index(each.verdict.level), bool(each.verdict.failover.candidates), each.verdict.scope

    return sorted(lines, key=rank)


def render(lines: Sequence[Line]) -> CommandOutput:
    """Returns the output. The totals come last, because the first rows of a long table scroll out of sight."""
    verdicts = [each.verdict for each in lines]
    summaries = {each.verdict.scope: each.summary for each in lines}
    cells = tuple((each.scope, each.level, _first_words(each.failover), summaries[each.scope]) for each in verdicts)
    table = Table(("Cluster", "Level", "Failover", "Summary"), cells, narrow=Narrow(prose=3))
    rows = tuple(
        (each.scope, each.level, str(bool(each.failover.candidates)).lower(), each.failover.text, summaries[each.scope])
        for each in verdicts
    )
    is_well = all(each.level is Level.HEALTHY for each in verdicts)
    more = () if is_well else ("`pgctl status CLUSTER` says what to do.",)
    return CommandOutput(
        (table, _totals(verdicts), *_not_checked(verdicts), *more),
        Table(("cluster", "level", "failover_ready", "failover", "summary"), rows),
        [each.document for each in lines],
        code=ExitCode.DONE if is_well else ExitCode.FAILED,
    )


def nagios(lines: Sequence[Line]) -> tuple[Level, str]:
    """Returns the worst level, and the line of a plugin that names the worst clusters."""
    verdicts = [each.verdict for each in lines]
    worst = [f"{each.scope} is {each.level}." for each in verdicts[:_MOST_NAMES] if each.level is not Level.HEALTHY]
    level = verdicts[0].level if verdicts else Level.UNKNOWN
    return level, verdict_view.nagios(level, " ".join((_totals(verdicts), *worst)))


def _first_words(failover: Failover) -> str:
    """Returns what `status` says of a failover, without its candidates and reasons."""
    return re.split("[:,]| if ", failover.text)[0]


def _not_checked(verdicts: Sequence[Verdict]) -> list[str]:
    """Returns the qualification of the word "ready", for which the table has no space."""
    unchecked = (result.condition for each in verdicts for result in promises.unchecked_assumptions(each.conditions))
    counts = Counter(condition.topic for condition in unchecked if condition.promise is Promise.READY)
    return [
        f"Not checked for {count} of those: {topic}. `pgctl doctor CLUSTER` says why." for topic, count in counts.items()
    ]


def _totals(verdicts: Sequence[Verdict]) -> str:
    counts = Counter(each.level for each in verdicts)
    levels = ", ".join(f"{counts[level]} {level}" for level in _WORST_FIRST if counts[level])
    ready = sum(bool(each.failover.candidates) for each in verdicts)
    return f"{show_count(len(verdicts), 'cluster')}: {levels}. Ready for a failover: {ready}."
