"""Which standbys take too long to confirm WAL, as with a failing disk. Pure.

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
from pgctl.model.lsn import Lsn
from pgctl.model.server import Phase, ServerState
from pgctl.model.sync import parse_sync_names
from pgctl.primitives.units import Instant, show_seconds

REMEMBERED = 300.0
"""Seconds for which a standby counts as slow afterwards. Without writes it cannot be seen to be."""


Awaited = Mapping[str, tuple[Lsn, Instant]]
"""By member: a position that it has yet to reach, and since when."""


class Confirmations(NamedTuple):
    """By member: what it has not confirmed; when it was last found slow; and the next byte that it has not flushed."""

    awaited: Awaited = MappingProxyType({})
    slow_at: Mapping[str, Instant] = MappingProxyType({})
    unflushed: Awaited = MappingProxyType({})
    stalled: frozenset[str] = frozenset()
    """They have flushed nothing for half a `ttl`. The other half is for noticing it, and releasing them."""


def observe(view: View) -> Confirmations:
    server, last = view.server, view.recall(Confirmations)
    if not view.settings.synchronous or server.phase is not Phase.PRIMARY or server.lsn is None:
        return Confirmations()
    if server.problem:  # its positions are old: they make no standby slow or stalled, and clear none
        return last._replace(awaited={}, unflushed={name: last.unflushed[name] for name in last.stalled})
    flushed = {name: each.flush_lsn for name, each in evidence.streaming(view).items() if each.flush_lsn is not None}
    unflushed = {
        name: _awaited(view, last.unflushed.get(name), at, Lsn(at + 1)) for name, at in flushed.items() if at < server.lsn
    }
    stalled = frozenset(name for name, (_, at) in unflushed.items() if view.since(at) >= view.settings.ttl / 2)
    if not view.settings.maximum_delay_on_syncnode:
        return Confirmations(unflushed=unflushed, stalled=stalled)
    # A standby reports at once what it has replayed only if a commit waits for that.
    reported = server.commits_wait or server.synchronous_commit != "remote_apply"
    behind = {name: at for name, at in _confirmed(view).items() if reported and at < server.lsn}
    awaited = {name: _awaited(view, last.awaited.get(name), at, server.lsn) for name, at in behind.items()}
    slow_at = {name: at for name, at in last.slow_at.items() if view.since(at) < REMEMBERED}
    return Confirmations(awaited, slow_at | dict.fromkeys(_overdue(view, awaited), view.now), unflushed, stalled)


def _awaited(view: View, last: tuple[Lsn, Instant] | None, reached: Lsn, then: Lsn) -> tuple[Lsn, Instant]:
    return last if last is not None and reached < last[0] else (then, view.now)


def _overdue(view: View, awaited: Awaited) -> frozenset[str]:
    return frozenset(name for name, (_, at) in awaited.items() if view.since(at) >= view.settings.maximum_delay_on_syncnode)


def overdue(view: View) -> frozenset[str]:
    """The members that are slow at this moment."""
    return _overdue(view, view.recall(Confirmations).awaited)


def standbys(view: View) -> frozenset[str]:
    """The members that are slow, or were lately."""
    return frozenset(view.recall(Confirmations).slow_at)


def stalled(view: View) -> frozenset[str]:
    """The members that count as disconnected: they flush nothing, or their hosts are lost."""
    return view.recall(Confirmations).stalled | (host_loss.lost(view) & evidence.streaming(view).keys())


def suspected(view: View, server: ServerState) -> bool:
    """Whether commits wait at a later probe for standbys that have not confirmed what the primary had in this view."""
    if not server.commits_wait:
        return False
    later = replace(view, server=server)
    late = {name for name, confirmed in _confirmed(later).items() if confirmed < (view.server.lsn or 0)}
    return bool(_needed(later, late))


def problem(view: View) -> str | None:
    """The leader's problem while its commits wait for slow standbys."""
    if not view.server.commits_wait or not standbys(view):
        return None
    slow = _needed(view, standbys(view) & view.recall(Confirmations).awaited.keys())
    if not slow:
        return None
    limit = show_seconds(view.settings.maximum_delay_on_syncnode)
    return f"commits wait for {', '.join(sorted(slow))}, which took more than {limit} to confirm: check its disk and network"


def _needed(view: View, late: Set[str]) -> Set[str]:
    """Those of `late` that commits wait for; none if the other standbys are enough."""
    required = parse_sync_names(view.server.sync_names)
    listed = evidence.member_spellings(view, required.names) & _confirmed(view).keys()
    return frozenset() if len(listed - late) >= required.needed else listed & late


def _confirmed(view: View) -> dict[str, Lsn]:
    """By member. The last reading of the DCS tells members from other receivers of WAL."""
    last = view.last_read
    found = {name: evidence.position(view, sender) for name, sender in evidence.streaming(view).items()}
    return {name: at for name, at in found.items() if at is not None and last is not None and last.member(name)}
