"""The memory is what the agent carries from cycle to cycle. It is one immutable value, which each cycle replaces.

A module that must remember something defines a named tuple for it, called a *part*, whose defaults are those of a new agent.
Nothing that must survive a restart lives here; that lives in the DCS or in the data directory.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, NamedTuple, TypeVar

from pgctl.model.members.member import Member
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster

Part = TypeVar("Part", bound=tuple[Any, ...])


class Memory(NamedTuple):
    """Holds the cycle's own fields, and all `parts` by type. It is a tuple because a cycle copies it several times."""

    cluster: Cluster | None = None
    """This is the last successful reading of the DCS."""
    settings: Settings = Settings()
    """These settings were read last. They apply while the DCS is unreachable."""
    conf: ServerConfig | None = None
    """The agent last wrote this configuration to the server."""
    published: Member | None = None
    """The agent last wrote this to its member key."""
    fence_armed: bool | None = None
    """The agent last sent this state to the fence. It is None if this agent has sent none yet."""
    needs_operator: str = ""
    """The present cycle has found that the local data needs this action, which only an operator can take."""
    parts: Mapping[type, Any] = MappingProxyType({})

    def of(self, kind: type[Part]) -> Part:
        """Returns the part of the type `kind`, or its defaults if nothing is remembered."""
        part: Part | None = self.parts.get(kind)
        return kind() if part is None else part

    def put(self, *parts: tuple[Any, ...]) -> "Memory":
        """Returns the memory with `parts`, each of which replaces the part of the same type."""
        return self._replace(parts={**self.parts, **{type(part): part for part in parts}})
