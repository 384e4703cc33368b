"""Tells the leader which names on its primary prove nothing (`model.failover.ambiguous_names`). Pure."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.types.derived import derived
from pgctl.ha.types.view import View
from pgctl.model.failover import ambiguous_names
from pgctl.model.failover.ambiguous_names import AmbiguousNames
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Instant


class DoubledNames(NamedTuple):
    """Remembers for a ttl when several connections last had a member's name.

    If the member's own connection ends, the other one is left alone, and the member's key says for a while that it streams.
    """

    seen_at: Mapping[str, Instant] = MappingProxyType({})


def observe(view: View) -> DoubledNames:
    """Returns the names that are doubled now, or were lately."""
    lately = {name: at for name, at in view.recall(DoubledNames).seen_at.items() if view.since(at) < view.settings.ttl}
    return DoubledNames(lately | {name: view.now for name, senders in ambiguous(view).items() if len(senders) > 1})


@derived
def ambiguous(view: View) -> AmbiguousNames:
    """Returns the ambiguous names with their connections. There are none on a standby, for which no commit waits."""
    if view.last_read is None or view.server.phase is not Phase.PRIMARY:
        return {}
    return ambiguous_names.find(view.last_read, view.server.senders, view.recall(DoubledNames).seen_at)
