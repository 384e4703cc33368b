"""These checks come right before a feature stops the primary, after a preparation that may have taken hours.

They ask the DCS now, because the last cycle says nothing about a write that it has not tried. A feature calls them from its
`Extension.last_checks`.
"""

from collections.abc import Callable

from pgctl.agent.shared.services import SharedServices
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds

_DCS_WITHIN = Seconds(2.0)


def leaders_obstacle(services: SharedServices, further: Callable[[Cluster], str | None] = lambda _: None) -> str | None:
    """Reads the DCS. Returns None if this member leads a cluster that is not paused, and `further` finds no obstacle."""
    try:
        cluster = services.store.read(budget=_DCS_WITHIN)
    except StoreUnreachable:
        return f"{services.name} cannot read its DCS"
    if cluster.settings.pause:
        return f"{cluster.scope} is in maintenance mode"
    if cluster.leader_name != services.name:
        return f"{services.name} is not the leader of {cluster.scope}"
    return further(cluster)


def try_write(services: SharedServices) -> bool:
    """Returns whether the DCS accepts a write from this member."""
    try:
        services.store.try_write(budget=_DCS_WITHIN)
    except (StoreUnreachable, OutcomeUnknown):
        return False
    return True
