"""This module finds the logical slots that are lost: the primary's is invalidated, or a new primary lacks it.

Invariant. A consumer gets every change or an error, never a gap. A new slot begins at the present, and PostgreSQL lets a
consumer continue there without an error. So the agent creates a slot only if the cluster never had it, or if an operator has
dropped it on the primary. The leader names the lost ones in `/status`, so that they stay lost under the next leader.

Many consumers create their slot if it is missing. So a *placeholder* takes the name of a lost slot on the primary: a
physical slot that retains no WAL. The loss ends when an operator drops it. That holds for every logical slot that has had a
consumer. A slot that `allow_gaps` names gets no placeholder, and is created again if it is permanent.

A promotion that cannot rule out a gap first *saves* a copy of a permanent slot. The slot continues from that copy if
`allow_gaps` names it later, or if the former primary publishes that its WAL has ended exactly at the fork.

Proof. A consumer gets only WAL that the primary has flushed, so it has nothing beyond the fork, and the placeholder has
refused it since. The copy begins no later than the consumer, and retains all WAL from there. The premise is that the former
primary's disk has kept what was flushed. An older snapshot of that disk ends before the fork, unless the server was idle.

It would not suffice that the former primary has no commit beyond the fork. A consumer also confirms the positions of other
records, and would skip the new primary's commits up to there.

A standby cluster has lost all permanent logical slots: it keeps none, and a consumer may have used the remote primary's.
"""

from typing import NamedTuple

from pgctl.ha.remembered import emptied_dcs
from pgctl.ha.slots import unknown_slots, wanted_slots
from pgctl.ha.types.jobs import Bootstrap
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.server import saved_slots
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.stored import membership


class KnownSlots(NamedTuple):
    """Remembers the slots that have existed, to tell a lost slot from one that is yet to be created."""

    of_cluster: frozenset[str] = frozenset()
    """The slots that some leader has had. They are remembered, because the DCS may lose its keys."""
    of_this_primary: frozenset[str] = frozenset()
    """The slots that this server has had since it became the primary. If one of them is gone, it was dropped on purpose."""
    timeline: int | None = None
    """The timeline of this primary. On another one it has been restored from a backup, which has no slots."""
    unknown: frozenset[str] = frozenset()
    """The logical slots that `slots` does not name, and that this primary has lost."""
    is_restored: bool = False
    """This agent has made the cluster from a backup, and has not read its settings yet."""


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
    # A new cluster that begins on a later timeline is restored from a backup, whose slots had consumers.
    is_bootstrapped = view.job is not None and isinstance(view.job.job, Bootstrap)
    is_restored = previous.is_restored or (is_bootstrapped and (view.server.timeline or 1) > 1)
    if view.cluster.config is None:
        return previous._replace(of_cluster=of_cluster, is_restored=is_restored)
    if is_restored:
        of_cluster = of_cluster.union(view.settings.slots)
    of_this_primary = _slots_of_this_primary(view, previous)
    timeline = view.server.timeline if view.server.phase is Phase.PRIMARY and view.server.queried else previous.timeline
    defined = wanted_slots.permanent_logical_of_primary(view).keys()
    if view.settings.standby_cluster is not None:
        return KnownSlots(frozenset(defined), of_this_primary, timeline)
    of_cluster = of_cluster.union(status.slots, status.lost_slots, of_this_primary)
    # A lost slot that is removed from the settings is forgotten, and does not become an unknown one.
    unknown = _lost_unknown_slots(view, previous, of_this_primary).difference(view.settings.slots, previous.of_cluster)
    return KnownSlots(of_cluster.intersection(defined), of_this_primary, timeline, unknown)


def _lost_unknown_slots(view: ReadView, previous: KnownSlots, of_this_primary: frozenset[str]) -> frozenset[str]:
    """Returns the unknown logical slots that have a placeholder here, or that an earlier primary had and this one lacks."""
    server = view.server
    status = view.cluster.status
    if server.phase is not Phase.PRIMARY or not server.queried:
        return frozenset() if view.another_leads else previous.unknown
    placeholders = {slot.name for slot in server.slots if _retains_no_wal(slot)}
    of_earlier_primary = set(status.consumers.logical) if status.consumers.timeline != server.timeline else set()
    missing = (of_earlier_primary | previous.unknown) - of_this_primary
    return frozenset(missing | placeholders.intersection((*status.lost_slots, *status.consumers.logical, *previous.unknown)))


def _retains_no_wal(slot: Slot) -> bool:
    return slot.type == wanted_slots.PHYSICAL and slot.restart_lsn is None and slot.wal_status != "lost"


def _slots_of_this_primary(view: ReadView, previous: KnownSlots) -> frozenset[str]:
    """Returns the slots that this server has had since it became the primary. A standby has had none."""
    server = view.server
    is_deposed_or_standby = view.another_leads or server.phase is Phase.STANDBY
    is_restored = server.phase is Phase.PRIMARY and server.queried and previous.timeline not in (None, server.timeline)
    earlier_slots = frozenset[str]() if is_deposed_or_standby or is_restored else previous.of_this_primary
    if server.phase is not Phase.PRIMARY:
        return earlier_slots
    fully_created = (slot for slot in server.slots if slot.type == wanted_slots.PHYSICAL or slot.confirmed_flush_lsn)
    return earlier_slots | {slot.name for slot in fully_created if not slot.temporary}


def names(view: ReadView) -> tuple[str, ...]:
    """Returns the names of the lost slots. The primary finds them itself, and other members read them from `/status`.

    A slot that has a position in `/status` is no longer lost: a Patroni leader creates lost slots again.
    """
    if view.settings.standby_cluster is not None:
        return tuple(sorted(view.recall(KnownSlots).of_cluster))
    server = view.server
    status = view.cluster.status
    defined = wanted_slots.permanent_logical(view)
    if server.phase is not Phase.PRIMARY or server.problem:
        return tuple(name for name in status.lost_slots if name not in status.slots)
    known = view.recall(KnownSlots)
    # A slot that this primary has had, and has no more, was dropped on purpose.
    missing = known.of_cluster - known.of_this_primary - {slot.name for slot in server.slots}
    placeholders = {slot.name for slot in server.slots if _retains_no_wal(slot)}
    lost = ((missing | placeholders) & defined.keys()) | known.unknown
    unusable = (slot for slot in server.slots if slot.wal_status == "lost" and slot.plugin)
    invalidated = (slot.name for slot in unusable if slot.name in defined or unknown_slots.has_had_consumer(view, slot))
    return tuple(sorted({*lost.difference(view.settings.allow_gaps), *invalidated, *resumable(view)}))


def saved_copies(view: ReadView) -> dict[str, str]:
    """Returns the name of the saved copy for each permanent slot that has one here, and has not been created again."""
    logical = {slot.name for slot in view.server.slots if slot.plugin and slot.wal_status != "lost"}
    return {} if view.another_leads else saved_slots.find(wanted_slots.permanent_logical(view).keys() - logical, logical)


def resumable(view: ReadView) -> dict[str, str]:
    """Returns those of `saved_copies` from which the slot may continue now."""
    ends = [member.final_wal_end for member in view.cluster.members if member.final_wal_end]
    return {
        name: copy
        for name, copy in saved_copies(view).items()
        if name in view.settings.allow_gaps or any(copy == saved_slots.name(name, *end) for end in ends)
    }


def is_placeholder(view: ReadView, slot: Slot) -> bool:
    """Returns whether this slot takes the name of a lost logical slot on the primary."""
    return view.server.phase is Phase.PRIMARY and _retains_no_wal(slot) and slot.name in names(view)


def missing_placeholders(view: ReadView) -> tuple[str, ...]:
    """Returns the lost slots whose names are free on this primary, as after a restore."""
    if view.server.phase is not Phase.PRIMARY or not view.server.queried or view.settings.standby_cluster is not None:
        return ()
    existing = {slot.name for slot in view.server.slots}
    return tuple(name for name in names(view) if name not in existing)


def problems(view: View) -> tuple[str, ...]:
    """Returns a problem for each lost slot. Only the leader reports them."""
    if view.server.phase is not Phase.PRIMARY or view.server.problem or not was_read(view) or not view.leads:
        return ()
    return tuple(_describe(view, name) for name in names(view))


def _describe(view: ReadView, name: str) -> str:
    drop = f"run SELECT pg_drop_replication_slot('{name}')"
    if any(slot.name == name and slot.wal_status == "lost" for slot in view.server.slots):
        return (
            f"logical slot {name} is invalidated, and its consumer has missed changes; {drop} in its database, then "
            "resynchronize the consumer with the new slot"
        )
    remedy = f"{drop} to drop its placeholder, then resynchronize the consumer with a new slot"
    if name in saved_copies(view):
        ways_back = "allow_gaps names the slot before the leader changes"
        if not _have_all_members_followed(view):
            ways_back = f"the former primary returns with no more WAL than this one got, or {ways_back}"
        return f"logical slot {name} is lost, unless {ways_back}; otherwise {remedy}"
    return f"logical slot {name} is lost, as its consumer could not continue here without a gap; {remedy}"


def _have_all_members_followed(view: ReadView) -> bool:
    """Returns whether every member is on this primary's timeline, so that the former primary has nothing more to report."""
    others = (member for member in view.cluster.members if member.name != view.me)
    is_any_missing = bool(membership.silent_members(view.cluster))
    return not is_any_missing and all(member.timeline == view.server.timeline for member in others)
