"""Where the data of a new cluster come from. A feature's subclass restores them; see `features`."""

from collections.abc import Sequence
from typing import Any

from pgctl.setup.cli.proxies import Wanted
from pgctl.setup.configuration import Member
from pgctl.setup.steps import Step


class Origin:
    """An empty or an adopted server, which needs nothing more. `pgctl setup` calls the methods in this order."""

    def choose(self, wanted: dict[str, Any], text: str | None) -> None:
        """May change the command's options. `text` is the configuration of an earlier run."""

    def check_proxies(self, wanted: Wanted, *, new_cluster: bool) -> None:
        """Takes note of the command's options. Raises ConfigError if the host cannot run the proxies that it brings."""

    def member(self, member: Member) -> Member:
        return member

    def configure(self, member: Member, text: str) -> str:
        """Returns the agent's configuration."""
        return text

    def steps(self, steps: Sequence[Step], *, shown: bool) -> tuple[Step, ...]:
        """Returns all steps; the last one starts the agent. Those that are only `shown` hold no secret."""
        return tuple(steps)

    def finish(self) -> None:
        """Called once the agent runs."""
