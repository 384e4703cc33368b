"""Holds the advice that `pgctl dsn --pooler` prints: what transaction pooling gains and loses, in general and by driver.

No connection string can make transaction pooling safe, because that depends on what the application does with its sessions.
"""

from collections.abc import Mapping

_GAINED = "Gained: clients only wait during a switchover, and many of them share a few server connections."
_LOST = (
    "Lost: whatever a session keeps between transactions. Settings such as the isolation level, the role and search_path, "
    "advisory locks and LISTEN are lost without an error, which can change results. Temporary tables and named prepared "
    "statements are lost too. Use SET LOCAL or ALTER ROLE ... SET, and run pg_dump and migrations without --pooler."
)
_WITH_RESET = "The pooler resets a session after each transaction, so a short one takes about twice the processor time."
_WITHOUT_RESET = (
    "pooler_reset is not on, so what one client leaves in a session reaches others, which can then get the wrong rows."
)

_SET_BY_DRIVER: Mapping[str, str] = {
    "libpq": "libpq sets nothing by itself, but its programs do. pg_dump sets row_security and search_path for the session, "
    "so its dump can lack rows. psycopg2 in autocommit mode sets the isolation level and read-only mode for the session.",
    "jdbc": "pgJDBC applies setTransactionIsolation and setSchema to the session, so SERIALIZABLE runs as READ COMMITTED. "
    "Begin each transaction with SET TRANSACTION instead. This string turns its named prepared statements off.",
    "npgsql": "Npgsql keeps statements in the session after Prepare, or with Max Auto Prepare: use neither. "
    "This string turns its own reset of sessions off.",
    "pgx": "pgx keeps prepared statements in the session. This string turns that off, except for a call of Prepare.",
    "node": "node-postgres keeps each query that has a `name` as a prepared statement in the session: give none a name.",
    "psycopg": "psycopg 3 keeps a repeated query as a prepared statement in the session: pass prepare_threshold=None.",
    "django": "Django sets the role of assume_role for the session, so queries run with the rights of the login role. "
    "These lines turn its server-side cursors off.",
    "sqlalchemy": "SQLAlchemy runs the hooks for `connect` once for each session, so what they set is lost. With psycopg 3 "
    "it keeps prepared statements there: pass connect_args={'prepare_threshold': None}.",
    "rails": "Rails sets intervalstyle, schema_search_path and `variables` for the session, and reads intervals as nil "
    "without the first: use ALTER ROLE ... SET intervalstyle = iso_8601. Its migrations hold an advisory lock. "
    "These lines turn its prepared statements off.",
    "pdo": "PDO keeps prepared statements in the session, under the same names in every process: "
    "set PDO::PGSQL_ATTR_DISABLE_PREPARES.",
    "asyncpg": "asyncpg keeps prepared statements in the session: pass statement_cache_size=0.",
}


def remarks(driver: str, *, resets: bool) -> tuple[str, ...]:
    """Returns the paragraphs that follow a string for the pooler. `resets` is the setting `pooler_reset`."""
    reset_remark = _WITH_RESET if resets else _WITHOUT_RESET
    return _GAINED, _LOST, reset_remark, _SET_BY_DRIVER[driver]
