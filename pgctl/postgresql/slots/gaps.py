"""Stops the change streams that could continue after a gap: it replaces logical slots, and disables subscriptions.

A logical slot is replaced by a *placeholder*, a physical slot of the same name that retains no WAL. Its consumer then gets
an error, even one that would create a missing slot. A saved copy can replace the placeholder again. PostgreSQL binds a copy
to the database of the session that makes it, so only that second copy needs a session in the slot's database.

A standby can neither disable a subscription nor drop a synchronized slot, and its promotion starts the subscriptions at
once. So the statement is sent before the promotion, and waits in the server for the end of recovery. It disables them within
a millisecond and without waiting for the disk, while an apply worker must first be started and connect to its publisher. It
also outlasts the agent. PostgreSQL has no lock that a standby could hold against that worker, or against a consumer. One
that is quicker all the same gets a few changes from after the gap, and is then stopped like any other.

The catalog is updated directly, because ALTER SUBSCRIPTION needs a session in each database. A second, durable transaction
updates the row again and creates a replication origin as a mark: while both rows have the same xmin, nobody has altered the
subscription since.
"""

import json
import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import StreamsToStop, Subscriptions, WantedSlot
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, observations
from pgctl.postgresql.sql.connection import Connection, SessionRefused
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)

_CONNECT_WITHIN = 3.0
_STOP_WITHIN = 10.0
_SLOTS_FOR_CLONES = 2
"""No copy is saved unless so many of max_replication_slots stay free."""
_SET_ARGUMENTS = """
SELECT set_config('pgctl.slots', %s::text[]::text, false), set_config('pgctl.subscriptions', %s, false),
       set_config('pgctl.spared', %s::text[]::text, false), set_config('pgctl.saved', %s, false),
       set_config('synchronous_commit', 'local', false)"""
"""A DO statement takes no parameters, so it reads them from the session's settings."""
_STOP_STREAMS = f"""
DO $$
DECLARE
    slot text;
    subscription oid;
    stopped oid[];
BEGIN
    WHILE pg_is_in_recovery() LOOP
        IF clock_timestamp() > statement_timestamp() + interval '10 min' THEN
            RAISE 'the server was not promoted';
        END IF;
        PERFORM pg_sleep(0.001);
        COMMIT;
    END LOOP;
    COMMIT;  -- a transaction that has begun in recovery is read-only
    SET LOCAL synchronous_commit = off;  -- a worker could apply rows while this commit waits for the disk
    WITH disabled AS (
        UPDATE pg_subscription SET subenabled = false
        WHERE subenabled AND NOT starts_with(subname, 'pgctl_') AND subname <> ALL (current_setting('pgctl.spared')::text[])
          AND CASE current_setting('pgctl.subscriptions') WHEN '{Subscriptions.ALL}' THEN true
              WHEN '{Subscriptions.ASYNCHRONOUS}' THEN {observations.WAITS_FOR_NO_STANDBY} END
        RETURNING oid)
    SELECT array_agg(oid) INTO stopped FROM disabled;
    COMMIT;
    -- A worker notices the change only between two transactions.
    PERFORM pg_terminate_backend(pid) FROM pg_stat_subscription WHERE subid = ANY (stopped);
    FOR subscription IN UPDATE pg_subscription SET subenabled = false WHERE oid = ANY (stopped) RETURNING oid LOOP
        PERFORM pg_replication_origin_drop(roname) FROM pg_replication_origin
        WHERE roname = '{observations.STOPPED_MARK}' || subscription;
        PERFORM pg_replication_origin_create('{observations.STOPPED_MARK}' || subscription);
    END LOOP;
    COMMIT;
    FOREACH slot IN ARRAY current_setting('pgctl.slots')::text[] LOOP
        PERFORM pg_copy_logical_replication_slot(slot_name, format(copy, pg_last_wal_replay_lsn() - '0/0')::name)
        FROM pg_replication_slots JOIN json_each_text(current_setting('pgctl.saved')::json) saved (original, copy)
          ON slot_name = original
        WHERE slot_name = slot AND slot_type = 'logical' AND wal_status <> 'lost'
          AND current_setting('max_replication_slots')::int
              > (SELECT count(*) + {_SLOTS_FOR_CLONES} FROM pg_replication_slots);
        WHILE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = slot AND slot_type = 'physical') LOOP
            BEGIN
                PERFORM pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = slot AND active;
                PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = slot;
                PERFORM pg_create_physical_replication_slot(slot);
            EXCEPTION
                WHEN object_in_use OR duplicate_object OR undefined_object THEN PERFORM pg_sleep(0.001);
                WHEN configuration_limit_exceeded THEN EXIT;
            END;
        END LOOP;
    END LOOP;
END $$"""
_SET_SLOT_AND_COPY = "SELECT set_config('pgctl.slot', %s, false), set_config('pgctl.copy', %s, false)"
_RESUME_SLOT = """
DO $$
DECLARE
    slot name := current_setting('pgctl.slot');
    copy name := current_setting('pgctl.copy');
BEGIN
    WHILE EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = copy) LOOP
        BEGIN
            PERFORM pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = slot AND active;
            PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = slot;
            PERFORM pg_copy_logical_replication_slot(copy, slot);
        EXCEPTION WHEN object_in_use OR duplicate_object THEN
            PERFORM pg_sleep(0.001);  -- a consumer is trying the placeholder, or has just created a slot of its own
            CONTINUE;
        END;
        PERFORM pg_drop_replication_slot(copy);
    END LOOP;
END $$"""
_STOPPED_SUBSCRIPTIONS = f"SELECT subname FROM pg_subscription s WHERE {observations.IS_STOPPED} ORDER BY 1"
_ENABLED_SUBSCRIPTIONS = "SELECT subname FROM pg_subscription WHERE subenabled"
_LOGICAL_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"


class StreamStopper:
    """Stops the streams at a promotion. Writes matter more, so the promotion does not wait for a session."""

    def __init__(self) -> None:
        self._overdue: StreamsToStop | None = None
        """The streams that the last promotion could not stop, because the server gave no session."""

    @contextmanager
    def at_promotion(self, instance: Instance, streams: StreamsToStop) -> Iterator[None]:
        """Stops the streams as soon as the block has promoted the server. A failure is only logged."""
        self._overdue = None
        if not streams.slots and streams.subscriptions is Subscriptions.NONE:
            yield
            return
        with ExitStack() as stack:
            waiting: Connection | None = None
            with suppress(ServerError):
                waiting = stack.enter_context(_connect(instance))
                _send(instance, waiting, streams)
            try:
                yield
            except ServerError:
                if waiting is not None and not waiting.closed:
                    _cancel_unless_promoting(instance, waiting)
                raise
            if waiting is not None and not waiting.closed:
                with suppress(ServerError):
                    waiting.await_statement(instance.after(_STOP_WITHIN))
        # This changes nothing, unless the waiting statement has failed: in a conflict with recovery, or at a copy.
        self._stop_now(instance, streams._replace(saved=()))

    def catch_up(self, instance: Instance, state: ServerState) -> None:
        """Stops the streams of the last promotion, if that could not, and the primary now answers."""
        if self._overdue is not None and state.phase is Phase.PRIMARY and state.queried:
            self._stop_now(instance, self._overdue)

    def _stop_now(self, instance: Instance, streams: StreamsToStop) -> None:
        overdue: StreamsToStop | None = streams
        try:
            with _connect(instance) as conn:
                overdue = None  # the server carries out a statement even if its client stops waiting
                _stop(instance, conn, streams)
        except ServerError as error:
            log.error("could not stop the logical slots and subscriptions that may have a gap: %s", error)
        self._overdue = overdue


def resume(instance: Instance, slot: WantedSlot, copy: str, deadline: Instant) -> None:
    """Replaces the placeholder of a slot by its saved copy. Raises ServerError, and may then leave the name free."""
    with connection.local(instance, "slots", deadline, database=slot.database or "") as conn:
        conn.rows(_SET_SLOT_AND_COPY, [slot.name, copy], deadline)
        conn.send_statement(_RESUME_SLOT)
        conn.await_statement(deadline)


def stop_after_restore(instance: Instance, host: str) -> None:
    """Stops all streams of data that have gone back in time. Raises ServerError."""
    try:
        conn = _connect(instance, host)
    except SessionRefused as error:  # the data are from before the agent's role was made, and may still be inspected
        log.error("could not stop the logical slots and subscriptions of the restored data: %s", error)
        return
    with conn:
        slots = tuple(name for (name,) in conn.rows(_LOGICAL_SLOTS, None, instance.after(_STOP_WITHIN)))
        if slots or conn.rows(_ENABLED_SUBSCRIPTIONS, None, instance.after(_STOP_WITHIN)):
            _stop(instance, conn, StreamsToStop(slots, Subscriptions.ALL))


def _connect(instance: Instance, host: str = "") -> Connection:
    return connection.local(instance, "promotion", instance.after(_CONNECT_WITHIN), host=host)


def _send(instance: Instance, conn: Connection, streams: StreamsToStop) -> None:
    copies = {name: saved_slots.name(name, streams.timeline, "%s") for name in streams.saved}
    arguments = [list(streams.slots), str(streams.subscriptions), list(streams.spared), json.dumps(copies)]
    conn.rows(_SET_ARGUMENTS, arguments, instance.after(_CONNECT_WITHIN))
    conn.send_statement(_STOP_STREAMS)


def _stop(instance: Instance, conn: Connection, streams: StreamsToStop) -> None:
    _send(instance, conn, streams)
    conn.await_statement(instance.after(_STOP_WITHIN))
    for name in streams.slots:
        log.warning("logical slot %s is stopped: its consumer could have missed changes, and gets an error instead", name)
    for (name,) in conn.rows(_STOPPED_SUBSCRIPTIONS, None, instance.after(_STOP_WITHIN)):
        log.warning("subscription %s is disabled: it may lack rows that its publisher does not send again", name)


def _cancel_unless_promoting(instance: Instance, waiting: Connection) -> None:
    """Ends the waiting statement after a promotion that was called off, so that it does not act on a later one."""
    if (instance.data_dir / "promote").exists():  # the server removes this file only at the end of its replay
        return
    with suppress(ServerError), _connect(instance) as conn:
        sql = "SELECT pg_terminate_backend(%s) WHERE pg_is_in_recovery()"
        conn.rows(sql, [waiting.backend_pid], instance.after(_CONNECT_WITHIN))
