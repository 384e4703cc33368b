"""Frees a full disk, by removing the WAL that only expendable slots retain.

PostgreSQL removes WAL at the end of a checkpoint. On a full disk it gets no further checkpoint: a primary cannot write one,
so it does not even start, and a standby cannot receive one. Dropping the slot alone changes nothing then. The caller names
the *expendable* slots, whose WAL may be given up.

Invariant. Only what that checkpoint would remove is removed: WAL before the last checkpoint's redo position, that no other
slot needs and that is not waiting for the archiver. Source: PostgreSQL 15, xlog.c (RemoveOldXlogFiles), slot.c.
"""

import logging
import struct
from collections.abc import Collection
from contextlib import suppress
from itertools import pairwise

from pgctl.model.server.server_config import LITTLE_WAL
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata
from pgctl.postgresql.wal import segments
from pgctl.primitives.units import show_bytes

log = logging.getLogger(__name__)

_MIN_FREE_BYTES = 4 * LITTLE_WAL
"""With less free space a server may not get through its next checkpoint."""
_RESTART_LSN = struct.Struct("=96xQ")
"""Reads restart_lsn from a slot's file (ReplicationSlotOnDisk). Checkpoints write the file, so its value is never too high.
"""


def free_wal(instance: Instance, expendable: Collection[str]) -> None:
    """Removes the WAL that only these slots retain, oldest first, until the disk is no longer full.

    A failure is only logged.
    """
    if not expendable or not _is_full(instance):
        return
    control = controldata.read_if_possible(instance)
    segment_size = segments.size(instance)
    # With a backup_label, recovery begins at the backup's checkpoint, which may be older than the one in pg_control.
    if control is None or not control.redo_wal_file or not segment_size or (instance.data_dir / "backup_label").exists():
        return
    redo = segments.start_of(control.redo_wal_file, segment_size)
    try:
        # A slot whose restart_lsn is 0 retains no WAL.
        slots_before_redo = sorted((lsn, name) for name, lsn in _restart_lsns(instance).items() if 0 < lsn < redo)
        # Only this slot needs the WAL from its own position up to that of the next slot, or for the last slot up to `redo`.
        for (lsn, name), (next_lsn, _) in pairwise((*slots_before_redo, (redo, ""))):
            # A slot that must stay needs all later WAL too. A slot that retains only a little WAL is not worth giving up.
            if name not in expendable or redo - lsn < LITTLE_WAL or not _is_full(instance):
                return
            if removed := _remove_before(instance, next_lsn, segment_size):
                log.warning("the disk is full: removed %s of WAL that only slot %s retained", show_bytes(removed), name)
    except (OSError, struct.error) as error:
        log.warning("the disk is full, and the WAL that slots retain could not be removed: %s", error)


def _is_full(instance: Instance) -> bool:
    disk = files.disk_space(instance.data_dir)
    return disk is not None and disk.wal_free < _MIN_FREE_BYTES


def _restart_lsns(instance: Instance) -> dict[str, Lsn]:
    """Returns the restart_lsn of every slot, whether the server runs or not. Raises OSError or struct.error."""
    states = (instance.data_dir / "pg_replslot").glob("*/state")
    return {state.parent.name: Lsn(_RESTART_LSN.unpack_from(state.read_bytes())[0]) for state in states}


def _remove_before(instance: Instance, oldest_needed: Lsn, segment_size: int) -> int:
    """Removes the segments before `oldest_needed` that await no archiving. Returns the bytes freed. Raises OSError."""
    removed_bytes = 0
    archive_status_dir = instance.wal_dir / "archive_status"
    for name in segments.names(instance):
        if (
            segments.start_of(name, segment_size) + segment_size <= oldest_needed
            and not (archive_status_dir / f"{name}.ready").exists()
        ):
            with suppress(FileNotFoundError):  # the server was faster
                (instance.wal_dir / name).unlink()
                removed_bytes += segment_size
            (archive_status_dir / f"{name}.done").unlink(missing_ok=True)
    return removed_bytes
