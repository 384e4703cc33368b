"""Which standbys take too long to confirm WAL, as with a failing disk. Pure.

Such a standby stays connected and answers its agent, and may lack only a few bytes. So the time counts: the leader notes a
position that a standby has yet to confirm, and finds it slow if it still has not after `maximum_delay_on_syncnode`.

That changes only the order in which standbys are chosen (`sync.candidates`). A slow standby that no other can replace stays
synchronous, and `sync.planner` takes the same safe steps as for any other change.
"""

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.sync import evidence
from pgctl.ha.types.view import View
from pgctl.model.lsn import Lsn
from pgctl.model.server import Phase, ServerState
from pgctl.model.sync import parse_sync_names
from pgctl.primitives.units import Instant, show_seconds

REMEMBERED = 300.0
"""Seconds for which a standby counts as slow afterwards. Without writes it cannot be seen to be."""


class Confirmations(NamedTuple):
    """By member: a position that it has not confirmed, with when the primary had it; and when it was last found slow."""

    awaited: Mapping[str, tuple[Lsn, Instant]] = MappingProxyType({})
    slow_at: Mapping[str, Instant] = MappingProxyType({})


def observe(view: View) -> Confirmations:
    server, last, limit = view.server, view.recall(Confirmations), view.settings.maximum_delay_on_syncnode
    if not view.settings.synchronous or not limit or server.phase is not Phase.PRIMARY or server.lsn is None:
        return Confirmations()
    # A standby reports at once what it has replayed only if a commit waits for that.
    reported = not server.problem and (server.commits_wait or server.synchronous_commit != "remote_apply")
    awaited: dict[str, tuple[Lsn, Instant]] = {}
    for name, confirmed in _confirmed(view).items() if reported else ():
        if name in last.awaited and confirmed < last.awaited[name][0]:
            awaited[name] = last.awaited[name]
        elif confirmed < server.lsn:
            awaited[name] = server.lsn, view.now
    slow_at = {name: at for name, at in last.slow_at.items() if view.since(at) < REMEMBERED}
    return Confirmations(awaited, slow_at | {name: view.now for name, (_, at) in awaited.items() if view.since(at) >= limit})


def standbys(view: View) -> frozenset[str]:
    """The members that are slow, or were lately."""
    return frozenset(view.recall(Confirmations).slow_at)


def suspected(view: View, server: ServerState) -> bool:
    """Whether commits wait at a later probe, and a standby has not confirmed what the primary had in this view."""
    if not server.commits_wait or not view.settings.maximum_delay_on_syncnode:
        return False
    later = _confirmed(replace(view, server=server))
    return any(confirmed < (view.server.lsn or 0) for name, confirmed in later.items() if name not in standbys(view))


def problem(view: View) -> str | None:
    """The leader's problem while its commits wait for slow standbys."""
    if not view.server.commits_wait or not standbys(view):
        return None
    required = parse_sync_names(view.server.sync_names)
    listed = evidence.member_spellings(view, required.names) & _confirmed(view).keys()
    slow = listed & standbys(view) & view.recall(Confirmations).awaited.keys()
    if not slow or len(listed - slow) >= required.needed:
        return None
    limit = show_seconds(view.settings.maximum_delay_on_syncnode)
    return f"commits wait for {', '.join(sorted(slow))}, which took more than {limit} to confirm: check its disk and network"


def _confirmed(view: View) -> dict[str, Lsn]:
    """By member. The last reading of the DCS tells members from other receivers of WAL."""
    last = view.last_read
    found = {name: evidence.position(view, sender) for name, sender in evidence.streaming(view).items()}
    return {name: at for name, at in found.items() if at is not None and last is not None and last.member(name)}
