"""The servers that make up a DCS, whether they keep a quorum without some hosts, and what delays a failover there. Pure."""

from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple


class Health(StrEnum):
    """The health of a server of the DCS. The values are published, to clients that have only an access file."""

    UP = "up"
    DOWN = "down"
    IN_DOUBT = "in doubt"  # it is slow or lost: it should show that it works, and does not
    UNCHECKED = "unchecked"  # the caller has no way to ask


LAGS = "it does not keep up with the other members"
"""Why a member of etcd is in doubt although it answers."""


class DcsServer(NamedTuple):
    """One server that counts for the quorum. `why` explains any health but UP, or what is wrong although it is up."""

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


class Contradiction(NamedTuple):
    """Something that a poll has seen, and that does not fit the DCS's own list of its servers."""

    problem: str
    evidence: str
    remedy: str
    is_split: bool = False
    """The servers are not one cluster, so each part can grant a leader lock of its own."""


def split(problem: str, evidence: str, fix: str) -> Contradiction:
    """Returns the contradiction that the servers are not one cluster. Its remedy first deals with a second primary."""
    precaution = "run `pgctl list` on each host. If they show different primaries, stop all but one, and save their data"
    return Contradiction(problem, evidence, f"{precaution}. Then {fix}", is_split=True)


class DcsServers(NamedTuple):
    """The servers of a DCS. There are none if they are `unknown`, and for a DCS that is a file."""

    product: str = "the DCS"
    servers: tuple[DcsServer, ...] = ()
    unknown: str | None = None
    """Why the servers could not be listed."""
    removed: tuple[DcsServer, ...] = ()
    """Servers that are down, and that the DCS has taken off its list by itself. They no longer count for the quorum."""
    contradictions: tuple[Contradiction, ...] = ()
    is_unanswered: bool = False
    """The servers are `unknown` because the DCS did not answer in time, which a lost server may be the cause of."""
    removed_unknown: str | None = None
    """Why it could not be checked whether the DCS has `removed` a server."""

    @property
    def quorum(self) -> int:
        return len(self.servers) // 2 + 1

    @property
    def tolerated_failures(self) -> int:
        """How many more servers may certainly fail without a loss of the quorum. It is negative if that is not proven."""
        return len(self.with_health(Health.UP)) - self.quorum

    @property
    def tolerated_failures_at_best(self) -> int:
        """The same, if every server works that is not known to be down."""
        return len(self.servers) - len(self.with_health(Health.DOWN)) - self.quorum

    def with_health(self, *healths: Health, without: Collection[str] = ()) -> tuple[DcsServer, ...]:
        """Returns the servers of these healths, except those on the named hosts."""
        return tuple(server for server in self.servers if server.health in healths and not server.is_lost_with(without))


def show_tolerated_failures(count: int, *, has_lost_one: bool) -> str:
    """Returns the words that say how many more servers may fail."""
    if count < 1:
        return "no other may fail" if has_lost_one else "none may fail"
    return "any one may fail" if count == 1 else f"any {count} may fail"


NOT_REPLICATED = DcsServers()
"""Stands for a DCS that has no servers of its own, such as a file."""


class FailoverDelay(NamedTuple):
    """This is why the DCS would keep a lost leader's lock for longer than the `ttl`, and what to do about it."""

    problem: str
    evidence: str
    remedy: str
    risk: str = ""
    """Empty for a lock delay, whose risk the check states itself."""
