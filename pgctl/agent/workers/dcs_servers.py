"""Polls the servers of the DCS, for the verdict of the status page, the alerts, the metrics and access files.

The task is rare, because the agents of a whole fleet may share one DCS. Whoever shows or sends a verdict polls first.
"""

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.dcs import placement
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.primitives.units import Seconds

_EVERY = 120.0
_FIRST_AFTER = 10.0
"""Seconds for which a DCS that has just come back is left to the cycles."""
_GOOD_FOR = 1.5
_WITHIN = Seconds(2.0)


def tasks(services: SharedServices) -> list[Task]:
    """Returns the task, unless a feature polls the DCS already. Call it after the features have made their tasks."""
    published = services.published_state
    published.dcs = DcsServers(unknown="the agent has not asked yet")
    if published.has_own_etcd:
        return []

    def poll() -> None:
        if (cluster := published.last_view.cluster) is None:
            return
        try:
            servers = services.store.servers(budget=_WITHIN)
        except RuntimeError:  # each server is asked in a thread of its own
            servers = DcsServers(unknown="the agent is at its limit of threads")
        published.dcs = placement.locator(servers)(cluster)
        published.dcs_polled_at = services.clock.now()

    def renew() -> None:
        if services.clock.now() - published.dcs_polled_at > _GOOD_FOR or published.dcs.unknown:
            poll()

    published.renew_dcs_poll = renew
    return [Task("DCS servers", poll, _EVERY, lambda view: view.cluster is not None, delay=_FIRST_AFTER)]
