"""Makes an empty data directory of another major version that pg_upgrade can fill with the present data.

Source: PostgreSQL 17, pg_upgrade and initdb.
"""

from collections.abc import Mapping, Sequence

from pgctl.postgresql.config import config_text
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant

_INITDB_PROPERTIES = """
SELECT (SELECT rolname FROM pg_roles WHERE oid = 10), pg_encoding_to_char(encoding), datcollate, datctype,
       (SELECT setting::bigint / 1048576 FROM pg_settings WHERE name = 'wal_segment_size'),
       current_setting('data_checksums') = 'on'
FROM pg_database WHERE datname = 'template0'"""
"""Returns the bootstrap superuser (OID 10), the encoding, the locale, the WAL segment size in MB, and data_checksums."""
_SLOT_SETTINGS = "SELECT name, setting FROM pg_settings WHERE name IN ('wal_level', 'max_replication_slots')"
"""pg_upgrade checks these parameters of the new server before it carries over logical slots and subscriptions."""
_CHECKSUMS_BY_DEFAULT_SINCE = 18
_LIMITS_ORIGINS_SINCE = 18
"""From this version on replication origins have a limit of their own. Before it, max_replication_slots limited them."""


def make(
    new: Instance,
    major: int,
    settings: Mapping[str, str],
    conn: Connection,
    until: Instant,
    extra_options: Sequence[str] = (),
) -> str:
    """Runs initdb for the data directory of `new`, and returns the name of the bootstrap superuser. Raises ServerError.

    `conn` is a session on the current server, whose encoding, locale and checksums the new directory gets. `settings` are
    the parameters that the new server needs for the data, such as libraries. `extra_options` are passed to initdb.
    """
    owner, *options = _owner_and_options(conn, major, until)
    new.run(
        ["initdb", f"--pgdata={new.data_dir}", f"--username={owner}", "--auth=trust", "--no-sync", *options, *extra_options],
        until,
        cancelled=new.cancelled,
        cwd=new.data_dir.parent,
    ).require(f"initdb of PostgreSQL {major} failed")
    slot_settings: dict[str, str] = dict(conn.rows(_SLOT_SETTINGS, None, until))
    if major >= _LIMITS_ORIGINS_SINCE:
        slot_settings["max_active_replication_origins"] = slot_settings["max_replication_slots"]
    with open(new.data_dir / "postgresql.conf", "a", encoding="utf-8") as file:
        file.write(config_text.assignments({**slot_settings, **settings}))
    return owner


def _owner_and_options(conn: Connection, major: int, until: Instant) -> tuple[str, ...]:
    """Returns the bootstrap superuser, followed by the options of initdb for a compatible cluster."""
    ((owner, encoding, collate, ctype, segment, checksums),) = conn.rows(_INITDB_PROPERTIES, None, until)
    options = (f"--encoding={encoding}", f"--lc-collate={collate}", f"--lc-ctype={ctype}", f"--wal-segsize={segment}")
    if checksums:
        return (owner, *options, "--data-checksums")
    return (owner, *options, "--no-data-checksums") if major >= _CHECKSUMS_BY_DEFAULT_SINCE else (owner, *options)
