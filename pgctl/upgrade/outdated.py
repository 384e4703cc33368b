"""Which agents and servers still run what an update has replaced. Pure."""

from typing import NamedTuple

import pgctl
from pgctl.model.peer_status import PeerStatus


class AgentRelease(NamedTuple):
    """The release that an agent runs, and the one on its host. This is also the answer to `POST /restart-agent`."""

    running: str = ""
    installed: str = ""
    """Empty for an agent from before 1.0, which does not tell."""
    problem: str = ""
    """Why pgctl cannot restart this agent."""

    @property
    def before_1(self) -> bool:
        return self.running.startswith("0.")

    @property
    def outdated(self) -> bool:
        """An agent from before 1.0 is older than this program, at least."""
        return self.running != self.installed if self.installed else self.before_1

    def __str__(self) -> str:
        newer = f"{self.installed} is installed" if self.installed else f"this is {pgctl.__version__}"
        return f"pgctl {self.running}, and {newer}"


def agent(answer: PeerStatus) -> AgentRelease:
    """It is empty for Patroni, and for an agent that did not answer."""
    return AgentRelease(answer.report.pgctl_version or "", answer.report.installed or "")
