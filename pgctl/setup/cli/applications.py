"""Implements `setup --database` and `--network`: an application's role and database, and its lines in pg_hba.conf."""

import ipaddress
import secrets
from collections.abc import Mapping, Sequence

from pgctl.cli import session
from pgctl.cli.commands.inspect import dsn
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values, pg_syntax
from pgctl.primitives.errors import OutcomeUnknown, RequestRefused, UsageError
from pgctl.setup.certificates import ca
from pgctl.setup.cli import hosts
from pgctl.setup.files import defaults

_ROLE_EXISTS = "select 1 from pg_roles where rolname = '{name}'"
_DATABASE_EXISTS = "select 1 from pg_database where datname = '{name}'"
_DISABLE_STATEMENT_LOG = "set log_statement = none; set log_min_duration_statement = -1; set log_min_error_statement = panic"
"""Precedes a statement with a password, which must not be in the server's log."""
_LOADED_RULES = """select pg_read_file(path) from current_setting('hba_file') path
where pg_conf_load_time() >= (pg_stat_file(path)).modification"""
"""Returns the text of pg_hba.conf, or no row if the file has changed since the server last loaded it."""
_LOADED_WITHIN = 30.0
_CREATED_WITHIN = 300.0
_RESERVED_NAMES = ("postgres", "replicator", "pgctl", "template0", "template1")


def check_options(database: str | None, networks: Sequence[str]) -> tuple[str, ...]:
    """Validates --database and --network, and returns the networks in pg_hba.conf's notation. Raises UsageError."""
    if database and (name_error := ca.name_error(database)) is not None:
        raise UsageError(name_error, hint="A database's name must follow the rules for a host name.")
    if database in _RESERVED_NAMES:
        raise UsageError(f'the cluster itself uses the name "{database}"', hint="Choose another one for --database.")
    try:
        return tuple(str(ipaddress.ip_network(network)) for network in networks)
    except ValueError as error:
        raise UsageError(f"--network: {error}", hint="Write it as 192.0.2.0/24.") from error


def add_hba_rules(context: CommandContext, cluster: Cluster, database: str | None, networks: Sequence[str]) -> None:
    """Adds the application's lines to the cluster's pg_hba setting, if they are missing. Raises PgctlError."""

    def with_rules(latest: Cluster) -> Mapping[str, object]:
        if not (lines := _stored_rules(latest)):  # the application's lines alone would shut the agents out
            raise RequestRefused("another user has removed the setting pg_hba meanwhile", hint=hosts.CONTINUE)
        rules = defaults.with_application_rules(lines, database, networks)
        return settings_operations.with_patch(latest, {"postgresql": {"pg_hba": list(rules)}})

    current_lines = _stored_rules(cluster)
    new_lines = defaults.with_application_rules(current_lines, database, networks)
    if new_lines == current_lines:
        return
    # The cluster-wide setting is not in use, so pgctl does not write pg_hba.conf from it.
    if not current_lines:
        context.warn(f"each host has its own pg_hba.conf: add this there: {'; '.join(new_lines)}")
        return
    with context.outbox.carrying_out("the change of pg_hba"):
        settings_operations.update(context, cluster, with_rules)
    added_lines = new_lines[len(current_lines) :]
    context.print_message(*(f"pg_hba: added {line}" for line in added_lines))
    # The wait needs a login to the leader, which may be impossible: a standby cluster may not know the superuser's
    # password, and an adopted server keeps its former listen_addresses until its pending restart.
    leader = cluster.leader_member
    if cluster.settings.standby_cluster is None and leader is not None and not leader.pending_restart:
        _await_rules(context, dsn.select_hosts(cluster, "any", None)[0], added_lines)


def _stored_rules(cluster: Cluster) -> tuple[str, ...]:
    return json_values.texts(cluster.settings.postgresql.get("pg_hba"))


def _await_rules(context: CommandContext, leader: tuple[str, int], lines: Sequence[str]) -> None:
    """Waits until the primary has loaded these lines. Raises OutcomeUnknown, SqlError."""
    with session.Session.open_internal(*leader, session.agent_login(context, "postgres"), "postgres") as connection:

        def attempt() -> None:
            if not any(set(lines) <= set(str(text).splitlines()) for (text,) in connection.run(_LOADED_RULES).rows):
                hint = "A pg_hba in a member's own file takes precedence. `pgctl doctor` shows other reasons."
                raise OutcomeUnknown("the lines are stored, but the primary has not loaded them", hint=hint)

        hosts.retry(context, attempt, _LOADED_WITHIN, (OutcomeUnknown,))


def make_database(context: CommandContext, name: str, leader: tuple[str, int]) -> str | None:
    """Creates the role and its database if they are missing. Returns the new password, or None if the role existed.

    `name` has passed `check_options`. Raises PgctlError.
    """
    password = None
    quoted = pg_syntax.quoted(name)
    with session.Session.open_internal(*leader, session.agent_login(context, "postgres"), "postgres") as connection:
        statements = []
        if not connection.run(_ROLE_EXISTS.format(name=name)).rows:
            password = secrets.token_urlsafe(18)
            connection.run(_DISABLE_STATEMENT_LOG)
            statements.append(f"create role {quoted} login password '{password}'")
        if not connection.run(_DATABASE_EXISTS.format(name=name)).rows:
            statements.append(f"create database {quoted} owner {quoted}")
        try:
            for statement in statements:
                connection.run_change(context.outbox, statement, context.budget(_CREATED_WITHIN))
        except BaseException:
            if password:  # the next run keeps the password of a role that exists
                context.warn(f"if the role {name} exists now, nobody knows its password: set one by \\password in psql")
            raise
    return password
