"""Whether a new client could connect and commit, and how near transaction ID wraparound is: plain values."""

from enum import StrEnum
from typing import NamedTuple

from pgctl.primitives.units import Instant


class Cause(StrEnum):
    """Why a server that runs does not serve. The values are in the member's status."""

    DISK = "disk"
    POSTMASTER = "postmaster"
    SESSIONS = "sessions"
    QUERIES = "queries"


_SENTENCES = {
    Cause.DISK: "its disk does not complete writes",
    Cause.POSTMASTER: "its postmaster accepts no connections",
    Cause.SESSIONS: "every new session fails",
    Cause.QUERIES: "it does not answer its agent's queries",
}


class FailedProbe(NamedTuple):
    """A probe that has failed for the same `cause` without a break, from the time `since`. Its text has no duration."""

    cause: Cause
    since: Instant
    detail: str = ""

    def __str__(self) -> str:
        return _SENTENCES[self.cause] + (f" ({self.detail})" if self.detail else "")


class ProbeResult(NamedTuple):
    """The findings of the probe, by which the agent tests its server with a new login and with a write to its disk."""

    login: FailedProbe | None = None
    write: FailedProbe | None = None
    """A test write that failed, or that is still under way, even if it has only just begun."""
    busy: str = ""
    """Why the last login failed, if that was for load, such as too many clients or a lock."""


class Holder(StrEnum):
    """What can keep VACUUM from freezing rows."""

    TRANSACTION = "transaction"
    PREPARED = "prepared transaction"
    SLOT = "slot"
    STANDBY = "standby"


ID_LIMIT = 2**31 - 1
"""The age at which transaction IDs and multixact IDs wrap around."""
WARNING_AGE = 1_000_000_000
CRITICAL_AGE = 1_600_000_000
"""From this age on it is a problem. It is the default of vacuum_failsafe_age."""


class Wraparound(NamedTuple):
    """The age of the oldest unfrozen IDs.

    The fields are those of the member's status. From `WARNING_AGE` on, all are filled in.
    """

    xid_age: int = 0
    multixact_age: int = 0
    stopped: bool = False
    """The server refuses to assign transaction IDs, so nothing can be written."""
    database: str = ""
    """The one with the oldest IDs."""
    holder: str = ""
    """A `Holder`; empty if VACUUM only has not done its work."""
    holder_name: str = ""
    """The process ID of a transaction, otherwise a name."""
    holder_database: str = ""

    @property
    def age(self) -> int:
        return max(self.xid_age, self.multixact_age)

    @property
    def ids(self) -> str:
        """Which kind of ID is nearer to its limit."""
        return "multixact ID" if self.multixact_age > self.xid_age else "transaction ID"

    @property
    def cause(self) -> str:
        if not self.holder:
            return f'VACUUM has not frozen the database "{self.database}"'
        name = f"of process {self.holder_name}" if self.holder == Holder.TRANSACTION else f'"{self.holder_name}"'
        return f"the {self.holder} {name} holds back VACUUM"
