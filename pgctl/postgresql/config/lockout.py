"""Finds pg_hba lines that would lock out this member's agent, its replication or pg_rewind. Pure.

Open sessions stay, so such lines do no harm until the next restart or failover.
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

_TLS_BY_SSLMODE = {"disable": (False,), "require": (True,), "verify-ca": (True,), "verify-full": (True,)}
"""This says whether libpq uses TLS with each sslmode. With any other sslmode it tries both."""


def locked_out(section: PostgresSection, current: Options, new: Options) -> tuple[RejectedParameter, ...]:
    """Returns a rejection for each of this member's logins that the pg_hba lines of `new` would refuse.

    A login is left out if the `current` lines seem to refuse it too, because it then gets in by a way that is not seen here.
    """
    rejected = []
    for role in ROLES:
        current_lines = pg_options.auth_lines_for_role(current, "pg_hba", role)
        new_lines = pg_options.auth_lines_for_role(new, "pg_hba", role)
        if not new_lines:
            continue
        key = f"pg_hba_{role}" if new.section.get(f"pg_hba_{role}") else "pg_hba"
        for description, attempts in _logins(section, current):
            is_refused_now = bool(current_lines) and all(hba.refuses(current_lines, attempt) for attempt in attempts)
            would_be_refused = all(hba.refuses(new_lines, attempt) for attempt in attempts)
            if would_be_refused and not is_refused_now:
                rejected.append(RejectedParameter(key, "...", f"its lines lock out {description}"))
    return tuple(dict.fromkeys(rejected))


def _logins(section: PostgresSection, options: Options) -> Iterator[tuple[str, list[hba.ConnectionAttempt]]]:
    """Yields a description of each login that the member needs, with the attempts that libpq would make for it."""
    advertised_host, _ = addresses.split(section.connect_address, 0) or ("", 0)
    local_host = None if options.use_unix_socket else addresses.local_host_name(section.listen_hosts)
    # Each login has a client, a role, a database (None for replication) and a source host (None for the Unix socket). The
    # member's own address stands in for those of the other members.
    logins: list[tuple[str, Credentials, str | None, str | None]] = [
        ("the agent", section.superuser, section.database, local_host),
        ("replication", section.replication, None, advertised_host),
    ]
    if options.use_pg_rewind:
        logins.append(("pg_rewind", section.rewind, section.database, advertised_host))
    offers_tls = parse_bool(options.parameters.get("ssl")) is not False
    for client, role, database, host in logins:
        login = hba.ConnectionAttempt(role.username, database, certificate="sslcert" in role.options)
        client_tls_choices = _TLS_BY_SSLMODE.get(role.options.get("sslmode", ""), (True, False))
        tls_choices = [tls for tls in client_tls_choices if offers_tls or not tls]
        if host is None:
            attempts = [login]
        else:
            attempts = [login._replace(address=source, tls=tls) for source in _source_addresses(host) for tls in tls_choices]
        if role.username:
            yield f"{client} (role {role.username}, from {host or 'the Unix socket'})", attempts


def _source_addresses(host: str) -> tuple[str, ...]:
    """Returns the addresses from which a connection of this host may come."""
    if host == "localhost":
        return ("127.0.0.1", "::1")
    if host.startswith("127."):
        return (host, "127.0.0.1")
    return (host,)
