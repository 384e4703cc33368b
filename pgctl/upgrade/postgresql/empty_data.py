"""Makes an empty data directory of another major version that pg_upgrade can fill with the present data.

Source: PostgreSQL 17, pg_upgrade and initdb.
"""

from collections.abc import Mapping, Sequence

from pgctl.postgresql.config import config_text
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant

_LIKE_THE_OLD = """
SELECT (SELECT rolname FROM pg_roles WHERE oid = 10), pg_encoding_to_char(encoding), datcollate, datctype,
       (SELECT setting::bigint / 1048576 FROM pg_settings WHERE name = 'wal_segment_size'),
       current_setting('data_checksums') = 'on'
FROM pg_database WHERE datname = 'template0'"""
_FOR_SLOTS = "SELECT name, setting FROM pg_settings WHERE name IN ('wal_level', 'max_replication_slots')"
"""What pg_upgrade asks for before it carries over logical slots and subscriptions."""
_CHECKSUMS_BY_DEFAULT = _COUNTS_ORIGINS = 18


def make(
    new: Instance, major: int, settings: Mapping[str, str], conn: Connection, until: Instant, more: Sequence[str] = ()
) -> str:
    """Creates the data directory of `new`, with its binaries. Returns the bootstrap superuser. Raises ServerError.

    `conn` is a session on the current server. `settings` are those that the new server needs for the data, such as
    libraries. `more` are options of initdb.
    """
    owner, *words = _words(conn, major, until)
    new.run(
        ["initdb", f"--pgdata={new.data_dir}", f"--username={owner}", "--auth=trust", "--no-sync", *words, *more],
        until,
        cancelled=new.cancelled,
        cwd=new.data_dir.parent,
    ).require(f"initdb of PostgreSQL {major} failed")
    like: dict[str, str] = dict(conn.rows(_FOR_SLOTS, None, until))
    if major >= _COUNTS_ORIGINS:
        like["max_active_replication_origins"] = like["max_replication_slots"]
    with open(new.data_dir / "postgresql.conf", "a", encoding="utf-8") as file:
        file.write(config_text.assignments({**like, **settings}))
    return owner


def _words(conn: Connection, major: int, until: Instant) -> tuple[str, ...]:
    """The bootstrap superuser, and the options of initdb for a compatible cluster."""
    ((owner, encoding, collate, ctype, segment, checksums),) = conn.rows(_LIKE_THE_OLD, None, until)
    words = (f"--encoding={encoding}", f"--lc-collate={collate}", f"--lc-ctype={ctype}", f"--wal-segsize={segment}")
    if checksums:
        return (owner, *words, "--data-checksums")
    return (owner, *words, "--no-data-checksums") if major >= _CHECKSUMS_BY_DEFAULT else (owner, *words)
