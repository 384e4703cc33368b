"""Removes the WAL that only a slot retains which is given up, if the disk is full.

PostgreSQL removes WAL at the end of a checkpoint. On a full disk it gets no further checkpoint: a primary cannot write one,
so it does not even start, and a standby cannot receive one. Dropping the slot alone changes nothing then.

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

_FULL = 4 * LITTLE_WAL
"""With less free space a server may not get through its next checkpoint."""
_RESTART_LSN = struct.Struct("=96xQ")
"""In a slot's state file (ReplicationSlotOnDisk). It is saved at checkpoints, so it is never ahead of the slot."""


def free_wal(instance: Instance, expendable: Collection[str]) -> None:
    """Gives up the WAL of these slots, the oldest first, until the disk is no longer full. A failure is only logged."""
    if not expendable or not _is_full(instance):
        return
    control, size = controldata.read_if_possible(instance), segments.size(instance)
    if control is None or not control.redo_wal_file or not size or (instance.data_dir / "backup_label").exists():
        return
    redo = segments.start_of(control.redo_wal_file, size)
    try:
        behind = sorted((at, name) for name, at in _positions(instance).items() if 0 < at < redo)
        for (at, name), (needed, _) in pairwise((*behind, (redo, ""))):
            if name not in expendable or redo - at < LITTLE_WAL or not _is_full(instance):
                return
            if removed := _remove_before(instance, needed, size):
                log.warning("the disk is full: removed %s of WAL that only slot %s retained", show_bytes(removed), name)
    except (OSError, struct.error) as error:
        log.warning("the disk is full, and the WAL that slots retain could not be removed: %s", error)


def _is_full(instance: Instance) -> bool:
    disk = files.disk_room(instance.data_dir)
    return disk is not None and disk.wal_free < _FULL


def _positions(instance: Instance) -> dict[str, Lsn]:
    """The restart_lsn of every slot, whether the server runs or not. Raises OSError, struct.error."""
    states = (instance.data_dir / "pg_replslot").glob("*/state")
    return {state.parent.name: Lsn(_RESTART_LSN.unpack_from(state.read_bytes())[0]) for state in states}


def _remove_before(instance: Instance, needed: Lsn, size: int) -> int:
    """Returns the bytes that were removed. Raises OSError."""
    removed, status = 0, instance.wal_dir / "archive_status"
    for name in segments.names(instance):
        if segments.start_of(name, size) + size <= needed and not (status / f"{name}.ready").exists():
            with suppress(FileNotFoundError):  # the server was faster
                (instance.wal_dir / name).unlink()
                removed += size
            (status / f"{name}.done").unlink(missing_ok=True)
    return removed
