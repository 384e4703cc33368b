"""This module reads timeline histories: the local server's from its files, and another's over a replication connection."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pgctl.model.server.server_config import Upstream
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import listing
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

PLACEHOLDER_TEXT = "# claimed by another member's promotion; nothing of this timeline is known here\n"
"""The content of a history file that only reserves its number (`reserved_timelines`)."""


def local_path(instance: Instance, timeline: int) -> Path:
    return instance.wal_dir / f"{timeline:08X}.history"


def local_numbers(instance: Instance) -> Sequence[int]:
    """Returns the timelines that have a history file in pg_wal, in ascending order. It reads none of the files."""
    return listing.read(instance).histories


def local_since(instance: Instance, first: int) -> dict[int, TimelineHistory]:
    """Reads the history files from timeline `first` on, and returns them by their timelines. Raises ServerError.

    Each file repeats all earlier ones, so reading them all would take time by the square of the cluster's age.
    """
    numbers = (number for number in local_numbers(instance) if number >= first)
    return {number: history for number in numbers if (history := local(instance, number)) is not None}


def local(instance: Instance, timeline: int) -> TimelineHistory | None:
    """Reads pg_wal/<timeline>.history. Returns None if there is no such file. Raises ServerError."""
    text = files.read_text(local_path(instance, timeline))
    return timelines.parse(timeline, text) if text is not None else None


def written_at(instance: Instance, timeline: int) -> float | None:
    """Returns when the local history file was written, in seconds since 1970. On a primary, its promotion did that."""
    with suppress(OSError):
        return local_path(instance, timeline).stat().st_mtime
    return None


def local_if_readable(instance: Instance, timeline: int) -> TimelineHistory | None:
    """Reads the local history file; an unreadable one counts as missing. Timeline 1 has none, and no ancestors."""
    with suppress(ServerError):
        return TimelineHistory(1) if timeline == 1 else local(instance, timeline)
    return None


def remote(instance: Instance, upstream: Upstream, system_identifier: str, deadline: Instant) -> TimelineHistory:
    """Returns the timeline that another server is on, with its ancestors. Raises ServerError.

    The server must have this `system_identifier`, unless that is empty.
    """
    history, _ = remote_with_end(instance, upstream, system_identifier, deadline)
    return history


def remote_with_end(
    instance: Instance, upstream: Upstream, system_identifier: str, deadline: Instant
) -> tuple[TimelineHistory, Lsn]:
    """Returns what `remote` does, and how far that server has flushed the WAL of its timeline. Raises ServerError.

    Source: PostgreSQL 15, 55.4.
    """
    with connection.remote_replication(instance, upstream, deadline) as conn:
        timeline, flushed = identify(conn, upstream, system_identifier, deadline)
        if timeline == 1:
            return TimelineHistory(1), flushed
        content = conn.row(f"TIMELINE_HISTORY {timeline}", None, deadline)[1]
    text = bytes(content).decode("utf-8", "replace") if not isinstance(content, str) else content
    return timelines.parse(timeline, text), flushed


def identify(conn: Connection, upstream: Upstream, system_identifier: str, deadline: Instant) -> tuple[int, Lsn]:
    """Returns another server's timeline and position. `system_identifier` is that of the local data, or empty if unknown.

    Raises ServerError, also if that server belongs to another cluster. Its timeline then says nothing about the local data,
    and a clone of it would destroy them.
    """
    remote_identifier, timeline, flushed = conn.row("IDENTIFY_SYSTEM", None, deadline)[:3]
    if system_identifier not in ("", str(remote_identifier)):
        raise ServerError(
            f'"{upstream.name}" has the data of another cluster',
            detail=f"its system identifier is {remote_identifier}, and {system_identifier} here",
        )
    return int(timeline), lsns.parse(str(flushed))
