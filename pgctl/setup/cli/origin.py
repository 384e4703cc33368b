"""Where the data of a new cluster come from. A feature's subclass restores them; see `features`."""

from collections.abc import Sequence
from typing import Any

from pgctl.setup.cli.proxies import Wanted
from pgctl.setup.configuration import Member
from pgctl.setup.steps import Step


class Origin:
    """An empty or an adopted server, which needs nothing more. `pgctl setup` calls the methods in this order."""

    proxy_advice = ""
    """Added to each obstacle of the proxies."""
    brings_data = False
    """Whether the data come from elsewhere, so that no server of this host may be adopted."""

    def choose(self, wanted: dict[str, Any], text: str | None) -> None:
        """May change the command's options, and changes nothing else. `text` is the configuration of an earlier run.

        A ConfigError is reported together with the host's other obstacles.
        """

    def proxies(self, wanted: Wanted) -> Wanted:
        """Takes note of the command's options, and returns them with the proxies that it brings."""
        return wanted

    def member(self, member: Member) -> Member:
        """Called in a first run, when there is no obstacle. It is the first method that may change anything."""
        return member

    def configure(self, member: Member, text: str) -> str:
        """Returns the agent's configuration."""
        return text

    def steps(self, steps: Sequence[Step], *, shown: bool) -> tuple[Step, ...]:
        """Returns all steps; the last one starts the agent. Those that are only `shown` hold no secret."""
        return tuple(steps)

    def finish(self) -> None:
        """Called once the agent runs. Raises PgctlError unless the cluster has the data that were asked for."""
