"""The fix for each reason why a server or a pooler refuses a login. Pure.

A server's messages may be translated, but the names of files and settings in them are not.
"""

import re
from collections.abc import Callable
from ipaddress import ip_address
from typing import NamedTuple

from pgctl.model.values import pg_syntax
from pgctl.verdict.reading import Reading

TOO_MANY_CONNECTIONS = "53300"
_WORD = re.compile(r"[\w.:]+")
_WHO_IS_CONNECTED = (
    "SELECT usename, application_name, state, count(*) FROM pg_stat_activity GROUP BY 1, 2, 3 ORDER BY 4 DESC LIMIT 10"
)


class Refusal(NamedTuple):
    """A refused login. `expired` says that the role's VALID UNTIL is known to have passed."""

    role: str
    message: str
    replication: bool = False
    expired: bool = False


def fix(login: Refusal, member: str, reading: Reading, to_renew: str = "") -> str:
    """Returns the fix for a login of this member's agent. `to_renew` says how to change the password on the other side."""
    known = next((remedy for words, remedy in _OF_LOGINS if re.search(words, login.message)), None)
    if known is not None:
        return known(login, reading)
    if login.expired:
        sql = f"ALTER ROLE {pg_syntax.quoted(login.role)} VALID UNTIL $$infinity$$"
        return reading.command("query", "-r", "leader", "-c", sql)
    correct = f"correct the password in the configuration file of {member}, and run `{reading.command('reload', member)}`"
    return f"{correct}. Or {to_renew or renewal(login.role)}"


def renewal(role: str) -> str:
    """Returns how a role gets a new password."""
    return f"set the role's password with `\\password {pg_syntax.quoted(role)}` in psql on the leader"


def _missing_line(login: Refusal, reading: Reading) -> str:
    """Suggests a line for pg_hba.conf. It must come first, so that it also overrides a line that rejects the connection."""
    kind = "replication" if login.replication else "all"
    role = login.role if re.fullmatch(r"\w+", login.role) else pg_syntax.quoted(login.role)
    line = f"host {kind} {role} {_address(login.message)} scram-sha-256"
    stored = reading.cluster is not None and "pg_hba" in reading.cluster.settings.postgresql
    in_file = f"in its configuration file, and then run `{reading.command('reload')}`"
    place = f"by running `{reading.command('edit-config')}`" if stored else in_file
    return f"begin postgresql.pg_hba with the line `{line}`, {place}"


def _address(refusal: str) -> str:
    for word in _WORD.findall(refusal):
        try:
            found = ip_address(word)
        except ValueError:
            continue
        return f"{found}/{found.max_prefixlen}"
    return "ADDRESS"


def _too_many_connections(login: Refusal, reading: Reading) -> str:
    who = reading.command("query", "-r", "leader", "-c", _WHO_IS_CONNECTED)
    return f"end unneeded sessions, or raise max_connections. To list them, run `{who}`"


def _not_ready(login: Refusal, reading: Reading) -> str:
    return f"wait a moment, and run `{reading.command('doctor')}` again"


def _unknown_name(login: Refusal, reading: Reading) -> str:
    create = f"CREATE ROLE {pg_syntax.quoted(login.role)} LOGIN"
    return f"correct the role's name in the agent's configuration file, or run `{create}` on the leader"


def _no_free_sender(login: Refusal, reading: Reading) -> str:
    who = reading.command(
        "query", "-r", "leader", "-c", "SELECT pid, application_name, client_addr FROM pg_stat_replication"
    )
    return f"end unneeded replication connections, or raise max_wal_senders. To list them, run `{who}`"


def _lacks_attribute(login: Refusal, reading: Reading) -> str:
    sql = f"ALTER ROLE {pg_syntax.quoted(login.role)} LOGIN{' REPLICATION' if login.replication else ''}"
    return reading.command("query", "-r", "leader", "-c", sql)


_OF_LOGINS: tuple[tuple[str, Callable[[Refusal, Reading], str]], ...] = (
    (r"pg_hba\.conf", _missing_line),
    (r"max_wal_senders", _no_free_sender),
    (r"not permitted to log in|to start (walsender|WAL sender)", _lacks_attribute),
    (r"too many (clients|connections)|connection slots", _too_many_connections),
    (r"the database system is", _not_ready),
    (r'role "[^"]*" does not exist', _unknown_name),
)
"""Pattern of the refusal → fix. Any other refusal counts as a wrong password."""
