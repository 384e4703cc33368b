"""Permanent logical slots: how each comes to a standby, how far it is moved there, and whether it may be relied upon. Pure.

Invariant. A standby's logical slot is never moved past what the standby has replayed, nor past what its consumer has
confirmed to the leader: behind that a consumer could ask for changes that the slot no longer gives.

PostgreSQL 17 and later have failover slots: a standby synchronizes them itself, and the agent only sets the parameters
(`with_slot_settings`). That is not possible on a cascading standby, when it is switched off, or when the leader's slot is no
failover slot, as a subscription or Patroni may make it. Then, and on 16, the standby creates a slot of its own. It begins at
the standby's position, and is ready once the consumer has reached that. Up to 15 the agent copies the slot's file while the
standby is down: at every start, and by a restart if a slot is missing. A standby that has a slot of its own keeps and
advances it until a synchronized one can take its place at once (`postgresql.slots.synced`).

When is a copied slot good? The leader must not have removed catalog rows that it needs. Let L be the catalog_xmin of the
leader's own slot, P that of the leader's physical slot through which this standby streams with feedback, S that of the
copy. Rows from L on are there while the slot is; rows from P on while the standby is. Once L ≤ S and P ≤ S were seen,
nothing from S on has been removed, and nothing will be. The copy also needs the snapshot at its restart_lsn: L is reported
only once that is here, and a slot that advances saves its own.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.slots import lost_slots, wanted_slots
from pgctl.ha.types.jobs import CopySlots
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.members.member import Member, State, slot_name
from pgctl.model.server.server_config import (
    LogicalPlan,
    LogicalResult,
    LogicalSlotMethod,
    ServerConfig,
    Upstream,
    WantedSlot,
    has_failover_slots,
    logical_slot_method,
)
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

COPY_AGAIN_AFTER = 300.0
"""Seconds between two restarts to copy a slot, successful or not."""


class CopiedSlots(NamedTuple):
    ready_slots: tuple[str, ...] = ()
    copy_slots_at: Instant = Instant(0)
    """No restart for the sake of a logical slot before this."""


def copy_method(view: ReadView) -> LogicalSlotMethod:
    """How a permanent logical slot comes to this standby."""
    return logical_slot_method(
        view.server.version, synchronized=not _slot_sync_is_off(view) and cascading_upstream(view) is None
    )


def _slot_sync_is_off(view: View) -> bool:
    """Whether the operator has configured PostgreSQL not to synchronize slots."""
    parameters = view.settings.postgresql.get("parameters")
    given = parameters.get("sync_replication_slots") if isinstance(parameters, Mapping) else None
    return str(given).lower() in ("off", "false", "no", "0")


def cascading_upstream(view: ReadView) -> Member | None:
    """The running member that this standby streams from instead of the leader."""
    above = view.host.tags.replicatefrom
    found = view.cluster.member(above) if above and above != view.me else None
    leader = view.cluster.leader_name
    return found if found is not None and found.state == State.RUNNING and found.name != leader else None


def wanted(view: ReadView) -> dict[str, WantedSlot]:
    """The permanent logical slots of this member, by name."""
    if not wanted_slots.keeps_logical(view, leading=view.server.phase is Phase.PRIMARY):
        return {}
    failover = has_failover_slots(view.server.version) and not _slot_sync_is_off(view)
    return {name: replace(slot, failover=failover) for name, slot in wanted_slots.permanent_logical(view).items()}


def plan(view: ReadView, leader: Upstream | None) -> LogicalPlan:
    """The changes of logical slots; empty if there are none, or no leader."""
    positions = view.cluster.status.slots
    if view.cluster.config is None or view.cluster.leader is None:
        return LogicalPlan()
    if view.server.phase is Phase.PRIMARY:
        return _plan_on_primary(view)
    if view.server.phase is not Phase.STANDBY or leader is None:
        return LogicalPlan()
    how, have, want = copy_method(view), {slot.name: slot for slot in view.server.slots}, wanted(view)
    known = view.logical or LogicalResult()
    own = how is LogicalSlotMethod.CREATED
    create = tuple(
        replace(slot, failover=False)
        for name, slot in want.items()
        if (own or (how is LogicalSlotMethod.SYNCHRONIZED and name in known.not_failover))
        and name not in have
        and name in positions
    )
    advance = tuple(
        (want[name], at) for name, slot in have.items() if name in want and (at := _advance_target(view, slot)) is not None
    )
    ask = tuple(
        name
        for name in want
        if how is LogicalSlotMethod.COPIED and name in have and name not in view.recall(CopiedSlots).ready_slots
    )
    look, sort = _missing_copies(view), _not_yet_synced(view, want) if how is LogicalSlotMethod.SYNCHRONIZED else ()
    sync = tuple(name for name, slot in have.items() if name in want and _may_replace_with_synced(view, slot))
    asked = leader if create or ask or look or sort or sync else None
    return LogicalPlan(create, advance, (), (*ask, feedback_slot(view)) if ask else (), look, sort, asked, sync)


def blocks_slot_sync(view: ReadView, slot: Slot) -> bool:
    """Whether a slot on a standby prevents the server from synchronizing the leader's: it is from this server's time as a
    primary, or made by this agent.
    """
    standby = view.server.phase is Phase.STANDBY and view.cluster.leader_name not in (None, view.me)
    own = slot.type == wanted_slots.LOGICAL and not (slot.synced or slot.temporary)
    if not (standby and own and copy_method(view) is LogicalSlotMethod.SYNCHRONIZED):
        return False
    marked = view.logical is not None and slot.name in view.logical.failover
    return slot.failover or (marked and slot.name in wanted(view))


def _may_replace_with_synced(view: ReadView, slot: Slot) -> bool:
    """Whether to try to replace a sound slot that is in the way. It stays in use until that succeeds."""
    untouchable = view.settings.pause or slot.active or wanted_slots.ignored(view, slot)
    sound = slot.wal_status != "lost" and not broken(view, slot)
    return blocks_slot_sync(view, slot) and sound and not untouchable and view.server.replication_state == "streaming"


def _not_yet_synced(view: ReadView, want: Mapping[str, WantedSlot]) -> tuple[str, ...]:
    """Slots that PostgreSQL does not synchronize here, or not yet: the leader's may be no failover slots."""
    kept = {slot.name for slot in view.server.slots if slot.synced or slot.temporary}
    positions = view.cluster.status.slots
    return tuple(name for name in want if name in positions and name not in kept)


def _plan_on_primary(view: ReadView) -> LogicalPlan:
    want, have = wanted(view), {slot.name: slot for slot in view.server.slots}
    unknown = bool(view.server.problem)  # which slots it has
    create = tuple(slot for name, slot in want.items() if not (name in have or unknown or name in lost_slots.names(view)))
    plain = tuple(
        name
        for name, slot in have.items()
        if name in want
        and want[name].failover
        and slot.type == wanted_slots.LOGICAL
        and not (slot.failover or slot.active or wanted_slots.ignored(view, slot))
    )
    return LogicalPlan(create, (), plain)


def _advance_target(view: ReadView, slot: Slot) -> Lsn | None:
    """The position to which to advance a slot on a standby; None if it is there, or if PostgreSQL advances it."""
    servers = slot.synced or slot.temporary
    mine = slot.type == wanted_slots.LOGICAL and not (servers or slot.active or wanted_slots.ignored(view, slot))
    position = view.cluster.status.slots.get(slot.name, 0)
    goal = Lsn(min(position, view.server.replay_lsn or 0))
    mine = mine and not broken(view, slot)
    return goal if mine and slot.confirmed_flush_lsn is not None and goal > slot.confirmed_flush_lsn else None


def broken(view: View, slot: Slot) -> bool:
    """Whether this slot is unusable: its WAL is gone, or the server has invalidated it."""
    return view.logical is not None and (slot.name, slot.confirmed_flush_lsn) in view.logical.broken


def feedback_slot(view: ReadView) -> str:
    """The leader's physical slot that receives this standby's feedback: its own, or that of the standby between them."""
    above = cascading_upstream(view)
    return slot_name(above.name if above is not None else view.me)


# --- readiness ------------------------------------------------------------------------------------------------------


def ready(view: ReadView, slot: Slot) -> bool:
    """Whether the consumer of this slot would miss nothing if this standby were promoted now."""
    if slot.wal_status == "lost" or slot.temporary or slot.confirmed_flush_lsn is None:
        return False
    if slot.synced or slot.failover:  # the latter is from this server's time as the primary
        return True
    return slot.name in view.recall(CopiedSlots).ready_slots or _consumer_has_reached(view, slot)


def _version_copies_slots(view: View) -> bool:
    return logical_slot_method(view.server.version, synchronized=False) is LogicalSlotMethod.COPIED


def _consumer_has_reached(view: ReadView, slot: Slot) -> bool:
    """Whether the consumer has reached the position of a slot that this standby has created."""
    begins = slot.confirmed_flush_lsn
    return not _version_copies_slots(view) and begins is not None and begins <= view.cluster.status.slots.get(slot.name, 0)


def unready(view: View) -> tuple[str, ...]:
    """Logical slots that a promotion here would break: the cluster has them, and they are missing or not ready here.

    Of an operator's own failover slots only those are known that PostgreSQL has begun to synchronize.
    """
    known = as_last_read(view)
    if known is None or view.server.phase is not Phase.STANDBY or view.host.never_leads:
        return ()
    have = {slot.name: slot for slot in view.server.slots}
    names = wanted_slots.permanent_logical(known).keys() & known.cluster.status.slots.keys()
    names |= {name for name, slot in have.items() if slot.synced and slot.temporary}
    return tuple(name for name in sorted(names) if not (name in have and ready(known, have[name])))


def leaves_gap(view: ReadView, slot: Slot) -> bool:
    """Whether the consumer of this slot would miss changes after a promotion here, and get no error.

    That is so if the slot begins after the consumer's position, or if the consumer is ahead of all WAL here: it would skip
    what this server writes up to there. A copy that is not proven ready is kept, as a new agent cannot prove any without a
    leader. It lacks catalog rows at worst, and decoding then fails.
    """
    if slot.name not in wanted_slots.permanent_logical(view) or slot.synced or slot.wal_status == "lost":
        return False
    if (consumer := view.cluster.status.slots.get(slot.name)) is None:
        return slot.name in lost_slots.names(view)
    # A standby asks for WAL only when it has replayed its own: before that its position says little.
    ahead = view.server.receive_lsn is not None and consumer > (view.server.lsn or 0)
    return ahead or not (_version_copies_slots(view) or ready(view, slot))


def warning(view: View) -> tuple[str, ...]:
    """A warning for a promotion, as a sentence."""
    names = unready(view)
    return (f"logical slots {', '.join(names)} are not ready here: their consumers may miss changes",) if names else ()


def problems(view: View) -> tuple[str, ...]:
    """A problem for each slot that this standby should keep, and that a failover to it would lose."""
    known = as_last_read(view)
    return tuple(
        f"logical slot {name} is not ready here, and a failover could lose it; it is once its consumer has caught up"
        for name in (unready(known) if known is not None and wanted_slots.keeps_logical(known) else ())
    )


def observe(view: View) -> CopiedSlots:
    """The slots that were found ready, without those that are gone.

    A new leader's catalogs are protected by other slots, so all copies are compared again. Any other slot stays ready, even
    if a new leader knows only an earlier position of its consumer.
    """
    found = view.recall(CopiedSlots)
    if view.ended is not None and isinstance(view.ended.job, CopySlots):
        found = found._replace(copy_slots_at=Instant(view.now + COPY_AGAIN_AFTER))
    known = as_last_read(view)
    if known is None or view.server.phase not in (Phase.STANDBY, Phase.PRIMARY):
        return found
    have = [slot for slot in view.server.slots if slot.type == wanted_slots.LOGICAL and slot.confirmed_flush_lsn]
    same_leader = known.cluster.leader_name in (None, view.recall(Vacancy).former_leader)
    kept = found.ready_slots if same_leader or not _version_copies_slots(view) else ()
    primary = view.server.phase is Phase.PRIMARY and not _version_copies_slots(view)
    good = [
        slot.name
        for slot in have
        if primary or slot.name in kept or _consumer_has_reached(known, slot) or _catalog_rows_are_kept(known, slot)
    ]
    return found._replace(ready_slots=tuple(sorted(good)))


def _catalog_rows_are_kept(view: ReadView, copy: Slot) -> bool:
    """L ≤ S and P ≤ S, each known."""
    xmins = dict(view.logical.xmins) if view.logical is not None else {}
    return all(_xid_precedes_or_equals(xmins.get(name), copy.catalog_xmin) for name in (copy.name, feedback_slot(view)))


def _xid_precedes_or_equals(one: int | None, other: int | None) -> bool:
    """Transaction numbers wrap around: they are compared by their distance."""
    return one is not None and other is not None and (other - one) % 2**32 < 2**31


# --- what the server needs ------------------------------------------------------------------------------------------


def to_copy(view: ReadView) -> tuple[str, ...]:
    """Slots that are missing on a running standby, and would be copied by a restart now."""
    found = view.logical.copyable if view.logical is not None else ()
    return tuple(name for name in _missing_copies(view) if name in found)


def _missing_copies(view: ReadView) -> tuple[str, ...]:
    if view.server.phase is not Phase.STANDBY or copy_method(view) is not LogicalSlotMethod.COPIED:
        return ()
    if view.now < view.recall(CopiedSlots).copy_slots_at or view.server.replication_state != "streaming":
        return ()
    have = {slot.name for slot in view.server.slots}
    return tuple(name for name in wanted(view) if name not in have and name in view.cluster.status.slots)


def with_slot_settings(view: ReadView, conf: ServerConfig, leader: Upstream | None) -> ServerConfig:
    """`conf` with the parameters that logical slots need: feedback, synchronization, and the standbys that consumers wait
    for.
    """
    logical = [slot for slot in wanted_slots.permanent(view).values() if slot.type == wanted_slots.LOGICAL]
    if not logical or not wanted_slots.use_slots(view) or view.settings.standby_cluster is not None:
        return conf
    own = has_failover_slots(view.server.version) and not _slot_sync_is_off(view)
    if not conf.standby:
        return replace(conf, confirm_slots=_slots_that_consumers_await(view) if own else ())
    kept = view.memory.conf
    if kept is not None and kept.standby and view.cluster.leader is None:
        # Without a leader the last settings stay: nothing may delay a race.
        return replace(
            conf,
            hot_standby_feedback=kept.hot_standby_feedback,
            sync_slots=kept.sync_slots,
            copy_slots=kept.copy_slots,
            leader=kept.leader,
        )
    mine = wanted_slots.keeps_logical(view)
    members = view.cluster.members
    feeds = any(member.tags.replicatefrom == view.me for member in members)
    return replace(
        conf,
        hot_standby_feedback=mine or feeds or conf.hot_standby_feedback,
        sync_slots=mine and own and cascading_upstream(view) is None,
        copy_slots=tuple(sorted(wanted(view))) if mine else (),
        leader=leader if mine else None,
    )


def _slots_that_consumers_await(view: ReadView) -> tuple[str, ...]:
    """Slots of the standbys that stream from here and may take over: no consumer may be ahead of them.

    If the server cannot say which of them stream, their keys do.
    """
    streaming = {slot.name for slot in view.server.slots if slot.active and slot.type == wanted_slots.PHYSICAL}
    able = [
        member
        for member in wanted_slots.members_without_nostream(view)
        if not member.tags.nofailover and member.name != view.me
    ]
    if not view.server.queried:
        direct = (member for member in able if wanted_slots.should_stream_from_here(view, member, leading=True))
        streaming = {slot_name(member.name) for member in direct if member.replication_state == "streaming"}
    return tuple(sorted(streaming.intersection(slot_name(member.name) for member in able)))
