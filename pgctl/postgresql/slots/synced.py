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
_WITHIN = 20.0
_WORKER_WITHIN = 3.0


def replace_own(instance: Instance, leader_slots: Sequence[Slot]) -> None:
    """Replaces the standby's own slots that have the names of `leader_slots` by synchronized ones. Raises ServerError.

    It replaces none while one of the leader's slots is behind the standby's slot of the same name.
    """
    leader_slot_by_name = {slot.name: slot for slot in leader_slots}
    with ExitStack() as stack:
        conn = stack.enter_context(_connect(instance, None))
        local_slots = [slot for slot in _read_slots(instance, conn, list(leader_slot_by_name)) if not slot.synced]
        if not local_slots or not all(_has_passed(leader_slot_by_name[slot.name], slot) for slot in local_slots):
            return
        for number, slot in enumerate(local_slots):
            # A session of its own: a copy needs the slot's database, and any error in a session drops its temporary slots.
            holder = stack.enter_context(_connect(instance, slot.database))
            copy = f"pgctl_replacing_{number}"
            holder.rows(_COPY, [slot.name, copy, True], instance.after(_WITHIN))
            # This runs at the end of the block in any case, and does nothing if the slot has been replaced.
            stack.callback(_restore_from_copy, instance, holder, copy, slot.name)
        for slot in local_slots:
            conn.rows(_DROP, [slot.name], instance.after(_WITHIN))
        _synchronize(instance, conn, [slot.name for slot in local_slots])
    log.info("replaced logical slots by synchronized ones  slots=%s", ",".join(slot.name for slot in local_slots))


def _has_passed(leader_slot: Slot, local_slot: Slot) -> bool:
    """Returns whether the standby's slot retains all the WAL and all the catalog rows that the leader's slot needs."""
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
        conn.rows(_SYNC, None, instance.after(_WITHIN))
    except QueryFailed as error:  # the server's slot sync worker may be running, so it gets a moment to finish
        reason = str(error)
        deadline = instance.after(_WORKER_WITHIN)
    while sum(slot.synced and not slot.temporary for slot in _read_slots(instance, conn, names)) < len(names):
        if instance.clock.now() >= deadline:
            raise ServerError(reason)
        instance.clock.sleep(Seconds(0.1))


def _restore_from_copy(instance: Instance, holder: Connection, copy: str, name: str) -> None:
    """Creates the slot again from its copy, unless there is one of that name."""
    if not _read_slots(instance, holder, [name]):
        with connection.ignoring_sqlstates(DUPLICATE):
            holder.rows(_COPY, [copy, name, False], instance.after(_WITHIN))


def _read_slots(instance: Instance, conn: Connection, names: list[str]) -> tuple[Slot, ...]:
    return queries.slots([row for (row,) in conn.rows(queries.SLOTS_BY_NAME, [names], instance.after(_WITHIN))])


def _connect(instance: Instance, database: str | None) -> Connection:
    return connection.local(instance, "slots", instance.after(_WITHIN), database=database or "", timeout=Seconds(_WITHIN))
