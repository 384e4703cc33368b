"""Carries out a `SlotPlan`: drops slots of both kinds, and creates and advances physical ones. Each step may be repeated.

Logical ones are created and advanced by `slots.logical`, which can take long.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from pgctl.model.server.server_config import SlotPlan, Upstream, WantedSlot
from pgctl.model.values.pg_syntax import quoted
from pgctl.model.wal import lsns
from pgctl.postgresql import run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.slots import full_disk, gaps
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import DUPLICATE, Connection, QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)

Step = tuple[str, Callable[[], object]]
"""A description, and the function that carries it out."""

_DROP = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s AND NOT active"
_CREATE = (
    "SELECT pg_create_physical_replication_slot(%s, %s)"
    " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %s)"
)
_ADVANCE = "SELECT pg_replication_slot_advance(%s, %s::pg_lsn)"
_ADVANCE_ALL = "SELECT pg_replication_slot_advance(slot, lsn) FROM unnest(%s::name[], %s::pg_lsn[]) AS goals (slot, lsn)"
_ALL_IN_USE = "53400"
"""The SQLSTATE with which the server says that max_replication_slots is reached."""
_CREATE_ON_UPSTREAM_WITHIN = 1.0
_FEEDBACK_WITHOUT_XMIN = b"h" + bytes(24)
"""Hot standby feedback without a time, an xmin or a catalog_xmin. Source: PostgreSQL 15, 55.4 (START_REPLICATION)."""


def apply(instance: Instance, session: Callable[[], Connection], plan: SlotPlan, deadline: Instant) -> None:
    """Carries out as much of the plan as possible, on the connection that `session` returns.

    Raises ServerError, which names the steps that have failed.
    """
    if not (plan.drop or plan.create or plan.advance or plan.clear_xmin or plan.placeholders or plan.resume):
        return
    # If the disk is full, this removes the WAL that is retained by the slots to drop, and by those whose WAL the plan gives
    # up. That must happen before the drop, because a dropped slot no longer shows which WAL it has retained.
    full_disk.free_wal(instance, (*plan.drop, *plan.give_up))
    conn = session()
    changes: list[Step] = [
        *((f"drop {name}", partial(conn.rows, _DROP, [name], deadline)) for name in plan.drop),
        *((f"create {slot.name}", partial(_create, conn, slot.name, deadline)) for slot in plan.create),
        *((f"reserve {name}", partial(_create, conn, name, deadline, reserve_wal=False)) for name in plan.placeholders),
        *((f"resume {slot.name}", partial(_resume, instance, conn, slot, copy, deadline)) for slot, copy in plan.resume),
        *((f"clear the xmin of {name}", partial(_clear_xmin, instance, name, deadline)) for name in plan.clear_xmin),
    ]
    failures = try_each(changes, log_level=logging.INFO)
    failures += _advance(conn, plan, deadline)
    if failures:
        raise ServerError("some replication slots could not be changed", detail="; ".join(failures))


def _advance(conn: Connection, plan: SlotPlan, deadline: Instant) -> list[str]:
    """Advances the plan's slots, and returns a line for each failure.

    A standby does that in every cycle, so one statement moves them all. Only if it fails does each slot get its own.
    """
    targets = {name: lsns.show(target_lsn) for name, target_lsn in plan.advance}
    if len(targets) > 1:
        with suppress(ServerError):
            conn.rows(_ADVANCE_ALL, [list(targets), list(targets.values())], deadline)
            log.debug("replication slots: advance %d of them", len(targets))
            return []
    steps = ((f"advance {name}", partial(conn.rows, _ADVANCE, [name, lsn], deadline)) for name, lsn in targets.items())
    return try_each(steps, log_level=logging.DEBUG)


def try_each(steps: Iterable[Step], log_level: int, stopped: run.Cancelled = run.never) -> list[str]:
    """Tries every step until `stopped` returns True. Returns a line for each failure."""
    failures = []
    for description, step in steps:
        if stopped():
            break
        try:
            step()
        except ServerError as error:
            failures.append(f"{description}: {describe(error)}")
        else:
            log.log(log_level, "replication slots: %s", description)
    return failures


def describe(error: ServerError) -> str:
    """Returns the server's message, with advice if all slots are in use."""
    if isinstance(error, QueryFailed) and error.sqlstate == _ALL_IN_USE:
        return f"{error}; raise max_replication_slots, or drop slots that are not needed"
    return str(error)


def create_on_upstream(instance: Instance, upstream: Upstream, deadline: Instant) -> None:
    """Creates this member's slot on its upstream, if it is missing. The upstream's own agent would do so a cycle later.

    Raises ServerError.
    """
    with connection.remote_replication(instance, upstream, deadline) as conn, connection.ignoring_sqlstates(DUPLICATE):
        conn.rows(f"CREATE_REPLICATION_SLOT {quoted(upstream.slot or '')} PHYSICAL RESERVE_WAL", None, deadline)


def try_create_on_upstream(instance: Instance, upstream: Upstream | None) -> None:
    """Creates this member's slot on its upstream, before a start or a change of upstream. A failure is only logged.

    Without its slot a standby tries again only after wal_retrieve_retry_interval. No slot is created in a remote cluster.
    """
    if upstream is None or upstream.slot is None or upstream.remote:
        return
    try:
        create_on_upstream(instance, upstream, instance.after(_CREATE_ON_UPSTREAM_WITHIN))
    except ServerError as error:
        log.info("could not create slot %s on %s, whose agent creates it next: %s", upstream.slot, upstream.name, error)


def _create(conn: Connection, name: str, deadline: Instant, *, reserve_wal: bool = True) -> None:
    with connection.ignoring_sqlstates(DUPLICATE):  # the standby created it first, see `create_on_upstream`
        conn.rows(_CREATE, [name, reserve_wal, name], deadline)


def _resume(instance: Instance, conn: Connection, slot: WantedSlot, copy: str, deadline: Instant) -> None:
    try:
        gaps.resume(instance, slot, copy, deadline)
    except QueryFailed:
        _create(conn, slot.name, deadline, reserve_wal=False)  # or else a consumer could create the slot again
        raise


def _clear_xmin(instance: Instance, name: str, deadline: Instant) -> None:
    """Clears a slot's xmin, by sending the feedback that a standby without hot_standby_feedback sends when it connects.

    No SQL function clears an xmin. Dropping and recreating the slot would, but the new slot would retain WAL only from the
    last checkpoint on. The feedback confirms no WAL position, so the slot keeps its WAL.
    """
    with connection.local_replication(instance, deadline) as conn:
        position = conn.row("IDENTIFY_SYSTEM", None, deadline)[2]
        conn.send_in_stream(f"START_REPLICATION SLOT {quoted(name)} PHYSICAL {position}", _FEEDBACK_WITHOUT_XMIN, deadline)
