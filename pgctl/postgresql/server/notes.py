"""Reads what pgctl has noted in and beside the data directory, and does so again only when a file has changed."""

import math
import os
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server.server_state import KeptData, KeptNames, Phase, ReplacedData, ServerState
from pgctl.model.wal.history import History
from pgctl.postgresql import files, listening
from pgctl.postgresql.config import dcs_copies, last_run, recovery_target, settings_copy
from pgctl.postgresql.config.last_run import LastRun
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import outside, replaced_data, set_aside
from pgctl.postgresql.operations.kept_data import KeptDataReader

_SETTLED_AFTER = 1.0
"""Seconds within which two changes of a file may get the same timestamp."""
_GOOD_FOR = 60.0
"""Seconds after which the files are read in any case, because a network file system may show old timestamps."""


class Notes(NamedTuple):
    port: int | None
    """The port on which the server listens, if it runs."""
    settings: Mapping[str, object] | None
    settings_written_at: float | None
    last_promotion: History
    names: KeptNames
    restored_to: str
    last_run: LastRun
    is_marked_to_set_aside: bool
    kept_data: tuple[KeptData, ...]
    replaced_data: ReplacedData | None


class NotesReader:
    """It trusts timestamps only while one server keeps running. One thread at a time may use it."""

    def __init__(self) -> None:
        self._kept_data = KeptDataReader()
        self._notes: Notes | None = None
        self._watched: tuple[str, ...] = ()
        self._stamp: object = None
        self._changed_at = math.inf
        self._read_at = -math.inf

    def read(self, instance: Instance, server: ServerState) -> Notes:
        """Also records a running server's tablespaces. Raises ServerError and PermissionError."""
        if server.phase not in (Phase.PRIMARY, Phase.STANDBY):
            self._notes = None
            return self._read_files(instance, server)
        now = instance.clock.now()
        stamp = instance.data_dir, server.postmaster, files.stamp(self._watched)
        if stamp != self._stamp:
            self._stamp = stamp
            self._changed_at = now
        is_current = self._changed_at + _SETTLED_AFTER <= self._read_at and now < self._read_at + _GOOD_FOR
        # Kept copies are measured over several cycles, and are removed from directories that are not watched.
        if self._notes is None or not is_current or self._notes.kept_data or self._notes.replaced_data:
            self._watched = _paths_to_watch(instance.data_dir)
            outside.note(instance.data_dir)
            self._notes = self._read_files(instance, server)
            self._read_at = now
        return self._notes

    def _read_files(self, instance: Instance, server: ServerState) -> Notes:
        data_dir = instance.data_dir
        return Notes(
            port=listening.read(instance).port if server.running else None,
            settings=settings_copy.read(data_dir),
            settings_written_at=settings_copy.written_at(data_dir),
            last_promotion=dcs_copies.read_promotion(data_dir),
            names=dcs_copies.read_names(data_dir, instance.scope),
            restored_to=recovery_target.moment(data_dir),
            last_run=last_run.read(instance),
            is_marked_to_set_aside=set_aside.mark(data_dir).exists(),
            kept_data=self._kept_data.read(instance),
            replaced_data=replaced_data.read(data_dir),
        )


def _paths_to_watch(data_dir: Path) -> tuple[str, ...]:
    """Returns the data directory's own files, and the directories whose timestamps show a new file, copy or tablespace."""
    real = Path(os.path.realpath(data_dir))
    own_files = filter(os.path.isfile, real.glob("*"))
    return tuple(map(str, (real, real.parent, real / "pg_tblspc", *own_files)))
