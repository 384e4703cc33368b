"""This module tells which of a primary's unknown slots have had a consumer. An *unknown* slot is of no member or setting.

Invariant. A primary does not drop a slot that has had a consumer merely for being unknown. Many consumers create their slot
if it is missing, and would continue after a gap without any error.

A slot counts as unused only if this agent has seen it appear, and has not seen it active or moving since. A consumer that
creates it and leaves between two cycles is noticed only by the server's statistics, once it has got a transaction.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.features.upgrade import SLOT_PREFIX
from pgctl.model.overview import strays
from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import standby_can_decode
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

FIRST_USE_WITHIN = 10.0
"""Seconds that a consumer has to connect to the logical slot that it has just created."""


class Unused(NamedTuple):
    """A slot has stood at this position since this time."""

    position: Lsn | None
    since: Instant


class SlotUse(NamedTuple):
    """Remembers the slots that no consumer needs. Any other slot may have had one."""

    is_watching: bool = False
    """An earlier cycle has read the slots, so one that it did not have is new."""
    names: frozenset[str] = frozenset()
    unused: Mapping[str, Unused] = MappingProxyType({})
    own: frozenset[str] = frozenset()
    """The slots that were kept for a member or a setting. They end with that."""


def observe(view: View) -> SlotUse:
    """Returns what is known of the use of each slot. It is forgotten while another member is the leader."""
    last = view.recall(SlotUse)
    read_view = as_last_read(view)
    if view.another_leads:
        return SlotUse()
    if read_view is None or not view.server.queried:
        return last
    slots = view.server.slots
    known = {*wanted_slots.owners(read_view), *read_view.cluster.status.retain_slots, *view.settings.slots, *last.own}
    unknown = [slot for slot in slots if slot.name not in known]
    unused = {slot.name: state for slot in unknown if (state := _still_unused(view, last, slot)) is not None}
    names = frozenset(slot.name for slot in slots)
    return SlotUse(is_watching=True, names=names, unused=unused, own=names & known)


def _still_unused(view: View, last: SlotUse, slot: Slot) -> Unused | None:
    """Returns since when the slot has been waiting for its first consumer, or None if it may have had one."""
    is_logical = slot.type == wanted_slots.LOGICAL
    position = slot.confirmed_flush_lsn if is_logical else slot.restart_lsn
    if position is None and slot.wal_status != "lost":  # it is still being created, or has never reserved WAL
        return Unused(None, view.now)
    earlier = last.unused.get(slot.name)
    is_new = last.is_watching and slot.name not in last.names
    was_being_created = is_logical and earlier is not None and earlier.position is None
    if slot.active or slot.has_sent:
        return None
    if is_new or was_being_created:
        return Unused(position, view.now)
    if earlier is None or earlier.position != position:
        return None
    # A consumer that copies the tables first keeps its replication connection open for hours, and does not stream yet.
    may_be_copying = any(sender.state == "startup" for sender in view.server.senders)
    return Unused(position, view.now) if may_be_copying else earlier


def has_had_consumer(view: ReadView, slot: Slot) -> bool:
    """Returns whether this is an outside client's unknown slot on the leader, and that client may have used it."""
    use = view.recall(SlotUse)
    if view.another_leads or slot.temporary or slot.name in use.unused or slot.name in use.own:
        return False
    is_standby_leader = view.settings.standby_cluster is not None and view.server.phase is Phase.STANDBY
    if is_standby_leader and slot.type == wanted_slots.LOGICAL and not standby_can_decode(view.server.version):
        return False
    is_known = slot.name in view.settings.slots or slot.name in wanted_slots.owners(view)
    return not (is_known or is_made_by_agent(view, slot))


def is_made_by_agent(view: ReadView, slot: Slot) -> bool:
    """Returns whether the agents have made the slot for a present or former member, a partner, an upgrade or a lost slot."""
    return slot.name in strays.own_slot_names(view.cluster) or slot.name.startswith((SLOT_PREFIX, saved_slots.PREFIX))


def awaits_first_use(view: View, slot: Slot) -> bool:
    """Returns whether this logical slot is so new that its consumer may be about to connect."""
    unused = view.recall(SlotUse).unused.get(slot.name)
    return slot.type == wanted_slots.LOGICAL and unused is not None and view.since(unused.since) < FIRST_USE_WITHIN
