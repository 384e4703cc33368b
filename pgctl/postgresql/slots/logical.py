"""Creates and advances the local server's logical slots, makes them failover slots, and reads the leader's.

The agent uses the catalog_xmin of the leader's slot to decide whether this standby's copy of the slot is ready for a
promotion. A copy also needs its *snapshot*, the file in pg_logical/snapshots with which decoding begins at its restart_lsn.
Without that file it is not ready, so no catalog_xmin is reported for it.

Each step can take long: creating a slot waits for all running transactions, and advancing one decodes WAL. So this runs in
a thread of its own, and every statement has a time limit. Each step may be repeated.

On a standby a new slot waits until the leader logs its running transactions. The leader does so every 15 s, and only after
a write, so it is asked to do it at once. Source: PostgreSQL 16, 49.2.2 Replication Slots; PostgreSQL 17, 9.28.6.
"""

import logging
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from pgctl.model.server.server_config import LogicalPlan, LogicalResult, Upstream, WantedSlot
from pgctl.model.server.server_state import Slot
from pgctl.model.values.pg_syntax import quoted
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.slots import copy as slot_copy
from pgctl.postgresql.slots import physical_slots
from pgctl.postgresql.slots import synced as synced_slots
from pgctl.postgresql.slots.physical_slots import Step
from pgctl.postgresql.sql import connection, queries
from pgctl.postgresql.sql.connection import DUPLICATE, Connection, QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_CREATE = "SELECT pg_create_logical_replication_slot(%s, %s)"
_CREATE_FAILOVER = "SELECT pg_create_logical_replication_slot(%s, %s, false, false, true)"
_DROP_IF_PROMOTED = "SELECT pg_drop_replication_slot(%s) WHERE NOT pg_is_in_recovery()"
"""If a standby is promoted while it creates a slot, that slot begins too late for its consumer, and must not be used."""
_ADVANCE = "SELECT end_lsn FROM pg_replication_slot_advance(%s, %s::pg_lsn)"
_CONFIRMED = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = %s"
_RESTART_LSNS = """
SELECT slot_name, restart_lsn FROM pg_replication_slots
WHERE slot_type = 'logical' AND restart_lsn IS NOT NULL AND slot_name = ANY(%s)
"""
_DISCONNECT_CONSUMER = """
SELECT pg_terminate_backend(pid) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
WHERE slot_name = %s AND pid <> %s
"""
_LOG_RUNNING_TRANSACTIONS = "SELECT pg_log_standby_snapshot()"
_CREATE_TIMEOUT_S = 60.0
_ADVANCE_TIMEOUT_S = 20.0
_QUERY_TIMEOUT_S = 3.0
_ADVANCE_STEP_BYTES = 64 * 1024**2
"""Bytes that are decoded in one step."""
_REQUEST_EVERY = Seconds(0.5)
_SLOT_UNUSABLE = ("58P01", "55000")
"""These SQLSTATEs say that a slot's WAL is gone, or that the server has invalidated the slot."""
_UNTIL_ADVANCED = "it is not ready for a promotion until it has advanced"

Stopped = Callable[[], bool]


def maintain(instance: Instance, plan: LogicalPlan, stopped: Stopped) -> tuple[LogicalResult, tuple[str, ...]]:
    """Carries out the plan until `stopped` returns True. Returns what it found, and a line for each failed step.

    A failure does not stop the later steps:

    1. It advances the local slots, makes them failover slots, and creates them. `broken` collects the unusable ones.
    2. It reads, in one query, those of the leader's slots that step 3 and the result need.
    3. It replaces this standby's own slots by synchronized ones, if the leader's are failover slots.
    4. It finds out which missing slots a restart of this standby could copy from the leader.
    """
    broken: list[tuple[str, Lsn | None]] = []
    failures = _change_local_slots(instance, plan, broken, stopped)

    leader_slots: tuple[Slot, ...] = ()
    names = {*plan.read_xmins, *plan.check_failover, *plan.make_synced}
    if names and plan.leader is not None and not stopped():
        leader_slots = _fetch_leader_slots_and_snapshots(instance, plan.leader, names, plan.read_xmins, failures)

    to_synchronize = [slot for slot in leader_slots if slot.name in plan.make_synced and slot.failover]
    if to_synchronize:
        try:
            synced_slots.replace_own(instance, to_synchronize)
        except ServerError as error:
            failures.append(f"replace this standby's logical slots by synchronized ones: {physical_slots.describe(error)}")

    copyable: tuple[str, ...] = ()
    if plan.check_copyable and plan.leader is not None and not stopped():
        copyable = _find_copyable(instance, plan.leader, plan.check_copyable, failures)

    checked_for_failover = [slot for slot in leader_slots if slot.name in plan.check_failover and slot.type == "logical"]
    xmins = [(slot.name, slot.catalog_xmin) for slot in leader_slots if slot.catalog_xmin and slot.name in plan.read_xmins]
    result = LogicalResult(
        xmins=tuple(xmins),
        broken=tuple(broken),
        copyable=copyable,
        failover=tuple(slot.name for slot in checked_for_failover if slot.failover),
        not_failover=tuple(slot.name for slot in checked_for_failover if not slot.failover),
    )
    return result, tuple(failures)


def _change_local_slots(
    instance: Instance, plan: LogicalPlan, broken: list[tuple[str, Lsn | None]], stopped: Stopped
) -> list[str]:
    """Advances, marks and creates slots. Returns a line for each failure, and adds the unusable slots to `broken`."""
    changes: list[Step] = []
    for name in plan.make_failover:
        changes.append((f"mark logical slot {name} for failover", partial(_enable_failover, instance, name)))
    for slot in plan.create:
        changes.append((f"create logical slot {slot.name}", partial(_create, instance, slot, plan.leader)))
    failures = []
    for database in dict.fromkeys(slot.database for slot, _ in plan.advance):
        targets = [(slot.name, target_lsn) for slot, target_lsn in plan.advance if slot.database == database]
        failures += _advance_in_database(instance, database, targets, broken, stopped)
    return failures + physical_slots.try_each(changes, logging.INFO, stopped)


def _fetch_leader_slots_and_snapshots(
    instance: Instance, leader: Upstream, names: set[str], read_xmins: tuple[str, ...], failures: list[str]
) -> tuple[Slot, ...]:
    """Returns the leader's slots of these names, and copies the snapshots that this standby's slots lack.

    `read_xmins` are the names whose catalog_xmin is to be reported. If this standby's logical slot of such a name cannot get
    its snapshot, the leader's slot is left out of the result. Each failure is added to `failures`.
    """
    try:
        rows = connection.query_remote(
            instance, leader, queries.SLOTS_BY_NAME, [list(names)], instance.after(_QUERY_TIMEOUT_S)
        )
        without_snapshot = _copy_missing_snapshots(instance, leader, read_xmins)
        slots = tuple(slot for slot in queries.slots([row for (row,) in rows]) if slot.name not in without_snapshot)
    except ServerError as error:
        failures.append(f"read the logical slots of {leader.name}: {error}")
        return ()
    for name in without_snapshot:
        failures.append(f"logical slot {name} lacks the snapshot at its restart_lsn: {_UNTIL_ADVANCED}")
    return slots


def _find_copyable(instance: Instance, leader: Upstream, names: tuple[str, ...], failures: list[str]) -> tuple[str, ...]:
    """Returns the names of the slots that could be copied from the leader now. Adds to `failures` why others could not."""
    try:
        copyable = tuple(slot_file.name for slot_file in slot_copy.read_slot_files(instance, leader, names))
    except ServerError as error:
        hint = f" ({error.hint})" if error.hint else ""
        failures.append(f"{error}{hint}")
        return ()
    for name in names:
        if name not in copyable:
            failures.append(f"logical slot {name} cannot be copied yet: the WAL where it begins is not here")
    return copyable


def _copy_missing_snapshots(instance: Instance, leader: Upstream, names: tuple[str, ...]) -> list[str]:
    """Copies from the leader the missing snapshots of the local logical slots among `names`. Raises ServerError.

    Returns the names of the slots whose snapshot the leader no longer has.
    """
    if not names:
        return []
    conn, deadline = _connect_local(instance, database=None, timeout_s=_QUERY_TIMEOUT_S)
    with conn:
        rows = conn.rows(_RESTART_LSNS, [list(names)], deadline)
    return [
        name for name, restart_lsn in rows if not slot_copy.ensure_snapshot(instance, leader, name, lsns.parse(restart_lsn))
    ]


def _connect_local(instance: Instance, database: str | None, timeout_s: float) -> tuple[Connection, Instant]:
    """Returns a connection to a slot's database, which all work on a logical slot needs, and the deadline for that work."""
    deadline = instance.after(timeout_s)
    return connection.local(instance, "slots", deadline, database=database or "", timeout=Seconds(timeout_s)), deadline


def _advance_in_database(
    instance: Instance,
    database: str | None,
    targets: list[tuple[str, Lsn]],
    broken: list[tuple[str, Lsn | None]],
    stopped: Stopped,
) -> list[str]:
    """Advances the slots of one database in one session, as logins are costly. Returns a line for each failure."""
    with ExitStack() as stack:
        sessions: list[Connection] = []

        def advance(name: str, target_lsn: Lsn) -> None:
            if not sessions or sessions[-1].closed:  # a timeout closes the session
                sessions.append(stack.enter_context(_connect_local(instance, database, _ADVANCE_TIMEOUT_S)[0]))
            _advance(instance, sessions[-1], name, target_lsn, broken, stopped)

        steps = [(f"advance logical slot {name}", partial(advance, name, target_lsn)) for name, target_lsn in targets]
        return physical_slots.try_each(steps, logging.DEBUG, stopped)


def _advance(
    instance: Instance, conn: Connection, name: str, target_lsn: Lsn, broken: list[tuple[str, Lsn | None]], stopped: Stopped
) -> None:
    """Advances the slot in steps. An interrupted statement achieves nothing, so a slot far behind would never catch up.

    Adds to `broken` a slot that can never be advanced again: its WAL is gone, or the server has invalidated it.
    """
    confirmed = _confirmed_lsn(conn, name, instance.after(_ADVANCE_TIMEOUT_S))
    while confirmed < target_lsn and not stopped():
        step_lsn = Lsn(min(target_lsn, confirmed + _ADVANCE_STEP_BYTES))
        try:
            (reached,) = conn.row(_ADVANCE, [name, lsns.show(step_lsn)], instance.after(_ADVANCE_TIMEOUT_S))
        except QueryFailed as error:
            if error.sqlstate in _SLOT_UNUSABLE:
                broken.append((name, confirmed or None))  # 0 means that it has no position
            raise
        if lsns.parse(reached) <= confirmed:
            return  # the slot has not moved, so the loop would never end
        confirmed = lsns.parse(reached)


def _confirmed_lsn(conn: Connection, name: str, deadline: Instant) -> Lsn:
    """Returns the slot's confirmed_flush_lsn, or 0 if it has none or does not exist."""
    rows = conn.rows(_CONFIRMED, [name], deadline)
    return lsns.parse(rows[0][0]) if rows and rows[0][0] else Lsn(0)


def _enable_failover(instance: Instance, name: str) -> None:
    """Makes the slot a failover slot. Only a replication connection can do that.

    The command waits until the slot is free, so a consumer that streams from it is disconnected meanwhile.
    """
    session, deadline = _connect_local(instance, database=None, timeout_s=_QUERY_TIMEOUT_S)
    with session, connection.local_replication(instance, deadline) as conn:
        disconnect = partial(session.rows, _DISCONNECT_CONSUMER, [name, conn.backend_pid], deadline)
        command = f"ALTER_REPLICATION_SLOT {quoted(name)} (FAILOVER true)"
        conn.rows(command, None, deadline, every=_REQUEST_EVERY, meanwhile=disconnect)


def _create(instance: Instance, slot: WantedSlot, leader: Upstream | None) -> None:
    """Creates a logical slot, unless it exists. `leader` is None on a primary. Raises ServerError."""
    conn, deadline = _connect_local(instance, slot.database, _CREATE_TIMEOUT_S)
    sql = _CREATE_FAILOVER if slot.failover else _CREATE
    request = partial(_request_running_transactions, instance, leader)
    with conn, connection.ignoring_sqlstates(DUPLICATE):
        conn.rows(sql, [slot.name, slot.plugin], deadline, every=_REQUEST_EVERY, meanwhile=request)
        if leader is not None:
            conn.rows(_DROP_IF_PROMOTED, [slot.name], instance.after(_QUERY_TIMEOUT_S))


def _request_running_transactions(instance: Instance, leader: Upstream | None) -> None:
    """Makes the leader log its running transactions, which a new slot awaits. Tries the rewind role, then the superuser."""
    if leader is None:
        return
    for role in (connection.rewind_role(instance), instance.section.superuser):
        deadline = instance.after(_QUERY_TIMEOUT_S)
        try:
            with connection.remote(instance, leader, role, deadline) as conn:
                conn.rows(_LOG_RUNNING_TRANSACTIONS, None, deadline)
                return
        except ServerError as error:
            log.debug("%s could not be asked for its running transactions: %s", leader.name, error)
