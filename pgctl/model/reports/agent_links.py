"""Says which running agents a member cannot reach over REST. Pure."""

from collections.abc import Iterator, Mapping

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import UnreachedAgent
from pgctl.model.stored.cluster import Cluster

_NOTICED_WITHIN = 10.0
"""Seconds within which an agent notices that another one answers again."""


def unreached_by(observer: str, cluster: Cluster, answers: Mapping[str, PeerStatus]) -> Iterator[UnreachedAgent]:
    """Yields the agents that the member `observer` cannot reach although they run.

    An agent that has only just started is left out, because its restart explains that. If an agent does not report its
    uptime, it counts as running once its key in the DCS would otherwise have expired.
    """
    unreached_agents = answers[observer].report.unreached_agents if observer in answers else None
    for agent in unreached_agents or ():
        answer = answers.get(agent.name)
        if answer is None or not answer.answered:
            continue
        uptime = answer.report.agent_uptime_s
        has_renewed_key = agent.for_s > cluster.settings.ttl + cluster.settings.loop_wait
        was_running = has_renewed_key if uptime is None else uptime >= _NOTICED_WITHIN
        if was_running:
            yield agent
