"""This module plans the steps from the replication slots that exist here to those that are wanted.

Invariant. No slot is dropped if the gate `ha.irreversible` objects, if `ignore_slots` cannot be read, or if the slot is
wanted and sound. No slot is moved past what this server has replayed, or backwards.

A physical slot retains WAL for one member, its *owner*. PostgreSQL advances it only on the server from which the owner
streams. Elsewhere it would retain WAL until the disk is full, so the agent advances it to the owner's position in `/status`.
For a cascading owner the replayed position in its member key counts too. Its received position does not, because a crash
may lose WAL that is only written.

A standby advances the slot that it keeps for the leader only as far as its own last restartpoint. After a failover the
former leader is rewound to the last checkpoint that both share, and must replay all WAL from there. That checkpoint is no
older than the restartpoint. If that WAL exceeds the free space, the standby keeps none of it.

An unused slot that still holds an xmin, from the time when it was used, would hold back vacuum for ever. If its member
gets its WAL elsewhere, it is created again without one. Otherwise the WAL is still needed, and only the xmin is
cleared.

A member that lacks more WAL than the disk has free space loses that WAL: its slot is *given up*, by advancing it to this
server's position. A new clone costs less than a cluster without writes. An unknown slot that has had a consumer
(`unknown_slots`) is dropped at that same point, or when it has held back VACUUM until transaction IDs run short.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum

from pgctl.ha.slots import droppable, logical_slots, lost_slots, unknown_slots, wanted_slots
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.members.member import slot_name
from pgctl.model.overview import strays
from pgctl.model.server.observations import UndeclaredSlot
from pgctl.model.server.server_config import LITTLE_WAL, SlotPlan, WantedSlot
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.server.serving import CRITICAL_AGE, Holder
from pgctl.model.stored import membership
from pgctl.model.wal.lsns import Lsn

_GIVEN_UP_NOTE = (
    "replication slot {} retains more WAL than the disk has free space: it is given up, and its member may need a new clone"
)


class Step(StrEnum):
    """What to do with an existing slot."""

    KEEP = "keep"
    DROP = "drop"
    RENEW = "drop and create"
    CLEAR_XMIN = "clear its xmin"
    GIVE_UP = "advance it to this server's position"


def plan(view: ReadView, *, leading: bool, may_drop: bool = True, writes_wait: bool = False) -> SlotPlan:
    """Returns the changes to make to the slots. The plan is empty if the wanted slots are unknown.

    `leading` says that this member acts as the leader. Without `may_drop`, slots are only created and advanced.

    While `writes_wait` for a primary, the wanted physical slots that exist are not looked at. There may be a thousand, and
    no new WAL is written that they could retain.
    """
    if view.server.phase not in (Phase.PRIMARY, Phase.STANDBY) or view.cluster.config is None:
        return SlotPlan()
    wanted = wanted_slots.wanted(view, leading=leading)
    existing = {slot.name: slot for slot in view.server.slots}
    if writes_wait:
        physical_names = {name for name, slot in wanted.items() if slot.type == wanted_slots.PHYSICAL}
        settled = {name for name in physical_names & existing.keys() if existing[name].type == wanted_slots.PHYSICAL}
        wanted = {name: slot for name, slot in wanted.items() if name not in settled}
        existing = {name: slot for name, slot in existing.items() if name not in settled}
    steps = {
        name: choose_step(view, slot, wanted.get(name), leading=leading) if may_drop else Step.KEEP
        for name, slot in existing.items()
    }
    drop = tuple(name for name, step in steps.items() if step in (Step.DROP, Step.RENEW))
    # Creating a logical slot can take long, so `logical_slots` plans that separately.
    physical = (slot for slot in wanted.values() if slot.type == wanted_slots.PHYSICAL)
    create = tuple(slot for slot in physical if slot.name not in existing or steps[slot.name] is Step.RENEW)
    clear_xmin = tuple(name for name in existing if steps[name] is Step.CLEAR_XMIN)
    give_up = tuple(name for name in existing if steps[name] is Step.GIVE_UP)
    remaining = [slot for name, slot in existing.items() if name in wanted and name not in drop]
    targets = {slot.name: _advance_target(view, slot, leading=leading) for slot in remaining}
    targets |= dict.fromkeys(give_up, local_position(view))
    advance = tuple((name, target) for name, target in targets.items() if target is not None)
    notes = (*_notes(view, existing.values(), wanted, drop), *(_GIVEN_UP_NOTE.format(name) for name in give_up))
    # A logical slot that is given up is lost, like one that a failover has left behind.
    abandoned = (name for name in drop if existing[name].plugin and unknown_slots.has_had_consumer(view, existing[name]))
    placeholders = (
        *lost_slots.missing_placeholders(view),
        *(name for name in abandoned if name not in view.settings.allow_gaps),
    )
    may_resume = may_drop and view.server.phase is Phase.PRIMARY and not view.settings.pause
    saved = lost_slots.resumable(view) if may_resume else {}
    resume = tuple((wanted[name], copy) for name, copy in saved.items() if copy not in drop)
    return SlotPlan(drop, create, advance, notes, clear_xmin, give_up, placeholders, resume)


def missing_for_leader(view: ReadView) -> tuple[WantedSlot, ...]:
    """Returns the physical slots that this standby lacks to be the leader. Writes wait, so no other change is planned."""
    if view.cluster.config is None:
        return ()
    existing = {slot.name for slot in view.server.slots}
    wanted = wanted_slots.wanted(view, leading=True).values()
    return tuple(slot for slot in wanted if slot.name not in existing and slot.type == wanted_slots.PHYSICAL)


def plan_without_reading(view: View, positions: Mapping[str, int]) -> SlotPlan:
    """Returns the advances of the members' unused slots, for an agent in failsafe mode that has never read the DCS.

    It does not know which member needs what, so no slot passes the last checkpoint here.
    """
    names = {slot_name(name) for name in view.leader_record.members} if view.leader_record is not None else set()
    unused = (
        slot for slot in view.server.slots if slot.name in names and slot.type == wanted_slots.PHYSICAL and not slot.active
    )
    targets = ((slot, Lsn(min(positions.get(slot.name, 0), view.server.redo_lsn or 0))) for slot in unused)
    return SlotPlan(advance=tuple((slot.name, lsn) for slot, lsn in targets if slot.restart_lsn and lsn > slot.restart_lsn))


def choose_step(view: ReadView, slot: Slot, definition: WantedSlot | None, *, leading: bool) -> Step:
    """Returns what to do with an existing slot. `definition` is None if the slot is not wanted."""
    if droppable.reason_to_keep(view, slot) or _is_left_alone(view, slot):
        return Step.KEEP
    if definition is None:
        return Step.KEEP if _may_be_meant_to_stay(view, slot) or _may_have_consumer(view, slot) else Step.DROP
    if differs_from_definition(slot, definition) or _may_recreate_unusable(view, slot):
        return Step.RENEW
    if slot.type == wanted_slots.PHYSICAL:
        return _step_for_physical(view, slot, leading=leading)
    # If the leader has lost a logical slot, nothing would ever advance this standby's copy of it, although that is sound.
    is_copy_of_lost_slot = view.another_leads and slot.wal_status != "lost" and slot.name in lost_slots.names(view)
    return Step.DROP if is_copy_of_lost_slot else Step.KEEP


def _may_have_consumer(view: ReadView, slot: Slot) -> bool:
    """Returns whether a consumer may need this inactive unknown or saved slot, and the server can still afford it."""
    if not (unknown_slots.has_had_consumer(view, slot) or slot.name in lost_slots.saved_copies(view).values()):
        return unknown_slots.awaits_first_use(view, slot)
    return _is_affordable(view, slot)


def _is_affordable(view: View, slot: Slot) -> bool:
    ids = view.server.wraparound
    uses_up_ids = ids is not None and ids.age >= CRITICAL_AGE and (ids.holder, ids.holder_name) == (Holder.SLOT, slot.name)
    return not uses_up_ids and not _exceeds_free_space(view, slot.restart_lsn)


def _may_be_meant_to_stay(view: ReadView, slot: Slot) -> bool:
    """Returns whether a setting that cannot be understood may be meant to keep this slot."""
    return wanted_slots.has_malformed_settings(view) or slot.name in wanted_slots.invalid_definitions(view.settings)


def _step_for_physical(view: ReadView, slot: Slot, *, leading: bool) -> Step:
    """Returns what to do with a wanted physical slot that is not in use."""
    nobody_should_use_it = not _owner_should_stream_from_here(view, slot.name, leading=leading)
    has_stale_xmin = nobody_should_use_it and slot.has_xmin
    holds_back_vacuum = has_stale_xmin and (view.another_leads or view.server.phase is Phase.PRIMARY)
    owner = wanted_slots.owners(view).get(slot.name)
    retains_no_wal = nobody_should_use_it and slot.restart_lsn is None
    owner_has_wal_from_elsewhere = membership.is_streaming(owner) or membership.is_leading(owner)
    if retains_no_wal or (holds_back_vacuum and owner_has_wal_from_elsewhere):
        return Step.RENEW
    if _fills_disk(view, slot):
        return Step.GIVE_UP
    return Step.CLEAR_XMIN if holds_back_vacuum else Step.KEEP


def _fills_disk(view: ReadView, slot: Slot) -> bool:
    """Returns whether a member's slot retains more WAL than there is free space.

    The slot is given up that early because only the next checkpoint removes the WAL, and the disk must last until then.

    A synchronous standby's slot is never given up, because its position is the evidence of what that standby has confirmed.
    """
    if slot.restart_lsn is None or not _exceeds_free_space(view, max(slot.restart_lsn, owner_position(view, slot.name))):
        return False
    is_synchronous = slot.name in map(slot_name, view.cluster.sync.standbys)
    return slot.name in wanted_slots.member_slot_names(view) and not is_synchronous


def _exceeds_free_space(view: View, retained_from: Lsn | None) -> bool:
    disk = view.server.disk
    return bool(disk and retained_from and local_position(view) - retained_from > max(disk.wal_free, LITTLE_WAL))


def differs_from_definition(slot: Slot, definition: WantedSlot) -> bool:
    """Returns whether an existing slot has the right name, but another type, plugin or database."""
    return (slot.type, slot.database, slot.plugin) != (definition.type, definition.database, definition.plugin)


def _may_recreate_unusable(view: ReadView, slot: Slot) -> bool:
    """Returns whether the slot is unusable, and may be created again.

    A physical slot always may. A logical slot is created again only on a standby, and only if the leader has a sound slot
    of that name, which the leader shows by publishing its position in `/status`. Otherwise the consumer would continue
    from the new slot and miss changes, when it should get an error.
    """
    if slot.wal_status != "lost" and not logical_slots.is_broken(view, slot):
        return False
    follows_a_leader = view.server.phase is Phase.STANDBY and view.another_leads
    return slot.type == wanted_slots.PHYSICAL or (follows_a_leader and slot.name in view.cluster.status.slots)


def _is_left_alone(view: ReadView, slot: Slot) -> bool:
    """Returns whether the slot is the placeholder of a lost one, or a failover slot, which PostgreSQL manages.

    The agent does manage a failover slot that a standby cluster has lost, that a primary must give up as unknown,
    or that keeps a standby from synchronizing the leader's. PostgreSQL lets nobody drop a synchronized slot on a standby.
    """
    if view.settings.standby_cluster is not None and slot.name in lost_slots.names(view):
        return slot.synced
    if slot.failover and view.server.phase is Phase.PRIMARY and unknown_slots.has_had_consumer(view, slot):
        return _is_affordable(view, slot)
    return lost_slots.is_placeholder(view, slot) or (slot.failover and not logical_slots.blocks_slot_sync(view, slot))


def _owner_should_stream_from_here(view: ReadView, name: str, *, leading: bool) -> bool:
    member = wanted_slots.owners(view).get(name)
    return member is not None and wanted_slots.should_stream_from_here(view, member, leading=leading)


def _advance_target(view: ReadView, slot: Slot, *, leading: bool) -> Lsn | None:
    """Returns the position to which to advance an unused physical slot, or None if the agent should not move it."""
    if slot.type != wanted_slots.PHYSICAL or slot.active or slot.temporary or slot.restart_lsn is None:
        return None
    if wanted_slots.is_ignored(view, slot) or _owner_should_stream_from_here(view, slot.name, leading=leading):
        return None
    is_permanent = slot.name in view.settings.slots
    has_no_owner = leading and not is_permanent and slot.name not in wanted_slots.owners(view)
    if has_no_owner and slot.name in wanted_slots.member_slot_names(view):
        # The absent owner may be the former leader. Its rewind would need WAL from before its position in `/status`,
        # so the slot must stay where it is.
        return None
    target = min(owner_position(view, slot.name), local_position(view))
    is_for_rewind = slot.name == slot_name(view.cluster.leader_name or "")
    if is_for_rewind and view.server.redo_lsn and not _exceeds_free_space(view, slot.restart_lsn):
        target = min(target, view.server.redo_lsn)
    return target if target > slot.restart_lsn else None


def owner_position(view: ReadView, name: str) -> Lsn:
    """Returns the WAL position that the owner of a slot is known to have reached, or 0 if it is unknown."""
    position = view.cluster.status.slots.get(name, 0)
    member = wanted_slots.owners(view).get(name)
    if member is not None and member.tags.replicatefrom:
        position = max(position, member.replay_lsn or member.xlog_location or 0)
    return Lsn(position)


def local_position(view: View) -> Lsn:
    """Returns this server's position: the flushed one on a primary, the replayed one on a standby, or 0 if unknown."""
    server = view.server
    return Lsn((server.lsn if server.phase is Phase.PRIMARY else server.replay_lsn) or 0)


def _notes(view: ReadView, slots: Iterable[Slot], wanted: dict[str, WantedSlot], dropped: tuple[str, ...]) -> Iterator[str]:
    """Returns a sentence for each thing that an operator should know. Its text stays the same while it is true."""
    yield from _configuration_notes(view)
    for slot in slots:
        if (slot.name in dropped or slot.active) and _is_undeclared(view, slot, wanted.get(slot.name)):
            yield f"replication slot {slot.name} belongs to no member and no setting: {_describe_fate(view, slot)}"


def _describe_fate(view: ReadView, slot: Slot) -> str:
    if not unknown_slots.has_had_consumer(view, slot):
        fate = "it is dropped once its client disconnects" if slot.active else "it is dropped"
        return f"{fate}; to keep such a slot, name it in slots or ignore_slots"
    if slot.active:
        return "a failover would lose it, unless slots names it"
    return "its consumer is gone, and it is given up before the disk fills or transaction IDs run out"


def _configuration_notes(view: ReadView) -> Iterator[str]:
    """Returns a sentence for each clash of slot names, and for each invalid definition of a permanent slot."""
    members_by_slot: dict[str, list[str]] = {}
    for member in sorted(member.name for member in view.cluster.members if not member.tags.nostream):
        members_by_slot.setdefault(slot_name(member), []).append(member)
    for name, members in members_by_slot.items():
        if len(members) > 1:
            yield f"members {' and '.join(members)} have one slot name, {name}: rename all but one of them"
    for name, permanent in wanted_slots.permanent(view).items():
        if name in members_by_slot and permanent.type == wanted_slots.LOGICAL:
            yield f"permanent slot {name} has the name of a member's slot: it is not kept, give it another name"
    for name in wanted_slots.invalid_definitions(view.settings):
        yield f"permanent slot {name} is not kept: its type must be physical, or logical with database and plugin"


def undeclared(view: View) -> tuple[UndeclaredSlot, ...] | None:
    """Returns the slots of outside clients that no setting keeps, or None if they are unknown."""
    read_view = as_last_read(view)
    if read_view is None or read_view.cluster.config is None or not view.server.queried:
        return None
    owners = wanted_slots.owners(read_view)
    others = [slot for slot in view.server.slots if slot.name not in owners]
    if not others:  # the usual case, which every health check pays for
        return ()
    wanted = wanted_slots.wanted(read_view, leading=read_view.cluster.leader_name == view.me)
    return tuple(
        UndeclaredSlot(
            slot.name, slot.type, slot.database, slot.plugin, slot.active, unknown_slots.has_had_consumer(read_view, slot)
        )
        for slot in others
        if _is_undeclared(read_view, slot, wanted.get(slot.name))
    )


def _is_undeclared(view: ReadView, slot: Slot, definition: WantedSlot | None) -> bool:
    """Returns whether no setting keeps this slot, and it is an outside client's: not an agent's, nor a base backup's."""
    is_declared = not differs_from_definition(slot, definition) if definition else _may_be_meant_to_stay(view, slot)
    if is_declared or droppable.lasting_reason_to_keep(view, slot) or _is_left_alone(view, slot):
        return False
    is_unused_copy = not slot.active and slot.name in wanted_slots.permanent(view)
    is_made_by_agent = is_unused_copy or unknown_slots.is_made_by_agent(view, slot)
    clients = (sender.application_name for sender in view.server.senders if sender.slot == slot.name)
    return not is_made_by_agent and strays.BASE_BACKUP not in clients
