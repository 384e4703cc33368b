"""The steps from the replication slots that exist here to those wanted. Pure.

Invariant. No slot is dropped if the gate `ha.irreversible` objects, if `ignore_slots` cannot be read, or if the slot is
wanted and sound. No slot is moved past what this server has replayed, or backwards.

A physical slot retains WAL. PostgreSQL advances it only on the server from which its member streams. Elsewhere it would
retain WAL until the disk is full, so the agent advances it to the member's known position. That comes from `/status`, or
from the key of a cascading member. There the replayed position counts, because a crash may lose WAL that is only written.

The leader's slot follows only as far as this standby's last restartpoint. After a failover the former leader is rewound to
the last checkpoint that both share, and must replay all WAL from there. That checkpoint is no older than the restartpoint.

An unused slot that still holds an xmin, from the time when it was used, would hold back vacuum for ever. If its member
gets its WAL elsewhere, it is created again without one. Otherwise the WAL is still needed, and only the xmin is
cleared.

A member that lacks more WAL than the disk has free space loses it: a new clone costs less than a cluster without writes.
"""

from collections.abc import Iterator
from dataclasses import replace
from enum import StrEnum

from pgctl.ha.slots import droppable, logical_slots, lost_slots, wanted_slots
from pgctl.ha.types.view import ReadView, View
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_config import LITTLE_WAL, SlotPlan, WantedSlot
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.settings import pair_setting
from pgctl.model.stored import membership
from pgctl.model.wal.lsns import Lsn

UP = (Phase.PRIMARY, Phase.STANDBY)
_GIVEN_UP = (
    "replication slot {} retains more WAL than the disk has free space: it is given up, and its member may need a new clone"
)


class Step(StrEnum):
    """What to do with an existing slot."""

    KEEP = "keep"
    DROP = "drop"
    RENEW = "drop and create"
    CLEAR_XMIN = "clear its xmin"
    GIVE_UP = "advance it to this server's position"


def plan(view: ReadView, *, leading: bool, may_drop: bool = True) -> SlotPlan:
    """The changes of slots; empty if there are none, or if the desired slots are unknown."""
    if view.server.phase not in UP or view.cluster.config is None:
        return SlotPlan()
    want = wanted_slots.wanted(view, leading=leading)
    have = {slot.name: slot for slot in view.server.slots}
    steps = {
        name: step(view, slot, want.get(name), leading=leading) if may_drop else Step.KEEP for name, slot in have.items()
    }
    gone = tuple(name for name, what in steps.items() if what in (Step.DROP, Step.RENEW))
    physical = (slot for slot in want.values() if slot.type == wanted_slots.PHYSICAL)  # logical ones can take long
    create = tuple(slot for slot in physical if steps.get(slot.name, Step.RENEW) is Step.RENEW)
    clear, give_up = (tuple(name for name in have if steps[name] is what) for what in (Step.CLEAR_XMIN, Step.GIVE_UP))
    goals = {
        name: _advance_target(view, slot, leading=leading)
        for name, slot in have.items()
        if name in want and name not in gone
    }
    goals |= dict.fromkeys(give_up, own_position(view))
    advance = tuple((name, goal) for name, goal in goals.items() if goal is not None)
    notes = (*_notes(view, want, gone), *(_GIVEN_UP.format(name) for name in give_up))
    return SlotPlan(gone, create, advance, notes, clear, give_up)


def before_promotion(view: ReadView) -> SlotPlan:
    """Drops the logical slots that would give their consumers a gap. They get an error instead (`lost`)."""
    drop = tuple(
        slot.name
        for slot in view.server.slots
        if not droppable.reason_to_keep(view, slot) and logical_slots.leaves_gap(view, slot)
    )
    return SlotPlan(drop, notes=tuple(f"logical slot {name} is dropped: its consumer would miss changes" for name in drop))


def step(view: ReadView, slot: Slot, want: WantedSlot | None, *, leading: bool) -> Step:
    """What to do with one slot."""
    if droppable.reason_to_keep(view, slot) or _is_managed_by_postgresql(view, slot):
        return Step.KEEP
    if want is None:
        unsure = wanted_slots.has_malformed_settings(view) or slot.name in wanted_slots.invalid_definitions(view)
        return Step.KEEP if unsure else Step.DROP
    if differs(slot, want) or _may_recreate_unusable(view, slot):
        return Step.RENEW
    if slot.type == wanted_slots.PHYSICAL:
        return _step_for_physical(view, slot, leading=leading)
    # Nothing would ever advance a standby's copy of a lost slot.
    of_no_use = another_holds_lock(view) and slot.wal_status != "lost" and slot.name in lost_slots.names(view)
    return Step.DROP if of_no_use else Step.KEEP


def _step_for_physical(view: ReadView, slot: Slot, *, leading: bool) -> Step:
    """What to do with a wanted physical slot that is not in use."""
    unused = not _owner_should_stream_from_here(view, slot.name, leading=leading)
    frozen = unused and slot.has_xmin and (another_holds_lock(view) or view.server.phase is Phase.PRIMARY)
    owner = wanted_slots.owners(view).get(slot.name)
    if (unused and slot.restart_lsn is None) or (
        frozen and (membership.is_streaming(owner) or membership.is_leading(owner))
    ):
        return Step.RENEW
    if _fills_disk(view, slot):
        return Step.GIVE_UP
    return Step.CLEAR_XMIN if frozen else Step.KEEP


def _fills_disk(view: ReadView, slot: Slot) -> bool:
    """Whether a member's slot retains more WAL than there is free space. That leaves room until the next checkpoint.

    The position of a synchronous standby's slot says what it has confirmed (`data_assessment`), so that one is not moved.
    """
    disk, sync = view.server.disk, view.cluster.sync
    if disk is None or slot.restart_lsn is None:
        return False
    retained = own_position(view) - max(slot.restart_lsn, known_position(view, slot.name))
    if retained <= max(disk.wal_free, LITTLE_WAL):
        return False
    return slot.name in wanted_slots.member_slot_names(view) and slot.name not in map(slot_name, sync.standbys)


def differs(slot: Slot, want: WantedSlot) -> bool:
    """Whether an existing slot has the right name, but another type, plugin or database."""
    return (slot.type, slot.database, slot.plugin) != (want.type, want.database, want.plugin)


def _may_recreate_unusable(view: ReadView, slot: Slot) -> bool:
    """Whether an unusable slot may be created again. A logical one only from the leader's sound one: a new slot would give
    its consumer a gap instead of an error.
    """
    if slot.wal_status != "lost" and not logical_slots.broken(view, slot):
        return False
    standby = view.server.phase is Phase.STANDBY and another_holds_lock(view)
    return slot.type == wanted_slots.PHYSICAL or (standby and slot.name in view.cluster.status.slots)


def another_holds_lock(view: ReadView) -> bool:
    return view.cluster.leader_name not in (None, view.me)


def _is_managed_by_postgresql(view: ReadView, slot: Slot) -> bool:
    """A failover slot belongs to the server and the operator, unless it prevents a synchronized one.

    In a standby cluster a lost one would only retain WAL. But PostgreSQL lets nobody drop one that it has synchronized.
    """
    if view.settings.standby_cluster is not None and slot.name in lost_slots.names(view):
        return slot.synced
    return slot.failover and not logical_slots.blocks_slot_sync(view, slot)


def _owner_should_stream_from_here(view: ReadView, name: str, *, leading: bool) -> bool:
    member = wanted_slots.owners(view).get(name)
    return member is not None and wanted_slots.should_stream_from_here(view, member, leading=leading)


def _advance_target(view: ReadView, slot: Slot, *, leading: bool) -> Lsn | None:
    """The position to which to advance an unused physical slot; None if it is there, or if another one advances it."""
    if slot.type != wanted_slots.PHYSICAL or slot.active or slot.temporary or slot.restart_lsn is None:
        return None
    if wanted_slots.ignored(view, slot) or _owner_should_stream_from_here(view, slot.name, leading=leading):
        return None
    if leading and slot.name in wanted_slots.member_slot_names(view) and slot.name not in wanted_slots.owners(view):
        return None  # `/status` may still have the position of the former leader, which is too far for its rewind
    goal = min(known_position(view, slot.name), own_position(view))
    if slot.name == slot_name(view.cluster.leader_name or ""):
        goal = min(goal, _oldest_lsn_for_rewind(view, slot.restart_lsn))
    return goal if goal > slot.restart_lsn else None


def _oldest_lsn_for_rewind(view: View, kept_from: Lsn) -> Lsn:
    """Returns from where this standby keeps WAL for a rewind of the leader. It keeps no more than there is free space."""
    server = view.server
    fits = server.disk is None or own_position(view) - kept_from <= server.disk.wal_free
    return server.redo_lsn if server.redo_lsn and fits else own_position(view)


def known_position(view: ReadView, name: str) -> Lsn:
    """How far the owner of a slot is known to be; 0 if unknown."""
    position = view.cluster.status.slots.get(name, 0)
    member = wanted_slots.owners(view).get(name)
    if member is not None and member.tags.replicatefrom:
        position = max(position, member.replay_lsn or member.xlog_location or 0)
    return Lsn(position)


def own_position(view: View) -> Lsn:
    """The position of this server: flushed on a primary, replayed on a standby; 0 if unknown."""
    server = view.server
    return Lsn((server.lsn if server.phase is Phase.PRIMARY else server.replay_lsn) or 0)


def _notes(view: ReadView, want: dict[str, WantedSlot], gone: tuple[str, ...]) -> Iterator[str]:
    """What an operator should know, a sentence each. They stay the same as long as they hold."""
    by_slot: dict[str, list[str]] = {}
    for member in wanted_slots.members_without_nostream(view):
        by_slot.setdefault(slot_name(member.name), []).append(member.name)
    for name, members in by_slot.items():
        if len(members) > 1:
            yield f"members {' and '.join(members)} have one slot name, {name}: rename all but one of them"
    for name, permanent in wanted_slots.permanent(view).items():
        if name in by_slot and permanent.type == wanted_slots.LOGICAL:
            yield f"permanent slot {name} has the name of a member's slot: it is not kept, give it another name"
    for name in wanted_slots.invalid_definitions(view):
        yield f"permanent slot {name} is not kept: its type must be physical, or logical with database and plugin"
    known = {*want, *by_slot, *wanted_slots.permanent(view)}  # a member that may not be promoted keeps only some of them
    known.add(pair_setting.SLOT)  # a cluster drops it whenever it hands over to its partner
    for slot in view.server.slots:
        if slot.name in gone and slot.name not in known:
            yield (
                f"replication slot {slot.name} belongs to no member and no setting: it is dropped; "
                "to keep such a slot, name it in slots or ignore_slots"
            )
        unwanted = slot.active and (slot.name not in want or differs(slot, want[slot.name]))
        if unwanted and not _kept_anyway(view, slot):
            yield f"replication slot {slot.name} is in use and belongs to no member and no setting: it is left alone"


def _kept_anyway(view: ReadView, slot: Slot) -> bool:
    """Whether the slot would stay even if it were not in use."""
    return _is_managed_by_postgresql(view, slot) or droppable.reason_to_keep(view, replace(slot, active=False)) is not None
