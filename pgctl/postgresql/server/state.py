"""`StateReader`: the state of the local server, from its answers, its files, and what the agent has noted."""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from pgctl.model.server import LastBackup, Phase, ServerState
from pgctl.postgresql import files, listening
from pgctl.postgresql.config import dcs_copies, recovery_target, settings_copy
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import outside, restored_by_hand, set_aside
from pgctl.postgresql.process.probe import Probe
from pgctl.postgresql.server.configuration import Configuration
from pgctl.postgresql.wal import timeline_history
from pgctl.primitives.units import Seconds

Completion = Callable[[ServerState, Path], ServerState]
"""Adds what a feature reads from the data directory to the state. It runs in every cycle."""


class StateReader:
    """Completes the probe's answer from files, and with what the agent has noted."""

    def __init__(self, configuration: Configuration, completions: tuple[Completion, ...]) -> None:
        self._completions = completions
        self._configuration = configuration
        self.probe = Probe()
        self.problem = ""
        """Why the last operation on a server that is down failed."""
        self.last_backup: LastBackup | None = None
        self._archive_failing_since: float | None = None

    def read(self, instance: Instance, budget: Seconds) -> ServerState:
        """See `Server.probe`."""
        try:
            return self._read(instance, budget)
        except PermissionError:  # the directory became inaccessible after the probe had looked at it: the next one sees that
            return self._read(instance, budget)

    def _read(self, instance: Instance, budget: Seconds) -> ServerState:
        found, own, data_dir = self.probe.state(instance, budget), self._configuration, instance.data_dir
        if found.phase in (Phase.UNREADABLE, Phase.HUNG) and not os.access(data_dir, os.X_OK):
            return found
        if found.phase in (Phase.STANDBY, Phase.PRIMARY):
            outside.note(data_dir)
        failing = self._archive_failing_since or instance.clock.wall() if found.archive_failure else None
        self._archive_failing_since = failing
        timeline = found.control.last_timeline if found.control else found.timeline or 0
        usable = found.phase not in (Phase.EMPTY, Phase.UNREADABLE)
        state = replace(
            found,
            port=listening.read(instance).port if found.running else None,
            can_rewind=found.can_rewind and not set_aside.mark(data_dir).exists(),
            rejected_parameters=own.rejected,
            start_error=own.start_error if found.running else "",
            overrides=own.overrides,
            standby_signal=usable and (data_dir / "standby.signal").exists(),
            unfinished=usable and files.unfinished(data_dir).exists(),
            replace_diverged=instance.options.replace_diverged or not usable,
            replace_unrewound=instance.options.replace_unrewound or not usable,
            kept_settings=settings_copy.read(data_dir),
            kept_settings_at=settings_copy.written_at(data_dir),
            last_promotion=dcs_copies.read_promotion(data_dir),
            kept_names=dcs_copies.read_names(data_dir, instance.scope),
            restored_to=recovery_target.moment(data_dir),
            to_recover=restored_by_hand.goal(instance),
            history=timeline_history.of(instance, timeline),
            last_backup=self.last_backup,
            archive_failing_since=failing,
            disk=files.disk_room(data_dir),
            problem=found.problem or (self.problem if found.phase is Phase.DOWN else ""),
        )
        for complete in self._completions:
            state = complete(state, data_dir)
        return state
