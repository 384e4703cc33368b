"""The output of `list --all`: a line for each cluster of the namespace, those with problems first."""

import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.cli.views import cluster_view
from pgctl.model.overview import restarts
from pgctl.model.overview.pictures import Picture, Source
from pgctl.model.stored import membership
from pgctl.primitives.units import show_bytes
from pgctl.verdict import availability

_LONGEST_PROBLEM = 48
"""Characters. This leaves space for the names in a line of 80."""


class ClusterRow(NamedTuple):
    """The summary of a cluster, with the fields of JSON, YAML and TSV. The lag is the largest of any standby."""

    cluster: str
    leader: str | None = None
    members: int | None = None
    members_well: int | None = None
    """The number of members without a problem."""
    timeline: int | None = None
    lag_bytes: int | None = None
    paused: bool | None = None
    problems: tuple[str, ...] = ()
    pending_restart: tuple[str, ...] | None = None
    """The members that `restart --pending` would restart."""
    drained: tuple[str, ...] | None = None
    leads: bool | None = None
    """Whether the leader's server runs in its role. Only the sort order and the last line use this."""


def row(picture: Picture, problems: Sequence[str]) -> ClusterRow:
    """Summarizes a cluster. `problems` are those of its verdict, if its members were asked."""
    cluster = picture.cluster
    troubled = availability.problems_by_member(picture)
    seen = {name for name, shown in picture.members.items() if shown.source is not Source.NONE}
    leader = cluster.leader_member
    recorded_timeline = cluster.history.timeline if cluster.history.known else None
    return ClusterRow(
        cluster.scope,
        cluster.leader_name,
        len(picture.members),
        len(seen - troubled.keys()),
        (leader and leader.timeline) or recorded_timeline,
        max((cluster_view.receive_lag(cluster, shown) for shown in picture.members.values()), default=0),
        cluster.settings.pause,
        tuple(problems),
        tuple(member.name for member in cluster.members if restarts.is_due(cluster, member)),
        tuple(cluster.drains),
        membership.is_leading(leader) and cluster.leader_name in seen,
    )


def unread_row(scope: str, why: str) -> ClusterRow:
    return ClusterRow(scope, problems=(why,))


def in_order(rows: Iterable[ClusterRow]) -> tuple[ClusterRow, ...]:
    """Sorts the clusters: first those without a working leader, then those with other problems or pending restarts."""
    return tuple(
        sorted(rows, key=lambda each: (bool(each.leads), not each.problems, not each.pending_restart, each.cluster))
    )


def _summary(each: ClusterRow) -> str:
    """Returns the first problem, shortened, and the number of the others. JSON has them all."""
    if not each.problems:
        return ""
    more = f" (and {len(each.problems) - 1} more)" if len(each.problems) > 1 else ""
    return textwrap.shorten(each.problems[0], _LONGEST_PROBLEM - len(more), placeholder="...") + more


_COLUMNS: Mapping[str, Callable[[ClusterRow], object]] = {
    "Cluster": lambda each: each.cluster,
    "Leader": lambda each: each.leader or "",
    "Well": lambda each: "" if each.members is None else f"{each.members_well}/{each.members}",
    "TL": lambda each: each.timeline or "",
    "Lag": lambda each: show_bytes(each.lag_bytes) if each.lag_bytes else _cell(each.lag_bytes),
    "Paused": lambda each: "yes" if each.paused else "",
    "Problem": _summary,
}
_RIGHT = frozenset({2, 3, 4})
_NARROW = Narrow(spare=((3,), (4,), (5,)))


def render(found: Sequence[ClusterRow], timestamp: str = "") -> CommandOutput:
    """Returns the output. `timestamp` is its first line."""
    columns = dict(_COLUMNS)
    narrow = _NARROW
    if any(each.pending_restart for each in found):
        columns["Pending restart"] = lambda each: len(each.pending_restart or ()) or ""
        narrow = narrow._replace(headings=(*_COLUMNS, "Restart"), prose=len(_COLUMNS) - 1)
    if any(each.drained for each in found):
        columns["Drained"] = lambda each: ", ".join(each.drained or ())
        narrow = narrow._replace(headings=(*(narrow.headings or _COLUMNS), "Drained"), prose=len(_COLUMNS) - 1)
    cells = tuple(tuple(str(show(each)) for show in columns.values()) for each in found)
    table = Table(tuple(columns), cells, _RIGHT, " All clusters ", narrow)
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
    troubled = sum(bool(each.problems) for each in found)
    headless = sum(each.leads is False for each in found)
    pending = sum(bool(each.pending_restart) for each in found)
    total = f" Clusters: {len(found)}, with problems: {troubled}, without a working leader: {headless}"
    return f"{total}, with pending restarts: {pending}" if pending else total
