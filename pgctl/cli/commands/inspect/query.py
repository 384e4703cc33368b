"""`pgctl query`: run SQL on a member."""

import json
import math
import sys
from collections.abc import Callable, Sequence
from datetime import date, datetime, time
from decimal import Decimal

import click
from click.core import ParameterSource

from pgctl.cli import options, session, target, watch
from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats, messages, prompt
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.session import NEEDS_PASSWORD, Login, QueryResult, Session, SqlError, SqlTimeout
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, UsageError

_ROLE_CHECK_TIMEOUT = 5.0
_MAX_SQL_BYTES = 32 * 1024**2
"""The size of --file is limited, because the file is sent as one query, and is in memory several times on the way."""
_STANDBY_ROLES = ("replica", "standby", "standby-leader")


@options.command("query", formatted=False)
@options.cluster_and_member
@click.option("-c", "--command", metavar="SQL", help="The SQL to run.")
@click.option("-f", "--file", metavar="FILE", help="A file with the SQL to run, of at most 32 MB.  [-: stdin]")
@options.output_format("tsv", name="")
@click.option("--delimiter", default="\t", help="The separator of columns in tsv.  [default: tab]")
@click.option("-U", "--username", metavar="NAME", help="The database user.  [default: as psql, else the agent's]")
@click.option("--password", "ask_password", is_flag=True, help="Ask for the password.")
@click.option("-d", "--dbname", metavar="NAME", help="The database.  [default: as psql]")
@options.role_or_member
@click.option(
    "--statement-timeout",
    type=options.Duration(min=0),
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="Cancel the statement after this time. 0 means no limit, which is the default of patronictl.",
)
@options.watch
def query(
    context: CommandContext,
    cluster: str | None,
    member_argument: str | None,
    command: str | None,
    file: str | None,
    delimiter: str,
    username: str | None,
    ask_password: bool,
    dbname: str | None,
    role: str | None,
    member: str | None,
    statement_timeout: float,
    interval: float | None,
) -> ExitCode:
    """Run SQL on a member.

    The SQL runs on the leader, unless --role or --member is given. If several members have the role, the first that answers
    is used. --username, PG* variables, the password file and the service file work as with psql. If they name no user, and
    the server refuses the default login, the command logs in as this host's agent does. Only the last statement's result is
    shown.
    """
    if (command is None) == (file is None):
        raise UsageError("give either --command or --file")
    sql = command if command is not None else options.read_file(file or "", limit=_MAX_SQL_BYTES)
    password = prompt.ask_password() if ask_password else None
    format_value = context.show_value or _format_like_psql
    login = session.login(context, username, password, dbname)
    cluster, member = target.cluster_and_member(context, cluster, member_argument, member)
    is_default = click.get_current_context().get_parameter_source("statement_timeout") is ParameterSource.DEFAULT
    own_limit = 0.0 if is_default and (context.options.timeout or context.is_patronictl) else statement_timeout

    def query_and_print() -> tuple[ExitCode, Cluster | None]:
        current = context.read_cluster(cluster, streams=False)
        servers = target.server_addresses(current, member, role)
        with context.outbox.requesting(Change("the statement", advice="Look at the data before you run it again.")):
            result = _query_first_usable_server(context, servers, role, login, sql, own_limit)
        if interval is not None:  # SQL that is watched may be repeated, and a watch must end when nobody reads it
            context.outbox.forget()
        output = render(result, format_value)
        if context.output_format is Format.TSV and output.rows:  # `print_output` does not know --delimiter
            context.print_text(formats.to_tsv(output.rows, delimiter))
        else:
            context.print_output(output)
        if result.columns and (error := context.output_error):  # 0 would hide the loss, and 1 would invite a second run
            context.output_error = None
            if not isinstance(error, BrokenPipeError):  # a reader such as head(1) has left on purpose
                raise OutcomeUnknown("the SQL has run, but its output could not be written", detail=error.strerror or "")
        return ExitCode.DONE, current

    return watch.repeat(context, query_and_print, interval)


def _query_first_usable_server(
    context: CommandContext,
    servers: Sequence[tuple[str, str, int]],
    role: str | None,
    login: Login,
    sql: str,
    timeout: float,
) -> QueryResult:
    """Runs the SQL on the first server that connects and has the role. Raises PgctlError with every server's reason."""
    problems = []
    for member, host, port in servers:
        try:
            connection = Session(host, port, login)
        except SqlError as error:
            problems.append(f"{member}: {error.message}")
            continue
        with connection:
            try:
                if (wrong_role := _describe_wrong_role(connection, role)) is None:
                    return _run(context, connection, sql, timeout)
                problems.append(f"{member}: {wrong_role}")
            except SqlError as error:
                raise PgctlError(f"{member}: {error.message}", detail=error.detail, hint=error.hint) from None
    lacks_password = any("no password supplied" in problem for problem in problems)
    raise PgctlError("no server could be used", detail="; ".join(problems), hint=NEEDS_PASSWORD if lacks_password else "")


def _run(context: CommandContext, connection: Session, sql: str, timeout: float) -> QueryResult:
    """Runs the SQL within `timeout` and --timeout, and prints the server's warnings. Raises as `Session.run_change`."""
    limit = min(timeout or math.inf, context.seconds_until_timeout())
    try:
        return connection.run_change(context.outbox, sql, 0.0 if limit == math.inf else limit, is_from_user=True)
    except PgctlError as error:
        if isinstance(error.__cause__ or error, SqlTimeout):
            error.hint = f"To allow more time, raise {'--statement-timeout' if limit == timeout else '--timeout'}."
        raise
    finally:
        with context.writing():
            for notice in connection.notices:
                messages.write_lines(sys.stderr, notice.rstrip())


def _describe_wrong_role(connection: Session, role: str | None) -> str | None:
    """Asks the server whether it is in recovery. Returns a phrase if that contradicts the role, else None."""
    if role not in ("primary", *_STANDBY_ROLES):
        return None
    (row,) = connection.run("SELECT pg_catalog.pg_is_in_recovery()", _ROLE_CHECK_TIMEOUT).rows
    (is_in_recovery,) = row
    expects_recovery = role in _STANDBY_ROLES
    if is_in_recovery is expects_recovery:
        return None
    return "is in recovery" if is_in_recovery else "is not in recovery"


def _format_like_psql(value: object) -> str:
    """Formats a value much as psql does. NULL is empty."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "t" if value else "f"
    plain = to_json_value(value)
    return json.dumps(plain, ensure_ascii=False) if isinstance(value, (list, dict)) else str(plain)


def to_json_value(value: object) -> object:
    """Converts a value for JSON. A type that JSON lacks becomes text, and so does a number that would lose digits."""
    if isinstance(value, Decimal):
        # Many readers of JSON keep a number as a double, which holds whole numbers exactly only up to 2**53.
        is_exact_integer = value == value.to_integral_value() and abs(value) < 2**53
        return int(value) if is_exact_integer else str(value)
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)  # NaN, Infinity and -Infinity, as PostgreSQL spells them
    if isinstance(value, (datetime, date, time)):
        return value.isoformat()
    if isinstance(value, (memoryview, bytes)):
        return "\\x" + bytes(value).hex()
    if isinstance(value, list):
        return [to_json_value(inner) for inner in value]
    if isinstance(value, dict):
        return {str(key): to_json_value(inner) for key, inner in value.items()}
    return value if value is None or isinstance(value, (bool, int, float, str)) else str(value)


def _distinct_names(columns: Sequence[str]) -> list[str]:
    """Returns the columns' names as keys of an object. A repeated name gets a number, as in `count` and `count_2`."""
    names: list[str] = []
    for column in columns:
        name = column
        number = 1
        while name in names or (name != column and name in columns):
            number += 1
            name = f"{column}_{number}"
        names.append(name)
    return names


def render(result: QueryResult, format_value: Callable[[object], str] = _format_like_psql) -> CommandOutput:
    """Returns the rows as output, or the command tag if there are none."""
    if not result.columns:
        status_row = (result.status,)
        status_table = Table(columns=("Status",), rows=(status_row,))
        return CommandOutput(pretty=(result.status,), rows=status_table, value={"status": result.status})
    keys = _distinct_names(result.columns)
    documents = [dict(zip(keys, map(to_json_value, row), strict=True)) for row in result.rows]
    table = Table(result.columns, tuple(tuple(map(format_value, row)) for row in result.rows))
    return CommandOutput(pretty=(table,), rows=table, value=documents)
