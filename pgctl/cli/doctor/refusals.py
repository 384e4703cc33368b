"""The fix for each reason why a server or a pooler refuses a login. Pure.

A server's messages may be translated, but the names of files and settings in them are not.
"""

import re
from collections.abc import Callable
from ipaddress import ip_address

from pgctl.model.values import sql_names
from pgctl.verdict.reading import LocalAgent, LoginProblem, Reading

_WORD = re.compile(r"[\w.:]+")
_WHO_IS_CONNECTED = (
    "SELECT usename, application_name, state, count(*) FROM pg_stat_activity GROUP BY 1, 2, 3 ORDER BY 4 DESC LIMIT 10"
)


def of_login(login: LoginProblem, host: LocalAgent, reading: Reading, to_renew: str) -> str:
    """Returns the fix for a refused login. `to_renew` says how to change the password on the other side."""
    found = next((remedy for words, remedy in _OF_LOGINS if re.search(words, login.refusal)), None)
    if found is not None:
        return found(login, reading)
    return f"correct the password there, then: {reading.command('reload', host.name)}. Or {to_renew}"


def _missing_line(login: LoginProblem, reading: Reading) -> str:
    """Suggests a line for pg_hba.conf. It must come first, so that it also overrides a line that rejects the connection."""
    kind = "replication" if login.place.endswith(".replication") else "all"
    role = login.role if re.fullmatch(r"\w+", login.role) else sql_names.quoted(login.role)
    line = f"host {kind} {role} {_address(login.refusal)} scram-sha-256"
    stored = reading.cluster is not None and "pg_hba" in reading.cluster.settings.postgresql
    place = reading.command("edit-config") if stored else f"in its configuration file, then: {reading.command('reload')}"
    return f"begin postgresql.pg_hba with the line `{line}`: {place}"


def _address(refusal: str) -> str:
    for word in _WORD.findall(refusal):
        try:
            found = ip_address(word)
        except ValueError:
            continue
        return f"{found}/{found.max_prefixlen}"
    return "ADDRESS"


def _too_many_connections(login: LoginProblem, reading: Reading) -> str:
    who = reading.command("query", "-r", "leader", "-c", _WHO_IS_CONNECTED)
    return f"end unneeded sessions, or raise max_connections. To list them: {who}"


def _not_ready(login: LoginProblem, reading: Reading) -> str:
    return f"wait a moment, then: {reading.command('doctor')}"


def _unknown_name(login: LoginProblem, reading: Reading) -> str:
    return f"correct the name there, or create it on the leader, in psql: CREATE ROLE {sql_names.quoted(login.role)} LOGIN"


_OF_LOGINS: tuple[tuple[str, Callable[[LoginProblem, Reading], str]], ...] = (
    (r"pg_hba\.conf", _missing_line),
    (r"too many (clients|connections)|connection slots", _too_many_connections),
    (r"the database system is", _not_ready),
    (r'role "[^"]*" does not exist', _unknown_name),
)
"""Pattern of the refusal → fix. Any other refusal counts as a wrong password."""
