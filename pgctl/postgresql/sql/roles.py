"""Creates or alters the roles of a new or restored cluster. A password reaches the server only as its SCRAM or MD5 verifier.

Source: PostgreSQL 15, pg_rewind, Notes (the four functions).
"""

from pgctl.config.sections import Credentials, PostgresSection
from pgctl.model.values.pg_syntax import quoted
from pgctl.postgresql import version
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_REWIND_FUNCTIONS = (
    "pg_catalog.pg_ls_dir(text, boolean, boolean)",
    "pg_catalog.pg_stat_file(text, boolean)",
    "pg_catalog.pg_read_binary_file(text)",
    "pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)",
)


def create_superuser(conn: Connection, role: Credentials, deadline: Instant) -> None:
    """Creates the superuser of a restored server, if both name and password are configured. Raises ServerError."""
    if role.username and role.password:
        _create_or_alter(conn, role, "SUPERUSER", deadline)


def create_replication_and_rewind(conn: Connection, section: PostgresSection, deadline: Instant) -> None:
    """Creates the replication role, and the rewind role with its grants. Raises ServerError."""
    superuser_name = section.superuser.username
    if section.replication.username and section.replication.username != superuser_name:
        _create_or_alter(conn, section.replication, "REPLICATION", deadline)
    role = section.rewind
    if not role.username or role.username == superuser_name:
        return
    _create_or_alter(conn, role, "REPLICATION" if role.username == section.replication.username else "", deadline)
    name = quoted(role.username)
    for function in _REWIND_FUNCTIONS:
        conn.rows(f"GRANT EXECUTE ON FUNCTION {function} TO {name}", None, deadline)
    major = version.major_of(conn.server_version)
    if major >= version.CHECKPOINT_ROLE:
        # So that the rewind role can end the wait for a fresh primary's first checkpoint.
        conn.rows(f"GRANT pg_checkpoint TO {name}", None, deadline)
    if major >= version.RESERVED_CONNECTIONS:
        # So that clients that take all other connections do not keep a member from being rewound.
        conn.rows(f"GRANT pg_use_reserved_connections TO {name}", None, deadline)
    if major >= version.LOG_STANDBY_SNAPSHOT:
        # So that a standby can create a logical slot without waiting for the primary's next snapshot record.
        conn.rows(f"GRANT EXECUTE ON FUNCTION pg_catalog.pg_log_standby_snapshot() TO {name}", None, deadline)


def set_passwords(conn: Connection, section: PostgresSection, deadline: Instant) -> None:
    """Gives those of the agent's roles that exist the configured passwords, and nothing else. Raises ServerError."""
    for role in (section.superuser, section.replication, section.rewind):
        if role.password and _exists(conn, role, deadline):
            _run_with_password(conn, f"ALTER ROLE {quoted(role.username)}", role, deadline)


def check_rewind(conn: Connection, deadline: Instant) -> None:
    """Raises ServerError if the role of this connection may not read what pg_rewind needs."""
    sql = "SELECT f FROM unnest(%s::text[]) f WHERE NOT has_function_privilege(f, 'EXECUTE')"
    if denied := conn.rows(sql, [list(_REWIND_FUNCTIONS)], deadline):
        name = conn.row("SELECT quote_ident(current_user)", None, deadline)[0]
        grants = "; ".join(f"GRANT EXECUTE ON FUNCTION {function} TO {name}" for (function,) in denied)
        raise ServerError(f"the role {name} may not read the files there", hint=f"Run this on the primary: {grants}")


def _exists(conn: Connection, role: Credentials, deadline: Instant) -> bool:
    return bool(conn.rows("SELECT 1 FROM pg_roles WHERE rolname = %s", [role.username], deadline))


def _create_or_alter(conn: Connection, role: Credentials, attributes: str, deadline: Instant) -> None:
    verb = "ALTER" if _exists(conn, role, deadline) else "CREATE"
    _run_with_password(conn, f"{verb} ROLE {quoted(role.username)} WITH LOGIN {attributes}".rstrip(), role, deadline)


def _run_with_password(conn: Connection, statement: str, role: Credentials, deadline: Instant) -> None:
    """Runs a CREATE ROLE or ALTER ROLE, with a PASSWORD clause if the role has a password."""
    if not role.password:
        conn.rows(statement, None, deadline)
        return
    algorithm = str(conn.row("SHOW password_encryption", None, deadline)[0])
    verifier = conn.verifier(role.password, role.username, algorithm)
    conn.rows(f"{statement.replace('%', '%%')} PASSWORD %s", [verifier], deadline)
