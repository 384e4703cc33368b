"""Prepares a rewind with the help of its *source*, the primary from which pg_rewind copies.

pg_rewind needs a checkpoint on the source's new timeline. It also reads the local WAL back to the last checkpoint before the
two servers diverged. Segments that have been recycled here are fetched from the source.
"""

from pgctl.model.server.server_config import LITTLE_WAL, Upstream
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files, version
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, roles
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds

_QUERY_TIMEOUT_S = 15.0
_POLL_INTERVAL = Seconds(0.1)
_MAX_FETCHED_BYTES = 1024**3
"""Up to so much WAL is fetched at once, because pg_rewind names only one missing segment in each run."""
_PIECE_BYTES = 1024**2
"""A segment is read in pieces of this size, which is also the smallest size that a segment can have."""
_CURRENT_TIMELINE_IN_HEX = "substr(pg_walfile_name(pg_current_wal_flush_lsn()), 1, 8)"
_MAY_CHECKPOINT = """
SELECT rolsuper OR pg_has_role(to_regrole('pg_checkpoint'), 'USAGE') FROM pg_roles WHERE rolname = current_user"""


def check(instance: Instance, source: Upstream) -> int:
    """Returns the source's timeline. Raises NotBegun if it is no primary, or if the rewind role lacks a privilege.

    The privileges are checked here because pg_rewind's own message about them may be in any language.

    If the role needs a password and has none, a plain ServerError is raised instead. Waiting would not help then, so this
    counts as a failed rewind, and a clone follows.
    """
    deadline = instance.after(_QUERY_TIMEOUT_S)
    try:
        with _connect(instance, source) as conn:
            roles.check_rewind(conn, deadline)
            if conn.row("SELECT pg_is_in_recovery()", None, deadline)[0]:
                raise ServerError("the server to rewind from is in recovery", hint="Wait until it is promoted.")
            return int(conn.row(f"SELECT {_CURRENT_TIMELINE_IN_HEX}", None, deadline)[0], 16)
    except ServerError as error:
        role = connection.rewind_role(instance)
        if connection.lacks_password(role, error):
            message = f'pg_rewind cannot log in to "{source.name}", because the role {role.username} has no password'
            raise ServerError(message, detail=str(error), hint="Set postgresql.authentication.rewind.") from error
        raise _unusable_source_error(source, error) from error


def await_checkpoint(instance: Instance, source: Upstream, *, may_request: bool) -> None:
    """Waits until the source has a checkpoint on its new timeline. Up to version 15, pg_rewind sees the timeline only then.

    PostgreSQL begins that checkpoint by itself after a promotion. With `may_request` a CHECKPOINT hurries it, if the rewind
    role is allowed to. The wait lasts for as long as the source answers. Raises NotBegun.
    """
    if files.known_major(instance.data_dir) >= version.REWIND_WITHOUT_CHECKPOINT:
        return
    try:
        with _connect(instance, source) as conn:
            if _has_checkpoint(instance, conn):
                return
            if may_request and conn.row(_MAY_CHECKPOINT, None, instance.after(_QUERY_TIMEOUT_S))[0]:
                with _connect(instance, source) as requester:
                    requester.send_statement("CHECKPOINT")
            instance.progress(f"waiting for the first checkpoint of {source.name}")
            while not _has_checkpoint(instance, conn):
                if instance.cancelled():
                    raise ServerError("the wait for its checkpoint was cancelled")
                instance.clock.sleep(_POLL_INTERVAL)
    except ServerError as error:
        raise _unusable_source_error(source, error) from error


def fetch_wal(instance: Instance, source: Upstream, missing: str) -> bool:
    """Copies the segment `missing` and earlier ones from the source. Returns whether it got `missing`. Raises NotBegun.

    A checkpoint after the fork (the point at which the two servers diverged) has recycled these segments here. They take no
    additional space, as pg_rewind would copy them too.
    """
    segment_size = segments.size(instance)
    if not segment_size or (instance.wal_dir / missing).exists():
        return False
    missing_start = segments.start_of(missing, segment_size)
    lower_limit = max(0, missing_start - _MAX_FETCHED_BYTES)
    try:
        with _connect(instance, source) as conn:
            for start in range(missing_start, lower_limit, -segment_size):
                name = segments.name_of(int(missing[:8], 16), Lsn(start), segment_size)
                if not _has_space(instance, segment_size) or not _fetch_segment(instance, conn, name, segment_size):
                    break
    except ServerError as error:
        raise _unusable_source_error(source, error) from error
    return (instance.wal_dir / missing).exists()


def _has_space(instance: Instance, size: int) -> bool:
    """Returns whether four segments of the usual size would stay free in pg_wal after `size` more bytes."""
    disk = files.disk_space(instance.data_dir)
    return disk is not None and disk.wal_free > size + 4 * LITTLE_WAL


def _fetch_segment(instance: Instance, conn: Connection, name: str, size: int) -> bool:
    """Copies one segment from the source into pg_wal. Returns False if the source lacks it. Raises ServerError."""
    instance.progress(f"fetching the WAL segment {name}")
    pieces = []
    for offset in range(0, size, _PIECE_BYTES):
        file_range = [f"pg_wal/{name}", offset, _PIECE_BYTES]
        piece = conn.row("SELECT pg_read_binary_file(%s, %s, %s, true)", file_range, instance.after(_QUERY_TIMEOUT_S))[0]
        if piece is None:
            return False
        pieces.append(piece)
    mode = files.default_file_mode(instance.data_dir)
    files.write(instance.wal_dir / "archive_status" / f"{name}.done", "", mode)  # it was archived before it was recycled
    files.write(instance.wal_dir / name, b"".join(pieces), mode)
    return True


def _connect(instance: Instance, source: Upstream) -> Connection:
    conn = connection.remote(instance, source, connection.rewind_role(instance), instance.after(_QUERY_TIMEOUT_S))
    conn.cancelled = instance.cancelled
    return conn


def _has_checkpoint(instance: Instance, conn: Connection) -> bool:
    """Returns whether the source's latest checkpoint is on the timeline that it writes now."""
    sql = f"SELECT timeline_id, {_CURRENT_TIMELINE_IN_HEX} FROM pg_control_checkpoint()"
    checkpoint_timeline, current_timeline_in_hex = conn.row(sql, None, instance.after(_QUERY_TIMEOUT_S))
    return int(checkpoint_timeline) == int(current_timeline_in_hex, 16)


def _unusable_source_error(source: Upstream, error: ServerError) -> NotBegun:
    hint = error.hint or "Check postgresql.authentication.rewind, and pg_hba on the source."
    return NotBegun(f'"{source.name}" cannot be the source of a rewind now', detail=str(error), hint=hint)
