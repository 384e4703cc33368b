"""`StateReader` reads the state of the local server from its answers, its files, and the agent's notes.

The *notes* are the small files that pgctl keeps in and beside the data directory.
"""

import logging
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.server.server_state import LastBackup, Phase, Postmaster, ServerState
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import config_files, last_run, yield_mark
from pgctl.postgresql.config.last_run import LastRun
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import restored_by_hand
from pgctl.postgresql.process.probe import Probe
from pgctl.postgresql.server.configuration import Configuration
from pgctl.postgresql.server.notes import NotesReader
from pgctl.postgresql.sql import queries
from pgctl.postgresql.wal import archive_backlog, listing, resets, timeline_history
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds, is_in_future

log = logging.getLogger(__name__)

_MIN_TIME_TO_RECORD = Seconds(0.5)
_LIST_WAL_EVERY = Seconds(60.0)
"""So a long listing of pg_wal is at hand when writes wait, and few of its changes are queued."""

Completion = Callable[[ServerState, Path], ServerState]
"""Adds what a feature reads from the data directory to the state. It runs in every cycle."""


class StateReader:
    """Completes the probe's answer from files, and with what the agent has noted."""

    def __init__(self, configuration: Configuration, completions: tuple[Completion, ...]) -> None:
        self._completions = completions
        self._configuration = configuration
        self._notes = NotesReader()
        self.probe = Probe()
        self.problem = ""
        """Why the last operation on a server that is down failed."""
        self.last_backup: LastBackup | None = None
        self._archive_failing_since: float | None = None
        self._recorded_postmaster: Postmaster | None = None
        """The last postmaster whose parameters were recorded."""
        self._postmaster_checked_for_reset: Postmaster | None = None
        """The last postmaster whose WAL was checked for a run of pg_resetwal, which is recorded once for each start."""
        self._list_wal_at = Instant(0)

    def read(self, instance: Instance, budget: Seconds) -> ServerState:
        """Returns the server's state within `budget`. It never raises for a sick server: `problem` says what is wrong."""
        try:
            return self._read(instance, budget)
        except PermissionError:  # the directory became inaccessible after the probe had looked at it: the next one sees that
            return self._read(instance, budget)

    def _read(self, instance: Instance, budget: Seconds) -> ServerState:
        deadline = instance.after(budget)
        probed = self.probe.state(instance, budget)
        data_dir = instance.data_dir
        if probed.phase in (Phase.UNREADABLE, Phase.HUNG) and not os.access(data_dir, os.X_OK):
            return probed  # no file in the directory can be read, so there is nothing to add
        if probed.phase in (Phase.STANDBY, Phase.PRIMARY):
            self._record_parameters(instance, probed, deadline)
            if probed.postmaster != self._postmaster_checked_for_reset:
                resets.record_position(instance)
                self._postmaster_checked_for_reset = probed.postmaster
            if instance.clock.now() >= self._list_wal_at:
                self._list_wal_at = instance.after(_LIST_WAL_EVERY)
                listing.read(instance)
        state = self._with_files_and_notes(instance, self._with_archive_failure(instance, probed))
        for complete in self._completions:
            state = complete(state, data_dir)
        return state

    def _with_files_and_notes(self, instance: Instance, probed: ServerState) -> ServerState:
        """Returns the probe's state, completed from the data directory, the notes, and what the agent remembers."""
        configuration = self._configuration
        data_dir = instance.data_dir
        queried_timeline = probed.timeline or 0
        timeline = probed.control.last_timeline if probed.control else queried_timeline
        has_data = probed.phase not in (Phase.EMPTY, Phase.UNREADABLE)
        is_ended = probed.phase in (Phase.STOPPING, Phase.DOWN)
        notes = self._notes.read(instance, probed)
        state = replace(
            probed,
            port=None if probed.is_read_only_subscriber else notes.port,  # clients must not learn a private port
            # A rewind would destroy data that are marked to be kept.
            can_rewind=probed.can_rewind and not notes.is_marked_to_set_aside,
            rejected_parameters=configuration.rejected,
            start_error=configuration.start_error if probed.running else "",
            conf_write_due=configuration.is_write_due,
            overrides=configuration.overrides,
            standby_signal=has_data and (data_dir / "standby.signal").exists(),
            sync_bypassed=has_data and kept_files.exists(data_dir, agent_files.SYNC_BYPASSED),
            altered_sync_names=config_files.altered_sync_names(instance),
            was_read_only_subscriber=is_ended and config_files.is_of_subscriber(instance),
            held_back=has_data and kept_files.exists(data_dir, agent_files.HELD_BACK),
            yields_to=yield_mark.read(data_dir),
            unfinished=has_data and kept_files.exists(data_dir, agent_files.UNFINISHED),
            replace_diverged=instance.options.replace_diverged or not has_data,
            replace_unrewound=instance.options.replace_unrewound or not has_data,
            kept_settings=notes.settings,
            kept_settings_at=notes.settings_written_at,
            last_promotion=notes.last_promotion,
            kept_names=notes.names,
            restored_to=notes.restored_to,
            to_recover=restored_by_hand.configured_recovery(instance),
            history=timeline_history.local_if_readable(instance, timeline),
            kept_data=notes.kept_data,
            replaced_data=notes.replaced_data,
            last_backup=self.last_backup,
            archive_failing_since=self._archive_failing_since,
            disk=files.disk_space(data_dir),
            problem=probed.problem or (self.problem if probed.phase is Phase.DOWN else ""),
        )
        return _with_failed_start(instance, state, notes.last_run) if has_data else state

    def _with_archive_failure(self, instance: Instance, state: ServerState) -> ServerState:
        """Returns the state without an archive failure that is over, and notes since when archiving has been failing."""
        if state.archive_failure:
            ready_file = archive_backlog.status_file(instance, state.archive_failure, "ready")
            if not os.path.exists(ready_file):  # the segment no longer waits, as when the agent has archived it
                state = replace(state, archive_failure="")
        if not state.archive_failure:
            self._archive_failing_since = None
        elif not self._archive_failing_since or is_in_future(self._archive_failing_since, instance.clock.wall()):
            self._archive_failing_since = instance.clock.wall()
        return state

    def _record_parameters(self, instance: Instance, state: ServerState, deadline: Instant) -> None:
        """Records the parameters that the server runs with (`last_run`), once for each postmaster, whoever started it.

        With little time left it leaves that to a later cycle, because a timeout would close the session.
        """
        session = self.probe.session
        if (
            state.postmaster == self._recorded_postmaster
            or session is None
            or state.problem
            or deadline < instance.after(_MIN_TIME_TO_RECORD)
        ):
            return
        try:
            configured = last_run.configured(instance)
            rows = session.rows(queries.POSTMASTER_PARAMETERS, None, deadline)
        except ServerError as error:
            log.debug("could not read the parameters that the server runs with: %s", error)
            return
        last_run.write(instance, last_run.read(instance).after_start(rows, configured))
        self._recorded_postmaster = state.postmaster


def _with_failed_start(instance: Instance, state: ServerState, last: LastRun) -> ServerState:
    """Returns the state with the change that the server failed to start with, which also counts as pending a restart."""
    if not last.failed:
        return state
    configured = last_run.configured(instance)
    unreported = last.pending(configured) if state.running else ()
    pending = {parameter.name: parameter for parameter in (*unreported, *state.pending_restart)}
    return replace(state, failed_start=last.failure(configured), pending_restart=tuple(pending.values()))
