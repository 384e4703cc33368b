"""Finds the standbys that take too long to confirm WAL, as with a failing disk. Pure.

Such a standby stays connected and answers its agent, and may lack only a few bytes. So the time counts: the leader notes a
position that a standby has yet to confirm, and finds it slow if it still has not after `maximum_delay_on_syncnode`.

That changes only the order in which standbys are chosen (`sync.candidates`). A slow standby that no other can replace stays
synchronous, and `sync.planner` takes the same safe steps as for any other change.

A standby that flushes nothing at all is stalled, as behind a firewall that drops packets. It counts as disconnected, which
PostgreSQL itself would conclude only after wal_sender_timeout, a minute by default.
"""

from collections.abc import Mapping, Set
from dataclasses import replace
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.sync import evidence, host_loss
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.sync import parse_sync_names
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, show_duration

SLOWNESS_REMEMBERED_FOR = 300.0
"""A standby counts as slow for so many seconds afterwards, because without writes its slowness cannot be seen."""


class AwaitedPosition(NamedTuple):
    """The leader has waited since then for a standby to reach this position."""

    position: Lsn
    since: Instant


Awaited = Mapping[str, AwaitedPosition]


class Confirmations(NamedTuple):
    """This is what the leader remembers of its standbys' confirmations, by their names."""

    awaited: Awaited = MappingProxyType({})
    """Each standby has yet to confirm this position. If that takes too long, it is slow."""
    slow_at: Mapping[str, Instant] = MappingProxyType({})
    """Each standby was last found slow at this time."""
    unflushed: Awaited = MappingProxyType({})
    """This is the next byte that each standby has to flush. If that takes too long, it is stalled."""
    stalled: frozenset[str] = frozenset()
    """These standbys have flushed nothing for half a `ttl`. The other half is for noticing it, and releasing them."""


def observe(view: View) -> Confirmations:
    """Returns the confirmations, updated by this cycle's probe of the primary."""
    server = view.server
    if not view.settings.synchronous or server.phase is not Phase.PRIMARY or server.lsn is None:
        return Confirmations()
    previous = view.recall(Confirmations)
    if server.problem:
        # The server has not answered, so the positions are old. They make no standby slow or stalled, and clear none.
        return previous._replace(awaited={}, unflushed={name: previous.unflushed[name] for name in previous.stalled})
    unflushed = _next_bytes_to_flush(view, previous.unflushed, server.lsn)
    stalled = frozenset(name for name, byte in unflushed.items() if view.since(byte.since) >= view.settings.ttl / 2)
    if not view.settings.maximum_delay_on_syncnode:
        return Confirmations(unflushed=unflushed, stalled=stalled)
    awaited = _positions_to_confirm(view, previous.awaited, server.lsn)
    return Confirmations(awaited, _times_found_slow(view, previous, awaited), unflushed, stalled)


def _times_found_slow(view: View, previous: Confirmations, awaited: Awaited) -> Mapping[str, Instant]:
    """Returns when each standby was last found slow, for those that are slow now or were lately."""
    slow_before = {
        name: slow_at for name, slow_at in previous.slow_at.items() if view.since(slow_at) < SLOWNESS_REMEMBERED_FOR
    }
    slow_now = dict.fromkeys(_overdue(view, awaited), view.now)
    # The host of a drained member may be switched off, which says nothing about its disk once it is back.
    drained = view.cluster.drains if view.cluster is not None else {}
    return {name: found_at for name, found_at in (slow_before | slow_now).items() if name not in drained}


def _next_bytes_to_flush(view: View, previous: Awaited, wal_end: Lsn) -> Awaited:
    """Returns the next byte to flush for each standby that is behind the primary."""
    return {
        name: _next_awaited_position(view, previous.get(name), sender.flush_lsn, Lsn(sender.flush_lsn + 1))
        for name, sender in evidence.streaming(view).items()
        if sender.flush_lsn is not None and sender.flush_lsn < wal_end
    }


def _positions_to_confirm(view: View, previous: Awaited, wal_end: Lsn) -> Awaited:
    """Returns the position to confirm for each standby that is behind the primary."""
    if view.server.synchronous_commit == "remote_apply" and not view.server.commits_wait:
        return {}  # a standby reports at once what it has replayed only if a commit waits for that
    behind = {name: position for name, position in _confirmed_positions(view).items() if position < wal_end}
    return {name: _next_awaited_position(view, previous.get(name), position, wal_end) for name, position in behind.items()}


def _next_awaited_position(
    view: View, previous: AwaitedPosition | None, reached: Lsn, next_position: Lsn
) -> AwaitedPosition:
    """Keeps waiting for the previous position until the standby has reached it, and then waits for the next one."""
    if previous is not None and reached < previous.position:
        return previous
    return AwaitedPosition(next_position, view.now)


def _overdue(view: View, awaited: Awaited) -> frozenset[str]:
    """Returns the standbys that have not reached their awaited position within `maximum_delay_on_syncnode`."""
    allowed_delay = view.settings.maximum_delay_on_syncnode
    return frozenset(name for name, position in awaited.items() if view.since(position.since) >= allowed_delay)


def overdue(view: View) -> frozenset[str]:
    """Returns the members that are slow at this moment."""
    return _overdue(view, view.recall(Confirmations).awaited)


def standbys(view: View) -> frozenset[str]:
    """Returns the members that are slow, or were lately."""
    return frozenset(view.recall(Confirmations).slow_at)


def stalled(view: View) -> frozenset[str]:
    """Returns the members that count as disconnected, because they flush nothing or their hosts are lost."""
    return view.recall(Confirmations).stalled | (host_loss.lost(view) & evidence.streaming(view).keys())


def suspected(view: View, server: ServerState) -> bool:
    """Returns whether a probe between two cycles suggests that a slow standby holds up commits.

    `view` is that of the last cycle, and `server` is the result of the later probe. A standby is suspected if commits wait
    for it, and it has not even confirmed the WAL that the primary had in that cycle.
    """
    if not server.commits_wait:
        return False
    later_view = replace(view, server=server)
    late = {name for name, confirmed in _confirmed_positions(later_view).items() if confirmed < (view.server.lsn or 0)}
    return bool(_blocking_commits(later_view, late))


def problem(view: View) -> str | None:
    """Returns the problem that the leader reports while its commits wait for slow standbys, or None."""
    if not view.server.commits_wait:
        return None
    # On a busy primary some commit always waits. That says nothing against a standby that was slow minutes ago.
    confirmations = view.recall(Confirmations)
    recently_slow = {name for name, slow_at in confirmations.slow_at.items() if view.since(slow_at) < view.settings.ttl}
    # A drained member is not remembered as slow, but commits wait for it until it is released.
    blocking = _blocking_commits(view, (recently_slow & confirmations.awaited.keys()) | overdue(view))
    if not blocking:
        return None
    limit = show_duration(view.settings.maximum_delay_on_syncnode)
    names = ", ".join(sorted(blocking))
    return f"commits wait for {names}, which took more than {limit} to confirm: check its disk and network"


def commits_stalled_for(view: View) -> float:
    """Returns the seconds for which commits have waited for stalled standbys, which strict mode may be unable to release."""
    confirmations = view.recall(Confirmations)
    blocking = _blocking_commits(view, confirmations.stalled) if confirmations.stalled and view.server.commits_wait else ()
    return min((view.since(confirmations.unflushed[name].since) for name in blocking), default=0.0)


def _blocking_commits(view: View, late: Set[str]) -> Set[str]:
    """Returns those of the `late` standbys that commits wait for, which is none if the other standbys are enough."""
    required = parse_sync_names(view.server.sync_names)
    listed = evidence.member_spellings(view, required.names) & _confirmed_positions(view).keys()
    return frozenset() if len(listed - late) >= required.needed else listed & late


def _confirmed_positions(view: View) -> dict[str, Lsn]:
    """Returns the position that each member has confirmed. Other receivers of WAL, such as a backup, are left out."""
    cluster = view.last_read
    if cluster is None:
        return {}
    members = {*(member.name for member in cluster.members), *cluster.sync.standbys}
    positions = {name: evidence.position(view, sender) for name, sender in evidence.streaming(view).items()}
    return {name: position for name, position in positions.items() if position is not None and name in members}
