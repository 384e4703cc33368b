"""Promotes a standby as fast as possible. It needs no session, as the server may have no connection left.

Like pg_ctl, it creates a file and signals the postmaster. A startup process that waits for WAL can miss that signal if it
has just reset its latch, and then sleeps for wal_retrieve_retry_interval (5 s). A SIGHUP sets the latch and only makes it
read its configuration. So SIGHUP is repeated until pg_control shows that recovery has ended. Source: PostgreSQL 15, pg_ctl.c
(do_promote), xlogrecovery.c (WaitForWALToBecomeAvailable, StartupRereadConfig).

With archiving, PostgreSQL renames the last segment of the previous timeline to `.partial`. If the previous timeline also
began in that segment, a standby that still needs the WAL before its beginning can no longer stream that WAL. The standby can
restore it from the archive once the new timeline's first segment is complete, so the promotion switches to the next segment
at once. Source: PostgreSQL 15, xlog.c (CleanupAfterArchiveRecovery), walsender.c (WalSndSegmentOpen).
"""

import os
import signal
from collections.abc import Callable
from contextlib import suppress

from pgctl.model.server.server_state import Postmaster
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.config import config_files, recovery_target
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, postmasters
from pgctl.postgresql.process.progress import STARTUP, ProgressDeadline
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import archive_backlog, cluster_timelines, reserved_timelines, segments
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds, parse_bool

_WAKE_EVERY = Seconds(0.02)
_SLOW_REPLAY_INTERVAL = Seconds(0.2)
"""A slow promotion calls `on_slow_replay` at this interval. Most promotions are over before the first call."""
_CONNECT_WITHIN = 3.0
_SIGNAL_FILE = "promote"


def history_to_restart_with(instance: Instance, lsn: Lsn | None) -> TimelineHistory | None:
    """Returns the standby's true history if a promotion would now write a false one, or else None. Raises ServerError."""
    if not cluster_timelines.may_await_later_timeline(instance, lsn):
        return None  # the usual case, which is told quickly because clients wait
    control = controldata.read(instance)
    if control is None or recovery_target.target_time(instance.data_dir):
        return None  # a point-in-time recovery has chosen its own timeline

    def is_archived(segment: str) -> bool:
        return reserved_timelines.is_archived(instance, config_files.restore_command(instance), segment)

    return cluster_timelines.history_for_promotion(instance, control, is_archived)


def promote(
    instance: Instance,
    timeline: int,
    lsn: Lsn | None,
    deadline: Instant,
    may_promote: Callable[[], bool],
    on_slow_replay: Callable[[], None],
    *,
    on_signal: Callable[[], None],
    on_open: Callable[[], None],
) -> int:
    """Promotes the standby, and returns its new timeline, which is at least `timeline`. Raises ServerError.

    `lsn` is how far the standby's WAL is known to go. `may_promote` is asked once, before the promotion is
    requested, and can refuse it. `on_signal` is called once the postmaster has been signalled, `on_slow_replay` repeatedly
    while replay takes long, and `on_open` as soon as the server has left recovery. The deadline starts over whenever replay
    makes progress.
    """
    postmaster = postmasters.find(instance)
    control = controldata.read(instance)
    if postmaster is None or control is None:
        raise ServerError("the server does not run any more", detail="it was not promoted")
    # PostgreSQL takes the first timeline without a history file. Placeholder files make it skip the numbers in use
    # elsewhere, and the placeholders that the archive lacks are archived too.
    current_timeline = control.checkpoint_timeline
    restore_command = config_files.restore_command(instance)
    free_timeline = reserved_timelines.first_free_timeline(
        instance, restore_command, max(timeline, current_timeline + 1), deadline
    )
    placeholders = reserved_timelines.missing_files(instance, current_timeline, free_timeline)
    to_archive = reserved_timelines.missing_in_archive(instance, placeholders, deadline)
    if not may_promote():
        raise ServerError("the promotion was refused at the last moment", detail="the server was not promoted")
    reserved_timelines.write_files(instance, placeholders, to_archive)
    # The former primary may not have archived all its WAL. Holding those segments keeps checkpoints from removing them. That
    # is done before the promotion, up to `lsn`, and again afterwards, when the exact end is known.
    if lsn is not None and _archives_only_as_primary(instance):
        archive_backlog.hold_before_promotion(instance, free_timeline, lsn)
    _write_signal_file(instance)
    postmasters.send_signal(postmaster, signal.SIGUSR1)
    startup_pids = startup_processes(postmaster)
    on_signal()
    _await_end_of_recovery(instance, startup_pids, deadline, on_slow_replay)
    on_open()
    new_timeline = segments.newest_timeline(instance) or free_timeline
    archive_backlog.hold(instance, new_timeline)
    if segments.short_timelines(instance, new_timeline):
        _switch_wal_segment(instance)
    return new_timeline


def _switch_wal_segment(instance: Instance) -> None:
    """Completes the new timeline's first segment, so that it is archived. A failure is ignored.

    This is needed if an earlier timeline began and ended in that segment, as the module's docstring explains.
    """
    with suppress(ServerError), connection.local(instance, "promotion", instance.after(_CONNECT_WITHIN)) as conn:
        conn.send_statement("SELECT pg_switch_wal()")


def _archives_only_as_primary(instance: Instance) -> bool:
    """Returns whether archive_mode is `on`. With `always`, a standby marks as done only the WAL that it has archived."""
    with suppress(ServerError):
        return bool(parse_bool(config_files.read_parameters(instance).get("archive_mode")))
    return False


def _write_signal_file(instance: Instance) -> None:
    """Writes the promotion's signal file. It need not be durable, as a starting server removes it. Raises ServerError."""
    path = instance.data_dir / _SIGNAL_FILE
    with files.writing(path):
        path.touch(files.default_file_mode(instance.data_dir))


def _await_end_of_recovery(
    instance: Instance, startup_pids: list[int], deadline: Instant, on_slow_replay: Callable[[], None]
) -> None:
    """Waits until pg_control shows a primary, and keeps waking the startup process meanwhile. Raises ServerError."""
    next_call_at = instance.after(_SLOW_REPLAY_INTERVAL)
    progress_deadline = ProgressDeadline(instance, STARTUP, deadline, "replaying the rest of the WAL")
    while not controldata.is_in_production(instance):
        if (postmaster := postmasters.find(instance)) is None:
            raise ServerError("the server ended while it was being promoted", hint="Read the server log.")
        if progress_deadline.has_passed():
            raise ServerError(
                "the server did not leave recovery before the deadline",
                detail="the promotion was requested: it may still be promoted",
                hint="Read the server log: replay makes no progress, as when a restore_command hangs.",
            )
        if instance.clock.now() >= next_call_at:
            _end_slot_sync_worker(postmaster)
            on_slow_replay()
            next_call_at = instance.after(_SLOW_REPLAY_INTERVAL)
        instance.clock.sleep(_WAKE_EVERY)
        wake(startup_pids)


def _end_slot_sync_worker(postmaster: Postmaster) -> None:
    """Ends the slot sync worker, for which a promotion waits. Source: PostgreSQL 17, slotsync.c (ShutDownSlotSync).

    In some minor releases, such as 17.9, it misses the server's own signal while it waits for a primary whose host is gone.
    """
    for pid, title in postmasters.titles(postmaster).items():
        if title.endswith(": slotsync worker"):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)


def startup_processes(postmaster: Postmaster | None) -> list[int]:
    """Returns the startup process, if there is one."""
    pid = postmasters.first_child(postmaster, STARTUP)
    return [] if pid is None else [pid]


def wake(startup_pids: list[int]) -> None:
    """Ends the sleep of a startup process that waits for WAL."""
    for pid in startup_pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGHUP)
