"""The table of members in every format. `list` and `topology` show it, and other commands before a confirmation."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.model.features.upgrade import Step
from pgctl.model.members.member import Member
from pgctl.model.overview import pictures, restarts, upgrade_status
from pgctl.model.overview.pictures import MemberPicture, Picture
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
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
_LONGEST_REASON = 50
_UNREACHABLE = "unreachable"
"""What people read for the state `silent`."""
_DEEPEST = 20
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
    if row.depth is None or row.depth <= _DEEPEST:
        return row.name if row.depth is None else "  " * row.depth + f"+ {row.name}"
    return "  " * _DEEPEST + f"+ {row.name} (level {row.depth})"


def _lsn(position: WalPosition, row: MemberRow) -> str:
    if row.leader or (row.state in (SILENT, _UNREACHABLE) and not position.lsn) or row.role == SUBSCRIBER:
        return ""
    return lsns.show(position.lsn) if position.lsn else "unknown"


def _lag(position: WalPosition) -> str:
    return "" if position.lag is None else show_bytes(position.lag) if position.lag else "0"


def _megabytes(position: WalPosition) -> object:
    return "" if position.lag is None else round(position.lag / 1048576)


def _site(row: MemberRow) -> str:
    return row.member.site or ""


def _pending_restart(row: MemberRow) -> str:
    return "*" if row.member.pending_restart else ""


def _pending_reasons(row: MemberRow) -> list[str]:
    return [f"{reason.name}: {reason.old}->{reason.new}" for reason in row.member.pending_restart_reason]


def _short_reasons(row: MemberRow) -> list[str]:
    lines = _pending_reasons(row)
    return [line if len(line) <= _LONGEST_REASON else f"{line.split(':')[0]}: [hidden, too long]" for line in lines]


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
    """A column. JSON and YAML have `value` under `title`, unless it is "". The drawn table has `text` under `heading`."""

    title: str
    value: Callable[[MemberRow], object]
    heading: str = ""
    text: Callable[[MemberRow], object] | None = None
    tsv: Callable[[MemberRow], object] | None = None
    right: bool = False
    optional: Callable[[MemberRow], object] | None = None
    """The column is shown only if this is true for some member, or with --extended."""
    extended: bool = True
    """--extended shows this optional column even if it is empty."""


COLUMNS = (
    Column("Site", _site, optional=_site, extended=False),
    Column("Member", lambda row: row.name, text=_tree_name),
    Column("Host", lambda row: row.host),
    Column("Role", lambda row: row.role),
    Column("State", lambda row: row.state),
    Column("TL", lambda row: "" if row.member.timeline is None else row.member.timeline, right=True),
    Column("Receive LSN", lambda row: _lsn(row.receive, row), right=True),
    Column("Receive Lag", lambda row: _megabytes(row.receive), "Lag", lambda row: _lag(row.receive), right=True),
    Column("Replay LSN", lambda row: _lsn(row.replay, row), right=True),
    Column("Replay Lag", lambda row: _megabytes(row.replay), "Lag", lambda row: _lag(row.replay), right=True),
    Column("Pending restart", _pending_restart, optional=_pending_restart),
    Column(
        "Pending restart reason",
        lambda row: "\n".join(_pending_reasons(row)),
        text=_short_reasons,
        tsv=lambda row: ", ".join(_pending_reasons(row)),
        optional=_pending_restart,
    ),
    Column("Scheduled restart", _scheduled_restart, optional=_scheduled_restart),
    Column(
        "Tags",
        lambda row: dict(row.member.tags.published) or "",
        text=lambda row: _tags(row) if row.depth is None else _tags_in_line(row),
        tsv=_tags_in_line,
        optional=_tags,
    ),
)
"""The columns are patronictl's, and scripts read them by title. Add a value here, or to `FIELDS` for JSON and YAML only."""
_SHORT = {"Pending restart": "Restart", "Pending restart reason": "Reason", "Scheduled restart": "Scheduled"}
_SPARE = (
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
    "port": lambda row: row.address and row.address[1],
    "api_url": lambda row: row.member.api_url or None,
    "receive_lag_bytes": lambda row: row.receive.lag,
    "replay_lag_bytes": lambda row: row.replay.lag,
    "silent": lambda row: row.state == SILENT or None,
    "pending_restart_parameters": lambda row: (
        {reason.name: {"old_value": reason.old, "new_value": reason.new} for reason in row.member.pending_restart_reason}
        or None
    ),
    "delayed_by_s": lambda row: row.member.delayed_by or None,
    "replicatefrom": lambda row: row.member.tags.replicatefrom,
    "drain": lambda row: row.drain and row.drain.to_output(),
    "warnings": lambda row: list(row.member.warnings) or None,
}
"""Further fields of JSON and YAML. A field that is None is left out."""


def _with_hosts(rows: Sequence[MemberRow]) -> list[MemberRow]:
    """Hosts are shown with their ports when one is not 5432, or when two members share a host."""
    known = [row.address for row in rows if row.address]
    ports = any(port != 5432 for _, port in known) or len({host for host, _ in known}) < len(known)
    return [
        row._replace(host=addresses.join(*row.address) if ports else row.address[0]) if row.address else row for row in rows
    ]


def _shown_columns(rows: Sequence[MemberRow], extended: bool) -> list[Column]:
    def is_shown(column: Column) -> bool:
        return not column.optional or (extended and column.extended) or any(map(column.optional, rows))

    return [column for column in COLUMNS if is_shown(column)]


def table(title: str, rows: Sequence[MemberRow], *, extended: bool = False) -> Table:
    """The drawn table: lag with its unit, and optional columns only if a member has a value."""
    columns = _shown_columns(rows, extended)
    cells = tuple(tuple(_cell((column.text or column.value)(row)) for column in columns) for row in _with_hosts(rows))
    right = frozenset(index for index, column in enumerate(columns) if column.right)
    headings = tuple(column.heading or column.title for column in columns)
    return Table(headings, cells, right, title, Narrow() if extended else _narrow(columns, rows))


def _cell(value: object) -> str:
    return "\n".join(map(escape, value)) if isinstance(value, list) else escape(str(value))


def _narrow(columns: Sequence[Column], rows: Sequence[MemberRow]) -> Narrow:
    """Returns how these columns adapt to a narrow terminal."""
    titles = [column.title for column in columns]
    spare = (tuple(titles.index(title) for title in group if title in titles) for group in _SPARE)
    headings = tuple(_SHORT.get(column.title, column.heading or column.title) for column in columns)
    instead = tuple((titles.index("Pending restart reason"), line) for line in _pending_restart_lines(rows))
    instead += tuple((titles.index("Scheduled restart"), line) for line in _scheduled_restart_lines(rows))
    return Narrow(headings, tuple(spare), instead=instead)


def _scheduled_restart_lines(rows: Sequence[MemberRow]) -> list[str]:
    """A line for each time, with the members that restart then."""
    waiting: dict[str, list[str]] = {}
    for row in filter(_scheduled_restart, rows):
        waiting.setdefault(_scheduled_restart(row), []).append(row.name)
    return [f" Restart scheduled on {', '.join(names)} at {when}" for when, names in waiting.items()]


def _pending_restart_lines(rows: Sequence[MemberRow]) -> list[str]:
    """A line for each reason, with the members that wait for it."""
    waiting: dict[str, list[str]] = {}
    for row in rows:
        for reason in _short_reasons(row) if _pending_restart(row) else ():
            waiting.setdefault(reason, []).append(row.name)
    return [f" Restart pending on {', '.join(names)} for {reason}" for reason, names in waiting.items()]


def tsv_table(rows: Sequence[tuple[str, MemberRow]], *, extended: bool = False) -> Table:
    """The table for TSV, with a line for each (cluster, member)."""
    members = [row for _, row in rows]
    columns = _shown_columns(members, extended)
    cells = tuple(
        (cluster, *(str((column.tsv or column.value)(row)) for column in columns))
        for (cluster, _), row in zip(rows, _with_hosts(members), strict=True)
    )
    return Table(("Cluster", *(column.title for column in columns)), cells)


def values(cluster: str, rows: Sequence[MemberRow], facts: Mapping[str, object]) -> list[dict[str, object]]:
    """The value for JSON and YAML: an object for each member, with `facts` about the whole cluster in each."""
    return [_value(cluster, row) | dict(facts) for row in _with_hosts(rows)]


def _value(cluster: str, row: MemberRow) -> dict[str, object]:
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

    Scripts know only patronictl's roles, in which a lost primary is a replica. People are told what it was.
    """
    found = sorted((_row(picture, shown) for shown in picture.members.values()), key=lambda row: row.name)
    former = picture.last_leader if for_people and not picture.is_led else None
    return tuple(row._replace(role="Last Leader") if row.name == former else row for row in found)


def role(cluster: Cluster, name: str) -> str:
    """Leader, Standby Leader, Sync Standby, Quorum Standby, Replica, or, with another major version, Subscriber."""
    if name != cluster.leader_name and cluster.upgrade.is_upgrade_subscriber(name):
        return SUBSCRIBER
    return pictures.role(cluster, name).replace("_", " ").title()


def _row(picture: Picture, shown: MemberPicture) -> MemberRow:
    cluster = picture.cluster
    member = restarts.without_useless_restart(cluster, shown.member)
    leads = member.name == cluster.leader_name
    receive, replay = _lsns(member)
    return MemberRow(
        member,
        role(cluster, member.name),
        picture.state(member.name),
        addresses.host_port(member.conn_url or ""),
        WalPosition() if leads else wal_position(receive, cluster.status.optime, shown.lag.receive),
        WalPosition() if leads else wal_position(replay, cluster.status.optime, shown.lag.replay),
        leads,
        drain=cluster.drains.get(member.name),
    )


def _lsns(member: Member) -> tuple[Lsn | None, Lsn | None]:
    """Returns the received and replayed positions. Old members publish only one: the received one if they stream."""
    if member.receive_lsn is None and member.replay_lsn is None and member.xlog_location:
        streams = member.replication_state == "streaming"
        return (member.xlog_location, None) if streams else (None, member.xlog_location)
    return member.receive_lsn, member.replay_lsn


def wal_position(lsn: Lsn | None, end: Lsn, lag: int | None = None) -> WalPosition:
    """Returns a position with its `lag`. `end` is the leader's last position in the DCS, or 0 if there is none.

    Scripts rely on patronictl's figure, the distance to `end`. So that upper bound is shown where the lag is unknown.
    """
    if not lsn:
        return WalPosition()
    return WalPosition(lsn, lsns.lag(end, lsn) if lag is None and end else lag)


def receive_lag(cluster: Cluster, shown: MemberPicture) -> int:
    """Returns the bytes that a standby has yet to receive, as its row shows them, or 0 if it shows none."""
    furthest = max(filter(None, _lsns(shown.member)), default=None)
    lag = wal_position(furthest, cluster.status.optime, shown.lag.receive).lag
    return lag if lag and shown.name != cluster.leader_name else 0


def as_tree(found: Sequence[MemberRow]) -> tuple[MemberRow, ...]:
    """The rows as a tree: leaders first, each followed by the members that replicate from it."""
    names = {row.name for row in found}
    leader = next((row.name for row in found if row.leader), None)
    standbys: dict[str | None, list[MemberRow]] = {}
    for row in found:
        named = row.member.tags.replicatefrom
        upstream = named if named in names and named != row.name else leader
        standbys.setdefault(None if row.leader else upstream, []).append(row)
    placed: list[MemberRow] = []
    waiting = [(row, 0) for row in reversed(standbys.get(None, ()))]
    while waiting:
        row, depth = waiting.pop()
        placed.append(row._replace(depth=depth))
        waiting += [(standby, depth + 1) for standby in reversed(standbys.get(row.name, ()))]
    left = {row.name for row in found} - {row.name for row in placed}  # members that name each other as their upstream
    return (*placed, *(row._replace(depth=1 if leader else 0) for row in found if row.name in left))


def title(cluster: Cluster) -> str:
    identifier = "uninitialized" if cluster.initialize is None else cluster.initialize or "initializing"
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

    The absence of a member that is drained for longer than `now` is no problem.
    """
    pretty: list[Table | str] = [timestamp] if timestamp else []
    value: list[dict[str, object]] = []
    all_rows: list[tuple[str, MemberRow]] = []
    for picture in clusters:
        cluster = picture.cluster
        found = rows(picture, for_people=for_people)
        found = as_tree(found) if tree else found
        shown = tuple(row._replace(state=_UNREACHABLE) if for_people and row.state == SILENT else row for row in found)
        pretty.append(table(title(cluster), shown, extended=extended))
        pretty.extend(f" {name}: {delay}" for name, delay in availability.delays(picture).items())
        pretty.extend(footer(cluster))
        value.extend(values(cluster.scope, found, facts(picture, now)))
        all_rows.extend((cluster.scope, row) for row in found)
    return CommandOutput(tuple(pretty), tsv_table(all_rows, extended=extended), value)


def facts(picture: Picture, now: float | None) -> dict[str, object]:
    """Fields about the whole cluster, for JSON and YAML."""
    cluster = picture.cluster
    found: dict[str, object] = {"system_identifier": cluster.known_identifier, "paused": cluster.settings.pause}
    if cluster.history.known:
        found["cluster_timeline"] = cluster.history.timeline
    excused = () if now is None else availability.may_be_absent(picture, now)
    return found | documents.scheduled_switchover(cluster) | {"problems": list(availability.problems(picture, excused))}


def footer(cluster: Cluster) -> tuple[str, ...]:
    """Returns the lines below the table: members' problems, maintenance mode, the rollback, and a pending switchover."""
    lines = [f" {member.name}: {problem}" for member in cluster.members for problem in member.problems]
    lines += [f" {name}: {drain}" for name, drain in cluster.drains.items()]
    lines += [f" {alarm.problem}: the table may be out of date" for alarm in cluster.alarms]
    lines += [f" Settings: {held}"] if (held := restarts.held_by_remote_primary(cluster)) else []
    lines += [" Maintenance mode: on"] if cluster.settings.pause else []
    lines += [f" {line}"] if (line := upgrade_status.note(cluster) or rollback_state(cluster)) is not None else []
    request = cluster.failover_request
    if request is None:
        return tuple(lines)
    if request.scheduled_at is not None or request.schedule_error:
        at = request.scheduled_at.isoformat() if request.scheduled_at else request.schedule_error
        lines.append(f" Switchover scheduled at: {at}")
    else:
        lines.append(f" {'Switchover' if request.switchover else 'Failover'} under way")
    names = (("from", request.leader), ("to", request.destination))
    return (*lines, *(f"{label:>24}: {name}" for label, name in names if name))


def rollback_state(cluster: Cluster) -> str | None:
    """Describes whether a live upgrade can be rolled back. Returns None if there is nothing to report."""
    plan = cluster.upgrade
    why = f": {plan.fault}" if plan.fault else ""
    keeps = f"{plan.keeper} keeps PostgreSQL {plan.former}"
    if not plan.keeper:
        ended = plan.rollback_step == Step.GIVEN_UP and plan.fault
        return f"There is no rollback to PostgreSQL {plan.former} any more{why}" if ended else None
    if plan.rollback_step != Step.FOLLOWING:
        return f"{keeps}, and does not follow{why}"
    return (
        f"{keeps}, and {upgrade_status.keeper_state(cluster)}: "
        "`pgctl upgrade --back` rolls back to it, `pgctl upgrade --finish` makes it a standby"
    )
