"""Slowly analyzes the tables that have not been analyzed since the server's promotion.

Autovacuum chooses tables by their counts of dead and changed rows, and those are not replicated. ANALYZE estimates the dead
rows again. Nothing is stored about the progress: the server knows when it last analyzed each table, and the timeline's
history file is as old as the promotion.

Unlike autovacuum, ANALYZE does not give way to a session that needs its lock, and all clients of the table would queue
behind that session. So a second session watches the ANALYZE, and cancels it: the analysis *gives way*.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, observations
from pgctl.postgresql.sql.connection import Connection, QueryFailed
from pgctl.primitives.errors import Postponed, ServerError
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

_QUERY_TIMEOUT_S = 60.0
_TABLE_WITHIN = 6 * 3600.0
"""The sample does not grow with the table. With the highest statistics target it takes one to three hours."""
_WATCH_EVERY = Seconds(0.25)
_LONGEST_PAUSE = 0.25
_GAVE_WAY_SQLSTATES = ("55P03", "57014", "40")
"""SQLSTATEs and their classes: a lock timeout, a cancellation, a deadlock."""
_TRANSIENT_SQLSTATES = (*_GAVE_WAY_SQLSTATES, "57", "53", "08")
"""After these errors a table is tried again. The added classes are a shutdown, a lack of resources and a lost connection."""

_AUTOVACUUM_RUNS = "SELECT current_setting('autovacuum')::bool AND current_setting('track_counts')::bool"
_HAS_FREE_CONNECTIONS = """
SELECT count(*) + 2 <= current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
FROM pg_stat_activity WHERE backend_type = 'client backend'"""
"""The connections that are reserved for superusers must stay free for the agent's probes and for an operator.

The query asks for room for two more sessions besides those.
"""
_PREPARE_SESSION = """
SET synchronous_commit = local; SET lock_timeout = '100ms'; SET vacuum_cost_delay = '10ms'; SET vacuum_cost_limit = 100;
SET vacuum_cost_page_hit = 1; SET vacuum_cost_page_miss = 10; SET vacuum_cost_page_dirty = 20;
SELECT pg_backend_pid(), oid FROM pg_database WHERE datname = current_database()"""
"""These costs allow 1000 page reads a second."""
_TABLES_TO_ANALYZE = """
SELECT oid::regclass::text FROM pg_class, pg_stat_file(pg_relation_filepath(oid), true) file
WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND oid <> 'pg_statistic'::regclass
  AND file.size >= pg_size_bytes(CASE WHEN oid < 16384 THEN '8MB' ELSE '64kB' END)
  AND true = ALL (SELECT option_value::bool FROM pg_options_to_table(reloptions) WHERE option_name = 'autovacuum_enabled')
  AND greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid), '-infinity')
      <= (SELECT coalesce(modification + '1s', '-infinity') FROM pg_stat_file(%s, true))
ORDER BY file.size, oid"""
"""Lists the tables that were not analyzed since the given history file was written, the smallest first.

The size is that of the file, because pg_relation_size would wait for locks. A second is added because a file's time is
rounded down. OIDs below 16384 belong to the catalogs.
"""
_BLOCKS_OTHERS = """
WITH locks AS (SELECT * FROM pg_locks)
SELECT EXISTS (SELECT FROM locks held JOIN locks wanted USING (database, relation)
               WHERE held.pid = %s AND held.granted AND NOT wanted.granted),
       EXISTS (SELECT FROM locks WHERE classid = 'pg_database'::regclass AND objid = %s
               AND mode IN ('ShareLock', 'AccessExclusiveLock'))"""
"""Returns whether another session waits for a table that a pid has locked, and whether one needs the whole database.

A statement that drops, renames or copies a database fails unless all sessions leave that database.
"""


class Analysis:
    """Tracks the tables and databases that were analyzed after one promotion. `analyzed` counts the tables."""

    def __init__(self, timeline: int) -> None:
        self.analyzed = 0
        self._history_file = f"pg_wal/{timeline:08X}.history"
        self._finished_databases: set[str] = set()

    def proceed(self, instance: Instance) -> None:
        """Analyzes the remaining tables until `instance.cancelled`. Raises Postponed or ServerError if some are left."""
        error_by_location: dict[str, ServerError] = {}
        with connection.local(instance, "analyze", instance.after(_QUERY_TIMEOUT_S)) as watcher:
            if not watcher.row(_AUTOVACUUM_RUNS, None, instance.after(_QUERY_TIMEOUT_S))[0]:
                return
            databases = observations.databases(watcher, instance.after(_QUERY_TIMEOUT_S))
            for database in databases:
                if database in self._finished_databases:
                    continue
                if not watcher.row(_HAS_FREE_CONNECTIONS, None, instance.after(_QUERY_TIMEOUT_S))[0]:
                    raise Postponed("nearly all of max_connections are in use")
                try:
                    self._analyze_database(instance, watcher, database)
                    self._finished_databases.add(database)
                except ServerError as error:
                    if instance.cancelled() or watcher.closed:
                        raise
                    error_by_location[f'in the database "{database}"'] = error
                instance.clock.sleep(Seconds(_LONGEST_PAUSE))
        if error_by_location:
            raise _most_serious(error_by_location)

    def _analyze_database(self, instance: Instance, watcher: Connection, database: str) -> None:
        """Analyzes the tables of one database. Raises Postponed or ServerError if some must be tried again."""
        error_by_location: dict[str, ServerError] = {}
        with connection.local(instance, "analyze", instance.after(_QUERY_TIMEOUT_S), database=database) as conn:
            session = _WatchedSession(instance, conn, watcher)
            for (table,) in session.run(_TABLES_TO_ANALYZE, [self._history_file]):
                try:
                    session.run(f"ANALYZE {table}")
                    self.analyzed += 1
                except QueryFailed as error:
                    if error.sqlstate.startswith(_TRANSIENT_SQLSTATES):
                        error_by_location[table] = error
                    else:  # the message may quote a row
                        log.warning('could not analyze %s in "%s"  sqlstate=%s', table, database, error.sqlstate)
        if error_by_location:
            raise _most_serious(error_by_location)


def _most_serious(error_by_location: Mapping[str, ServerError]) -> ServerError:
    """Returns the first real failure, or Postponed if the work has only given way. The keys are tables or databases."""
    for location, error in error_by_location.items():
        if not _has_given_way(error):
            return ServerError(f"{location}: {error}")
    location, error = next(iter(error_by_location.items()))
    return Postponed(f"{location}: {error}")


def _has_given_way(error: ServerError) -> bool:
    """Returns whether the work has ended only so that another session need not wait for it."""
    return isinstance(error, Postponed) or (
        isinstance(error, QueryFailed) and error.sqlstate.startswith(_GAVE_WAY_SQLSTATES)
    )


class _WatchedSession:
    """A throttled session that gives way to all others."""

    def __init__(self, instance: Instance, conn: Connection, watcher: Connection) -> None:
        self._instance = instance
        self._conn = conn
        self._watcher = watcher
        self._pid, self._database_oid = conn.row(_PREPARE_SESSION, None, instance.after(_QUERY_TIMEOUT_S))
        self._next_watch_at = instance.after(_WATCH_EVERY)

    def run(self, sql: str, parameters: list[str] | None = None) -> list[connection.Row]:
        """Runs a statement, and then pauses, because vacuum_cost_delay does not count processor time. Raises ServerError."""
        clock = self._instance.clock
        self._cancel_if_blocking()
        started_at = clock.now()
        deadline = self._instance.after(_TABLE_WITHIN)
        try:
            rows = self._conn.rows(sql, parameters, deadline, every=_WATCH_EVERY, meanwhile=self._cancel_if_blocking)
        except QueryFailed:
            raise
        except ServerError:
            self._cancel()  # the server would not notice that the connection is closed
            raise
        clock.sleep(Seconds(min(clock.now() - started_at, _LONGEST_PAUSE)))
        return rows

    def _cancel_if_blocking(self) -> None:
        """Cancels a statement that blocks another session. Raises ServerError if this session must end."""
        instance = self._instance
        if instance.cancelled():
            raise ServerError("it was interrupted")
        if instance.clock.now() < self._next_watch_at:
            return
        self._next_watch_at = instance.after(_WATCH_EVERY)
        deadline = instance.after(_QUERY_TIMEOUT_S)
        blocks_table, blocks_database = self._watcher.row(_BLOCKS_OTHERS, [self._pid, self._database_oid], deadline)
        if blocks_database:
            raise Postponed("another session needs the database for itself")
        if blocks_table:
            self._cancel()

    def _cancel(self) -> None:
        with suppress(ServerError):
            self._watcher.rows("SELECT pg_cancel_backend(%s)", [self._pid], self._instance.after(_QUERY_TIMEOUT_S))
