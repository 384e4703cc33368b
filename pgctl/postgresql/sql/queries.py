"""Holds the queries about the server's state, and converts their rows into values.

The state comes as one JSON object. `_POSITION_FIELDS` and `_REPLICATION_FIELDS` are lists of its keys and values, which
several queries share. A function that takes an `Instance` opens a connection of its own.
"""

from collections.abc import Mapping
from typing import Any

from pgctl.model.server.server_state import Phase, Positions, Slot, WalSender
from pgctl.model.stored import sync
from pgctl.model.values import json_values
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, wraparound
from pgctl.primitives.units import Instant, Seconds

IDLE_CHECKPOINTER = (None, "CheckpointerMain", "CheckpointWriteDelay")
"""The wait events of a checkpointer that can read its configuration. None means that this role may not see them.

Before PostgreSQL 14 the delay is not shown, and a spread checkpoint counts as busy from its beginning to its end.
"""

CONNECTABLE_DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1"
"""This lists the databases that accept connections, templates too. The limit -2 marks an interrupted DROP DATABASE."""

_POSITION_FIELDS = """
  'recovery', r.recovery,
  'started', to_char(pg_postmaster_start_time(), 'YYYY-MM-DD HH24:MI:SS.USTZH:TZM'),
  'lsn', CASE WHEN r.recovery THEN NULL ELSE pg_current_wal_flush_lsn() END,
  'received', CASE WHEN r.recovery THEN greatest(
      pg_last_wal_receive_lsn(), (SELECT written_lsn FROM pg_stat_get_wal_receiver())) END,
  'replayed', CASE WHEN r.recovery THEN pg_last_wal_replay_lsn() END,
  'replayed_at', CASE WHEN r.recovery
                      THEN to_char(pg_last_xact_replay_timestamp(), 'YYYY-MM-DD HH24:MI:SS.USTZH:TZM') END,
  'paused', CASE WHEN r.recovery THEN pg_is_wal_replay_paused() ELSE false END,
  'receiver', (SELECT json_build_array(status, received_tli, latest_end_lsn, pid)
               FROM pg_stat_get_wal_receiver() WHERE pid IS NOT NULL)"""
"""These are the server's role, start time and WAL positions. `r.recovery` is pg_is_in_recovery(), read once per query.

`receiver` is NULL without a WAL receiver. Otherwise it has its status, its timeline, the upstream's position and its pid.
"""

_IS_PENDING_RESTART = """pending_restart AND (source = 'configuration file'
                                    OR lower(s.name) IN (SELECT lower(f.name) FROM pg_file_settings f))"""
"""pending_restart alone is not enough: it stays set on a parameter that was added to the files and removed again."""

POSTMASTER_PARAMETERS = f"""
SELECT lower(name), setting, source, CASE WHEN {_IS_PENDING_RESTART} THEN 'differs' END
FROM pg_settings s WHERE context = 'postmaster' ORDER BY name"""
"""This lists the parameters that only a start sets, also those of extensions.

The last column is NULL unless the files have another value than the running one.
"""

_REPLICATION_FIELDS = """
  'reloaded', pg_conf_load_time()::text,
  'checkpoint_timeline', c.timeline_id,
  'commit_levels', (SELECT json_agg(json_build_array(
                             concat_ws(' in ', 'the role ' || pg_get_userbyid(nullif(setrole, 0)),
                                       (SELECT 'the database ' || datname FROM pg_database WHERE oid = setdatabase)),
                             split_part(item, '=', 2)) ORDER BY setdatabase, setrole)
                    FROM pg_db_role_setting, unnest(setconfig) item
                    WHERE split_part(item, '=', 1) = 'synchronous_commit'),
  'senders', (SELECT json_agg(json_build_array(coalesce(usename, ''), coalesce(application_name, ''), client_addr,
                              coalesce(state, ''), coalesce(sync_state, ''), coalesce(sync_priority, 0),
                              write_lsn, flush_lsn, replay_lsn, pid, coalesce(slot_name, ''))
                              ORDER BY application_name, pid)
              FROM pg_stat_replication LEFT JOIN pg_replication_slots ON active_pid = pid AND NOT temporary),
  'checkpointer', (SELECT coalesce(wait_event, 'busy') FROM pg_stat_activity WHERE backend_type = 'checkpointer'),
  'commits_wait', EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep')"""
"""These show whether commits are replicated synchronously. `c` is the row of pg_control_checkpoint().

- `reloaded`: when the configuration was last read.
- `commit_levels`: a pair for each ALTER ROLE or ALTER DATABASE that sets synchronous_commit: its scope in words, and the
  level.
- `senders`: the walsenders, with the fields of `WalSender`.
- `checkpointer`: the checkpointer's wait event, or `busy` if it waits for nothing.
- `commits_wait`: whether some commit waits for a synchronous standby now.
"""
_FROM_CONTROL = "FROM (SELECT pg_is_in_recovery() AS recovery) r, pg_control_checkpoint() c"

_REPLICATION_QUERY = f"SELECT json_build_object({_POSITION_FIELDS}, {_REPLICATION_FIELDS}) {_FROM_CONTROL}"
"""The part of `_STATE_QUERY` that a synchronous leader needs every second."""

_STATE_QUERY = f"""
SELECT json_build_object(
  'detached', r.recovery AND current_setting('primary_conninfo') = ''
              AND NOT EXISTS (SELECT FROM pg_stat_get_wal_receiver() WHERE pid IS NOT NULL),
  {_POSITION_FIELDS},
  {_REPLICATION_FIELDS},
  'may_subscribe', EXISTS (SELECT FROM pg_replication_origin),
  'version', current_setting('server_version_num'),
  'system_identifier', (SELECT system_identifier::text FROM pg_control_system()),
  'redo', c.redo_lsn,
  'control_timeline', (SELECT min_recovery_end_timeline FROM pg_control_recovery()),
  'wal_file', CASE WHEN r.recovery THEN NULL ELSE pg_walfile_name(pg_current_wal_flush_lsn()) END,
  'replay_wait', (SELECT json_build_array(wait_event_type, wait_event) FROM pg_stat_activity
                  WHERE r.recovery AND backend_type = 'startup'),
  'apply_delay', extract(epoch FROM current_setting('recovery_min_apply_delay')::interval),
  'waits_for_disk', EXISTS (SELECT FROM pg_stat_get_activity(NULL)
                            WHERE lower(wait_event) IN ('walwrite', 'walsync', 'walinitwrite', 'walinitsync')),
  'ages', {wraparound.AGES},
  'slots', (SELECT json_agg(row_to_json(s)::text ORDER BY slot_name) FROM pg_replication_slots s),
  'archive_failure', CASE WHEN current_setting('server_version_num')::int >= 150000
                          THEN (SELECT last_failed_wal FROM pg_stat_archiver
                                WHERE last_failed_time > coalesce(last_archived_time, '-infinity')
                                  AND (current_setting('archive_mode') = 'always'
                                       OR current_setting('archive_mode') = 'on' AND NOT r.recovery)) END,
  'archived_at', CASE WHEN current_setting('server_version_num')::int >= 150000
                      THEN (SELECT extract(epoch FROM coalesce(last_archived_time, stats_reset)) FROM pg_stat_archiver) END,
  'settings', (SELECT json_object_agg(name, setting) FROM (
                 SELECT n AS name, current_setting(n, true) AS setting FROM unnest(ARRAY[
                   'synchronous_standby_names', 'synchronous_commit', 'restore_command', 'wal_log_hints',
                   'data_checksums', 'synchronized_standby_slots']) n) named),
  'limits', CASE WHEN r.recovery AND pg_is_wal_replay_paused()
                 THEN (SELECT json_object_agg(name, setting) FROM pg_settings WHERE context = 'postmaster'
                                                                                AND vartype = 'integer') END,
  'pending', (SELECT json_agg(json_build_array(name, current_setting(name), (
                       SELECT f.setting FROM pg_file_settings f WHERE f.name = s.name ORDER BY f.seqno DESC LIMIT 1),
                       setting) ORDER BY name)
              FROM pg_settings s WHERE pg_conf_load_time()::text <> $1 AND {_IS_PENDING_RESTART})
)
{_FROM_CONTROL}
"""
"""This reads everything that `process.probe` needs, in one round trip. These keys need a word:

- `detached`: the standby has neither a primary_conninfo nor a WAL receiver. It is read before the positions, so that they
  are final if it holds. `pg_stat_get_wal_receiver` has a row even without a receiver, hence the test of its pid.
- `may_subscribe`: the data may have subscriptions. Each has a replication origin, which can be read without waiting for a
  lock on pg_subscription.
- `replay_wait`: the type and name of the startup process's wait event.
- `ages`: the ages of the oldest transaction ID and multixact ID.
- `slots`: the text of each slot's row, so that a row that has not changed need not be parsed again.
- `archive_failure`: the segment on which the archiver has failed since its last success. It and `archived_at` are NULL
  before PostgreSQL 15, where statistics come from a file that their collector writes when asked, which may take seconds.
- `limits`: the running values of max_connections and the like, while replay is paused. It pauses if the primary raises one.
- `pending`: the parameters that wait for a restart, each with its name, its running value with the unit, its value in the
  files, and its running value in the base unit. It is skipped if the last reload was at the time $1 (see `read_state`).
"""
_STATE_QUERY_SINCE_15 = _STATE_QUERY.replace(
    "FROM pg_replication_slots s",
    """FROM (SELECT *, plugin IS NOT NULL AND (pg_stat_get_replication_slot(slot_name)).total_txns > 0 AS has_sent
             FROM pg_replication_slots) s""",
)
"""PostgreSQL 13 has no statistics of slots, and those of 14 may take seconds to read."""


SLOTS_BY_NAME = "SELECT row_to_json(s) FROM pg_replication_slots s WHERE slot_name = ANY(%s)"
"""The slots with the given names, as `slots` reads them."""
_POSITIONS_QUERY = f"SELECT json_build_object({_POSITION_FIELDS}) FROM (SELECT pg_is_in_recovery() AS recovery) r"


_OLDEST_TRANSACTIONS = """
SELECT format('%s of %s in %s, pid %s, %s s old', coalesce(nullif(application_name, ''), 'a transaction'),
              usename, datname, pid, extract(epoch FROM now() - xact_start)::int)
FROM pg_stat_activity
WHERE xact_start IS NOT NULL AND backend_type = 'client backend' AND pid <> pg_backend_pid()
ORDER BY xact_start LIMIT 3"""


def describe_transactions(instance: Instance, deadline: Instant) -> str:
    """Describes the three oldest transactions, without their statements, which may hold secrets. Raises ServerError."""
    with connection.local(instance, "transactions", deadline) as conn:
        descriptions = [str(line) for (line,) in conn.rows(_OLDEST_TRANSACTIONS, None, deadline)]
    return ", ".join(descriptions) or "no transaction, but a client that keeps its connection (pool_mode = session)"


def read_positions(conn: connection.Connection, deadline: Instant) -> Positions:
    """Returns the server's positions. Raises ServerError."""
    return positions(conn.row(_POSITIONS_QUERY, None, deadline)[0])


def positions(state: Mapping[str, Any]) -> Positions:
    """Returns the WAL positions in a result of `_STATE_QUERY`."""
    replayed = parse_lsn(state["replayed"])
    received = parse_lsn(state["received"])
    furthest = max(filter(None, (received, replayed)), default=None)
    return Positions(
        phase=Phase.STANDBY if state["recovery"] else Phase.PRIMARY,
        start_time=state["started"],
        lsn=furthest if state["recovery"] else parse_lsn(state["lsn"]),
        receive_lsn=received,
        replay_lsn=replayed,
        replay_timestamp=state["replayed_at"],
        replay_paused=bool(state["paused"]),
        stream_ended=not state["receiver"] or state["receiver"][0] != "streaming",
    )


def read_state(conn: connection.Connection, last: Mapping[str, Any] | None, deadline: Instant) -> Mapping[str, Any]:
    """Returns the server's state, with the keys of `_STATE_QUERY`. Raises ServerError.

    Reading pg_settings takes longer than all the rest. If no restart was pending in the `last` result, only a reload can
    change that, so the query skips pg_settings until the time of the last reload changes.
    """
    # No reload time equals the empty text, so with that the query reads pg_settings.
    checked_reload_time = last["reloaded"] if last is not None and not last["pending"] else ""
    sql = _STATE_QUERY_SINCE_15 if conn.server_version >= 150000 else _STATE_QUERY
    state: Mapping[str, Any] = conn.prepared_row("pgctl_state", sql, (checked_reload_time,), deadline)[0]
    return state


def read_replication(conn: connection.Connection, deadline: Instant) -> Mapping[str, Any]:
    """Returns the server's positions and walsenders, by the names in `_REPLICATION_QUERY`. Raises ServerError."""
    state: Mapping[str, Any] = conn.prepared_row("pgctl_replication", _REPLICATION_QUERY, (), deadline)[0]
    return state


def server_fingerprint(state: Mapping[str, Any]) -> object:
    """Returns a value that changes with the server's start, role, timeline and settings.

    `state` is a result of `read_state` or of `read_replication`.
    """
    return tuple(state[name] for name in ("started", "recovery", "checkpoint_timeline", "reloaded", "commit_levels"))


def parse_lsn(text: str | None) -> Lsn | None:
    """Parses a pg_lsn column. Returns None for NULL, and for 0/0, with which PostgreSQL means none."""
    if not text:
        return None
    return lsns.parse(text) or None


def local_commits(state: Mapping[str, Any]) -> str:
    """Names the first role, database or server whose synchronous_commit waits for no standby. It is empty if all wait.

    The server's own level is read in the agent's session. A database or a role may have set another level for that session.
    """
    levels = [*(state["commit_levels"] or ()), ("the server", state["settings"].get("synchronous_commit") or "on")]
    for scope, level in levels:
        if not sync.waits_for_standby(level):
            return str(scope or "every role")  # ALTER ROLE ALL names neither a role nor a database
    return ""


def awaited_slots(state: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the slots in synchronized_standby_slots, which exists from PostgreSQL 17 on."""
    names = (state["settings"].get("synchronized_standby_slots") or "").split(",")
    return tuple(name.strip(' "').lower() for name in names if name.strip())


def senders(rows: list[list[Any]] | None) -> tuple[WalSender, ...]:
    """Converts the rows of pg_stat_replication. Three of the columns are the write, flush and replay LSNs."""
    return tuple(WalSender(*row[:6], *map(parse_lsn, row[6:9]), *row[9:]) for row in rows or ())


def slots(rows: list[Mapping[str, Any]] | None) -> tuple[Slot, ...]:
    """Converts the rows of pg_replication_slots. Columns that an older server lacks count as false."""
    return tuple(
        Slot(
            name=row["slot_name"],
            type=row["slot_type"],
            active=row["active"],
            restart_lsn=parse_lsn(row["restart_lsn"]),
            confirmed_flush_lsn=parse_lsn(row["confirmed_flush_lsn"]),
            database=row["database"],
            plugin=row["plugin"],
            has_xmin=row["xmin"] is not None or row["catalog_xmin"] is not None,
            catalog_xmin=json_values.integer(row["catalog_xmin"]),
            wal_status=row.get("wal_status"),
            failover=row.get("failover", False),
            synced=row.get("synced", False),
            temporary=row["temporary"],
            has_sent=bool(row.get("has_sent")),
        )
        for row in rows or ()
    )


def nudge_standbys(instance: Instance, deadline: Instant) -> None:
    """Commits an empty message, without waiting for a standby. Raises ServerError.

    A waiting commit is released only when a walsender hears from its standby. After a change of synchronous_standby_names,
    an idle standby with all WAL would stay silent for wal_receiver_status_interval (10 s). Source: PostgreSQL 15,
    src/backend/replication/syncrep.c.
    """
    with connection.local(instance, "stir", deadline) as conn:
        conn.rows("SET synchronous_commit = 'local'", None, deadline)
        conn.rows("SELECT pg_logical_emit_message(true, 'pgctl', 'synchronous_standby_names')", None, deadline)


def read_activity(instance: Instance, deadline: Instant) -> str:
    """Describes a running backup, or a transaction that is older than ten seconds. It is empty if there is neither.

    A backup over the replication protocol shows in the walsender's state. One begun by pg_backup_start is recognized only by
    its session's last statement or application name. Source: PostgreSQL 15, 26.3.3 and 28.2.3.
    """
    with connection.local(instance, "activity", deadline) as conn:
        return "".join(str(line) for (line,) in conn.rows(_ACTIVITY, None, deadline))


_ACTIVITY = """
SELECT 'a backup runs: process ' || pid FROM pg_stat_replication WHERE state = 'backup'
UNION ALL
SELECT 'a backup runs: process ' || pid FROM pg_stat_activity
    WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'
    AND (query ~* 'pg_(backup_start|start_backup)' OR application_name ~* 'pgbackrest.*backup')
UNION ALL
SELECT 'a transaction of process ' || pid || ' runs since ' || date_trunc('second', xact_start) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start < clock_timestamp() - interval '10 s'
    AND application_name <> 'pgctl analyze'
LIMIT 1"""
"""This describes the first activity that it finds. The agent's own long ANALYZE does not count."""

STATEMENT_TIMEOUT = Seconds(2.0)
"""The limit for statements on the connection that `probe` keeps."""
