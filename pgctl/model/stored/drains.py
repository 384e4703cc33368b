"""The key `drains` marks the members that an operator has taken out of service, for work on their hosts. Pure.

All marks are in one key, so that a conditional write decides between two drains at once. A mark does not expire.
"""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import Enum, auto
from typing import NamedTuple

from pgctl.model.values import json_codec, json_values
from pgctl.primitives.units import is_in_future, show_moment

MAX_DURATION_S = 30 * 86400
"""A drain may be announced for at most so many seconds."""
_LAST_MOMENT = 2**36
"""A later time might not fit into a `datetime`."""


class Drain(NamedTuple):
    """The mark of one drained member. The times are seconds since 1970."""

    by: str = ""
    at: float = 0
    until: float = 0
    """Until then the member's absence is not reported as a problem."""
    complete: bool = False
    """The member has given up its roles and its sessions. Until it has, it still takes over if there is no leader."""
    host: str = ""
    """The member's address. It is stored here too, because the member's key expires while its host is down."""
    nofailover: bool = False
    """The member's own configuration keeps it from being promoted."""
    seconds: float = 0
    """For how long the drain was last announced, if it was renewed."""

    def __str__(self) -> str:
        state = "drained" if self.complete else "being drained"
        period = f"from {show_moment(moment(self.at))} until {show_moment(moment(self.until))}"
        return f"{state} by {self.by or 'an unknown user'}, {period}"

    def is_misdated(self, now: float) -> bool:
        """Returns whether the end lies further ahead than any drain may last, because a wrong clock has set it."""
        return is_in_future(self.until - MAX_DURATION_S, now)

    def to_output(self) -> dict[str, object]:
        """Returns the fields for JSON and YAML."""
        times = {"at": moment(self.at).isoformat(), "until": moment(self.until).isoformat()}
        return {"by": self.by, **times, "complete": self.complete}


Drains = Mapping[str, Drain]
"""The marks, by the member's name."""


class Closing(Enum):
    """Which sessions of a drained standby the agent ends. Each value includes those of the one before it."""

    NONE = auto()
    IDLE = auto()
    """Those between two transactions."""
    JUST_BEGUN = auto()
    """Also those at the very start of a transaction, for a client that never pauses. It loses hardly any work."""
    ALL = auto()


class Sessions(NamedTuple):
    """The clients' sessions on a drained standby, after those that were due have been ended."""

    left: int = 0
    """How many sessions remain."""
    interrupted: tuple[float, ...] = ()
    """For how many seconds each transaction had run that was ended in its course."""
    cut: tuple[int, ...] = ()
    """The pids of the queries whose connection somebody else has closed."""
    newest_at: float | None = None
    """When the newest session began, by the agent's monotonic clock."""


def moment(seconds: float) -> datetime:
    return datetime.fromtimestamp(int(min(seconds, _LAST_MOMENT)), UTC)


def read(text: str) -> Drains:
    """Reads the key. No text makes it raise an error."""
    marks = json_values.fields(json_values.load(text))
    return {name: json_codec.read_stored(Drain, mark) for name, mark in sorted(marks.items()) if json_values.fields(mark)}


def write(drains: Drains) -> str:
    return json_values.dump({name: drain._asdict() for name, drain in drains.items()})
