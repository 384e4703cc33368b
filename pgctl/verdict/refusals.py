"""Suggests a fix for each reason why a server or a pooler refuses a login. It does no I/O.

The reason is recognized from the message. A message may be translated, but the names of files and settings in it are not.
"""

import re
from collections.abc import Callable
from ipaddress import ip_address
from typing import NamedTuple

from pgctl.model.server import error_messages
from pgctl.model.values import pg_syntax
from pgctl.verdict.reading import Reading

TOO_MANY_CONNECTIONS = "53300"
"""This is the SQLSTATE of that refusal."""
_POSSIBLE_ADDRESS = re.compile(r"[\w.:]+")
_NOT_ABOUT_PASSWORD = (
    r"could not |does not exist|permission denied|out of memory|not currently accepting|not allowed"
    r"|(Peer|Ident|certificate|GSSAPI) authentication|client certificate"
)
_WHO_IS_CONNECTED = (
    "SELECT usename, application_name, state, count(*) FROM pg_stat_activity GROUP BY 1, 2, 3 ORDER BY 4 DESC LIMIT 10"
)


class Refusal(NamedTuple):
    """A refused login. `expired` says that the role's VALID UNTIL is known to have passed."""

    role: str
    message: str
    replication: bool = False
    expired: bool = False


def fix(login: Refusal, member: str, reading: Reading, password_advice: str = "") -> str:
    """Returns the fix for a refused login of this member's agent.

    For a wrong password there are two fixes: correct it in the agent's file, or change it where the login is checked.
    `password_advice` words the second one. By default it says to set the role's password on the leader.
    """
    for pattern, suggest_fix in _FIX_BY_MESSAGE:
        if re.search(pattern, login.message):
            return suggest_fix(login, reading)
    if error_messages.shows_damage(login.message):
        return "repair or replace the damaged data of the server that refuses it"
    if re.search(_NOT_ABOUT_PASSWORD, login.message):
        return "remove the cause that the message names. The log of the server that refuses the login has the details"
    if login.expired:
        sql = f"ALTER ROLE {pg_syntax.quoted(login.role)} VALID UNTIL $$infinity$$"
        return reading.command("query", "-r", "leader", "-c", sql)
    correct_file = (
        f"correct the password in the configuration file of {member}, and run `{reading.command('reload', member)}`"
    )
    advice = f"{correct_file}. Or {password_advice or how_to_set_password(login.role)}"
    # A server that asks for a password does not reveal that a role is missing.
    return f"{advice}. If the role is missing, first run `{_create_role_sql(login)}` there" if login.replication else advice


def how_to_set_password(role: str) -> str:
    """Returns how a role gets a new password."""
    return f"set the role's password with `\\password {pg_syntax.quoted(role)}` in psql on the leader"


def _add_hba_line(login: Refusal, reading: Reading) -> str:
    """Suggests a line for pg_hba.conf. It must come first, so that it also overrides a line that rejects the connection."""
    database = "replication" if login.replication else "all"
    role = login.role if re.fullmatch(r"\w+", login.role) else pg_syntax.quoted(login.role)
    line = f"host {database} {role} {_client_cidr(login.message)} scram-sha-256"
    is_cluster_wide = reading.cluster is not None and "pg_hba" in reading.cluster.settings.postgresql
    in_file = f"in its configuration file, and then run `{reading.command('reload')}`"
    where = f"by running `{reading.command('edit-config')}`" if is_cluster_wide else in_file
    return f"begin postgresql.pg_hba with the line `{line}`, {where}"


def _client_cidr(message: str) -> str:
    """Returns the first IP address in the server's message as a network of one host, or a placeholder."""
    for word in _POSSIBLE_ADDRESS.findall(message):
        try:
            address = ip_address(word)
        except ValueError:
            continue
        return f"{address}/{address.max_prefixlen}"
    return "ADDRESS"


def _free_connections(login: Refusal, reading: Reading) -> str:
    list_sessions = reading.command("query", "-r", "leader", "-c", _WHO_IS_CONNECTED)
    return f"end unneeded sessions, or raise max_connections. To list them, run `{list_sessions}`"


def _wait_for_server(login: Refusal, reading: Reading) -> str:
    return f"wait a moment, and run `{reading.command('doctor')}` again"


def _create_role(login: Refusal, reading: Reading) -> str:
    return (
        f"correct the role's name in the agent's configuration file. Or run `{_create_role_sql(login)}` on the leader, "
        f"and {how_to_set_password(login.role)}"
    )


def _create_role_sql(login: Refusal) -> str:
    return f"CREATE ROLE {_role_with_attributes(login)}"


def _role_with_attributes(login: Refusal) -> str:
    return f"{pg_syntax.quoted(login.role)} LOGIN{' REPLICATION' if login.replication else ''}"


def _free_wal_senders(login: Refusal, reading: Reading) -> str:
    list_sessions = reading.command(
        "query", "-r", "leader", "-c", "SELECT pid, application_name, client_addr FROM pg_stat_replication"
    )
    return f"end unneeded replication connections, or raise max_wal_senders. To list them, run `{list_sessions}`"


def _grant_attributes(login: Refusal, reading: Reading) -> str:
    sql = f"ALTER ROLE {_role_with_attributes(login)}"
    return reading.command("query", "-r", "leader", "-c", sql)


_FIX_BY_MESSAGE: tuple[tuple[str, Callable[[Refusal, Reading], str]], ...] = (
    (r"pg_hba\.conf", _add_hba_line),
    (r"max_wal_senders", _free_wal_senders),
    (r"not permitted to log in|to start (walsender|WAL sender)", _grant_attributes),
    (r"too many (clients|connections)|connection slots", _free_connections),
    (r"the database system is", _wait_for_server),
    (r'role "[^"]*" does not exist', _create_role),
)
"""Each row has a pattern of the server's message, and the function that words the fix.

Any other refusal may be a translated one for a wrong password, unless it matches `_NOT_ABOUT_PASSWORD`.
"""
