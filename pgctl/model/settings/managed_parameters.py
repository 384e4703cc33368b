"""The one table of the server parameters that the agent manages. They are the same on all members.

They are set in the cluster's settings, or follow from a member's `listen` and the cluster's name; a member's own file does
not set them. Pure.
"""

from collections.abc import Callable
from typing import NamedTuple

from pgctl.primitives.units import parse_bool, parse_bytes, parse_int

_MAX_BACKENDS = 262143
"""MAX_BACKENDS. It is PostgreSQL's limit for these parameters, except max_locks_per_transaction."""


_MB = 1024**2
_SEGMENT_MB = 16
_KEEP_SIZE_LIMIT_MB = 2**31
"""PostgreSQL accepts only a wal_keep_size below this."""


def _integer_between(lowest: int, highest: int = _MAX_BACKENDS) -> Callable[[object], str | None]:
    """Returns a function for `ManagedParameter.accept` that accepts the integers in this range."""

    def accept(value: object) -> str | None:
        try:
            number = parse_int(value)
        except ValueError:
            return None
        return str(number) if lowest <= number <= highest else None

    return accept


def _accept_boolean(value: object) -> str | None:
    is_on = parse_bool(value)
    if is_on is None:
        return None
    return "on" if is_on else "off"


def _accept_only_on(value: object) -> str | None:
    return "on" if parse_bool(value) else None


def _accept_wal_level(value: object) -> str | None:
    level = str(value).lower()
    return {"archive": "replica", "hot_standby": "replica", "replica": "replica", "logical": "logical"}.get(level)


def _accept_keep_size(value: object) -> str | None:
    """Accepts a wal_keep_size of 0, or of at least one segment. A bare number is in MB, as PostgreSQL reads it."""
    try:
        size = parse_int(value) * _MB if str(value).strip().isdigit() else parse_bytes(str(value))
    except ValueError:
        return None
    return str(value) if size == 0 or _SEGMENT_MB * _MB <= size < _KEEP_SIZE_LIMIT_MB * _MB else None


class ManagedParameter(NamedTuple):
    """A parameter and its default. `accept` returns the text to write for a value, or None if it is not acceptable."""

    name: str
    default: str
    accept: Callable[[object], str | None]
    accepts: str
    """What is acceptable, in words."""
    not_below_primary: bool = False
    """A standby must not have less than its primary."""
    newer: tuple[int, str] | None = None
    """The major version of PostgreSQL from which the parameter has another default, and that default."""

    def text(self, value: object, major: int = 0) -> str:
        """Returns the text to write for a configured value; the default if the value is absent or not acceptable."""
        accepted = None if value is None else self.accept(value)
        if accepted is not None:
            return accepted
        if self.newer is None:
            return self.default
        first_major, newer_default = self.newer
        return newer_default if major >= first_major else self.default


COMMAND_LINE = (
    ManagedParameter("hot_standby", "on", _accept_only_on, "on"),
    ManagedParameter("wal_level", "replica", _accept_wal_level, "replica or logical"),
    ManagedParameter("max_connections", "100", _integer_between(25), "25 to 262143", not_below_primary=True),
    ManagedParameter("max_wal_senders", "10", _integer_between(3), "3 to 262143", not_below_primary=True),
    ManagedParameter("max_worker_processes", "8", _integer_between(2), "2 to 262143", not_below_primary=True),
    ManagedParameter("max_prepared_transactions", "0", _integer_between(0), "0 to 262143", not_below_primary=True),
    ManagedParameter(
        "max_locks_per_transaction",
        "64",
        _integer_between(32, 2**31 - 1),
        "32 or more",
        not_below_primary=True,
        newer=(19, "128"),
    ),
    ManagedParameter("max_replication_slots", "10", _integer_between(4), "4 to 262143"),
    ManagedParameter("track_commit_timestamp", "off", _accept_boolean, "on or off"),
    ManagedParameter("wal_log_hints", "on", _accept_boolean, "on or off"),
)
"""Parameters on the postmaster's command line, so that ALTER SYSTEM cannot change them on one member alone."""

WAL_KEEP_SIZE = ManagedParameter("wal_keep_size", "128MB", _accept_keep_size, "0, or 16MB or more")

NAMES = frozenset(
    {"listen_addresses", "port", "cluster_name", "wal_keep_segments", WAL_KEEP_SIZE.name}
    | {parameter.name for parameter in COMMAND_LINE}
)
"""The names of all managed parameters. `wal_keep_segments` is the older form of wal_keep_size."""

NOT_BELOW_PRIMARY = frozenset(parameter.name for parameter in COMMAND_LINE if parameter.not_below_primary)
"""Parameters that must not be lower on a standby than on its primary: it would not start, or stop its replay.

Source: PostgreSQL 15, 27.4.3 Administrator's Overview.
"""


def wal_keep_size(size: object, segments: object) -> str:
    """Returns the value of wal_keep_size, from itself or else from wal_keep_segments. A segment counts as 16 MB."""
    if size is None and segments is not None:
        accept_segments = _integer_between(1, _KEEP_SIZE_LIMIT_MB // _SEGMENT_MB - 1)
        segment_count = accept_segments(segments)
        return f"{int(segment_count) * _SEGMENT_MB}MB" if segment_count else WAL_KEEP_SIZE.default
    return WAL_KEEP_SIZE.text(size)
