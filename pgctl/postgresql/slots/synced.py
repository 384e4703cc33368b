"""Replaces a standby's own logical slots by synchronized ones, without a gap. PostgreSQL 17 and later.

The server synchronizes no slot while one of the standby's own has the name of one of the leader's. But a new synchronized
slot begins at the oldest WAL and catalog_xmin that the standby's slots retain, and stays temporary until the leader's slot
has passed those. After a plain drop that is the present, which a stopped consumer never passes, and a promotion loses the
slot. So a temporary copy retains both while the slot is replaced, and the slot is restored from it if that fails.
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
_DROP = "SELECT pg_drop_replication_slot(%s)"
_SYNC = "SELECT pg_sync_replication_slots()"
_WITHIN, _WORKER_WITHIN = 20.0, 3.0


def replace_own(instance: Instance, leaders: Sequence[Slot]) -> None:
    """Replaces all the slots that have the names of `leaders`, or none while one of those is behind. Raises ServerError."""
    theirs = {slot.name: slot for slot in leaders}
    with ExitStack() as stack:
        conn = stack.enter_context(_connect(instance, None))
        own = [slot for slot in _read(instance, conn, list(theirs)) if not slot.synced]
        if not own or not all(_passed(theirs[slot.name], slot) for slot in own):
            return
        for number, slot in enumerate(own):
            # A session of its own: a copy needs the slot's database, and any error in a session drops its temporary slots.
            holder, copy = stack.enter_context(_connect(instance, slot.database)), f"pgctl_replacing_{number}"
            holder.rows(_COPY, [slot.name, copy, True], instance.after(_WITHIN))
            stack.callback(_restore, instance, holder, copy, slot.name)
        for slot in own:
            conn.rows(_DROP, [slot.name], instance.after(_WITHIN))
        _synchronize(instance, conn, [slot.name for slot in own])
    log.info("replaced logical slots by synchronized ones  slots=%s", ",".join(slot.name for slot in own))


def _passed(leaders: Slot, own: Slot) -> bool:
    """Whether the leader's slot needs no WAL and no catalog row that this standby's does not retain."""
    if leaders.restart_lsn is None or leaders.catalog_xmin is None or own.restart_lsn is None or own.catalog_xmin is None:
        return False
    return leaders.restart_lsn >= own.restart_lsn and (leaders.catalog_xmin - own.catalog_xmin) % 2**32 < 2**31


def _synchronize(instance: Instance, conn: Connection, names: list[str]) -> None:
    """Raises ServerError unless all are synchronized and persistent afterwards."""
    why = "the server found no consistent snapshot for them yet"
    until = instance.clock.now()
    try:
        conn.rows(_SYNC, None, instance.after(_WITHIN))
    except QueryFailed as error:  # also when the server's own worker is at it
        why, until = str(error), instance.after(_WORKER_WITHIN)
    while sum(slot.synced and not slot.temporary for slot in _read(instance, conn, names)) < len(names):
        if instance.clock.now() >= until:
            raise ServerError(why)
        instance.clock.sleep(Seconds(0.1))


def _restore(instance: Instance, holder: Connection, copy: str, name: str) -> None:
    """Creates the slot again from its copy, unless there is one of that name."""
    if not _read(instance, holder, [name]):
        with connection.accepting(DUPLICATE):
            holder.rows(_COPY, [copy, name, False], instance.after(_WITHIN))


def _read(instance: Instance, conn: Connection, names: list[str]) -> tuple[Slot, ...]:
    return queries.slots([row for (row,) in conn.rows(queries.SLOTS_BY_NAME, [names], instance.after(_WITHIN))])


def _connect(instance: Instance, database: str | None) -> Connection:
    return connection.local(instance, "slots", instance.after(_WITHIN), database=database or "", timeout=Seconds(_WITHIN))
