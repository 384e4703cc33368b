"""This module remembers how much WAL the members have had, so that an election notices one that has less. It does no I/O.

`/status` has the positions of the leader's slots, but that is not enough. A slot moves back when its standby returns from a
snapshot, a cluster may use no slots, and a leader in failsafe mode cannot write `/status`. So the leader keeps the highest
position that each synchronous standby has confirmed. It writes that into `/status` wherever no slot there shows as much,
and sends it with each request for promises. Without a leader, all members report what they know.

Invariant: on one timeline no such position decreases, and no timeout discards one.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from pgctl.ha.replication import own_data
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import data_assessment
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import confirmed
from pgctl.model.wal.confirmed import ConfirmedWal


def observe(view: View) -> ConfirmedWal:
    """Returns the memory for this cycle. While another member holds the leader lock, `/status` takes its place."""
    known = view.recall(ConfirmedWal)
    server = view.server
    promise = view.promise
    if view.another_leads:
        return ConfirmedWal()
    if server.timeline is None or not server.queried:
        return known
    if server.phase is Phase.PRIMARY:
        return _as_primary(view, server.timeline)
    if promise is None or promise.ping is None or promise.released or view.now >= promise.until:
        return known
    return ConfirmedWal(server.timeline, confirmed.highest(known.on(server.timeline), promise.ping.slots))


def _as_primary(view: View, timeline: int) -> ConfirmedWal:
    """Returns what the synchronous standbys have confirmed to this primary, also under an earlier agent."""
    stored: Mapping[str, int] = {}
    if was_read(view) and data_assessment.timeline_of(view.cluster) == timeline:
        standbys = view.cluster.sync.standbys
        stored = {slot_name(name): data_assessment.confirmed_lsn(view.cluster, name) for name in standbys}
    # A position beyond this primary's own is from a history that it has not continued.
    earlier = confirmed.highest(view.recall(ConfirmedWal).on(timeline), stored)
    on_this_history = {name: lsn for name, lsn in earlier.items() if lsn <= (view.server.lsn or 0)}
    confirming = {slot_name(sender.application_name) for sender in view.server.senders if sender.sync_priority > 0}
    present = {name: lsn for name, lsn in _present_positions(view).items() if name in confirming or name in earlier}
    return ConfirmedWal(timeline, confirmed.highest(on_this_history, present))


def _present_positions(view: View) -> dict[str, int]:
    """Returns what each standby is seen to have on this primary. Its slot keeps the last position of one that is gone."""
    server = view.server
    of_slots = {slot.name: int(slot.restart_lsn) for slot in server.slots if slot.restart_lsn}
    of_senders = {slot_name(each.application_name): int(each.flush_lsn) for each in server.senders if each.flush_lsn}
    return confirmed.highest(of_slots, of_senders)


def for_status(view: ReadView, published_slots: Collection[str]) -> Mapping[str, int]:
    """Returns what the synchronous standbys have confirmed that are seen to have less now, or have no slot in `/status`."""
    if not view.server.queried:
        return view.cluster.status.confirmed
    listed = {slot_name(name) for name in view.cluster.sync.standbys}
    present = {name: lsn for name, lsn in _present_positions(view).items() if name in published_slots}
    known = view.recall(ConfirmedWal).on(view.server.timeline or 0)
    return {name: lsn for name, lsn in known.items() if name in listed and lsn > present.get(name, 0)}


def with_answers(view: View) -> View:
    """Returns the view with a memory of what the members have just said, which counts even if they fall silent."""
    if not was_read(view) or not view.peers or view.another_leads:
        return view
    timeline = data_assessment.timeline_of(view.cluster)
    sources = [data_assessment.reported_confirmations(view.cluster, view.peers)]
    if own_data.may_have_lost_wal(view):  # the last primary must have had whatever a standby has
        on_timeline = (peer for peer in view.peers if data_assessment.has_wal_on(view.cluster, peer, timeline))
        sources.append({slot_name(peer.name): peer.position for peer in on_timeline})
    if not any(sources):
        return view
    positions = confirmed.highest(view.recall(ConfirmedWal).on(timeline), *sources)
    return replace(view, memory=view.memory.put(ConfirmedWal(timeline, positions)))
