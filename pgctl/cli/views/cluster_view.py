"""The table of members in every format. `list` and `topology` show it, and other commands before a confirmation.

A `Picture`, which is what the DCS and the members' answers say of a cluster, becomes a `MemberRow` for each member. Each
`Column` then makes a row's cell for the drawn table, for TSV, and for JSON and YAML.

A *silent* member is one that is still known, but whose key in the DCS has expired. People are shown it as unreachable.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.model.features.upgrade import Step
from pgctl.model.members.member import Member
from pgctl.model.overview import pictures, restarts, upgrade_status
from pgctl.model.overview.pictures import MemberPicture, Picture
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.membership import SILENT
from pgctl.model.values import addresses
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.escapes import escape
from pgctl.primitives.units import show_bytes
from pgctl.rest import documents
from pgctl.verdict import availability

SUBSCRIBER = "Subscriber"
"""The role of a member whose server follows one of another major version."""
_MAX_REASON_CHARS = 50
_UNREACHABLE = "unreachable"
"""What people read for the state `silent`."""
_MAX_DEPTH = 20
"""The deepest indentation in a tree. A deeper member shows its level as a number."""


class WalPosition(NamedTuple):
    """A WAL position, and its lag in bytes behind the cluster's last known position. None means not reported."""

    lsn: Lsn | None = None
    lag: int | None = None


class MemberRow(NamedTuple):
    """A member's own state, and what follows for it from the rest of the cluster."""

    member: Member
    role: str = "Replica"
    state: str = ""
    address: tuple[str, int] | None = None
    receive: WalPosition = WalPosition()
    replay: WalPosition = WalPosition()
    leader: bool = False
    depth: int | None = None
    """Levels of replication below the leader, in a tree."""
    host: str = ""
    """The host as shown, with the port if members share a host."""
    drain: Drain | None = None

    @property
    def name(self) -> str:
        return self.member.name


# --- columns ----------------------------------------------------------------------------------------------------------


def _tree_name(row: MemberRow) -> str:
    if row.depth is None:
        return row.name
    if row.depth <= _MAX_DEPTH:
        return "  " * row.depth + f"+ {row.name}"
    return "  " * _MAX_DEPTH + f"+ {row.name} (level {row.depth})"


def _lsn_text(position: WalPosition, row: MemberRow) -> str:
    is_lost_without_lsn = row.state in (SILENT, _UNREACHABLE) and not position.lsn
    # A subscriber has a WAL of its own, whose positions cannot be compared with the leader's.
    if row.leader or is_lost_without_lsn or row.role == SUBSCRIBER:
        return ""
    return lsns.show(position.lsn) if position.lsn else "unknown"


def _lag_text(position: WalPosition) -> str:
    if position.lag is None:
        return ""
    return show_bytes(position.lag) if position.lag else "0"


def _lag_in_megabytes(position: WalPosition) -> object:
    return "" if position.lag is None else round(position.lag / 1024**2)


def _site(row: MemberRow) -> str:
    return row.member.site or ""


def _pending_restart(row: MemberRow) -> str:
    return "*" if row.member.pending_restart else ""


def _pending_reasons(row: MemberRow) -> list[str]:
    return [f"{reason.name}: {reason.old}->{reason.new}" for reason in row.member.pending_restart_reason]


def _short_reasons(row: MemberRow) -> list[str]:
    lines = _pending_reasons(row)
    return [line if len(line) <= _MAX_REASON_CHARS else f"{line.split(':')[0]}: [hidden, too long]" for line in lines]


def _scheduled_restart(row: MemberRow) -> str:
    restart = row.member.scheduled_restart
    if restart is None:
        return ""
    return restart.schedule + (f" if version < {restart.postgres_version}" if restart.postgres_version else "")


def _tags(row: MemberRow) -> list[str]:
    tags = sorted(row.member.tags.published.items())
    return [f"{name}: {str(value).lower() if isinstance(value, bool) else value}" for name, value in tags]


def _tags_in_line(row: MemberRow) -> str:
    return "{" + ", ".join(_tags(row)) + "}" if _tags(row) else ""


class Column(NamedTuple):
    """A column of the table of members. Its functions make the cell of a row, for each format."""

    title: str
    """The key in JSON and YAML, and the heading in TSV."""
    value: Callable[[MemberRow], object]
    """The value in JSON and YAML, which is left out if it is ""."""
    heading: str = ""
    """The heading in the drawn table, if it differs from `title`."""
    drawn: Callable[[MemberRow], object] | None = None
    """The cell in the drawn table, if it differs from `value`."""
    tsv: Callable[[MemberRow], object] | None = None
    """The cell in TSV, if it differs from `value`."""
    align_right: bool = False
    shown_if: Callable[[MemberRow], object] | None = None
    """The column is shown only if this is true for some member, or with --extended."""
    is_shown_by_extended: bool = True
    """Whether --extended shows this column even if `shown_if` holds for no member."""


COLUMNS = (
    Column("Site", _site, shown_if=_site, is_shown_by_extended=False),
    Column("Member", lambda row: row.name, drawn=_tree_name),
    Column("Host", lambda row: row.host),
    Column("Role", lambda row: row.role),
    Column("State", lambda row: row.state),
    Column("TL", lambda row: "" if row.member.timeline is None else row.member.timeline, align_right=True),
    Column("Receive LSN", lambda row: _lsn_text(row.receive, row), align_right=True),
    Column(
        "Receive Lag",
        lambda row: _lag_in_megabytes(row.receive),
        heading="Lag",
        drawn=lambda row: _lag_text(row.receive),
        align_right=True,
    ),
    Column("Replay LSN", lambda row: _lsn_text(row.replay, row), align_right=True),
    Column(
        "Replay Lag",
        lambda row: _lag_in_megabytes(row.replay),
        heading="Lag",
        drawn=lambda row: _lag_text(row.replay),
        align_right=True,
    ),
    Column("Pending restart", _pending_restart, shown_if=_pending_restart),
    Column(
        "Pending restart reason",
        lambda row: "\n".join(_pending_reasons(row)),
        drawn=_short_reasons,
        tsv=lambda row: ", ".join(_pending_reasons(row)),
        shown_if=_pending_restart,
    ),
    Column("Scheduled restart", _scheduled_restart, shown_if=_scheduled_restart),
    Column(
        "Tags",
        lambda row: dict(row.member.tags.published) or "",
        drawn=lambda row: _tags(row) if row.depth is None else _tags_in_line(row),
        tsv=_tags_in_line,
        shown_if=_tags,
    ),
)
"""The columns are patronictl's, and scripts read them by title. Add a value here, or to `FIELDS` for JSON and YAML only."""
_SHORT_HEADINGS = {"Pending restart": "Restart", "Pending restart reason": "Reason", "Scheduled restart": "Scheduled"}
_DROPPED_IF_NARROW = (
    ("Receive LSN", "Receive Lag"),  # the other lag is never less
    ("Replay LSN",),
    ("Pending restart reason",),
    ("Tags",),
    ("Scheduled restart",),
    ("Host",),
    ("TL",),
    ("Site",),
)
"""Columns that are left out on a narrow terminal, the least important first."""

FIELDS: Mapping[str, Callable[[MemberRow], object]] = {
    "port": lambda row: row.address[1] if row.address else None,
    "api_url": lambda row: row.member.api_url or None,
    "receive_lag_bytes": lambda row: row.receive.lag,
    "replay_lag_bytes": lambda row: row.replay.lag,
    "silent": lambda row: True if row.state == SILENT else None,
    "pending_restart_parameters": lambda row: (
        {reason.name: {"old_value": reason.old, "new_value": reason.new} for reason in row.member.pending_restart_reason}
        or None
    ),
    "delayed_by_s": lambda row: row.member.delayed_by or None,
    "replicatefrom": lambda row: row.member.tags.replicatefrom,
    "drain": lambda row: row.drain.to_output() if row.drain else None,
    "warnings": lambda row: list(row.member.warnings) or None,
}
"""Further fields of JSON and YAML. A field that is None is left out."""


def _with_host_labels(rows: Sequence[MemberRow]) -> list[MemberRow]:
    """Fills in each row's `host`. All include the port if one port is not 5432, or if two members share a host."""
    known_addresses = [row.address for row in rows if row.address]
    has_other_port = any(port != 5432 for _, port in known_addresses)
    has_shared_host = len({host for host, _ in known_addresses}) < len(known_addresses)

    def label(host: str, port: int) -> str:
        return addresses.join(host, port) if has_other_port or has_shared_host else host

    return [row._replace(host=label(*row.address)) if row.address else row for row in rows]


def _shown_columns(rows: Sequence[MemberRow], extended: bool) -> list[Column]:
    def is_shown(column: Column) -> bool:
        return not column.shown_if or (extended and column.is_shown_by_extended) or any(map(column.shown_if, rows))

    return [column for column in COLUMNS if is_shown(column)]


def table(title: str, rows: Sequence[MemberRow], *, extended: bool = False) -> Table:
    """Returns the drawn table. It shows each lag with its unit, and an optional column only if a member has a value."""
    columns = _shown_columns(rows, extended)
    cells = tuple(tuple(_drawn_cell(column, row) for column in columns) for row in _with_host_labels(rows))
    right_aligned = frozenset(index for index, column in enumerate(columns) if column.align_right)
    headings = tuple(column.heading or column.title for column in columns)
    return Table(headings, cells, right_aligned, title, NarrowLayout() if extended else _narrow_layout(columns, rows))


def _drawn_cell(column: Column, row: MemberRow) -> str:
    """Returns the escaped text of a cell. A list becomes several lines."""
    value = column.drawn(row) if column.drawn else column.value(row)
    return "\n".join(map(escape, value)) if isinstance(value, list) else escape(str(value))


def _tsv_cell(column: Column, row: MemberRow) -> str:
    return str(column.tsv(row) if column.tsv else column.value(row))


def _narrow_layout(columns: Sequence[Column], rows: Sequence[MemberRow]) -> NarrowLayout:
    """Returns how these columns adapt to a narrow terminal."""
    titles = [column.title for column in columns]
    optional_columns = (tuple(titles.index(title) for title in group if title in titles) for group in _DROPPED_IF_NARROW)
    headings = tuple(_SHORT_HEADINGS.get(column.title, column.heading or column.title) for column in columns)
    footnotes = tuple((titles.index("Pending restart reason"), line) for line in _pending_restart_lines(rows))
    footnotes += tuple((titles.index("Scheduled restart"), line) for line in _scheduled_restart_lines(rows))
    return NarrowLayout(headings, tuple(optional_columns), footnotes=footnotes)


def _scheduled_restart_lines(rows: Sequence[MemberRow]) -> list[str]:
    """Returns a line for each time of a scheduled restart, with the members that restart then."""
    members_by_time: dict[str, list[str]] = {}
    for row in filter(_scheduled_restart, rows):
        members_by_time.setdefault(_scheduled_restart(row), []).append(row.name)
    return [f" Restart scheduled on {', '.join(names)} at {when}" for when, names in members_by_time.items()]


def _pending_restart_lines(rows: Sequence[MemberRow]) -> list[str]:
    """Returns a line for each reason for a pending restart, with the members that have it."""
    members_by_reason: dict[str, list[str]] = {}
    for row in filter(_pending_restart, rows):
        for reason in _short_reasons(row):
            members_by_reason.setdefault(reason, []).append(row.name)
    return [f" Restart pending on {', '.join(names)} for {reason}" for reason, names in members_by_reason.items()]


def tsv_table(rows: Sequence[tuple[str, MemberRow]], *, extended: bool = False) -> Table:
    """Returns the table for TSV. Each of `rows` is the name of a cluster and one of its members."""
    members = [row for _, row in rows]
    columns = _shown_columns(members, extended)
    cells = tuple(
        (cluster, *(_tsv_cell(column, row) for column in columns))
        for (cluster, _), row in zip(rows, _with_host_labels(members), strict=True)
    )
    return Table(("Cluster", *(column.title for column in columns)), cells)


def member_documents(
    cluster: str, rows: Sequence[MemberRow], cluster_fields: Mapping[str, object]
) -> list[dict[str, object]]:
    """Returns an object for each member, for JSON and YAML. Each repeats the `cluster_fields`."""
    return [_member_document(cluster, row) | dict(cluster_fields) for row in _with_host_labels(rows)]


def _member_document(cluster: str, row: MemberRow) -> dict[str, object]:
    columns = ((column.title, column.value(row)) for column in COLUMNS)
    fields = ((name, value(row)) for name, value in FIELDS.items())
    return (
        {"Cluster": cluster}
        | {title: value for title, value in columns if value != ""}
        | {name: value for name, value in fields if value is not None}
    )


# --- rows -------------------------------------------------------------------------------------------------------------


def rows(picture: Picture, *, for_people: bool = False) -> tuple[MemberRow, ...]:
    """Returns a row for each member, including unreachable ones, sorted by name.

    Scripts know only patronictl's roles, in which a lost primary is a replica. `for_people` shows it as "Last Leader".
    """
    member_rows = sorted(
        (_row(picture, member_picture) for member_picture in picture.members.values()), key=lambda row: row.name
    )
    former_leader = picture.last_leader if for_people and not picture.is_led else None
    return tuple(row._replace(role="Last Leader") if row.name == former_leader else row for row in member_rows)


def role(cluster: Cluster, name: str) -> str:
    """Returns Leader, Standby Leader, Sync Standby, Quorum Standby, Replica or, with another major version, Subscriber."""
    if name != cluster.leader_name and cluster.upgrade.is_upgrade_subscriber(name):
        return SUBSCRIBER
    return pictures.role(cluster, name).replace("_", " ").title()


def _row(picture: Picture, member_picture: MemberPicture) -> MemberRow:
    cluster = picture.cluster
    member = restarts.without_useless_restart(cluster, member_picture.member)
    is_leader = member.name == cluster.leader_name
    receive_lsn, replay_lsn = _receive_and_replay_lsns(member)
    leader_lsn = cluster.status.optime
    return MemberRow(
        member=member,
        role=role(cluster, member.name),
        state=picture.state(member.name),
        address=membership.server_address(cluster, member),
        receive=WalPosition() if is_leader else wal_position(receive_lsn, leader_lsn, member_picture.lag.receive),
        replay=WalPosition() if is_leader else wal_position(replay_lsn, leader_lsn, member_picture.lag.replay),
        leader=is_leader,
        drain=cluster.drains.get(member.name),
    )


def _receive_and_replay_lsns(member: Member) -> tuple[Lsn | None, Lsn | None]:
    """Returns the received and replayed positions. Old members publish only one: the received one if they stream."""
    if member.receive_lsn is None and member.replay_lsn is None and member.xlog_location:
        streams = member.replication_state == "streaming"
        return (member.xlog_location, None) if streams else (None, member.xlog_location)
    return member.receive_lsn, member.replay_lsn


def wal_position(lsn: Lsn | None, leader_lsn: Lsn, lag: int | None = None) -> WalPosition:
    """Returns a position with its `lag`. `leader_lsn` is the leader's last position in the DCS, or 0 if there is none.

    Scripts rely on patronictl's figure, the distance to `leader_lsn`. So that estimate is shown where the lag is unknown.
    """
    if not lsn:
        return WalPosition()
    if lag is None and leader_lsn:
        lag = lsns.lag(leader_lsn, lsn)
    return WalPosition(lsn, lag)


def receive_lag(cluster: Cluster, standby: MemberPicture) -> int:
    """Returns the bytes that a standby has yet to receive, as its row shows them, or 0 if it shows none."""
    furthest = max(filter(None, _receive_and_replay_lsns(standby.member)), default=None)
    lag = wal_position(furthest, cluster.status.optime, standby.lag.receive).lag
    return lag if lag and standby.name != cluster.leader_name else 0


def as_tree(rows: Sequence[MemberRow]) -> tuple[MemberRow, ...]:
    """Returns the rows in the order of a tree, with their depth. Each is followed by the members that replicate from it."""
    names = {row.name for row in rows}
    leader = next((row.name for row in rows if row.leader), None)
    rows_by_upstream: dict[str | None, list[MemberRow]] = {}  # the roots are under None
    for row in rows:
        tagged_upstream = row.member.tags.replicatefrom
        upstream = tagged_upstream if tagged_upstream in names and tagged_upstream != row.name else leader
        rows_by_upstream.setdefault(None if row.leader else upstream, []).append(row)
    tree: list[MemberRow] = []
    stack = [(row, 0) for row in reversed(rows_by_upstream.get(None, ()))]
    while stack:  # depth first. The rows are pushed in reverse, so that they come off in their order
        row, depth = stack.pop()
        tree.append(row._replace(depth=depth))
        stack += [(standby, depth + 1) for standby in reversed(rows_by_upstream.get(row.name, ()))]
    unplaced = names - {row.name for row in tree}  # members that name each other as their upstream
    return (*tree, *(row._replace(depth=1 if leader else 0) for row in rows if row.name in unplaced))


def title(cluster: Cluster) -> str:
    # The key `/initialize` is missing at first, is empty during the bootstrap, and then has the system identifier.
    if cluster.initialize is None:
        identifier = "uninitialized"
    else:
        identifier = cluster.initialize or "initializing"
    return f" Cluster: {cluster.scope} ({identifier}) "


def render(
    clusters: Sequence[Picture],
    timestamp: str = "",
    *,
    extended: bool = False,
    tree: bool = False,
    for_people: bool = False,
    now: float | None = None,
) -> CommandOutput:
    """Returns the clusters as one output, in order. `timestamp` is the first line. `extended` adds empty columns.

    With `now`, the absence of a drained member is no problem until the time of its drain has run out.
    """
    pretty: list[Table | str] = [timestamp] if timestamp else []
    json_members: list[dict[str, object]] = []
    tsv_rows: list[tuple[str, MemberRow]] = []
    for picture in clusters:
        cluster = picture.cluster
        member_rows = rows(picture, for_people=for_people)
        member_rows = as_tree(member_rows) if tree else member_rows
        drawn_rows = tuple(
            row._replace(state=_UNREACHABLE) if for_people and row.state == SILENT else row for row in member_rows
        )
        pretty.append(table(title(cluster), drawn_rows, extended=extended))
        pretty.extend(f" {name}: {delay}" for name, delay in availability.delays(picture).items())
        pretty.extend(footer(picture))
        json_members.extend(member_documents(cluster.scope, member_rows, _cluster_fields(picture, now)))
        tsv_rows.extend((cluster.scope, row) for row in member_rows)
    return CommandOutput(tuple(pretty), tsv_table(tsv_rows, extended=extended), json_members)


def _cluster_fields(picture: Picture, now: float | None) -> dict[str, object]:
    """Returns the fields about the whole cluster, for JSON and YAML."""
    cluster = picture.cluster
    fields: dict[str, object] = {"system_identifier": cluster.known_identifier, "paused": cluster.settings.pause}
    if cluster.history.known:
        fields["cluster_timeline"] = cluster.history.timeline
    excused = () if now is None else availability.may_be_absent(picture, now)
    return fields | documents.scheduled_switchover(cluster) | {"problems": list(availability.problems(picture, excused))}


def footer(picture: Picture) -> tuple[str, ...]:
    """Returns the lines below the table: members' problems, maintenance mode, the rollback, and a pending switchover."""
    cluster = picture.cluster
    lines = [f" {member.name}: {problem}" for member in cluster.members for problem in member.problems]
    lines += [f" {name}: {drain}" for name, drain in cluster.drains.items()]
    lines += [f" {alarm.problem}: the table may be out of date" for alarm in cluster.alarms]
    if settings_problem := restarts.held_by_remote_primary(cluster):
        lines.append(f" Settings: {settings_problem}")
    if cluster.settings.pause:
        lines.append(" Maintenance mode: on")
    upgrade_note = upgrade_status.note(cluster) or rollback_state(picture)
    if upgrade_note is not None:
        lines.append(f" {upgrade_note}")
    request = cluster.failover_request
    if request is None:
        return tuple(lines)
    return (*lines, *_failover_request_lines(request))


def _failover_request_lines(request: FailoverRequest) -> tuple[str, ...]:
    """Says when a requested switchover or failover happens, and between which members."""
    if request.scheduled_at is not None or request.schedule_error:
        at = request.scheduled_at.isoformat() if request.scheduled_at else request.schedule_error
        headline = f" Switchover scheduled at: {at}"
    else:
        headline = f" {'Switchover' if request.switchover else 'Failover'} under way"
    names = (("from", request.leader), ("to", request.destination))
    return (headline, *(f"{label:>24}: {name}" for label, name in names if name))


def rollback_state(picture: Picture) -> str | None:
    """Describes whether a live upgrade can be rolled back. Returns None if there is nothing to report.

    The *keeper* is the member that stays on the former major version, and follows the new primary for a rollback.
    """
    upgrade = picture.cluster.upgrade
    fault_suffix = f": {upgrade.fault}" if upgrade.fault else ""
    keeper_clause = f"{upgrade.keeper} keeps PostgreSQL {upgrade.former}"
    if not upgrade.keeper:
        was_ended_by_fault = upgrade.rollback_step == Step.GIVEN_UP and upgrade.fault
        return f"There is no rollback to PostgreSQL {upgrade.former} any more{fault_suffix}" if was_ended_by_fault else None
    if upgrade.rollback_step != Step.FOLLOWING:
        return f"{keeper_clause}, and does not follow{fault_suffix}"
    shortfall = upgrade_status.broken_rollback(picture.cluster) or upgrade_status.unverified_rollback(picture.cluster)
    return shortfall or (
        f"{keeper_clause}, and {upgrade_status.keeper_state(picture)}: "
        "`pgctl upgrade --back` rolls back to it, `pgctl upgrade --finish` makes it a standby"
    )
