"""Reads all that the checks need: the leader's databases, and what every member's host has. Changes nothing."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.session import NEEDS_PASSWORD, Login, Session, SqlError
from pgctl.cli.target import server_addresses
from pgctl.model.members.member import slot_name
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, UsageError
from pgctl.upgrade import operations
from pgctl.upgrade.cli import catalogs
from pgctl.upgrade.cli.reading import Database, Reading, Row, StuckArchive
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.operations import CheckHost

_QUERY_TIMEOUT = 60.0
_MINOR_REPORT_WITHIN = 20.0
_DEFAULT_DATABASES = ("postgres", "template1")
"""The databases to try for the first session. An administrator may have dropped `postgres`."""


def read_for_checks(context: CommandContext, cluster: Cluster, to: int, login: Login) -> Reading:
    """Reads the databases and the hosts. Raises PgctlError if there is no leader, or no session on its server."""
    connect = leader_connector(cluster, login)
    leader = str(cluster.leader_name)
    with _connect_to_default_database(connect, leader) as session:
        version, wal_level, size, open_databases, closed_databases = session.run(catalogs.SERVER, _QUERY_TIMEOUT).rows[0]
        limit_rows = session.run(catalogs.LIMITS, _QUERY_TIMEOUT).rows
        stuck_archive = _read_stuck_archive(session)
    running_version = int(str(version))
    major = running_version // 10000
    if to <= major:
        raise UsageError(f"{cluster.scope} runs PostgreSQL {major}", hint=f"Give a later version, such as --to {major + 1}.")
    databases = tuple(_read_database(connect, name, major, to) for name in _as_strings(open_databases))
    limits = {str(name): (int(str(value)), int(str(in_use))) for name, value, in_use in limit_rows}
    return Reading(
        scope=cluster.scope,
        to=to,
        leader=leader,
        running=running_version,
        wal_level=str(wal_level),
        size=int(str(size)),
        databases=databases,
        closed_databases=_as_strings(closed_databases),
        external_slots=_external_physical_slots(cluster, databases),
        hosts=read_hosts(context, cluster, to),
        kept_slots=_kept_slots(cluster, databases),
        limits=limits,
        in_pods=bool(cluster.pod_namespace),
        parameters=json_values.fields(cluster.settings.postgresql.get("parameters")),
        partner=cluster.settings.pair.partner if cluster.settings.pair else "",
        stuck_archive=stuck_archive,
    )


def read_archive(cluster: Cluster, login: Login) -> StuckArchive | str | None:
    """Returns `Reading.stuck_archive` alone. If there is no session on the leader, the text says why."""
    try:
        with _connect_to_default_database(leader_connector(cluster, login), str(cluster.leader_name)) as session:
            return _read_stuck_archive(session)
    except PgctlError as error:
        return error.detail or error.message


def _read_stuck_archive(session: Session) -> StuckArchive | str | None:
    try:
        rows = session.run(catalogs.STUCK_ARCHIVE, _QUERY_TIMEOUT).rows
    except SqlError as error:
        return error.message
    return next((StuckArchive(str(file), int(str(seconds)), bool(has_failed)) for file, seconds, has_failed in rows), None)


def leader_connector(cluster: Cluster, login: Login) -> Callable[[str], Session]:
    """Returns a function that connects to a database on the leader. Raises PgctlError when there is no leader."""
    ((_, host, port),) = server_addresses(cluster, None, "leader")
    return lambda database: Session.open_internal(host, port, login, database)


def _external_physical_slots(cluster: Cluster, databases: Sequence[Database]) -> tuple[str, ...]:
    """Returns the leader's physical slots that belong to no current or former member."""
    logical_slots = {row.name for database in databases for row in database.rows("logical-slot")}
    member_slots = {*cluster.status.retain_slots, *(slot_name(member.name) for member in cluster.members)}
    return tuple(sorted(cluster.status.slots.keys() - logical_slots - member_slots))


def _kept_slots(cluster: Cluster, databases: Sequence[Database]) -> frozenset[str]:
    """Returns the slots that the agents do not drop: those in the settings `slots` or `ignore_slots`, and failover slots."""
    slot_names = set(cluster.settings.slots)
    for database in databases:
        for name, detail in database.rows("logical-slot"):
            plugin, *flags = detail.split(", ")  # as in "pgoutput, in use, failover"
            properties = {"name": name, "type": "logical", "database": database.name, "plugin": plugin}
            if _is_ignored(cluster, properties) or "failover" in flags:
                slot_names.add(name)
    return frozenset(slot_names)


def _is_ignored(cluster: Cluster, slot_properties: Mapping[str, str]) -> bool:
    """Returns whether the slot has all the properties that some entry of `ignore_slots` names. An empty entry is skipped."""
    return any(entry.items() <= slot_properties.items() for entry in cluster.settings.ignore_slots if entry)


def _as_strings(value: object) -> tuple[str, ...]:
    """Returns the items of an SQL array; none for NULL."""
    return tuple(map(str, value)) if isinstance(value, list) else ()


def _connect_to_default_database(connect: Callable[[str], Session], leader: str) -> Session:
    """Connects to the first database that accepts a session. Raises PgctlError."""
    problem = ""
    for name in _DEFAULT_DATABASES:
        try:
            return connect(name)
        except SqlError as error:
            problem = error.message
    hint = NEEDS_PASSWORD if "no password" in problem else ""
    raise PgctlError(f"could not look into the databases of {leader}", detail=problem, hint=hint)


def _read_database(connect: Callable[[str], Session], name: str, major: int, to: int) -> Database:
    """Runs the checks' queries in one database. After an error the result has the rows so far, and the error."""
    rows_by_query: dict[str, tuple[Row, ...]] = {}
    try:
        with connect(name) as session:
            session.run("SET search_path = pg_catalog", _QUERY_TIMEOUT)
            for query, sql in catalogs.queries(major, to).items():
                if major >= catalogs.SINCE.get(query, 0):
                    rows = session.run(sql, _QUERY_TIMEOUT).rows
                    rows_by_query[query] = tuple(Row(str(object_name), str(detail or "")) for object_name, detail in rows)
    except SqlError as error:
        return Database(name, rows_by_query, error.message)
    return Database(name, rows_by_query)


def read_hosts(context: CommandContext, cluster: Cluster, to: int | None = None) -> Mapping[str, HostReport | str]:
    """Returns each member's report on version `to`, by default the running one, or the reason why it gave none."""
    members = sorted(membership.with_silent(cluster), key=lambda member: member.name)
    # Only the report on another major version runs pg_upgrade --check, which may take minutes.
    operation = operations.CHECK_HOST if to else replace(operations.CHECK_HOST, usually_within=_MINOR_REPORT_WITHIN)
    results = member_operations.send(context, members, operation, CheckHost(to))
    return {result.member: _report_or_reason(result) for result in results}


def _report_or_reason(result: member_operations.MemberResult) -> HostReport | str:
    """Returns the report in an agent's answer, or else a text that says why there is none."""
    if result.is_not_implemented:
        return "it runs Patroni, or an older pgctl"
    return result.read(operations.CHECK_HOST) or result.text or str(result.outcome)
