"""This module handles the proxies (HAProxy, PgBouncer, keepalived) during `pgctl upgrade`.

It reports who connects through the pooler, and which proxies are outdated. It also turns on new *behaviours*: changes of the
proxies that clients can notice, and that therefore wait for the operator's consent.
"""

from collections.abc import Sequence

from pgctl.cli import session
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.procedures import member_operations
from pgctl.cli.session import Login, Session, SqlError
from pgctl.model.settings.proxy_setting import POOLER_PORT, WRITE_PORT
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.rest import schema
from pgctl.setup.cli import proxy_members
from pgctl.setup.proxy.behaviours import Behaviour
from pgctl.upgrade import outdated

CHANGE = "the change of the proxies"
_ADMIN_DATABASE = "pgbouncer"
"""The virtual database of PgBouncer's admin console."""
_ANSWER_WITHIN = 5.0


def describe_pooler_users(context: CommandContext, cluster: Cluster) -> tuple[str, ...]:
    """Returns a warning about transaction pooling, followed by the databases and roles that use the poolers."""
    proxy = cluster.settings.proxy
    if proxy is None or not proxy.pooler:
        return ()
    login = session.agent_login(context, _ADMIN_DATABASE)
    users: set[tuple[str, str]] = set()
    error_lines = []
    for name, address in proxy.hosts.items():
        try:
            users |= read_pooler_users(address, POOLER_PORT, login)
        except SqlError as error:
            _, _, reason = error.message.rpartition("failed: ")  # drops libpq's "connection to server at ... failed: "
            error_lines.append(f"  unknown for the pooler of {name}: {reason}")
    if error_lines and not login.username:
        error_lines.append("  The poolers answer this command only as root on a member's host.")
    user_lines = [*(f'  database "{database}", role "{role}"' for database, role in sorted(users)), *error_lines]
    return (
        f"Through the pooler (port {POOLER_PORT}) a session loses its isolation level, role, search_path, advisory locks "
        "and temporary tables without an error, which can change results. Unless an application is made for transaction "
        f"pooling, give it the string that `pgctl dsn --for DRIVER` prints (port {WRITE_PORT}).",
        "These use the pooler now, or did recently:" if user_lines else "No application uses the pooler now.",
        *user_lines,
    )


def describe_outdated(context: CommandContext, cluster: Cluster) -> tuple[str, ...]:
    """Returns a line for each proxy that still runs what an update has replaced, with how to restart it and at what cost."""
    answers = member_operations.ask_cluster(context, cluster, schema.DETAILED) if cluster.settings.proxy else {}
    return tuple(f"{problem}: {remedy}" for problem, remedy in outdated.proxy_problems(answers.values()))


def read_pooler_users(host: str, port: int, login: Login) -> set[tuple[str, str]]:
    """Returns the database and role of each pool. PgBouncer keeps a pool for an hour or more after use. Raises SqlError."""
    with Session(host, port, login) as console:
        answer = console.run("SHOW POOLS", _ANSWER_WITHIN)
    users = set()
    for row in answer.rows:
        pool = dict(zip(answer.columns, row, strict=True))
        # PgBouncer looks up passwords as the superuser, the role of `login`. So each database has a pool of that role,
        # which counts as a user's only if it has clients.
        is_password_lookup = pool["user"] == login.username and not (pool["cl_active"] or pool["cl_waiting"])
        if pool["database"] != _ADMIN_DATABASE and not is_password_lookup:
            users.add((str(pool["database"]), str(pool["user"])))
    return users


def describe_changes(changes: Sequence[Behaviour]) -> tuple[str, ...]:
    return tuple(f"{change.setting}: {change.effect}" for change in changes)


def turn_on(context: CommandContext, scope: str, changes: Sequence[Behaviour]) -> None:
    """Turns these behaviours on in the settings, and waits until the hosts' proxies have them. Raises PgctlError."""
    cluster = context.read_cluster(scope)
    names = [change.setting for change in changes]
    settings_operations.change(context, cluster, dict.fromkeys(names, True), CHANGE)
    context.print_message(f"The cluster's settings have {show_list(names)} turned on now.")
    proxy_members.wait_for_behaviours(context, cluster, names)
