"""This module decides which standbys the consumers of failover slots wait for. PostgreSQL 17 and later.

The primary sends a change to such a consumer only once the standbys in synchronized_standby_slots have it. The leader names
these *awaited* standbys in `/status`, each by the name of its slot.

Invariant. A standby that `/status` names has all the WAL that was sent through a failover slot on that timeline.

Proof. A standby is named only once the server waits for it, and it has caught up with the WAL that was written before. It
leaves the parameter only after `/status` has ceased to name it. A primary that starts has the parameter from the beginning,
and one that cannot reach the DCS keeps it. An operator who sets the parameter may break this until the next cycle.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import ReadView, View
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.lsns import Lsn


class AwaitedSince(NamedTuple):
    """Remembers for each slot in synchronized_standby_slots where the WAL ended when it was first seen there."""

    positions: Mapping[str, Lsn] = MappingProxyType({})


def observe(view: View) -> AwaitedSince:
    server = view.server
    if server.phase is not Phase.PRIMARY or not server.lsn or not server.queried:
        return AwaitedSince()
    earlier = view.recall(AwaitedSince).positions
    return AwaitedSince({name: earlier.get(name, server.lsn) for name in server.awaited_slots})


def for_parameter(view: ReadView) -> tuple[str, ...]:
    """Returns the slots for the primary's synchronized_standby_slots."""
    return tuple(sorted({*_wanted(view), *published(view)}))


def for_status(view: ReadView) -> tuple[str, ...]:
    """Returns the slots of the standbys that `/status` should name."""
    since = view.recall(AwaitedSince).positions
    positions = {slot.name: slot.restart_lsn or 0 for slot in view.server.slots}
    named = published(view)
    return tuple(
        name for name in sorted(_wanted(view)) if name in since and (name in named or positions.get(name, 0) >= since[name])
    )


def published(view: ReadView) -> tuple[str, ...]:
    """Returns the slots that `/status` names for this server's timeline."""
    consumers = view.cluster.status.consumers
    return consumers.awaited if view.server.timeline in (None, consumers.timeline) else ()


def _wanted(view: ReadView) -> set[str]:
    """Returns the slots of the standbys that may be promoted, if they stream from here or commits wait for them anyway."""
    candidates = {name for name, member in wanted_slots.owners(view).items() if not member.tags.nofailover}
    physical = [slot for slot in view.server.slots if slot.type == wanted_slots.PHYSICAL]
    streaming = {slot.name for slot in physical if slot.active} & candidates
    synchronous = {slot_name(name) for name in view.cluster.sync.standbys} if view.cluster.synchronous else set()
    return streaming | (synchronous & {slot.name for slot in physical} & set(published(view)))
