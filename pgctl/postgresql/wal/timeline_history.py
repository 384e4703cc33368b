"""This module reads timeline histories: the local server's from its files, and another's over a replication connection."""

from contextlib import suppress

from pgctl.model.server.server_config import Upstream
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant


def local(instance: Instance, timeline: int) -> TimelineHistory | None:
    """Reads pg_wal/<timeline>.history. Returns None if there is no such file. Raises ServerError."""
    text = files.read_text(instance.wal_dir / f"{timeline:08X}.history")
    return timelines.parse(timeline, text) if text is not None else None


def written_at(instance: Instance, timeline: int) -> float | None:
    """Returns when the local history file was written, in seconds since 1970. On a primary, its promotion did that."""
    with suppress(OSError):
        return (instance.wal_dir / f"{timeline:08X}.history").stat().st_mtime
    return None


def local_if_readable(instance: Instance, timeline: int) -> TimelineHistory | None:
    """Reads the local history file; an unreadable one counts as missing. Timeline 1 has none, and no ancestors."""
    with suppress(ServerError):
        return TimelineHistory(1) if timeline == 1 else local(instance, timeline)
    return None


def remote(instance: Instance, upstream: Upstream, system_identifier: str, deadline: Instant) -> TimelineHistory:
    """Returns the timeline that another server is on, with its ancestors. Raises ServerError.

    The server must have this `system_identifier`, unless that is empty.

    Source: PostgreSQL 15, 55.4.
    """
    with connection.remote_replication(instance, upstream, deadline) as conn:
        timeline = identify(conn, upstream, system_identifier, deadline)
        if timeline == 1:
            return TimelineHistory(1)
        content = conn.row(f"TIMELINE_HISTORY {timeline}", None, deadline)[1]
    text = bytes(content).decode("utf-8", "replace") if not isinstance(content, str) else content
    return timelines.parse(timeline, text)


def identify(conn: Connection, upstream: Upstream, system_identifier: str, deadline: Instant) -> int:
    """Returns another server's timeline. `system_identifier` is that of the local data, or empty if it is unknown.

    Raises ServerError, also if that server belongs to another cluster. Its timeline then says nothing about the local data,
    and a clone of it would destroy them.
    """
    remote_identifier, timeline = conn.row("IDENTIFY_SYSTEM", None, deadline)[:2]
    if system_identifier not in ("", str(remote_identifier)):
        raise ServerError(
            f'"{upstream.name}" has the data of another cluster',
            detail=f"its system identifier is {remote_identifier}, and {system_identifier} here",
        )
    return int(timeline)
