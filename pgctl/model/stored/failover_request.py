"""A request for a switchover or a failover, as it stands in the DCS key `failover`.

With `leader` it is a switchover; with only a candidate it is a manual failover. It does not matter which program wrote it.
"""

from datetime import datetime
from typing import NamedTuple


class FailoverRequest(NamedTuple):
    """`scheduled_at` carries its time zone; `schedule_error` says why a stored time could not be read.

    `by` says who requested it, in words; Patroni ignores this field, and drops it when it writes the key.
    """

    leader: str | None = None
    candidate: str | None = None
    scheduled_at: datetime | None = None
    schedule_error: str = ""
    by: str = ""
    restored_to: str = ""
    """The recovery target for the whole cluster. The candidate has its data, and all later writes are given up."""
    allow_slot_loss: bool = False
    """A switchover may go to a member on which logical slots are not ready."""
    allow_hazard: bool = False
    """A switchover may go to a member that publishes a hazard."""
    site: str | None = None
    """A switchover without a candidate goes to this site. The leader names a candidate there when the request is due."""
    schedule_lacks_zone: bool = False
    """The `schedule_error` of a new request is that its time names no time zone."""
    expected_leader: str | None = None
    """The leader that the sender of a failover has seen, or "" if there was none. No other leader stops for the request."""

    @property
    def switchover(self) -> bool:
        return bool(self.leader)

    @property
    def destination(self) -> str | None:
        """This is the candidate's name, or "site NAME", or None if any standby will do."""
        return self.candidate or (f"site {self.site}" if self.site else None)
