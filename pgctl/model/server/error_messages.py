"""What PostgreSQL or one of its programs said when it failed, as an agent publishes it and as people read it. Pure."""

import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from enum import StrEnum
from typing import NamedTuple

from pgctl.primitives import quoting

_RECENT = 60.0
"""Seconds. If a message has not been repeated for longer, the time of its last repetition is shown too."""
_ONE_ATTEMPT = 8.0
"""Seconds. The messages of one attempt are read within two polls."""
_LATEST_TIME = 2.0**35
"""A later time, as from a faulty report, might not fit into a `datetime`."""
FIX_NAMED_CAUSE = "Fix what the server's message names."
"""This is the hint for a start that has failed with a message which pgctl does not know."""
_DAMAGE = (
    r"invalid page in block|references to invalid pages|could not locate (a valid|required) checkpoint record"
    r"|incorrect checksum|contains invalid data|has wrong magic number|checksum mismatch|is corrupt|corrupted "
    r"|could not access status of transaction|read (only )?\d+ of \d+|is not a valid data directory"
    r'|PG_VERSION is missing|database subdirectory "base/\d+" is missing'
    r'|could not open (file|directory) "(base|global|pg_(?!tblspc|wal)[a-z]+\b(?!\.))[^"]*": No such file'
)
"""PostgreSQL says this of its own files. A missing tablespace or pg_wal is left out, because it may only be unmounted."""
_OF_UPSTREAM = r"primary server|WAL stream"


class Subject(StrEnum):
    """What a message explains. The values are published."""

    SERVER = "server"  # why the server does not start, or does not stream
    CRASH = "crash"
    ARCHIVE = "archive"
    # The others are failures of the agent's work, and not from the server's log.
    JOB = "job"  # such as a start, a clone or a rewind
    REQUEST = "request"  # a requested job after which others have succeeded, so it explains no present trouble
    METHOD = "method"  # a way to clone
    SCRIPT = "script"
    TASK = "task"
    OPTIONAL_TASK = "optional task"  # its failure is only advice, unlike that of a TASK
    FILES = "files"  # why a running server or agent could not start again
    PARAMETER = "parameter"  # a value of ALTER SYSTEM that has no effect
    SUBSCRIPTION = "subscription"
    DCS = "dcs"  # why the DCS accepts no writes, although it answers


NOT_REPEATED = (Subject.JOB, Subject.REQUEST, Subject.METHOD, Subject.SCRIPT)
"""The agent may never run such work again, so a reload clears the errors about it."""
OPTIONAL_TASKS = frozenset(
    {"analyze", "DCS watch", "DCS servers", "etcd leader", "end of refusal", "removed members", "last backup"}
)
"""These tasks only speed up, tidy up or inform. The cluster serves, fails over and keeps its data without them."""


class ErrorMessage(NamedTuple):
    """A message and its repetitions. The times are in seconds since 1970, and say when the agent read it."""

    subject: str = ""
    message: str = ""
    detail: str = ""
    hint: str = ""
    first: float = 0.0
    last: float = 0.0
    times: int = 1
    work: str = ""
    """The name of the job, task or script that has failed."""
    covered_by: tuple[str, ...] = ()
    """The checks whose findings would explain that failure."""


def shows_damage(message: str) -> bool:
    """Returns whether a server says that its own files are damaged, and does not merely quote its upstream."""
    return re.search(_DAMAGE, message) is not None and re.search(_OF_UPSTREAM, message) is None


def of_last_attempt(errors: Sequence[ErrorMessage]) -> list[ErrorMessage]:
    """Returns the errors that were repeated last. The others belong to an earlier trouble, which may be over."""
    newest = max((error.last for error in errors), default=0.0)
    return [error for error in errors if newest - error.last <= _ONE_ATTEMPT]


def show(errors: Iterable[ErrorMessage], now: datetime) -> str:
    """Returns a line for each message, and for its detail and hint. A hint that is pgctl's own is left out."""
    return "\n".join(line for error in errors for line in _lines(error, now))


def _lines(error: ErrorMessage, now: datetime) -> Iterator[str]:
    when = f"at {_show_time(error.last, now)}"
    if error.times > 1:
        ended = f" until {_show_time(error.last, now)}" if now.timestamp() - error.last > _RECENT else ""
        when = f"since {_show_time(error.first, now)}{ended}, {error.times} times"
    yield f"{when}: {quoting.clean(error.message)}"
    if error.detail:
        yield f"DETAIL: {quoting.clean(error.detail)}"
    if error.hint and error.subject in (Subject.SERVER, Subject.CRASH, Subject.ARCHIVE):
        yield f"HINT: {quoting.clean(error.hint)}"


def _show_time(seconds: float, now: datetime) -> str:
    moment = datetime.fromtimestamp(min(seconds, _LATEST_TIME), UTC)
    day = "" if moment.date() == now.astimezone(UTC).date() else f"{moment:%b} {moment.day} "
    return f"{day}{moment:%H:%M:%S} UTC"
