"""`pgctl psql`: an interactive session on a member's server."""

import os

import click

from pgctl.cli import options, session, target
from pgctl.cli.context import CommandContext
from pgctl.config import load
from pgctl.errors import ExitCode, explained


@options.command("psql", formatted=False)
@options.cluster
@options.role_or_member
@click.option("-U", "--username", metavar="NAME", help="The database user.  [default: this host's agent's, or as psql]")
@click.option("-d", "--dbname", metavar="NAME", help="The database.  [default: postgres, or as psql]")
def psql(
    context: CommandContext,
    cluster: str | None,
    role: str | None,
    member: str | None,
    username: str | None,
    dbname: str | None,
) -> ExitCode:
    """Open a session on a member, by default the leader.

    If several members have the role, the first that answers is used, and the leader is tried first. psql replaces this
    program and reads stdin: `pgctl psql < changes.sql`. On a member's host the agent's login is used, if its configuration
    is readable.
    """
    found = context.read_cluster(cluster)
    servers = sorted(target.server_addresses(found, member, role), key=lambda server: server[0] != found.leader_name)
    hosts, ports = ",".join(host for _, host, _ in servers), ",".join(str(port) for _, _, port in servers)
    login = session.login(context, username, None, dbname)
    given = (("--username", login.username), ("--dbname", login.database))
    words = [word for option, value in given if value for word in (option, value)]
    context.close()
    password = {"PGPASSWORD": login.password} if login.password else {}
    with explained("psql cannot be started", hint="Install PostgreSQL's client, or use `pgctl query`."):
        os.execvpe("psql", ["psql", "--host", hosts, "--port", ports, *words], load.child_environment(**password))
