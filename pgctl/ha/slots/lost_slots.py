"""This module finds the permanent logical slots that are lost: the primary's is invalidated, or a new primary lacks it.

Invariant. A consumer gets every change or an error, never a gap. A new slot begins at the present, and PostgreSQL lets a
consumer continue there without an error. So the agent creates a slot only if the cluster never had it, or if an operator has
dropped it on the primary. The leader names the lost ones in `/status`, so that they stay lost under the next leader.

A standby cluster keeps no logical slots, so it has lost those that it had as a primary cluster. In a pair it has lost the
others too, because a consumer may have used the partner's slot of that name.
"""

from typing import NamedTuple

from pgctl.ha import emptied_dcs
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.server.server_config import WantedSlot
from pgctl.model.server.server_state import Phase


class KnownSlots(NamedTuple):
    """Remembers the slots that have existed, to tell a lost slot from one that is yet to be created."""

    of_cluster: frozenset[str] = frozenset()
    """The slots that some leader has had. They are remembered, because the DCS may lose its keys."""
    of_this_primary: frozenset[str] = frozenset()
    """The slots that this server has had since it became the primary. If one of them is gone, it was dropped on purpose."""


def observe(view: View) -> KnownSlots:
    """Returns the known slots, with those added that `/status` names or that the primary here has.

    The cluster forgets a slot once the settings no longer define it. Without `/config` that cannot be told.
    """
    if not was_read(view):
        return view.recall(KnownSlots)
    previous = view.recall(KnownSlots)
    status = view.cluster.status
    # If the DCS has lost its keys, the slots that it named before still count.
    of_cluster = previous.of_cluster.union(emptied_dcs.lost_names(view).slots)
    if view.cluster.config is None:
        return previous._replace(of_cluster=of_cluster)
    of_this_primary = _slots_of_this_primary(view, previous)
    defined = wanted_slots.permanent_logical_of_primary(view).keys()
    if view.settings.pair is not None and view.settings.standby_cluster is not None:
        return KnownSlots(frozenset(defined), of_this_primary)  # a consumer may have used any of them on the partner
    of_cluster = of_cluster.union(status.slots, status.lost_slots, of_this_primary)
    return KnownSlots(of_cluster.intersection(defined), of_this_primary)


def _slots_of_this_primary(view: ReadView, previous: KnownSlots) -> frozenset[str]:
    """Returns the slots that this server has had since it became the primary. A standby has had none."""
    server = view.server
    is_deposed_or_standby = view.another_leads or server.phase is Phase.STANDBY
    earlier_slots = frozenset[str]() if is_deposed_or_standby else previous.of_this_primary
    if server.phase is not Phase.PRIMARY:
        return earlier_slots
    fully_created = (slot for slot in server.slots if slot.type == wanted_slots.PHYSICAL or slot.confirmed_flush_lsn)
    return earlier_slots | {slot.name for slot in fully_created if not slot.temporary}


def names(view: ReadView) -> tuple[str, ...]:
    """Returns the names of the lost slots. The primary finds them itself, and other members read them from `/status`.

    A standby cluster has lost every logical slot that it is known to have had.

    A slot that has a position in `/status` is no longer lost: a Patroni leader creates lost slots again.
    """
    if view.settings.standby_cluster is not None:
        return tuple(sorted(view.recall(KnownSlots).of_cluster))
    server = view.server
    status = view.cluster.status
    defined = wanted_slots.permanent_logical(view)
    if server.phase is not Phase.PRIMARY or server.problem:
        return tuple(name for name in status.lost_slots if name in defined and name not in status.slots)
    known = view.recall(KnownSlots)
    # A slot that this primary has had, and has no more, was dropped on purpose.
    missing = known.of_cluster - known.of_this_primary - {slot.name for slot in server.slots}
    invalidated = {slot.name for slot in server.slots if slot.wal_status == "lost"}
    return tuple(sorted((missing | invalidated) & defined.keys()))


def problems(view: View) -> tuple[str, ...]:
    """Returns a problem for each lost slot. Only the leader reports them."""
    if view.server.phase is not Phase.PRIMARY or view.server.problem or not was_read(view) or not view.leads:
        return ()
    existing = {slot.name for slot in view.server.slots}
    defined = wanted_slots.permanent_logical(view)
    return tuple(
        _describe_invalidated(name) if name in existing else _describe_missing(defined[name]) for name in names(view)
    )


def _describe_invalidated(name: str) -> str:
    return (
        f"logical slot {name} is invalidated, and its consumer has missed changes; run "
        f"SELECT pg_drop_replication_slot('{name}') in its database, then resynchronize the consumer with the new slot"
    )


def _describe_missing(slot: WantedSlot) -> str:
    return (
        f"logical slot {slot.name} is lost, as this server became the primary without it; run SELECT "
        f"pg_create_logical_replication_slot('{slot.name}', '{slot.plugin}') in {slot.database}, "
        "then resynchronize its consumer"
    )
