"""Polls the servers of the DCS, for the verdict of the status page, the alerts, the metrics and access files.

The task runs rarely, because the agents of a whole fleet may share one DCS. Whoever shows or sends a verdict polls first.
"""

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.dcs import placement
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.primitives.units import Seconds

_POLL_INTERVAL_S = 120.0
_FIRST_POLL_DELAY_S = 10.0
"""When the DCS has just become readable, the first poll waits this long, so that it does not compete with the cycles."""
_MAX_POLL_AGE_S = 1.5
_POLL_TIMEOUT = Seconds(2.0)


def tasks(services: SharedServices) -> list[Task]:
    """Returns the task, unless a feature polls the DCS already. Call it after the features have made their tasks.

    It also sets the published state's hook `renew_dcs_poll`, by which a request gets a fresh poll.
    """
    published = services.published_state
    published.dcs = DcsServers(unknown="the agent has not asked yet")
    if published.has_own_etcd:
        return []

    def poll() -> None:
        if (cluster := published.last_view.cluster) is None:
            return
        try:
            servers = services.store.servers(budget=_POLL_TIMEOUT)
        except RuntimeError:  # each server is asked in a thread of its own
            servers = DcsServers(unknown="the agent is at its limit of threads")
        locate_on_hosts = placement.locator(servers)
        published.dcs = locate_on_hosts(cluster)
        published.dcs_polled_at = services.clock.now()

    def poll_if_outdated() -> None:
        if services.clock.now() - published.dcs_polled_at > _MAX_POLL_AGE_S or published.dcs.unknown:
            poll()

    published.renew_dcs_poll = poll_if_outdated
    return [
        Task(
            "DCS servers", poll, _POLL_INTERVAL_S, condition=lambda view: view.cluster is not None, delay=_FIRST_POLL_DELAY_S
        )
    ]
