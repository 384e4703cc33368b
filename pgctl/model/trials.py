"""What a member finds when it tries what it would have to do after a change of primary. Pure."""

from enum import StrEnum
from typing import NamedTuple

from pgctl.model.peer_status import PeerStatus
from pgctl.model.values import json_values


class Trial(StrEnum):
    """The values are published, and are the ids of the checks that report them."""

    DATABASE = "database"  # a session in a database of its own server
    SKIPPED = "untried"  # the same, if it fails for a reason that concerns only the agent's own session
    LIBRARY = "library"  # the file of a library that the catalogs name
    REPLICATION = "replication-login"  # a replication connection to another member
    REWIND = "rewind-login"  # a session on another member, with the privileges that pg_rewind needs


class Failure(NamedTuple):
    """A trial that has failed. `target` is the database, the library, or the member to which it has connected."""

    trial: str = ""
    target: str = ""
    message: str = ""
    sqlstate: str = ""
    role: str = ""
    hint: str = ""
    expired: bool = False
    """The role's VALID UNTIL has passed. The server refuses such a password as if it were wrong."""


def of(answer: PeerStatus | None) -> tuple[Failure, ...] | None:
    """Returns a member's failures, or None if it has tried nothing, as Patroni and earlier releases."""
    published = json_values.fields(answer.body.get("pgctl")).get("failed_trials") if answer else None
    return tuple(json_values.record(Failure, row) for row in json_values.rows(published)) if published is not None else None


def unlike_primary(member: PeerStatus, leader: PeerStatus | None) -> tuple[Failure, ...]:
    """Returns the databases and libraries that fail on this member, and are known to work on the leader."""
    leaders = of(leader)
    if leaders is None:
        return ()
    shared = {(failure.trial, failure.target) for failure in leaders}
    local = (failure for failure in of(member) or () if failure.trial in (Trial.DATABASE, Trial.LIBRARY))
    return tuple(failure for failure in local if (failure.trial, failure.target) not in shared)


def refused_replication(member: PeerStatus, leader: PeerStatus | None) -> Failure | None:
    """Returns why the leader could not stream from this member after a switchover, or None if it could."""
    wanted = (Trial.REPLICATION, member.name)
    return next((failure for failure in of(leader) or () if (failure.trial, failure.target) == wanted), None)
