"""This module finds the agents and proxies that still run a program which a package update has replaced. It is pure."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.primitives.units import show_list

_PROXY_RESTARTS = {
    "haproxy": ("reload", "Sessions continue, and new ones get the new program"),
    "keepalived": ("restart", "If that host has the virtual address, the sessions through it may end"),
    "pgbouncer": ("restart", "The sessions through that pooler end, and it takes no new ones for up to 10 s"),
}
"""Proxy → the verb of systemctl that makes it run the installed program, and what clients notice of that."""


class AgentRelease(NamedTuple):
    """The release that an agent runs, and the one on its host. This is also the answer to `POST /restart-agent`."""

    running: str = ""
    installed: str = ""
    """Empty if the agent does not report it."""
    problem: str = ""
    """Why pgctl cannot restart this agent."""

    @property
    def outdated(self) -> bool:
        """Whether another release is known to be installed."""
        return self.installed not in ("", self.running)

    def __str__(self) -> str:
        return f"pgctl {self.running}, and {self.installed} is installed"


def agent_release(answer: PeerStatus) -> AgentRelease:
    """Returns the releases in a member's status. Both are empty for Patroni, and for an agent that did not answer."""
    return AgentRelease(answer.report.pgctl_version or "", answer.report.installed or "")


def proxy_problems(answers: Collection[PeerStatus]) -> Iterator[tuple[str, str]]:
    """Yields the problem and the fix for each kind of proxy that an update has replaced. The operator chooses the time."""
    for program, (verb, effect_on_clients) in _PROXY_RESTARTS.items():
        if names := sorted(answer.name for answer in answers if program in (answer.report.replaced_proxies or ())):
            yield (
                f"{program} on {show_list(names)} still runs a binary that an update has replaced",
                f"run `systemctl {verb} pgctl-{program}` there, on one host at a time. {effect_on_clients}",
            )
