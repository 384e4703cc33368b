"""Rebuilds indexes, updates extensions and gathers planner statistics once a new major version serves.

Source: PostgreSQL 18, pg_upgrade (Post-upgrade processing) and vacuumdb --analyze-in-stages.
"""

import math
from collections.abc import Callable, Iterator, Sequence

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.session import Login, Session, SqlError
from pgctl.model.features.upgrade import IN_PLACE
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values.pg_syntax import quoted
from pgctl.primitives.errors import ChangeFailed, OutcomeUnknown, TimeIsUp
from pgctl.primitives.units import show_list
from pgctl.upgrade import changed_functions
from pgctl.upgrade.cli import read

STATISTICS = "the planner's statistics"
ANALYZE_COMMAND = "`vacuumdb --all --analyze-in-stages`"
REINDEX_ADVICE = "`pgctl upgrade --finish` rebuilds the indexes that still need that"

_QUERY_TIMEOUT = 60.0
_DATABASES = "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn AND datname <> 'template0' ORDER BY 1"
_VERSION = "SELECT current_setting('server_version_num')::int / 10000"
_OLD_EXTENSIONS = """SELECT name FROM pg_catalog.pg_available_extensions
WHERE installed_version IS NOT NULL AND installed_version <> default_version ORDER BY 1"""
_ANALYZE_STAGES = (
    ("rough", "SET default_statistics_target = 1; SET vacuum_cost_delay = 0"),
    ("better", "SET default_statistics_target = 10; SET vacuum_cost_delay = 0"),
    ("full", "RESET default_statistics_target; RESET vacuum_cost_delay"),
)
"""Rough statistics for all tables come first, because queries can take very long without any."""
_KEEPS_STATISTICS_SINCE = 18
"""From this version on pg_upgrade carries the statistics over, so the last stage is enough."""


def run(
    context: CommandContext,
    cluster: Cluster,
    login: Login,
    warn: Callable[[str], None],
    *,
    extensions: bool = True,
    statistics: bool = True,
) -> Iterator[str]:
    """Does these steps in every database, and yields a line for each. Raises TimeIsUp.

    After an SQL error it calls `warn` with what the operator has left to do. With `extensions=False` the extensions keep
    their versions, because a former major version that follows for a rollback does not have the new ones.
    """
    connect = read.leader_connector(cluster, login)
    try:
        with connect("postgres") as session:
            databases = _list_databases(context, session)
            ((major,),) = session.run(_VERSION, context.budget(_QUERY_TIMEOUT)).rows
        if cluster.upgrade.method == IN_PLACE:  # a live upgrade has done that before its handover
            for database in databases:
                yield from _rebuild_indexes(context, connect, database, int(str(major)))
        if extensions:
            for database in databases:
                yield from _update_extensions(context, connect, database)
        if statistics:
            yield from _analyze_in_stages(context, connect, databases, int(str(major)))
    except SqlError as error:
        if context.seconds_until_timeout() <= 0:
            raise TimeIsUp("--timeout has expired", detail=error.message) from None
        todo = f"Run {ANALYZE_COMMAND}" if statistics else "Run ALTER EXTENSION ... UPDATE"
        if cluster.upgrade.method == IN_PLACE:
            todo += f". {REINDEX_ADVICE}"
        warn(f"{'extensions and statistics' if statistics else 'extensions'} are left to you: {error}. {todo}.")


def databases_with_invalid_indexes(context: CommandContext, cluster: Cluster, login: Login) -> list[str]:
    """Returns the databases in which an upgrade in place has left indexes that are yet to be rebuilt. Raises SqlError."""
    connect = read.leader_connector(cluster, login)
    query = changed_functions.invalidated_query(cluster.upgrade.to)

    def has_invalid_indexes(database: str) -> bool:
        with connect(database) as session:
            return bool(session.run(query, context.budget(_QUERY_TIMEOUT)).rows)

    with connect("postgres") as session:
        databases = _list_databases(context, session)
    return [database for database in databases if has_invalid_indexes(database)]


def rebuild_remaining_indexes(context: CommandContext, cluster: Cluster, login: Login, databases: Sequence[str]) -> None:
    """Rebuilds the indexes that an interrupted command has left. Raises ChangeFailed if one stays invalid, and SqlError."""
    for database in databases:
        for line in _rebuild_indexes(context, read.leader_connector(cluster, login), database, cluster.upgrade.to):
            context.print_message(line)
    if remaining := databases_with_invalid_indexes(context, cluster, login):
        raise ChangeFailed(f"indexes stay invalid in {show_list(remaining)}", hint="Remove the cause, and try again.")
    context.print_message(f"The indexes are rebuilt. If the first run has not gathered {STATISTICS}, run {ANALYZE_COMMAND}.")


def _list_databases(context: CommandContext, session: Session) -> list[str]:
    return [str(name) for (name,) in session.run(_DATABASES, context.budget(_QUERY_TIMEOUT)).rows]


def _analyze_in_stages(
    context: CommandContext, connect: Callable[[str], Session], databases: list[str], major: int
) -> Iterator[str]:
    stages = _ANALYZE_STAGES[-1:] if major >= _KEEPS_STATISTICS_SINCE else _ANALYZE_STAGES
    with context.outbox.carrying_out(STATISTICS):
        for quality, settings in stages:
            for database in databases:
                with connect(database) as session:
                    session.run(settings, context.budget(_QUERY_TIMEOUT))
                    try:
                        _run_change(context, session, "ANALYZE")
                    except OutcomeUnknown as error:  # whether it still ends or not, it has to be run again
                        context.outbox.observe(Outcome.UNFINISHED)
                        raise SqlError(error.detail) from None
            yield f"ANALYZE has gathered {quality} statistics for the planner."


def _rebuild_indexes(context: CommandContext, connect: Callable[[str], Session], database: str, major: int) -> Iterator[str]:
    with connect(database) as session:
        query = changed_functions.invalidated_query(major)
        for index, is_concurrent in session.run(query, context.budget(_QUERY_TIMEOUT)).rows:
            subject = f"index {index} in the database {database}"
            yield f"The {subject} is being rebuilt. No query uses it meanwhile."
            try:
                with context.outbox.requesting(Change(f"the rebuild of the {subject}", advice=f"{REINDEX_ADVICE}.")):
                    _run_change(context, session, f"REINDEX INDEX {'CONCURRENTLY ' if is_concurrent else ''}{index}")
            except SqlError as error:
                yield f"The {subject} could not be rebuilt, and stays invalid: {error}"


def _update_extensions(context: CommandContext, connect: Callable[[str], Session], database: str) -> Iterator[str]:
    with connect(database) as session:
        for (extension,) in session.run(_OLD_EXTENSIONS, context.budget(_QUERY_TIMEOUT)).rows:
            subject = f"extension {extension} in the database {database}"
            update = Change(f"the update of the {subject}", advice="psql's \\dx shows the version.")
            try:
                with context.outbox.requesting(update):
                    _run_change(context, session, f"ALTER EXTENSION {quoted(str(extension))} UPDATE")
                yield f"The {subject} was updated."
            except SqlError as error:
                yield f"The {subject} could not be updated: {error}"


def _run_change(context: CommandContext, session: Session, sql: str) -> None:
    """Runs a statement for as long as --timeout allows. Raises SqlError, OutcomeUnknown and TimeIsUp."""
    seconds = context.seconds_until_timeout()
    session.run_change(context.outbox, sql, 0.0 if seconds == math.inf else seconds)
