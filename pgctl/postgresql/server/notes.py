"""Reads the *notes*: the small files that pgctl keeps in and beside the data directory.

Every cycle needs them, so they are cached, and read again only when a file has changed.
"""

import math
import os
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server import agent_files
from pgctl.model.server.server_state import KeptData, KeptNames, Phase, ReplacedData, ServerState
from pgctl.model.wal.history import History
from pgctl.postgresql import files, kept_files, listening
from pgctl.postgresql.config import dcs_copies, last_run, recovery_target, settings_copy
from pgctl.postgresql.config.last_run import LastRun
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import outside, replaced_data
from pgctl.postgresql.operations.kept_data import KeptDataReader

_TIMESTAMP_RESOLUTION_S = 1.0
"""Seconds within which two changes of a file may get the same timestamp."""
_MAX_CACHE_AGE_S = 60.0
"""Seconds after which the files are read in any case, because a network file system may show old timestamps."""


class Notes(NamedTuple):
    """This is the content of those files."""

    port: int | None
    """The port on which the server listens, if it runs."""
    settings: Mapping[str, object] | None
    """This is the copy of the cluster's settings."""
    settings_written_at: float | None
    last_promotion: History
    names: KeptNames
    """These are the copied names of the synchronous standbys and of the slots."""
    restored_to: str
    """This is the recovery target, if the data come from a point-in-time recovery."""
    last_run: LastRun
    is_marked_to_set_aside: bool
    """If another member's data replace these, they are to be renamed and not removed."""
    kept_data: tuple[KeptData, ...]
    """These are the former data directories that are kept aside (`operations.kept_data`)."""
    replaced_data: ReplacedData | None
    """These are the data that a clone has replaced, while they are still kept."""


class NotesReader:
    """This caches the notes while the same postmaster keeps running. One thread at a time may use it."""

    def __init__(self) -> None:
        self._kept_data = KeptDataReader()
        self._notes: Notes | None = None
        self._watched_paths: tuple[str, ...] = ()
        self._stamp: object = None
        self._changed_at = math.inf
        self._read_at = -math.inf

    def read(self, instance: Instance, server: ServerState) -> Notes:
        """Returns the notes, and records a running server's tablespaces. Raises ServerError and PermissionError."""
        if server.phase not in (Phase.PRIMARY, Phase.STANDBY):
            self._notes = None
            return self._read_files(instance, server)
        now = instance.clock.now()
        stamp = instance.data_dir, server.postmaster, files.stamp(self._watched_paths)
        if stamp != self._stamp:
            self._stamp = stamp
            self._changed_at = now
        if self._notes is None or not self._can_reuse(self._notes, now):
            self._watched_paths = _paths_to_watch(instance.data_dir)
            outside.record_locations(instance.data_dir)
            self._notes = self._read_files(instance, server)
            self._read_at = now
        return self._notes

    def _can_reuse(self, cached: Notes, now: float) -> bool:
        """Returns whether the cached notes still show what is in the files."""
        # Notes that list former data directories are never reused: the size of those is measured over several cycles, and
        # their removal changes no watched directory.
        if cached.kept_data or cached.replaced_data:
            return False
        # Two changes in quick succession may get the same timestamp, so only a reading well after a change is trusted.
        was_read_after_change = self._changed_at + _TIMESTAMP_RESOLUTION_S <= self._read_at
        return was_read_after_change and now < self._read_at + _MAX_CACHE_AGE_S

    def _read_files(self, instance: Instance, server: ServerState) -> Notes:
        data_dir = instance.data_dir
        return Notes(
            port=listening.read(instance).port if server.running else None,
            settings=settings_copy.read(data_dir),
            settings_written_at=settings_copy.written_at(data_dir),
            last_promotion=dcs_copies.read_promotion(data_dir),
            names=dcs_copies.read_names(data_dir, instance.scope),
            restored_to=recovery_target.target_time(data_dir),
            last_run=last_run.read(instance),
            is_marked_to_set_aside=kept_files.exists(data_dir, agent_files.KEEP_DIVERGED),
            kept_data=self._kept_data.read(instance),
            replaced_data=replaced_data.read(data_dir),
        )


def _paths_to_watch(data_dir: Path) -> tuple[str, ...]:
    """Returns the files that notes come from, and the directories whose timestamps show a new file, copy or tablespace.

    Other files are left out, because people and programs may have left thousands in the data directory.
    """
    real_dir = Path(os.path.realpath(data_dir))
    names = ("postmaster.pid", "postmaster.opts", *(file.name for file in agent_files.OF_MEMBERSHIP))
    present_files = filter(os.path.isfile, (real_dir / name for name in names if "/" not in name))
    return tuple(map(str, (real_dir, real_dir.parent, real_dir / "pg_tblspc", *present_files)))
