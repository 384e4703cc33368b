"""An origin supplies the data of a new cluster. A feature's subclass may restore them; see `features`."""

from collections.abc import Sequence
from typing import Any

from pgctl.setup.cli.proxies import Wanted
from pgctl.setup.configuration import Member
from pgctl.setup.steps import Step


class Origin:
    """This origin is an empty or adopted server, which needs nothing. `pgctl setup` calls the methods in this order."""

    proxy_advice = ""
    """This text is added to each obstacle of the proxies."""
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
        """Returns the member to set up, in a first run without obstacles. No earlier method may change anything."""
        return member

    def configure(self, member: Member, text: str) -> str:
        """Returns the agent's configuration."""
        return text

    def steps(self, steps: Sequence[Step], *, shown: bool) -> tuple[Step, ...]:
        """Returns all steps; the last one starts the agent. Those that are only `shown` hold no secret."""
        return tuple(steps)

    def finish(self) -> None:
        """Completes the setup once the agent runs. Raises PgctlError unless the cluster has the requested data."""
