"""The servers that make up a DCS, whether they keep a quorum without some hosts, and what delays a failover there. Pure."""

from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple


class Health(StrEnum):
    """The health of a server of the DCS. The values are published, to clients that have only an access file."""

    UP = "up"
    DOWN = "down"
    IN_DOUBT = "in doubt"  # it seemed to be up a moment ago, and gives no sign of that now
    UNCHECKED = "unchecked"  # the caller has no way to ask


class DcsServer(NamedTuple):
    """One server that counts for the quorum. `why` explains any health but UP."""

    name: str
    address: str
    health: Health
    why: str = ""
    hosts: tuple[str, ...] = ()
    """The names and addresses under which the DCS knows its host."""
    members: tuple[str, ...] = ()
    """These members of the cluster run on the same host."""

    @property
    def place(self) -> str:
        """The name by which operators know its host: that of a member there, or else the server's own."""
        return self.members[0] if self.members else self.name

    def is_lost_with(self, names: Collection[str]) -> bool:
        """Returns whether this server runs on one of the named hosts."""
        return any(name in names for name in (self.name, *self.members))


class DcsServers(NamedTuple):
    """The servers of a DCS. There are none if they are `unknown`, and for a DCS that is a file."""

    product: str = "the DCS"
    servers: tuple[DcsServer, ...] = ()
    unknown: str | None = None
    """Why the servers could not be listed."""

    @property
    def quorum(self) -> int:
        return len(self.servers) // 2 + 1

    def with_health(self, *healths: Health, without: Collection[str] = ()) -> tuple[DcsServer, ...]:
        """Returns the servers of these healths, except those on the named hosts."""
        return tuple(server for server in self.servers if server.health in healths and not server.is_lost_with(without))


NOT_REPLICATED = DcsServers()
"""Stands for a DCS that has no servers of its own, such as a file."""


class FailoverDelay(NamedTuple):
    """This is why the DCS would keep a lost leader's lock for longer than the `ttl`, and what to do about it."""

    problem: str
    evidence: str
    remedy: str
