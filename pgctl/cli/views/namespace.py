"""The output of `list --all`: a line for each cluster of the namespace, those with problems first."""

import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.cli.views import cluster_view
from pgctl.model.overview import restarts
from pgctl.model.overview.pictures import Picture, Source
from pgctl.model.stored import membership
from pgctl.primitives.units import show_bytes
from pgctl.verdict import availability

_MAX_PROBLEM_CHARS = 48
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
    has_working_leader: bool | None = None
    """Whether the leader's server runs in its role. Only the sort order and the last line use this."""


def cluster_row(picture: Picture, problems: Sequence[str]) -> ClusterRow:
    """Summarizes a cluster. `problems` are those of its verdict, if its members were asked."""
    cluster = picture.cluster
    problems_by_member = availability.problems_by_member(picture)
    # A member is present if it has answered, or has a key in the DCS.
    present = {name for name, member in picture.members.items() if member.source is not Source.NONE}
    leader = cluster.leader_member
    recorded_timeline = cluster.history.timeline if cluster.history.known else None
    return ClusterRow(
        cluster=cluster.scope,
        leader=cluster.leader_name,
        members=len(picture.members),
        members_well=len(present - problems_by_member.keys()),
        timeline=leader.timeline if leader and leader.timeline else recorded_timeline,
        lag_bytes=max((cluster_view.receive_lag(cluster, member) for member in picture.members.values()), default=0),
        paused=cluster.settings.pause,
        problems=tuple(problems),
        pending_restart=tuple(member.name for member in cluster.members if restarts.is_due(cluster, member)),
        drained=tuple(cluster.drains),
        has_working_leader=membership.is_leading(leader) and cluster.leader_name in present,
    )


def unread_row(scope: str, why: str) -> ClusterRow:
    return ClusterRow(scope, problems=(why,))


def in_order(rows: Iterable[ClusterRow]) -> tuple[ClusterRow, ...]:
    """Sorts the clusters: first those without a working leader, then those with other problems or pending restarts."""
    return tuple(
        sorted(rows, key=lambda row: (bool(row.has_working_leader), not row.problems, not row.pending_restart, row.cluster))
    )


def _problem_cell(row: ClusterRow) -> str:
    """Returns the first problem, shortened, and the number of the others. JSON has them all."""
    if not row.problems:
        return ""
    more = f" (and {len(row.problems) - 1} more)" if len(row.problems) > 1 else ""
    return textwrap.shorten(row.problems[0], _MAX_PROBLEM_CHARS - len(more), placeholder="...") + more


_COLUMNS: Mapping[str, Callable[[ClusterRow], object]] = {
    "Cluster": lambda row: row.cluster,
    "Leader": lambda row: row.leader or "",
    "Well": lambda row: "" if row.members is None else f"{row.members_well}/{row.members}",
    "TL": lambda row: row.timeline or "",
    "Lag": lambda row: show_bytes(row.lag_bytes) if row.lag_bytes else _cell(row.lag_bytes),
    "Paused": lambda row: "yes" if row.paused else "",
    "Problem": _problem_cell,
}
_RIGHT_ALIGNED = frozenset({2, 3, 4})
"""These are the columns Well, TL and Lag."""
_NARROW = NarrowLayout(optional_columns=((3,), (4,), (5,)))
"""On a narrow terminal the columns TL, Lag and Paused are left out, in that order."""


def render(rows: Sequence[ClusterRow], timestamp: str = "") -> CommandOutput:
    """Returns the output. `timestamp` is its first line."""
    published_fields = tuple(name for name in ClusterRow._fields if name != "has_working_leader")
    documents = [{name: getattr(row, name) for name in published_fields} for row in rows]
    tsv_rows = tuple(tuple(map(_cell, document.values())) for document in documents)
    heading = (timestamp,) if timestamp else ()
    return CommandOutput((*heading, _drawn_table(rows), _total(rows)), Table(published_fields, tsv_rows), documents)


def _drawn_table(rows: Sequence[ClusterRow]) -> Table:
    """Returns the table for people. It has columns for pending restarts and drains only if some cluster has any."""
    columns = dict(_COLUMNS)
    narrow = _NARROW
    problem_column = len(_COLUMNS) - 1  # it is wrapped to make space for the columns that are added here
    if any(row.pending_restart for row in rows):
        columns["Pending restart"] = lambda row: len(row.pending_restart or ()) or ""
        narrow = narrow._replace(headings=(*_COLUMNS, "Restart"), wrapped_column=problem_column)
    if any(row.drained for row in rows):
        columns["Drained"] = lambda row: ", ".join(row.drained or ())
        narrow = narrow._replace(headings=(*(narrow.headings or _COLUMNS), "Drained"), wrapped_column=problem_column)
    cells = tuple(tuple(str(show(row)) for show in columns.values()) for row in rows)
    return Table(tuple(columns), cells, _RIGHT_ALIGNED, " All clusters ", narrow)


def _cell(value: object) -> str:
    if isinstance(value, tuple):
        return "; ".join(value)
    if isinstance(value, bool):
        return str(value).lower()
    return "" if value is None else str(value)


def _total(rows: Sequence[ClusterRow]) -> str:
    """Returns the totals, because the first rows of a long table scroll out of sight."""
    with_problems = sum(bool(row.problems) for row in rows)
    without_leader = sum(row.has_working_leader is False for row in rows)
    pending = sum(bool(row.pending_restart) for row in rows)
    total = f" Clusters: {len(rows)}, with problems: {with_problems}, without a working leader: {without_leader}"
    return f"{total}, with pending restarts: {pending}" if pending else total
