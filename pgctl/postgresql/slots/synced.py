"""Replaces a standby's own logical slots by synchronized ones, without a gap. PostgreSQL 17 and later.

The server synchronizes no slot while one of the standby's own slots has the same name as one of the leader's. So the
standby's own slot must be dropped.

But a new synchronized slot begins at the oldest WAL and catalog_xmin that the standby's slots retain, and stays temporary
until the leader's slot has passed both. If the old slot were simply dropped, the new one would begin at the current
position. The slot of a stopped consumer never gets there, and a promotion would lose the temporary slot. So a temporary copy
of the old slot retains its WAL and catalog_xmin during the replacement. If that fails, the slot is restored from the copy.
Source: PostgreSQL 17, slotsync.c (synchronize_one_slot).
"""

import logging
from collections.abc import Sequence
from contextlib import ExitStack

from pgctl.model.server.server_state import Slot
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, queries
from pgctl.postgresql.sql.connection import DUPLICATE, Connection, QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

_COPY = "SELECT pg_copy_logical_replication_slot(%s, %s, %s)"
"""The parameters are the slot, the name of its copy, and whether the copy is temporary."""
_DROP = "SELECT pg_drop_replication_slot(%s)"
_SYNC = "SELECT pg_sync_replication_slots()"
_QUERY_TIMEOUT_S = 20.0
_SYNC_WORKER_TIMEOUT_S = 3.0


def replace_own(instance: Instance, leader_slots: Sequence[Slot]) -> None:
    """Replaces the standby's own slots that have the names of `leader_slots` by synchronized ones. Raises ServerError.

    It replaces none while one of the leader's slots is behind the standby's slot of the same name.
    """
    leader_slot_by_name = {slot.name: slot for slot in leader_slots}
    with ExitStack() as stack:
        conn = stack.enter_context(_connect(instance, database=None))
        local_slots = [slot for slot in _read_slots(instance, conn, list(leader_slot_by_name)) if not slot.synced]
        if not local_slots or not all(_is_leader_slot_ahead(leader_slot_by_name[slot.name], slot) for slot in local_slots):
            return
        for number, slot in enumerate(local_slots):
            # Each copy gets a session of its own, because it must be made in the slot's database, and because any error in a
            # session drops that session's temporary slots.
            copy_session = stack.enter_context(_connect(instance, slot.database))
            copy = f"pgctl_replacing_{number}"
            copy_session.rows(_COPY, [slot.name, copy, True], instance.after(_QUERY_TIMEOUT_S))
            # This runs at the end of the block in any case, and does nothing if the slot has been replaced.
            stack.callback(_restore_from_copy, instance, copy_session, copy, slot.name)
        for slot in local_slots:
            conn.rows(_DROP, [slot.name], instance.after(_QUERY_TIMEOUT_S))
        _synchronize(instance, conn, [slot.name for slot in local_slots])
    log.info("replaced logical slots by synchronized ones  slots=%s", ",".join(slot.name for slot in local_slots))


def _is_leader_slot_ahead(leader_slot: Slot, local_slot: Slot) -> bool:
    """Returns whether the leader's slot has at least reached the standby's, in both restart_lsn and catalog_xmin.

    The standby's slot then retains all the WAL and all the catalog rows that the leader's slot needs.
    """
    if leader_slot.restart_lsn is None or leader_slot.catalog_xmin is None:
        return False
    if local_slot.restart_lsn is None or local_slot.catalog_xmin is None:
        return False
    has_passed_xmin = (leader_slot.catalog_xmin - local_slot.catalog_xmin) % 2**32 < 2**31  # transaction ids wrap around
    return leader_slot.restart_lsn >= local_slot.restart_lsn and has_passed_xmin


def _synchronize(instance: Instance, conn: Connection, names: list[str]) -> None:
    """Synchronizes the slots now. Raises ServerError unless all of `names` are synchronized and persistent afterwards."""
    reason = "the server found no consistent snapshot for them yet"
    deadline = instance.clock.now()  # after a successful synchronization, the slots are checked only once
    try:
        conn.rows(_SYNC, None, instance.after(_QUERY_TIMEOUT_S))
    except QueryFailed as error:  # the server's slot sync worker may be running, so it gets a moment to finish
        reason = str(error)
        deadline = instance.after(_SYNC_WORKER_TIMEOUT_S)
    while not _are_all_synchronized(instance, conn, names):
        if instance.clock.now() >= deadline:
            raise ServerError(reason)
        instance.clock.sleep(Seconds(0.1))


def _are_all_synchronized(instance: Instance, conn: Connection, names: list[str]) -> bool:
    persistent_synced_slots = [slot for slot in _read_slots(instance, conn, names) if slot.synced and not slot.temporary]
    return len(persistent_synced_slots) >= len(names)


def _restore_from_copy(instance: Instance, copy_session: Connection, copy: str, name: str) -> None:
    """Creates the slot again from its copy, unless there is one of that name."""
    if not _read_slots(instance, copy_session, [name]):
        with connection.ignoring_sqlstates(DUPLICATE):
            copy_session.rows(_COPY, [copy, name, False], instance.after(_QUERY_TIMEOUT_S))


def _read_slots(instance: Instance, conn: Connection, names: list[str]) -> tuple[Slot, ...]:
    return queries.slots([row for (row,) in conn.rows(queries.SLOTS_BY_NAME, [names], instance.after(_QUERY_TIMEOUT_S))])


def _connect(instance: Instance, database: str | None) -> Connection:
    return connection.local(
        instance, "slots", instance.after(_QUERY_TIMEOUT_S), database=database or "", timeout=Seconds(_QUERY_TIMEOUT_S)
    )
