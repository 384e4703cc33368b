"""Detects a standby that waits for WAL which neither pg_wal, nor the archive, nor the leader has.

The startup process tries the archive, pg_wal and the upstream in turn, and sleeps if none has the next record. Its wait
event shows that. A query to the leader confirms that it is reachable and lacks the segment. No log message is parsed, as it
may be in any language. Source: PostgreSQL 15, 28.2.3 (RecoveryRetrieveRetryInterval).

A standby that has not reached consistency accepts no session. The title of its startup process names the segment that it
requested from the archive, until a source delivers it. While it tries a source, there is a WAL receiver, or a
restore_command as its child. Source: XLogFileRead.
"""

import re

from pgctl.model.server.server_config import Upstream
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, postmasters
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import resets, segments
from pgctl.primitives.units import Instant

_WAITS = "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval'"
_SIZE = "SELECT pg_size_bytes(current_setting('wal_segment_size')), pg_walfile_name(pg_current_wal_flush_lsn())"
_FILES = "SELECT name FROM pg_ls_dir('pg_wal', true, false) AS name WHERE length(name) = 24 AND substr(name, 9) = %s"
_AWAITED = re.compile(r"\bstartup\s+waiting for [0-9A-F]{8}([0-9A-F]{16})\b")


def find(instance: Instance, leader: Upstream, lsn: Lsn, deadline: Instant) -> str:
    """The suffix of the segment that this standby waits for and no source has; empty if none is known.

    `lsn`: its position; 0 while the standby takes no session. Raises ServerError.
    """
    awaited, asking = ("", False) if lsn else awaited_at_start(instance)
    if asking or not (_waits(instance, deadline) if lsn else awaited):
        return ""
    with connection.remote(instance, leader, connection.rewind_role(instance), deadline) as conn:
        size, newest = conn.row(_SIZE, None, deadline)
        name = awaited or segments.suffix(lsn, int(size))
        found = {str(row[0]) for row in conn.rows(_FILES, [name], deadline)}
        gone = newest[8:] > name if not found else not awaited and _unstreamable(instance, newest, name, found)
    # The answer lets a clone replace the data, so the leader must be known to have what they have.
    if not gone or resets.upstream_was_reset(instance, leader, controldata.read(instance), deadline):
        return ""
    return name if not awaited or awaited_at_start(instance) == (awaited, False) else ""


def _unstreamable(instance: Instance, newest: str, name: str, found: set[str]) -> bool:
    """Whether the leader has this WAL only in segments of later timelines, and no archive is configured.

    `operations.promote` explains how that happens.
    """
    between = segments.timelines_within(instance, int(newest[:8], 16), name)
    return not {f"{timeline:08X}{name}" for timeline in between} <= found and not config_files.restore_command(instance)


def _waits(instance: Instance, deadline: Instant) -> bool:
    with connection.local(instance, "wal", deadline) as conn:
        return bool(conn.rows(_WAITS, None, deadline))


def awaited_at_start(instance: Instance) -> tuple[str, bool]:
    """The segment that a standby without sessions waits for, if any; and whether it is asking a source for it."""
    titles = postmasters.titles(postmasters.find(instance))
    awaited = {pid: found[1] for pid, title in titles.items() if (found := _AWAITED.search(title))}
    asking = any("walreceiver" in title for title in titles.values()) or any(map(postmasters.children, awaited))
    return next(iter(awaited.values()), ""), asking
