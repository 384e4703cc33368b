"""Says which running agents a member cannot reach over REST. Pure."""

from collections.abc import Iterator, Mapping

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import UnreachedAgent
from pgctl.model.stored.cluster import Cluster

_NOTICED_WITHIN = 10.0
"""Seconds within which an agent notices that another one answers again."""


def unreached_by(observer: str, cluster: Cluster, answers: Mapping[str, PeerStatus]) -> Iterator[UnreachedAgent]:
    """Yields the agents that are known to have run when the observer did not reach them, so that no restart explains it."""
    reported = answers[observer].report.unreached_agents if observer in answers else None
    for agent in reported or ():
        answer = answers.get(agent.name)
        if answer is None or not answer.answered:
            continue
        uptime = answer.report.agent_uptime_s
        has_renewed_key = agent.for_s > cluster.settings.ttl + cluster.settings.loop_wait
        was_running = has_renewed_key if uptime is None else uptime >= _NOTICED_WITHIN
        if was_running:
            yield agent
