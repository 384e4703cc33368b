"""Finds access rules that would keep this member's agent or its replication out. Pure.

Open sessions stay, so such rules do no harm until the next restart or failover.
"""

from collections.abc import Iterator

from pgctl.config.sections import Credentials, PostgresSection
from pgctl.model.members.member import RejectedParameter
from pgctl.model.settings.postgresql_section import ROLES
from pgctl.model.values import addresses
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import hba
from pgctl.postgresql.pg_options import Options
from pgctl.primitives.units import parse_bool

_TLS = {"disable": (False,), "require": (True,), "verify-ca": (True,), "verify-full": (True,)}
"""What libpq tries with an sslmode. With the others it tries both."""


def locked_out(section: PostgresSection, now: Options, new: Options) -> tuple[RejectedParameter, ...]:
    """The logins that the rules of `new` refuse, unless those in effect do so too: then the login comes another way."""
    found = []
    for role in ROLES:
        before, after = (pg_options.for_role(each, "pg_hba", role) for each in (now, new))
        key = f"pg_hba_{role}" if new.section.get(f"pg_hba_{role}") else "pg_hba"
        for what, ways in _logins(section, now) if after else ():
            was_out, is_out = (all(hba.keeps_out(lines, way) for way in ways) for lines in (before, after))
            if is_out and not (before and was_out):
                found.append(RejectedParameter(key, "...", f"its lines lock out {what}"))
    return tuple(dict.fromkeys(found))


def _logins(section: PostgresSection, options: Options) -> Iterator[tuple[str, list[hba.ConnectionAttempt]]]:
    """Each login in words, with the ways in which libpq tries it."""
    own = (addresses.split(section.connect_address, 0) or ("", 0))[0]
    here = None if options.use_unix_socket else addresses.from_here(section.listen_hosts)
    logins: list[tuple[str, Credentials, str | None, str | None]] = [
        ("the agent", section.superuser, section.database, here),
        ("replication", section.replication, None, own),
    ]
    if options.use_pg_rewind:
        logins.append(("pg_rewind", section.rewind, section.database, own))
    offers_tls = parse_bool(options.parameters.get("ssl")) is not False
    for what, role, database, host in logins:
        login = hba.ConnectionAttempt(role.username, database, certificate="sslcert" in role.options)
        modes = [tls for tls in _TLS.get(role.options.get("sslmode", ""), (True, False)) if offers_tls or not tls]
        ways = [login._replace(address=source, tls=tls) for source in _sources(host or "") for tls in modes]
        if role.username:
            yield f"{what} (role {role.username}, from {host or 'the Unix socket'})", [login] if host is None else ways


def _sources(host: str) -> tuple[str, ...]:
    """The addresses from which a connection of this host may come."""
    return ("127.0.0.1", "::1") if host == "localhost" else (host, "127.0.0.1") if host.startswith("127.") else (host,)
