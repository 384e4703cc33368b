"""`pgctl psql`: an interactive session on a member's server."""

import os
from collections.abc import Sequence
from contextlib import suppress

import click

from pgctl.cli import options, session, target
from pgctl.cli.context import CommandContext
from pgctl.config import load, privileges
from pgctl.primitives.errors import ExitCode, explained


@options.command("psql", formatted=False)
@options.cluster_and_member
@options.role_or_member
@click.option("-U", "--username", metavar="NAME", help="The database user.  [default: as psql, else the agent's]")
@click.option("-d", "--dbname", metavar="NAME", help="The database.  [default: as psql, else postgres]")
def psql(
    context: CommandContext,
    cluster: str | None,
    member_argument: str | None,
    role: str | None,
    member: str | None,
    username: str | None,
    dbname: str | None,
) -> ExitCode:
    """Open a session on a member, by default the leader.

    If several members have the role, the first that answers is used, and the leader is tried first. psql replaces this
    program and reads stdin: `pgctl psql < changes.sql`. If you name no user, and the server refuses psql's default login,
    the command logs in as this host's agent does.
    """
    # These variables name files such as the password file. They are saved first, because pgctl may point them to copies when
    # root becomes another user. psql gets the user's own values back.
    users_libpq_files = {name: path for name, path in load.environment().items() if name in privileges.LIBPQ_FILES}
    login = session.login(context, username, None, dbname)
    cluster, member = target.cluster_and_member(context, cluster, member_argument, member)
    current = context.read_cluster(cluster, streams=False)
    servers = target.leader_first(current, target.server_addresses(current, member, role))
    hosts = ",".join(host for _, host, _ in servers)
    ports = ",".join(str(port) for _, _, port in servers)
    # psql can try only one login, and cannot read root's password file once root has become another user. In these cases
    # pgctl connects first, and passes on the login and the password that got in.
    if login.fallback or privileges.are_dropped():
        login = _find_accepted_login(login, servers)
    arguments = ["psql", "--host", hosts, "--port", ports]
    if login.username:
        arguments += ["--username", login.username]
    if login.database:
        arguments += ["--dbname", login.database]
    context.close()
    environment = _login_environment(login) | users_libpq_files
    with explained("psql cannot be started", hint="Install PostgreSQL's client, or use `pgctl query`."):
        os.execvpe("psql", arguments, environment)


def _login_environment(login: session.Login) -> dict[str, str]:
    """Returns the environment for psql, with the login's password and TLS options.

    The variables that name libpq's files are left out. They may point to copies of root's files, which psql is not to get.
    """
    password = {"PGPASSWORD": login.password} if login.password else {}
    tls = {f"PG{name.upper()}": value for name, value in login.options.items()}
    environment = load.child_environment(**password, **tls)
    return {name: value for name, value in environment.items() if name not in privileges.LIBPQ_FILES}


def _find_accepted_login(login: session.Login, servers: Sequence[tuple[str, str, int]]) -> session.Login:
    """Returns the login that the first available server accepts. If there is none, psql asks or reports the error."""
    for _, host, port in servers:
        with suppress(session.SqlError), session.Session(host, port, login) as opened:
            return opened.login
    return login
