"""Stops the change streams that could continue after a gap: it replaces logical slots, and disables subscriptions.

A logical slot is replaced by a *placeholder*, a physical slot of the same name that retains no WAL. Its consumer then gets
an error, even one that would create a missing slot.

A standby can neither disable a subscription nor drop a synchronized slot, and its promotion starts the subscriptions at
once. So the statement is sent before the promotion, and waits in the server for the end of recovery. It needs a millisecond
then, while an apply worker must first be started and connect to its publisher. It also outlasts the agent.

The catalog is updated directly, because ALTER SUBSCRIPTION needs a session in each database. The same transaction creates a
replication origin as a mark: while both rows have the same xmin, nobody has altered the subscription since.
"""

import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from pgctl.model.server.server_config import StreamsToStop, Subscriptions
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, observations
from pgctl.postgresql.sql.connection import Connection, SessionRefused
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_CONNECT_WITHIN = 3.0
_STOP_WITHIN = 10.0
_SET_ARGUMENTS = """
SELECT set_config('pgctl.slots', %s::text[]::text, false), set_config('pgctl.subscriptions', %s, false),
       set_config('pgctl.spared', %s::text[]::text, false), set_config('synchronous_commit', 'local', false)"""
"""A DO statement takes no parameters, so it reads them from the session's settings."""
_STOP_STREAMS = f"""
DO $$
DECLARE
    slot text;
    subscription oid;
BEGIN
    WHILE pg_is_in_recovery() LOOP
        IF clock_timestamp() > statement_timestamp() + interval '10 min' THEN
            RAISE 'the server was not promoted';
        END IF;
        PERFORM pg_sleep(0.001);
        COMMIT;
    END LOOP;
    COMMIT;  -- a transaction that has begun in recovery is read-only
    FOR subscription IN
        UPDATE pg_subscription SET subenabled = false
        WHERE subenabled AND NOT starts_with(subname, 'pgctl_') AND subname <> ALL (current_setting('pgctl.spared')::text[])
          AND CASE current_setting('pgctl.subscriptions') WHEN '{Subscriptions.ALL}' THEN true
              WHEN '{Subscriptions.ASYNCHRONOUS}' THEN {observations.WAITS_FOR_NO_STANDBY} END
        RETURNING oid
    LOOP
        PERFORM pg_replication_origin_drop(roname) FROM pg_replication_origin
        WHERE roname = '{observations.STOPPED_MARK}' || subscription;
        PERFORM pg_replication_origin_create('{observations.STOPPED_MARK}' || subscription);
    END LOOP;
    COMMIT;
    FOREACH slot IN ARRAY current_setting('pgctl.slots')::text[] LOOP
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
_STOPPED_SUBSCRIPTIONS = f"SELECT subname FROM pg_subscription s WHERE {observations.IS_STOPPED} ORDER BY 1"
_ENABLED_SUBSCRIPTIONS = "SELECT subname FROM pg_subscription WHERE subenabled"
_LOGICAL_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"


@contextmanager
def stopping_at_promotion(instance: Instance, streams: StreamsToStop) -> Iterator[None]:
    """Stops the streams as soon as the block has promoted the server. Writes matter more, so a failure is only logged."""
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
    try:
        # This changes nothing, unless the waiting statement has failed, as in a conflict with recovery.
        with _connect(instance) as conn:
            _stop(instance, conn, streams)
    except ServerError as error:
        log.error("could not stop the logical slots and subscriptions that may have a gap: %s", error)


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
    arguments = [list(streams.slots), str(streams.subscriptions), list(streams.spared)]
    conn.rows(_SET_ARGUMENTS, arguments, instance.after(_CONNECT_WITHIN))
    conn.send_statement(_STOP_STREAMS)


def _stop(instance: Instance, conn: Connection, streams: StreamsToStop) -> None:
    _send(instance, conn, streams)
    conn.await_statement(instance.after(_STOP_WITHIN))
    for name in streams.slots:
        log.warning("logical slot %s is lost: its consumer could have missed changes, and gets an error instead", name)
    for (name,) in conn.rows(_STOPPED_SUBSCRIPTIONS, None, instance.after(_STOP_WITHIN)):
        log.warning("subscription %s is disabled: it may lack rows that its publisher does not send again", name)


def _cancel_unless_promoting(instance: Instance, waiting: Connection) -> None:
    """Ends the waiting statement after a promotion that was called off, so that it does not act on a later one."""
    if (instance.data_dir / "promote").exists():  # the server removes this file only at the end of its replay
        return
    with suppress(ServerError), _connect(instance) as conn:
        sql = "SELECT pg_terminate_backend(%s) WHERE pg_is_in_recovery()"
        conn.rows(sql, [waiting.backend_pid], instance.after(_CONNECT_WITHIN))
