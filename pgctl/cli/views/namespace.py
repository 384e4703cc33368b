"""The output of `list --all`: a line for each cluster of the namespace, those with problems first."""

import textwrap
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.primitives.units import show_bytes
from pgctl.verdict import availability

_LONGEST_PROBLEM = 48
"""Characters. This leaves space for the names in a line of 80."""


class ClusterRow(NamedTuple):
    """The summary of a cluster, with the fields of JSON, YAML and TSV. The lag is the largest of any standby."""

    cluster: str
    leader: str | None
    members: int
    members_well: int
    """The number of members without a problem."""
    timeline: int | None
    lag_bytes: int
    paused: bool
    problems: tuple[str, ...]
    leads: bool
    """Whether the leader's server runs in its role. Only the sort order and the last line use this."""


def row(cluster: Cluster) -> ClusterRow:
    """Summarizes a cluster, with the same problems that `list` finds."""
    troubled = availability.problems_by_member(cluster)
    names = {*troubled, *(member.name for member in cluster.members)} - {""}  # `troubled` includes the unreachable members
    leader = cluster.leader_member
    return ClusterRow(
        cluster.scope,
        cluster.leader_name,
        len(names),
        len(names - troubled.keys()),
        leader.timeline if leader and leader.timeline else cluster.history.timeline if cluster.history.known else None,
        max((availability.lag(cluster, member) for member in cluster.members if member is not leader), default=0),
        cluster.settings.pause,
        tuple(problem for found in troubled.values() for problem in found),
        health.is_leading(leader),
    )


def rows(clusters: Sequence[Cluster]) -> tuple[ClusterRow, ...]:
    """Sorts the clusters: first those without a working leader, then those with other problems, each group by name."""
    return tuple(sorted(map(row, clusters), key=lambda each: (each.leads, not each.problems, each.cluster)))


def _summary(each: ClusterRow) -> str:
    """Returns the first problem, shortened, and the number of the others. JSON has them all."""
    if not each.problems:
        return ""
    more = f" (and {len(each.problems) - 1} more)" if len(each.problems) > 1 else ""
    return textwrap.shorten(each.problems[0], _LONGEST_PROBLEM - len(more), placeholder="...") + more


_COLUMNS: Mapping[str, Callable[[ClusterRow], object]] = {
    "Cluster": lambda each: each.cluster,
    "Leader": lambda each: each.leader or "",
    "Well": lambda each: f"{each.members_well}/{each.members}",
    "TL": lambda each: each.timeline or "",
    "Lag": lambda each: show_bytes(each.lag_bytes) if each.lag_bytes else "0",
    "Paused": lambda each: "yes" if each.paused else "",
    "Problem": _summary,
}
_RIGHT = frozenset({2, 3, 4})
_NARROW = Narrow(spare=((3,), (4,), (5,)))


def render(found: Sequence[ClusterRow], timestamp: str = "") -> CommandOutput:
    """Returns the output. `timestamp` is its first line."""
    cells = tuple(tuple(str(show(each)) for show in _COLUMNS.values()) for each in found)
    table = Table(tuple(_COLUMNS), cells, _RIGHT, " All clusters ", _NARROW)
    value = [{name: field for name, field in each._asdict().items() if name != "leads"} for each in found]
    rows_of_text = tuple(tuple(map(_cell, each.values())) for each in value)
    return CommandOutput(
        (*filter(None, (timestamp,)), table, _total(found)), Table(ClusterRow._fields[:-1], rows_of_text), value
    )


def _cell(value: object) -> str:
    if isinstance(value, tuple):
        return "; ".join(value)
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


def _total(found: Sequence[ClusterRow]) -> str:
    """Returns the totals, because the first rows of a long table scroll out of sight."""
    troubled, headless = sum(bool(each.problems) for each in found), sum(not each.leads for each in found)
    return f" Clusters: {len(found)}, with problems: {troubled}, without a working leader: {headless}"
