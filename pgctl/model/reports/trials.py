"""What a member finds when it tries what it would have to do after a change of primary. Pure."""

from enum import StrEnum
from typing import NamedTuple


class Trial(StrEnum):
    """The values are published, and are the ids of the checks that report them."""

    DATABASE = "database"  # a session in a database of its own server
    SKIPPED = "untried"  # the same, if it fails for a reason that concerns only the agent's own session
    LIBRARY = "library"  # the file of a library that the catalogs name
    REPLICATION = "replication-login"  # a replication connection to another member
    REWIND = "rewind-login"  # a session on another member, with the privileges that pg_rewind needs
    NO_REWIND = "rewind"  # the same, if the role has no password, so that a clone takes the place of a rewind


class FailedTrial(NamedTuple):
    """A trial that has failed. `target` is the database, the library, or the member to which it has connected."""

    trial: str = ""
    target: str = ""
    message: str = ""
    sqlstate: str = ""
    role: str = ""
    hint: str = ""
    expired: bool = False
    """The role's VALID UNTIL has passed. The server refuses such a password as if it were wrong."""
