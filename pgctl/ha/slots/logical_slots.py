"""This module decides how a standby gets each permanent logical slot, how far it advances it, and when the slot is ready.

Invariant. A standby's logical slot is never moved past what the standby has replayed, nor past what its consumer has
confirmed to the leader: beyond that, a consumer could ask for changes that the slot no longer gives.

A *permanent* slot is one that the `slots` setting defines, and its client is its *consumer*. The leader publishes each
slot's confirmed position in `/status`. A slot that is not listed there is missing or unusable on the leader.

A standby gets a slot by one of three methods (`LogicalSlotMethod`):

- *Synchronized.* PostgreSQL 17 and later have failover slots. A standby synchronizes them itself, and the agent only sets
  the parameters (`with_slot_settings`). That is not possible on a cascading standby, when `sync_replication_slots` is off,
  or when the leader's slot is no failover slot, as one that a subscription or Patroni has made may be.
- *Created.* In those cases, and on 16, the standby creates a slot of its own. It begins at the standby's position, and is
  ready once the consumer has reached that. The standby keeps and advances it until a synchronized one can take its place
  at once (`postgresql.slots.synced`).
- *Copied.* Up to 15 the agent copies the slot's file from the leader while the standby is down: at every start, and by a
  restart if a slot is missing.

A slot is *ready* if its consumer would miss nothing after a promotion of this standby.

A copied slot is ready once the leader is sure to keep the catalog rows that the copy needs. Three catalog_xmins decide:

- S is that of the copy, which needs the rows from S on.
- L is that of the leader's logical slot. If L ≤ S, the leader has removed none of those rows so far.
- P is that of the leader's physical slot that gets this standby's hot_standby_feedback. If P ≤ S, the leader will remove
  none of them while this standby exists.

The copy also needs the snapshot file for its restart_lsn. The task that reads L on the leader reports it only once that
file is on this standby. From then on the slot saves its own snapshots as it advances.

The task that carries out a `LogicalPlan` runs beside the cycle, and `view.logical` has what it has found so far.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.slots import awaited_standbys, lost_slots, wanted_slots
from pgctl.ha.types.jobs import CopySlots
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.members.member import Member, State, slot_name
from pgctl.model.server.server_config import (
    LogicalPlan,
    LogicalSlotMethod,
    ServerConfig,
    Upstream,
    WantedSlot,
    has_failover_slots,
    logical_slot_method,
    standby_can_decode,
)
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

COPY_AGAIN_AFTER = 300.0
"""Seconds between two restarts to copy a slot, successful or not."""
COPY_REST_AFTER = 30.0
"""The same after a restart that could copy only some of the slots, whose consumers catch up one after the other."""


class CopiedSlots(NamedTuple):
    """Remembers which logical slots of this standby are ready for a promotion, and when it may restart to copy more."""

    ready_slots: tuple[str, ...] = ()
    next_copy_allowed_at: Instant = Instant(0)
    """The standby is not restarted to copy a logical slot before this time."""


def copy_method(view: ReadView) -> LogicalSlotMethod:
    """Returns how this standby gets a permanent logical slot: synchronized by PostgreSQL, created here, or copied."""
    synchronized = _uses_failover_slots(view) and cascading_upstream(view) is None
    return logical_slot_method(view.server.version, synchronized=synchronized)


def _uses_failover_slots(view: View) -> bool:
    """Returns whether the server has failover slots, and the operator has not switched `sync_replication_slots` off."""
    parameters = view.settings.postgresql.get("parameters")
    value = parameters.get("sync_replication_slots") if isinstance(parameters, Mapping) else None
    return has_failover_slots(view.server.version) and str(value).lower() not in ("off", "false", "no", "0")


def is_synchronized(view: ReadView, slot: Slot) -> bool:
    """Returns whether the standbys get this slot of the primary. Beside a permanent one, they get every failover slot."""
    return slot.failover and _uses_failover_slots(view) and bool(wanted_slots.permanent_logical(view))


def cascading_upstream(view: ReadView) -> Member | None:
    """Returns the running member that this standby streams from instead of the leader, or None."""
    replicate_from = view.host.tags.replicatefrom
    member = view.cluster.member(replicate_from) if replicate_from and replicate_from != view.me else None
    leader = view.cluster.leader_name
    return member if member is not None and member.state == State.RUNNING and member.name != leader else None


def wanted_here(view: ReadView) -> dict[str, WantedSlot]:
    """Returns the permanent logical slots that should exist on this member, by name."""
    if not wanted_slots.keeps_logical(view, leading=view.server.phase is Phase.PRIMARY):
        return {}
    uses_failover_slots = _uses_failover_slots(view)
    return {name: replace(slot, failover=uses_failover_slots) for name, slot in wanted_slots.permanent_logical(view).items()}


def plan(view: ReadView, leader: Upstream | None) -> LogicalPlan:
    """Returns the work to do on logical slots. The plan is empty while there is no leader."""
    if view.cluster.config is None or view.cluster.leader is None:
        return LogicalPlan()
    if view.server.phase is Phase.PRIMARY:
        return _plan_on_primary(view)
    if view.server.phase is not Phase.STANDBY or leader is None:
        return LogicalPlan()
    return _plan_on_standby(view, leader)


def _plan_on_standby(view: ReadView, leader: Upstream) -> LogicalPlan:
    """Plans which slots this standby creates and advances, and what it must ask the leader's server about them."""
    method = copy_method(view)
    existing = {slot.name: slot for slot in view.server.slots}
    defined = wanted_here(view)
    create = tuple(replace(defined[name], failover=False) for name in _missing(view) if _must_create_own_slot(view, name))
    targets = {name: _advance_target(view, slot) for name, slot in existing.items() if name in defined}
    advance = tuple((defined[name], target) for name, target in targets.items() if target is not None)
    copies = [name for name in defined if name in existing] if method is LogicalSlotMethod.COPIED else []
    unproven_copies = [name for name in copies if name not in view.recall(CopiedSlots).ready_slots]
    # The leader's server is asked whether the missing slots can be copied, and whether its own are failover slots.
    check_copyable = _missing_copies(view)
    check_failover = _not_yet_synced(view, defined) if method is LogicalSlotMethod.SYNCHRONIZED else ()
    make_synced = tuple(name for name, slot in existing.items() if name in defined and _may_replace_with_synced(view, slot))
    needs_leader = create or unproven_copies or check_copyable or check_failover or make_synced
    return LogicalPlan(
        create=create,
        advance=advance,
        read_xmins=(*unproven_copies, feedback_slot(view)) if unproven_copies else (),  # L and P of the module's proof
        check_copyable=check_copyable,
        check_failover=check_failover,
        leader=leader if needs_leader else None,
        make_synced=make_synced,
    )


def _missing(view: ReadView) -> tuple[str, ...]:
    """Returns the slots that the leader has, and that this standby should keep and lacks."""
    existing = {slot.name for slot in view.server.slots}
    return tuple(name for name in wanted_here(view) if name not in existing and name in view.cluster.status.slots)


def _must_create_own_slot(view: ReadView, name: str) -> bool:
    """Returns whether this standby has to create the slot itself, because it is neither synchronized nor copied."""
    if copy_method(view) is LogicalSlotMethod.SYNCHRONIZED:  # PostgreSQL synchronizes only failover slots
        return view.logical is not None and name in view.logical.not_failover
    return copy_method(view) is LogicalSlotMethod.CREATED


def blocks_slot_sync(view: ReadView, slot: Slot) -> bool:
    """Returns whether a standby's slot keeps PostgreSQL from synchronizing the leader's slot of the same name.

    Such a slot is left from this server's time as a primary, or was created by this agent.
    """
    follows_a_leader = view.server.phase is Phase.STANDBY and view.cluster.leader_name not in (None, view.me)
    is_local_logical = slot.type == wanted_slots.LOGICAL and not (slot.synced or slot.temporary)
    if not (follows_a_leader and is_local_logical and copy_method(view) is LogicalSlotMethod.SYNCHRONIZED):
        return False
    is_failover_slot_on_leader = view.logical is not None and slot.name in view.logical.failover
    return slot.failover or (is_failover_slot_on_leader and slot.name in wanted_here(view))


def _may_replace_with_synced(view: ReadView, slot: Slot) -> bool:
    """Returns whether to try to replace a sound slot with a synchronized one. It stays in use until that succeeds."""
    must_be_left_alone = view.settings.pause or slot.active or wanted_slots.is_ignored(view, slot)
    is_sound = slot.wal_status != "lost" and not is_broken(view, slot)
    is_streaming = view.server.replication_state == "streaming"
    return blocks_slot_sync(view, slot) and is_sound and not must_be_left_alone and is_streaming


def _not_yet_synced(view: ReadView, defined: Mapping[str, WantedSlot]) -> tuple[str, ...]:
    """Returns the slots that PostgreSQL does not synchronize here, perhaps because the leader's are no failover slots."""
    # PostgreSQL keeps a slot temporary until its first synchronization is complete.
    synced = {slot.name for slot in view.server.slots if slot.synced or slot.temporary}
    positions = view.cluster.status.slots
    return tuple(name for name in defined if name in positions and name not in synced)


def _plan_on_primary(view: ReadView) -> LogicalPlan:
    """Plans to create the missing slots, unless they are lost, and to turn the existing ones into failover slots."""
    defined = wanted_here(view)
    taken = {*(slot.name for slot in view.server.slots), *lost_slots.names(view)}
    create = () if view.server.problem else tuple(slot for name, slot in defined.items() if name not in taken)
    for_failover = (slot for slot in view.server.slots if slot.name in defined and defined[slot.name].failover)
    make_failover = tuple(slot.name for slot in for_failover if _can_become_failover_slot(view, slot))
    return LogicalPlan(create=create, make_failover=make_failover)


def _can_become_failover_slot(view: ReadView, slot: Slot) -> bool:
    """Returns whether this is a logical slot that is no failover slot yet, and that the agent may alter now."""
    if slot.type != wanted_slots.LOGICAL or slot.failover:
        return False
    is_being_created = slot.confirmed_flush_lsn is None
    return not (is_being_created or (slot.active and view.settings.pause) or wanted_slots.is_ignored(view, slot))


def _advance_target(view: ReadView, slot: Slot) -> Lsn | None:
    """Returns the position to which to advance a standby's slot, or None if the agent should not move it."""
    # A temporary slot is one that PostgreSQL has only begun to synchronize.
    postgresql_advances_it = slot.synced or slot.temporary
    if slot.type != wanted_slots.LOGICAL or postgresql_advances_it or slot.active:
        return None
    if wanted_slots.is_ignored(view, slot) or is_broken(view, slot):
        return None
    confirmed_on_leader = view.cluster.status.slots.get(slot.name, 0)
    target = Lsn(min(confirmed_on_leader, view.server.replay_lsn or 0))
    is_behind = slot.confirmed_flush_lsn is not None and target > slot.confirmed_flush_lsn
    return target if is_behind else None


def is_broken(view: View, slot: Slot) -> bool:
    """Returns whether this slot is unusable, because its WAL is gone or the server has invalidated it."""
    return view.logical is not None and (slot.name, slot.confirmed_flush_lsn) in view.logical.broken


def feedback_slot(view: ReadView) -> str:
    """Returns the leader's physical slot that gets this standby's feedback: its own, or that of its cascading upstream."""
    upstream = cascading_upstream(view)
    return slot_name(upstream.name if upstream is not None else view.me)


# --- readiness ------------------------------------------------------------------------------------------------------


def is_ready(view: ReadView, slot: Slot) -> bool:
    """Returns whether the consumer of this slot would miss nothing if this standby were promoted now."""
    if slot.wal_status == "lost" or slot.temporary or slot.confirmed_flush_lsn is None:
        return False
    if slot.synced or slot.failover:  # an unsynchronized failover slot is from this server's time as the primary
        return True
    return slot.name in view.recall(CopiedSlots).ready_slots or _consumer_has_reached(view, slot)


def _consumer_has_reached(view: ReadView, slot: Slot) -> bool:
    """Returns whether the consumer has reached the position at which a slot that this standby created begins."""
    start_lsn = slot.confirmed_flush_lsn
    has_reached = start_lsn is not None and start_lsn <= view.cluster.status.slots.get(slot.name, 0)
    return has_reached and standby_can_decode(view.server.version)


def unready_names(view: View) -> tuple[str, ...]:
    """Returns the slots that a promotion here would break, because they are missing or not ready on this standby.

    That includes the leader's unknown slots that have had a consumer, unless PostgreSQL has synchronized them.
    """
    last_read_view = as_last_read(view)
    if last_read_view is None or view.server.phase is not Phase.STANDBY or view.host.never_leads:
        return ()
    consumers = last_read_view.cluster.status.consumers
    unknown = {*consumers.logical, *consumers.physical} if consumers.timeline == view.server.timeline else set()
    unknown -= {*consumers.ignored, *(slot.name for slot in view.server.slots if slot.synced and not slot.temporary)}
    return tuple(sorted(unknown.union(_unready_copies(last_read_view))))


def _unready_copies(view: ReadView) -> tuple[str, ...]:
    """Returns the permanent logical slots that are not ready here, and those that PostgreSQL has begun to synchronize."""
    existing = {slot.name: slot for slot in view.server.slots}
    names = wanted_slots.permanent_logical(view).keys() & view.cluster.status.slots.keys()
    names |= {name for name, slot in existing.items() if slot.synced and slot.temporary}
    return tuple(name for name in sorted(names) if not (name in existing and is_ready(view, existing[name])))


def leaves_gap(view: ReadView, slot: Slot) -> bool:
    """Returns whether the consumer of this slot would miss changes after a promotion here, and get no error.

    That is so if the slot begins after the consumer's position, or if the consumer is ahead of all WAL here: it would skip
    what this server writes up to there.

    A copied slot that is not proven ready leaves no gap: at worst it lacks catalog rows, and decoding then fails with an
    error. It should be kept, because a new agent cannot prove any copy ready while there is no leader.
    """
    if slot.wal_status == "lost":
        return False
    consumer_lsn = view.cluster.status.slots.get(slot.name)
    if slot.synced or consumer_lsn is None or slot.name not in wanted_slots.permanent_logical(view):
        return slot.name in lost_slots.names(view)
    # A standby receives WAL only once it has replayed all of its own. Until then `lsn` may not be the end of its WAL.
    consumer_is_ahead = view.server.receive_lsn is not None and consumer_lsn > (view.server.lsn or 0)
    return consumer_is_ahead or (standby_can_decode(view.server.version) and not is_ready(view, slot))


def promotion_warnings(view: View) -> tuple[str, ...]:
    """Returns the warning to log at a promotion if some slots are not ready."""
    names = unready_names(view)
    return (f"slots {', '.join(names)} are not ready here: their consumers may fail",) if names else ()


def problems(view: View) -> tuple[str, ...]:
    """Returns a problem for each slot that this standby should keep, and that a failover to it would lose."""
    last_read_view = as_last_read(view)
    if last_read_view is None or view.server.phase is not Phase.STANDBY or not wanted_slots.keeps_logical(last_read_view):
        return ()
    return tuple(
        f"logical slot {name} is not ready here, and a failover could lose it; it is once its consumer has caught up"
        for name in _unready_copies(last_read_view)
    )


def observe(view: View) -> CopiedSlots:
    """Returns the slots that are ready now: those that were and still exist, and those that have become ready.

    After a change of leader, a copied slot must be proven ready again, because the proof relied on the former leader's
    slots. Any other slot stays ready, even if the new leader knows only an earlier position of its consumer.
    """
    last_read_view = as_last_read(view)
    same_leader = last_read_view is None or last_read_view.cluster.leader_name in (None, view.recall(Vacancy).former_leader)
    remembered = view.recall(CopiedSlots)._replace(next_copy_allowed_at=_next_copy_allowed_at(view, same_leader=same_leader))
    if last_read_view is None or view.server.phase not in (Phase.STANDBY, Phase.PRIMARY):
        return remembered
    existing = [slot for slot in view.server.slots if slot.type == wanted_slots.LOGICAL and slot.confirmed_flush_lsn]
    are_copies = not standby_can_decode(view.server.version)
    still_ready = remembered.ready_slots if same_leader or not are_copies else ()
    # A primary's own slots stay ready when it becomes a standby. Up to version 15 they need the proof for copies.
    all_are_ready = view.server.phase is Phase.PRIMARY and not are_copies
    ready_slots = [
        slot.name
        for slot in existing
        if all_are_ready
        or slot.name in still_ready
        or _consumer_has_reached(last_read_view, slot)
        or _catalog_rows_are_kept(last_read_view, slot)
    ]
    return remembered._replace(ready_slots=tuple(sorted(ready_slots)))


def _next_copy_allowed_at(view: View, *, same_leader: bool) -> Instant:
    """Returns when the standby may restart for a copy. A new leader ends the wait: it may have lost the copied slot."""
    ended = view.ended
    if ended is None or not isinstance(ended.job, CopySlots):
        return view.recall(CopiedSlots).next_copy_allowed_at if same_leader else Instant(0)
    missing = set(ended.job.conf.copy_slots) - {slot.name for slot in view.server.slots}
    is_partial = ended.ok and 0 < len(missing) < len(ended.job.conf.copy_slots)
    return Instant(view.now + (COPY_REST_AFTER if is_partial else COPY_AGAIN_AFTER))


def _catalog_rows_are_kept(view: ReadView, copy: Slot) -> bool:
    """Returns whether the leader still has the catalog rows that `copy` needs: L ≤ S and P ≤ S in the module's proof."""
    xmins = dict(view.logical.xmins) if view.logical is not None else {}
    return all(_xid_precedes_or_equals(xmins.get(name), copy.catalog_xmin) for name in (copy.name, feedback_slot(view)))


def _xid_precedes_or_equals(first: int | None, second: int | None) -> bool:
    """Compares two transaction IDs modulo 2³², because they wrap around. Returns False if either is unknown."""
    return first is not None and second is not None and (second - first) % 2**32 < 2**31


# --- what the server needs ------------------------------------------------------------------------------------------


def names_to_copy(view: ReadView) -> tuple[str, ...]:
    """Returns the slots that a running standby lacks, and that a restart would copy now."""
    copyable = view.logical.copyable if view.logical is not None else ()
    return tuple(name for name in _missing_copies(view) if name in copyable)


def _missing_copies(view: ReadView) -> tuple[str, ...]:
    """Returns the slots that this streaming standby lacks and can get only as copies, unless it has tried recently."""
    needs_copies = view.server.replication_state == "streaming" and copy_method(view) is LogicalSlotMethod.COPIED
    return _missing(view) if needs_copies and view.now >= view.recall(CopiedSlots).next_copy_allowed_at else ()


def with_slot_settings(view: ReadView, conf: ServerConfig, leader: Upstream | None) -> ServerConfig:
    """Returns `conf` with the parameters that permanent logical slots need.

    A standby needs hot_standby_feedback and slot synchronization. A primary needs the standbys that consumers wait for.
    """
    if not view.settings.uses_slots or view.settings.standby_cluster is not None:
        return conf
    is_defined = any(slot.type == wanted_slots.LOGICAL for slot in wanted_slots.permanent(view).values())
    if conf.standby:
        return _with_standby_slot_settings(view, conf, leader) if is_defined else conf
    has_failover_slot = (is_defined and _uses_failover_slots(view)) or any(slot.failover for slot in view.server.slots)
    if has_failover_slot or awaited_standbys.published(view):
        return replace(conf, confirm_slots=awaited_standbys.for_parameter(view))
    return conf


def _with_standby_slot_settings(view: ReadView, conf: ServerConfig, leader: Upstream | None) -> ServerConfig:
    """Returns a standby's `conf` with the feedback that protects logical slots, and with the way to get them."""
    last_conf = view.memory.conf
    if last_conf is not None and last_conf.standby and view.cluster.leader is None:
        # Without a leader the last settings stay, because applying new ones might delay the election.
        return replace(
            conf,
            hot_standby_feedback=last_conf.hot_standby_feedback,
            sync_slots=last_conf.sync_slots,
            copy_slots=last_conf.copy_slots,
            leader=last_conf.leader,
        )
    keeps_slots = wanted_slots.keeps_logical(view)
    # A standby that cascades from this one needs its feedback passed on to the leader.
    relays_feedback = any(member.tags.replicatefrom == view.me for member in view.cluster.members)
    return replace(
        conf,
        hot_standby_feedback=keeps_slots or relays_feedback or conf.hot_standby_feedback,
        sync_slots=keeps_slots and copy_method(view) is LogicalSlotMethod.SYNCHRONIZED,
        copy_slots=tuple(sorted(wanted_here(view))) if keeps_slots else (),
        leader=leader if keeps_slots else None,
    )
