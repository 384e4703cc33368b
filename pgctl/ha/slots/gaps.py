"""This module decides which change streams a promotion must stop, because they could continue after a gap.

A logical consumer gets a change as soon as the primary has flushed it, so it can be ahead of every standby. It then has
changes that the next primary never had, and skips those that this one writes at the same WAL positions. Likewise a
subscription of this cluster confirms rows to its publisher, which does not send them to the next primary again.

Invariant. A stream continues after a promotion only with evidence that it has no gap, or if `allow_gaps` names it.

Each of these shows that the promoted server has *all WAL* of the last primary:

* Its WAL ends with that primary's shutdown checkpoint, as in a switchover. The job that promotes it reads that.
* It was that primary itself.
* That primary has stopped, and its agent reports a WAL that ends no later. If the report comes only after the promotion, a
  permanent slot continues then (`lost_slots`).

None of them counts if the DCS shows more WAL or a later timeline. The first is wrong if the primary has started again, and
was lost before this standby or the DCS heard of that.

Without all WAL, a failover slot continues on a standby that its consumer has waited for (`awaited_standbys`). A subscription
continues on a synchronous standby, if its own commits have waited for that.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.slots import awaited_standbys, logical_slots, lost_slots, unknown_slots, wanted_slots
from pgctl.ha.types.view import ReadView, View, as_last_read, was_read
from pgctl.model.members.member import State, slot_name
from pgctl.model.server.server_config import StreamsToStop, Subscriptions
from pgctl.model.server.server_state import Phase, Slot, WalEnd
from pgctl.model.stored.cluster import Consumers
from pgctl.model.wal.lsns import Lsn


class Evidence(NamedTuple):
    """Remembers what the election has shown. The promotion may come cycles later, when `/sync` is this member's own."""

    own_wal_end: WalEnd | None = None
    """This server has stopped as a primary, and its WAL ended here. Unlike the other fields, this outlasts an election."""
    former_wal_end: WalEnd | None = None
    """The last primary has stopped, and its WAL ends here."""
    has_acknowledged_commits: bool = False
    """This member was a synchronous standby."""
    was_restarting: bool = False
    """The last primary was about to start again, so its shutdown checkpoint may not be its last record."""


def observe(view: View) -> Evidence:
    last = view.recall(Evidence)._replace(own_wal_end=_own_wal_end(view))
    if view.another_leads or view.server.phase is Phase.PRIMARY:
        return Evidence(last.own_wal_end)
    if not was_read(view) or view.leads:
        return last
    cluster = view.cluster
    vacancy = view.recall(Vacancy)
    # In quorum mode only the votes show that a listed standby has every commit, and an operator can overrule those.
    may_lack_votes = cluster.sync.quorum > 0 and cluster.failover_request is not None
    last_states = {member.state for member in vacancy.known_members if member.name == vacancy.former_leader}
    return last._replace(
        has_acknowledged_commits=cluster.synchronous and cluster.sync.lists(view.me) and not may_lack_votes,
        was_restarting=bool(last_states & {State.RESTARTING, State.STARTING}),
    )


def with_answers(view: View) -> View:
    """Returns the view with what the last primary has answered in this cycle of an election."""
    name = _last_primary(view) if was_read(view) and view.cluster.leader is None else None
    answer = view.peer(name)
    if answer is None or not answer.answered:
        return view
    evidence = view.recall(Evidence)._replace(former_wal_end=answer.report.final_wal_end)
    return replace(view, memory=view.memory.put(evidence))


def _own_wal_end(view: View) -> WalEnd | None:
    """Reads the end of a stopped primary's WAL before a rewind changes it, and forgets it if the server may write again."""
    server = view.server
    if server.phase is Phase.DOWN and server.control and server.control.is_of_primary:
        return server.wal_end if server.wal_end and server.wal_end.timeline == server.control.last_timeline else None
    may_write = server.phase is not Phase.STANDBY and (view.leads or view.settings.pause or server.phase is Phase.PRIMARY)
    return None if may_write else view.recall(Evidence).own_wal_end


def wal_end_to_publish(view: ReadView) -> WalEnd | None:
    """Returns the end of this former primary's WAL if a slot is lost, and a later timeline has made that end final."""
    end = view.recall(Evidence).own_wal_end
    return end if end and view.cluster.status.lost_slots and end.timeline < view.cluster.history.timeline else None


def _last_primary(view: ReadView) -> str | None:
    """Returns the member that was the primary on this server's timeline, if `/status` says so."""
    consumers = view.cluster.status.consumers
    return consumers.primary if consumers.timeline == view.server.timeline else None


def for_status(view: ReadView) -> Consumers:
    """Returns what the next leader must know of this one's consumers. It is empty in a cluster without any."""
    server = view.server
    stored = view.cluster.status.consumers
    if not server.queried:
        return stored
    # PostgreSQL makes its own slots again, and an invalidated one is named among the lost slots.
    usable = (slot for slot in server.slots if slot.wal_status != "lost" and not slot.name.startswith("pg_"))
    used = [slot for slot in usable if unknown_slots.has_had_consumer(view, slot)]
    ignored = {name: member for name, member in stored.ignored.items() if name in lost_slots.names(view)}
    ignored |= {slot.name: view.me for slot in used if slot.plugin and wanted_slots.is_ignored(view, slot)}
    physical = tuple(slot.name for slot in used if not slot.plugin and not wanted_slots.is_ignored(view, slot))
    has_streams = physical or ignored or server.may_subscribe or any(slot.plugin for slot in server.slots)
    if server.phase is not Phase.PRIMARY or not has_streams:
        return Consumers()
    return Consumers(
        primary=view.me,
        timeline=server.timeline or 0,
        awaited=awaited_standbys.for_status(view),
        logical=tuple(slot.name for slot in used if slot.plugin),
        physical=physical,
        claimed=view.cluster.timeline_claim.timeline,
        ignored=ignored,
        synchronized=tuple(slot.name for slot in used if logical_slots.is_synchronized(view, slot)),
    )


def streams_to_stop(view: ReadView, *, ends_with_shutdown: bool) -> StreamsToStop:
    """Returns what the promotion of this standby must stop. `ends_with_shutdown` says how its WAL ends."""
    server = view.server
    has_all_wal = _has_all_wal(view, ends_with_shutdown=ends_with_shutdown)
    existing = {slot.name: slot for slot in server.slots if server.queried and not slot.temporary}
    allowed = view.settings.allow_gaps
    strict = [name for name in _logical_slots_of_cluster(view) if name not in allowed]
    stopped = tuple(name for name in strict if _may_have_gap(view, name, existing.get(name), has_all_wal=has_all_wal))
    may_resume = wanted_slots.permanent_logical(view).keys() & existing.keys() if _is_on_last_timeline(view) else set()
    saved = tuple(name for name in stopped if name in may_resume and not logical_slots.leaves_gap(view, existing[name]))
    streams = StreamsToStop(stopped, saved=saved, timeline=server.timeline or 0)
    if has_all_wal or (server.queried and not server.may_subscribe):
        return streams
    is_synchronous = view.recall(Evidence).has_acknowledged_commits and _is_on_last_timeline(view)
    return streams._replace(
        subscriptions=Subscriptions.ASYNCHRONOUS if is_synchronous else Subscriptions.ALL, spared=allowed
    )


def _may_have_gap(view: ReadView, name: str, slot: Slot | None, *, has_all_wal: bool) -> bool:
    if slot is None:  # if the server could not be asked, `lost_slots` finds later whether the slot is missing
        return view.server.queried or not has_all_wal
    # In these two cases the consumer has last used this very slot, and has got nothing from another server.
    is_own_slot = has_all_wal and _last_primary(view) == view.me
    is_left_here = name in lost_slots.names(view) and view.cluster.status.consumers.ignored.get(name) == view.me
    if is_own_slot or is_left_here:
        return False
    return logical_slots.leaves_gap(view, slot) or not (has_all_wal or _is_guarded(view, slot))


def _logical_slots_of_cluster(view: ReadView) -> list[str]:
    """Returns the logical slots that a consumer may have used on the last primary."""
    status = view.cluster.status
    slots = view.server.slots
    had_before = {*status.slots, *(slot.name for slot in slots), *view.recall(lost_slots.KnownSlots).of_cluster}
    permanent = wanted_slots.permanent_logical(view).keys() & had_before
    return sorted(
        {*permanent, *status.consumers.logical, *lost_slots.names(view), *(slot.name for slot in slots if slot.synced)}
    )


def _has_all_wal(view: ReadView, *, ends_with_shutdown: bool) -> bool:
    server = view.server
    evidence = view.recall(Evidence)
    end = max(server.lsn or Lsn(0), server.wal_end.lsn if server.wal_end else Lsn(0))
    # A published position may lie inside a record that was never completed, and that no consumer has got.
    if not _is_on_last_timeline(view) or view.cluster.status.optime > max(end, server.next_record_end or 0):
        return False
    former_end = evidence.former_wal_end
    return (
        (ends_with_shutdown and not evidence.was_restarting)
        or _last_primary(view) == view.me
        or (former_end is not None and former_end.timeline == server.timeline and former_end.lsn <= end)
    )


def _is_on_last_timeline(view: ReadView) -> bool:
    """Returns whether no other server may have been a primary on a later timeline than this one's."""
    claim = view.cluster.timeline_claim
    consumers = view.cluster.status.consumers
    # An earlier claim shows nothing: a member that is restored only to be inspected makes one too.
    is_new_claim = consumers.timeline > 0 and claim.timeline > consumers.claimed and claim.member != view.me
    last_timeline = max(view.cluster.history.timeline, consumers.timeline, claim.timeline if is_new_claim else 0)
    return last_timeline <= (view.server.timeline or last_timeline) and not view.server.restored_to


def _is_guarded(view: ReadView, slot: Slot) -> bool:
    """Returns whether the slot's consumer has got no change before this standby had it."""
    return slot.failover and slot_name(view.me) in awaited_standbys.published(view) and _is_on_last_timeline(view)


def unguarded_names(view: View, *, allowed: bool) -> tuple[str, ...]:
    """Returns the ready slots whose consumers may be ahead of this standby: those in `allow_gaps`, or the others."""
    read_view = as_last_read(view)
    slots = [slot for slot in view.server.slots if slot.type == wanted_slots.LOGICAL]
    if read_view is None or view.server.phase is not Phase.STANDBY or not slots:
        return ()
    ready = set(_logical_slots_of_cluster(read_view)) - set(logical_slots.unready_names(view))
    unguarded = (slot.name for slot in slots if slot.name in ready and not _is_guarded(read_view, slot))
    return tuple(name for name in unguarded if (name in view.settings.allow_gaps) is allowed)
