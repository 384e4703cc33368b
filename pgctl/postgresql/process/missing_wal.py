"""Detects a standby that waits for WAL which neither pg_wal, nor the archive, nor the leader has.

The startup process tries the archive, pg_wal and the upstream in turn, and sleeps if none has the next record. Its wait
event shows that. A query to the leader confirms that it is reachable and lacks the segment. No log message is parsed, as it
may be in any language. Source: PostgreSQL 15, 28.2.3 (RecoveryRetrieveRetryInterval).

A standby that has not reached consistency accepts no session, so its processes are examined instead. The title of its
startup process names the segment that it waits for. It is still trying to get that segment while it has a WAL receiver, or
while the startup process has a child, which is the restore_command. Source: XLogFileRead.

A segment's *suffix* is its file name without the timeline: the last 16 of the 24 digits.
"""

import re

from pgctl.model.server.server_config import Upstream
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, os_processes, postmasters
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import resets, segments, timeline_history
from pgctl.primitives.units import Instant

_STARTUP_SLEEPS = (
    "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval'"
)
_SEGMENT_SIZE_AND_CURRENT_FILE = (
    "SELECT pg_size_bytes(current_setting('wal_segment_size')), pg_walfile_name(pg_current_wal_flush_lsn())"
)
_FILES_WITH_SUFFIX = (
    "SELECT name FROM pg_ls_dir('pg_wal', true, false) AS name WHERE length(name) = 24 AND substr(name, 9) = %s"
)
_STARTUP_TITLE = re.compile(r"\bstartup\s+waiting for [0-9A-F]{8}([0-9A-F]{16})\b")
"""This takes the suffix from a title such as `postgres: startup waiting for 000000010000000000000003`."""


def find(instance: Instance, leader: Upstream, lsn: Lsn, deadline: Instant) -> str:
    """Returns the suffix of the segment that this standby waits for and no source has. It is empty if none is known.

    `lsn` is the standby's position, or 0 while it accepts no session; the segment then comes from the process title.

    The steps are: check that the standby is waiting, ask the leader whether it can still send that segment, and rule out
    that the leader's WAL was reset with pg_resetwal. Raises ServerError.
    """
    if lsn:
        suffix_in_title = ""
        is_waiting = _is_startup_sleeping(instance, deadline)
    else:
        suffix_in_title, is_trying_source = awaited_at_start(instance)
        is_waiting = bool(suffix_in_title) and not is_trying_source
    if not is_waiting:
        return ""
    suffix, is_missing = _ask_leader_for_segment(instance, leader, lsn, suffix_in_title, deadline)
    # Missing WAL lets a clone replace the local data. That is unsafe if pg_resetwal may have cost the leader some commits.
    if not is_missing or resets.upstream_was_reset(instance, leader, controldata.read(instance), deadline):
        return ""
    if suffix_in_title and not _is_still_waiting_for(instance, suffix_in_title):
        return ""
    return suffix


def _ask_leader_for_segment(
    instance: Instance, leader: Upstream, lsn: Lsn, suffix_in_title: str, deadline: Instant
) -> tuple[str, bool]:
    """Returns the suffix of the segment that the standby waits for, and whether the leader can no longer send it.

    The segment is that of `suffix_in_title`, or the one that contains `lsn` if `suffix_in_title` is empty.
    """
    with connection.remote(instance, leader, connection.rewind_role(instance), deadline) as conn:
        segment_size, current_file = conn.row(_SEGMENT_SIZE_AND_CURRENT_FILE, None, deadline)
        suffix = suffix_in_title or segments.suffix(lsn, int(segment_size))
        leader_files = {str(row[0]) for row in conn.rows(_FILES_WITH_SUFFIX, [suffix], deadline)}
        if leader_files:  # the leader has the segment, but perhaps not on every timeline that the standby must replay
            is_missing = _lacks_last_timeline(instance, current_file, suffix, leader_files, int(segment_size)) or (
                not suffix_in_title and _is_unstreamable(instance, current_file, suffix, leader_files)
            )
        else:
            current_suffix = current_file[8:]
            is_missing = current_suffix > suffix  # otherwise the leader has yet to write the segment
    return suffix, is_missing


def _is_still_waiting_for(instance: Instance, suffix: str) -> bool:
    """Returns whether a starting standby has neither moved on from this segment, nor begun to try a source again."""
    awaited_suffix, is_trying_source = awaited_at_start(instance)
    return awaited_suffix == suffix and not is_trying_source


def _lacks_last_timeline(instance: Instance, current_file: str, suffix: str, leader_files: set[str], size: int) -> bool:
    """Returns whether the leader has written this segment, and has no file of the timeline on which the segment ends."""
    history = timeline_history.local_if_readable(instance, int(current_file[:8], 16))
    if history is None or suffix > current_file[8:]:
        return False
    switches = timelines.with_ordered_switches(history).switches
    later_switches = (switch for switch in switches if segments.suffix(switch.lsn, size) > suffix)
    timeline = next((switch.timeline for switch in later_switches), history.timeline)
    return f"{timeline:08X}{suffix}" not in leader_files


def _is_unstreamable(instance: Instance, current_file: str, suffix: str, leader_files: set[str]) -> bool:
    """Returns whether the leader has this WAL only in segments of later timelines, and no archive is configured.

    That happens if a timeline began and ended within this one segment. With archiving, the promotion that ended it has
    renamed its segment to `.partial`, which cannot be streamed.
    """
    leader_timeline = int(current_file[:8], 16)
    short_timelines = segments.short_timelines(instance, leader_timeline, suffix)
    needed_files = {f"{timeline:08X}{suffix}" for timeline in short_timelines}
    return not needed_files <= leader_files and not config_files.restore_command(instance)


def _is_startup_sleeping(instance: Instance, deadline: Instant) -> bool:
    with connection.local(instance, "wal", deadline) as conn:
        return bool(conn.rows(_STARTUP_SLEEPS, None, deadline))


def awaited_at_start(instance: Instance) -> tuple[str, bool]:
    """Returns the suffix of the segment that a starting standby waits for, and whether it is trying a source right now.

    The suffix is empty if it waits for none.
    """
    titles = postmasters.titles(postmasters.find(instance))
    suffix_by_pid = {pid: match[1] for pid, title in titles.items() if (match := _STARTUP_TITLE.search(title))}
    has_wal_receiver = any("walreceiver" in title for title in titles.values())
    is_trying_source = has_wal_receiver or any(any(os_processes.children(pid)) for pid in suffix_by_pid)
    return next(iter(suffix_by_pid.values()), ""), is_trying_source
