"""Runs the task that keeps the WAL archive continuous across changes of the primary, and reports a hole that stays.

A new primary archives the segments that it has received and that its predecessor had not archived. A former primary archives
what it had left when it was demoted. `archive_holes` does the work; this module decides when.
"""

import logging
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import NEVER, Task
from pgctl.backup.postgresql import archive_holes
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import archive, archive_backlog, segments, timeline_history
from pgctl.postgresql.wal.archive_backlog import Backlog
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Backoff

log = logging.getLogger(__name__)

_INTERVAL = 3.0
"""Seconds between two rounds while work is left."""
_LONGEST_PAUSE = 60.0
"""The most seconds between two attempts, and the seconds between two rounds of a primary that has nothing left."""


class ArchiveCompleter:
    """Paces the attempts to complete the archive. The work left is stored in pg_wal, so the next agent continues it."""

    def __init__(self) -> None:
        self._timeline = 0
        """The timeline of the backlog for which attempts are counted; 0 without a backlog."""
        self._attempts = 0
        self._next_attempt_at = 0.0
        self._next_history_check_at = 0.0
        self._history_archived = (0, "")  # none yet
        """The timeline whose history file is known to be archived, and the archive_command that did it."""

    def run_as_primary(self, instance: Instance) -> bool:
        """Archives the segments inherited from the former primary, and returns whether any were pending.

        Raises ServerError.
        """
        backlog = archive_backlog.read(instance.data_dir)
        if backlog.timeline != self._timeline:
            self._timeline = backlog.timeline
            self._attempts = 0
            self._next_attempt_at = 0.0
        archive_holes.unblock_archiver(instance, backlog)
        # The backlog lists the inherited segments. Its timeline is 0 if there is none, and `missing` names a known hole.
        has_backlog = bool(backlog.timeline)
        if has_backlog and self._begin_attempt_if_due(instance):
            self._archive_backlog(instance, backlog)
        if instance.clock.now() >= self._next_history_check_at:
            self._next_history_check_at = instance.after(_LONGEST_PAUSE)
            self._archive_history_file(instance)
        return has_backlog

    def _archive_backlog(self, instance: Instance, backlog: Backlog) -> None:
        """Tries once to archive the inherited segments, and stores the backlog that is left."""
        is_first_attempt = self._attempts == 1 and not backlog.missing
        remaining = archive_holes.fill(instance, backlog, is_first_attempt=is_first_attempt)
        if remaining.missing and not backlog.missing:
            log.error("the WAL archive has a hole that cannot be filled: take a base backup  segment=%s", remaining.missing)
        if archive_backlog.read(instance.data_dir) == backlog:  # no other promotion meanwhile
            archive_backlog.write(instance.data_dir, remaining)

    def _archive_history_file(self, instance: Instance) -> None:
        """Archives the history file of the current timeline, once for each archive_command."""
        timeline = segments.newest_timeline(instance) or 1
        command = archive_holes.archive_command(instance)
        timeline_and_command = (timeline, command)
        is_due = (
            command
            and timeline_and_command != self._history_archived
            and timeline_history.local(instance, timeline) is not None
        )
        if is_due and archive_holes.archive_history(instance, timeline):
            self._history_archived = timeline_and_command

    def run_as_standby(self, instance: Instance) -> bool:
        """Archives what this server left unarchived as a primary, and returns whether there was any. Raises ServerError.

        With `archive_mode = always` the server's own archiver does this.
        """
        # After a promotion the history file is to be checked at once.
        self._next_history_check_at = 0.0
        names = archive_holes.unarchived_as_primary(instance)
        if not names:
            return False
        is_left_to_archiver = archive.archives_as_standby(instance.options.parameters)
        is_due = not is_left_to_archiver and self._begin_attempt_if_due(instance)
        if is_due and archive_holes.archive_segments(instance, names):
            self._attempts = 0
            self._next_attempt_at = 0.0
        return True

    def _begin_attempt_if_due(self, instance: Instance) -> bool:
        """Returns whether the next attempt is due, and then counts it. The pause after each is twice the one before."""
        if instance.clock.now() < self._next_attempt_at:
            return False
        self._attempts += 1
        self._next_attempt_at = instance.after(Backoff(1.0, _LONGEST_PAUSE).after(self._attempts))
        return True


def task(services: SharedServices) -> Task:
    return Task(
        "WAL archive",
        partial(_complete_archive, services, ArchiveCompleter()),
        every=_INTERVAL,
        condition=_server_condition,
        delay=_INTERVAL,
        covered_by=("backup", "archive"),
    )


def _complete_archive(services: SharedServices, completer: ArchiveCompleter) -> float | None:
    """Runs one round. Returns the seconds until the next one, or None for the usual interval. Raises ServerError.

    A standby with nothing left to archive gets no further round until `_server_condition` changes.
    """
    view = services.published_state.last_view
    if not services.server.is_running():
        return None
    instance = services.instance()
    if (instance.data_dir / "standby.signal").exists():
        has_backlog = completer.run_as_standby(instance)
        return NEVER if not has_backlog and view.server.phase is Phase.STANDBY else None
    # Only a primary that holds the leader lock may add to the archive.
    if not services.lease.read().held:
        return None
    has_backlog = completer.run_as_primary(instance)
    return None if has_backlog else _LONGEST_PAUSE


def _server_condition(view: View) -> object:
    """Returns a value whose change makes the task run again."""
    return view.server.phase, view.server.postmaster, view.server.timeline


def with_archive_hole(state: ServerState, data_dir: Path) -> ServerState:
    """Returns the state of a primary with the segment that the archive lacks, if there is one."""
    with suppress(ServerError):
        if state.phase is Phase.PRIMARY and (missing := archive_backlog.read(data_dir).missing):
            return replace(state, archive_hole=missing)
    return state
