"""Says which running agents a member cannot reach over REST. Pure."""

from collections.abc import Iterator, Mapping

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import UnreachedAgent
from pgctl.model.stored.cluster import Cluster

_NOTICED_WITHIN = 10.0
"""Seconds within which an agent notices that another one answers again."""


def unreached_by(observer: str, cluster: Cluster, answers: Mapping[str, PeerStatus]) -> Iterator[UnreachedAgent]:
    """Yields the agents that the member `observer` cannot reach although they run.

    `answers` has the status that the caller itself got from each member. An agent runs if it has answered the caller. One
    that has only just started is left out, because `observer` may have tried it while it was down.
    """
    unreached_agents = answers[observer].report.unreached_agents if observer in answers else None
    for agent in unreached_agents or ():
        answer = answers.get(agent.name)
        if answer is None or not answer.answered:
            continue
        uptime = answer.report.agent_uptime_s
        # An agent that reports no uptime must have run all along if its key in the DCS has outlasted the ttl meanwhile.
        has_renewed_key = agent.for_s > cluster.settings.ttl + cluster.settings.loop_wait
        was_running = has_renewed_key if uptime is None else uptime >= _NOTICED_WITHIN
        if was_running:
            yield agent


def split_by_contact(target: str, cluster: Cluster, answers: Mapping[str, PeerStatus]) -> tuple[list[str], list[str]]:
    """Returns the members that reach the agent of `target`, and those that have not reached it for longer than a lease."""
    reaching = []
    cut_off = []
    for name, answer in answers.items():
        if name == target or answer.report.unreached_agents is None:
            continue
        failure = next((agent for agent in answer.report.unreached_agents if agent.name == target), None)
        if failure is None:
            reaching.append(name)
        elif failure.for_s > cluster.settings.ttl:
            cut_off.append(name)
    return reaching, cut_off
