"""`StateReader`: the state of the local server, from its answers, its files, and what the agent has noted."""

import logging
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from pgctl.model.server.server_state import LastBackup, Phase, Postmaster, ServerState
from pgctl.postgresql import files
from pgctl.postgresql.config import last_run
from pgctl.postgresql.config.last_run import LastRun
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import restored_by_hand
from pgctl.postgresql.process.probe import Probe
from pgctl.postgresql.server.configuration import Configuration
from pgctl.postgresql.server.notes import NotesReader
from pgctl.postgresql.sql import queries
from pgctl.postgresql.wal import archive_backlog, resets, timeline_history
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_TO_RECORD = Seconds(0.5)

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
        self._recorded: Postmaster | None = None
        """The last postmaster whose parameters were recorded."""
        self._checked_for_reset: Postmaster | None = None

    def read(self, instance: Instance, budget: Seconds) -> ServerState:
        """See `Server.probe`."""
        try:
            return self._read(instance, budget)
        except PermissionError:  # the directory became inaccessible after the probe had looked at it: the next one sees that
            return self._read(instance, budget)

    def _read(self, instance: Instance, budget: Seconds) -> ServerState:
        deadline = instance.after(budget)
        found = self.probe.state(instance, budget)
        own = self._configuration
        data_dir = instance.data_dir
        if found.phase in (Phase.UNREADABLE, Phase.HUNG) and not os.access(data_dir, os.X_OK):
            return found
        if found.phase in (Phase.STANDBY, Phase.PRIMARY):
            self._record_parameters(instance, found, deadline)
            if found.postmaster != self._checked_for_reset:
                resets.record_position(instance)
                self._checked_for_reset = found.postmaster
        if found.archive_failure and not os.path.exists(
            archive_backlog.status_file(instance, found.archive_failure, "ready")
        ):
            found = replace(found, archive_failure="")  # the file no longer waits, as when the agent has archived it
        failing = self._archive_failing_since or instance.clock.wall() if found.archive_failure else None
        self._archive_failing_since = failing
        timeline = found.control.last_timeline if found.control else found.timeline or 0
        usable = found.phase not in (Phase.EMPTY, Phase.UNREADABLE)
        notes = self._notes.read(instance, found)
        state = replace(
            found,
            port=notes.port,
            can_rewind=found.can_rewind and not notes.is_marked_to_set_aside,
            rejected_parameters=own.rejected,
            start_error=own.start_error if found.running else "",
            overrides=own.overrides,
            standby_signal=usable and (data_dir / "standby.signal").exists(),
            held_back=usable and (data_dir / resets.HELD_BACK).exists(),
            unfinished=usable and files.unfinished(data_dir).exists(),
            replace_diverged=instance.options.replace_diverged or not usable,
            replace_unrewound=instance.options.replace_unrewound or not usable,
            kept_settings=notes.settings,
            kept_settings_at=notes.settings_written_at,
            last_promotion=notes.last_promotion,
            kept_names=notes.names,
            restored_to=notes.restored_to,
            to_recover=restored_by_hand.goal(instance),
            history=timeline_history.local_if_readable(instance, timeline),
            kept_data=notes.kept_data,
            replaced_data=notes.replaced_data,
            last_backup=self.last_backup,
            archive_failing_since=failing,
            disk=files.disk_room(data_dir),
            problem=found.problem or (self.problem if found.phase is Phase.DOWN else ""),
        )
        state = _with_failed_start(instance, state, notes.last_run) if usable else state
        for complete in self._completions:
            state = complete(state, data_dir)
        return state

    def _record_parameters(self, instance: Instance, found: ServerState, deadline: Instant) -> None:
        """Once for each postmaster, whoever has started it. The time must suffice, as a timeout closes the session."""
        session = self.probe.session
        if found.postmaster == self._recorded or session is None or found.problem or deadline < instance.after(_TO_RECORD):
            return
        try:
            now, rows = last_run.configured(instance), session.rows(queries.AT_START, None, deadline)
        except ServerError as error:
            log.debug("could not read the parameters that the server runs with: %s", error)
            return
        last_run.write(instance, last_run.read(instance).after_start(rows, now))
        self._recorded = found.postmaster


def _with_failed_start(instance: Instance, state: ServerState, last: LastRun) -> ServerState:
    if not last.failed:
        return state
    now = last_run.configured(instance)
    unreported = last.pending(now) if state.running else ()
    pending = {each.name: each for each in (*unreported, *state.pending_restart)}
    return replace(state, failed_start=last.failure(now), pending_restart=tuple(pending.values()))
