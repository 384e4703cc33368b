"""Defines the origin of a new cluster: where `pgctl setup` gets the cluster's data from.

The base class stands for an empty or adopted server. Its subclasses, in the modules that `features.ORIGINS` lists, restore
a backup or clone another cluster.
"""

from collections.abc import Sequence
from typing import Any

from pgctl.setup.cli.proxies import ProxyOptions
from pgctl.setup.files.configuration import Member
from pgctl.setup.system.steps import Step


class Origin:
    """The hooks that `pgctl setup` calls, in this order. For an empty or adopted server they do nothing."""

    proxy_advice = ""
    """A sentence that is added to the advice of each obstacle that concerns the proxies."""
    brings_data = False
    """Whether the data come from elsewhere, so that no server of this host may be adopted."""

    def choose(self, options: dict[str, Any], config_text: str | None) -> None:
        """Adapts the command's options in place, and changes nothing else.

        `config_text` is the configuration that an earlier run wrote, if any. A ConfigError is reported together with the
        host's other obstacles.
        """

    def proxies(self, options: ProxyOptions) -> ProxyOptions:
        """Receives the command's proxy options, and returns them with any proxies that the origin adds."""
        return options

    def check_again(self) -> None:
        """Raises PgctlError if what `choose` has relied on has changed while a question waited."""

    def member(self, member: Member) -> Member:
        """Returns the member to set up, adapted to the origin.

        It is called only in a first run, after the check for obstacles. The methods above must not change the host.
        """
        return member

    def configure(self, member: Member, config_text: str) -> str:
        """Returns the text of the agent's configuration, with the origin's additions."""
        return config_text

    def steps(self, steps: Sequence[Step], *, shown: bool) -> tuple[Step, ...]:
        """Returns the setup's steps together with the origin's. The last step starts the agent.

        `shown` means that a dry run only prints the steps, so they must hold no secret.
        """
        return tuple(steps)

    def finish(self) -> None:
        """Completes the setup once the agent runs. Raises PgctlError unless the cluster has the requested data."""
