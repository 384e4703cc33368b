"""The steps from the replication slots that exist here to those wanted. Pure.

Invariant. Nothing is dropped in pause, or if `ignore_slots` matches it or cannot be read, or while it is in use, or if it is
wanted and sound. No slot is moved past what this server has replayed, or backwards.

A physical slot retains WAL. PostgreSQL advances it only on the server from which its member streams. Elsewhere it would
retain WAL until the disk is full, so the agent advances it to the member's known position. That comes from `/status`, or
from the key of a cascading member. There the replayed position counts, because a crash may lose WAL that is only written.

An unused slot that still holds an xmin, from the time when it was used, would hold back vacuum for
ever: it is made again without one.
"""

from collections.abc import Iterator
from enum import StrEnum

from pgctl.ha.slots import logical as logical_slots
from pgctl.ha.slots import wanted as wanted_slots
from pgctl.ha.types.view import View
from pgctl.model.lsn import Lsn
from pgctl.model.member import slot_name
from pgctl.model.server import Phase, Slot
from pgctl.model.server_config import SlotPlan, WantedSlot

UP = (Phase.PRIMARY, Phase.STANDBY)


class Step(StrEnum):
    """What to do with an existing slot."""

    KEEP = "keep"
    DROP = "drop"
    RENEW = "drop and create"


def plan(view: View, *, leading: bool, may_drop: bool = True) -> SlotPlan:
    """The changes of slots; empty if there are none, or if the desired slots are unknown."""
    if view.server.phase not in UP or view.stored.config is None:
        return SlotPlan()
    want = wanted_slots.wanted(view, leading=leading)
    have = {slot.name: slot for slot in view.server.slots}
    steps = {
        name: step(view, slot, want.get(name), leading=leading) if may_drop else Step.KEEP for name, slot in have.items()
    }
    gone = tuple(name for name, what in steps.items() if what is not Step.KEEP)
    physical = (slot for slot in want.values() if slot.type == wanted_slots.PHYSICAL)  # logical ones can take long
    create = tuple(slot for slot in physical if steps.get(slot.name, Step.RENEW) is Step.RENEW)
    advance = tuple(
        (name, goal)
        for name, slot in have.items()
        if name in want and steps[name] is Step.KEEP and (goal := _goal(view, slot, leading=leading)) is not None
    )
    return SlotPlan(gone, create, advance, tuple(_notes(view, want, gone)))


def step(view: View, slot: Slot, want: WantedSlot | None, *, leading: bool) -> Step:
    """What to do with one slot."""
    if view.settings.pause or slot.active or slot.temporary or wanted_slots.ignored(view, slot) or _servers_own(view, slot):
        return Step.KEEP
    if want is None:
        unsure = wanted_slots.unreadable(view) or slot.name in wanted_slots.unusable(view)
        return Step.KEEP if unsure else Step.DROP
    if differs(slot, want) or _replaceable(view, slot):
        return Step.RENEW
    if slot.type == wanted_slots.PHYSICAL and not _expected_active(view, slot.name, leading=leading):
        frozen = slot.has_xmin and (leading_elsewhere(view) or view.server.phase is Phase.PRIMARY)
        return Step.RENEW if frozen or slot.restart_lsn is None else Step.KEEP
    return Step.KEEP


def differs(slot: Slot, want: WantedSlot) -> bool:
    """Whether an existing slot has the right name, but another type, plugin or database."""
    return (slot.type, slot.database, slot.plugin) != (want.type, want.database, want.plugin)


def _replaceable(view: View, slot: Slot) -> bool:
    """Whether an unusable slot may be created again. A logical one only from the leader's sound one: a new slot would give
    its consumer a gap instead of an error.
    """
    if slot.wal_status != "lost" and not logical_slots.broken(view, slot):
        return False
    standby = view.server.phase is Phase.STANDBY and leading_elsewhere(view)
    return slot.type == wanted_slots.PHYSICAL or (standby and slot.name in view.stored.status.slots)


def leading_elsewhere(view: View) -> bool:
    return view.stored.leader_name not in (None, view.me)


def _servers_own(view: View, slot: Slot) -> bool:
    """A failover slot belongs to the server and the operator, unless it prevents a synchronized one."""
    return slot.failover and not logical_slots.in_the_way(view, slot)


def _expected_active(view: View, name: str, *, leading: bool) -> bool:
    member = wanted_slots.owners(view).get(name)
    return member is not None and wanted_slots.expected_active(view, member, leading=leading)


def _goal(view: View, slot: Slot, *, leading: bool) -> Lsn | None:
    """The position to which to advance an unused physical slot; None if it is there, or if another one advances it."""
    if slot.type != wanted_slots.PHYSICAL or slot.active or slot.temporary or slot.restart_lsn is None:
        return None
    if wanted_slots.ignored(view, slot) or _expected_active(view, slot.name, leading=leading):
        return None
    goal = min(known_position(view, slot.name), own_position(view))
    return goal if goal > slot.restart_lsn else None


def known_position(view: View, name: str) -> Lsn:
    """How far the owner of a slot is known to be; 0 if unknown."""
    position = view.stored.status.slots.get(name, 0)
    member = wanted_slots.owners(view).get(name)
    if member is not None and member.tags.replicatefrom:
        position = max(position, member.replay_lsn or member.xlog_location or 0)
    return Lsn(position)


def own_position(view: View) -> Lsn:
    """The position of this server: flushed on a primary, replayed on a standby; 0 if unknown."""
    server = view.server
    return Lsn((server.lsn if server.phase is Phase.PRIMARY else server.replay_lsn) or 0)


def _notes(view: View, want: dict[str, WantedSlot], gone: tuple[str, ...]) -> Iterator[str]:
    """What an operator should know, a sentence each. They stay the same as long as they hold."""
    by_slot: dict[str, list[str]] = {}
    for member in wanted_slots.streaming(view):
        by_slot.setdefault(slot_name(member.name), []).append(member.name)
    for name, members in by_slot.items():
        if len(members) > 1:
            yield f"members {' and '.join(members)} have one slot name, {name}: rename all but one of them"
    for name, permanent in wanted_slots.permanent(view).items():
        if name in by_slot and permanent.type == wanted_slots.LOGICAL:
            yield f"permanent slot {name} has the name of a member's slot: it is not kept, give it another name"
    for name in wanted_slots.unusable(view):
        yield f"permanent slot {name} is not kept: its type must be physical, or logical with database and plugin"
    for slot in view.server.slots:
        if slot.name in gone and slot.name not in want:
            yield (
                f"replication slot {slot.name} belongs to no member and no setting: it is dropped; "
                "to keep such a slot, name it in slots or ignore_slots"
            )
        kept = wanted_slots.ignored(view, slot) or slot.temporary or _servers_own(view, slot) or view.settings.pause
        if slot.active and not kept and (slot.name not in want or differs(slot, want[slot.name])):
            yield f"replication slot {slot.name} is in use and belongs to no member and no setting: it is left alone"
