"""Keeps this member's leader record, in memory and in its data directory (`ha.outage.resumption`).

Invariant: the file never holds a record that the memory lacks, because the next agent would vouch by it. So the memory gets
a record before the file does, and loses it afterwards.
"""

import logging
from contextlib import suppress
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.stored import leader_record
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.postgresql import files, kept_files
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)


class LeaderRecordFile:
    """Each change is on the disk when its method returns. All methods raise ServerError."""

    def __init__(self, data_dir: str) -> None:
        self._data_dir = Path(data_dir)
        self._path = kept_files.path(self._data_dir, agent_files.LEADER_RECORD)

    def load(self) -> LeaderRecord | None:
        return leader_record.read(kept_files.load(self._data_dir, agent_files.LEADER_RECORD))

    def save(self, record: LeaderRecord) -> None:
        kept_files.write(self._data_dir, agent_files.LEADER_RECORD, leader_record.write(record))

    def remove(self) -> None:
        """Removes the file. The directory is synchronized even without one, as an earlier removal may not have been."""
        with files.writing(self._path), suppress(FileNotFoundError):
            with suppress(FileNotFoundError):
                # A read-only disk refuses to unlink even a missing file. `exists` would hide an I/O error in Python 3.14.
                self._path.stat()
                try:
                    self._path.unlink()
                except PermissionError:  # the directory cannot be written, and a damaged record is as good as none
                    files.append(self._path, "removed\n")
            files.sync_directory(self._path.parent)


class SharedLeaderRecord:
    """Any thread may read the record. One thread at a time changes it."""

    def __init__(self, file: LeaderRecordFile) -> None:
        self._file = file
        self._record: LeaderRecord | None = None
        self.is_removed = False
        """The file is known not to exist. One that could not be read at the start may."""
        self._barred: tuple[str, Instant] = ("", Instant(0))
        """No record with this state is written before this time."""

    def load(self, owner: str, *, is_outdated: bool) -> None:
        """Takes over the previous agent's record. One that cannot be used is removed, as the next agent might use it.

        If that removal fails, no lock is requested before another one has succeeded.
        """
        try:
            record = self._file.load()
        except ServerError as error:
            log.debug("%s", error)
            self._discard()
            return
        if record is None or record.owner != owner:
            return
        if is_outdated:
            log.info("another program has managed this member: its leader record is discarded")
            self._discard()
        else:
            self._record = record

    def _discard(self) -> None:
        with suppress(ServerError):
            self._remove()

    def read(self) -> LeaderRecord | None:
        return self._record

    def keep(self, record: LeaderRecord | None, now: Instant, ttl: float) -> None:
        """Replaces the record, or removes it. Raises ServerError.

        Once the record of another leader is removed, a reading of the DCS that lags must not bring it back.
        """
        if record is None and self._record is not None and not self._record.is_leaders:
            self._barred = self._record.state, Instant(now + ttl)
        barred_state, barred_until = self._barred
        if record is None or (record.state == barred_state and now < barred_until):
            self._remove()
            return
        if not self.is_removed:
            self._file.remove()
        self._record = record
        self.is_removed = False
        try:
            self._file.save(record)
        except ServerError:
            self._remove()
            raise

    def _remove(self) -> None:
        self._file.remove()
        self._record = None
        self.is_removed = True
