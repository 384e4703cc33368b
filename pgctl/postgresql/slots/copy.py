"""Copies the leader's logical slots to a stopped standby. Up to PostgreSQL 15 a standby cannot get them otherwise.

A slot is one file, pg_replslot/NAME/state, with a checksum, which the server reads when it starts. It is written into
NAME.tmp, which a starting server removes, and renamed when it is whole: so a crash leaves a whole slot or none.

Decoding begins at the slot's restart_lsn, with the snapshot that was saved there: pg_logical/snapshots/LSN.snap, which is
not in the WAL. Without it the server builds a new one, and silently skips every transaction that began before the new one
is complete. So the snapshot is copied first. Only a slot that still restarts where it was created has none and needs none.

A slot is useless if this standby no longer has its WAL. It is copied later, when its consumer has advanced to WAL that the
standby has. Source: PostgreSQL 15, slot.c (SaveSlotToPath) and snapbuild.c (SnapBuildFindSnapshot).
"""

import logging
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server.server_config import LogicalSlotMethod, ServerConfig, Upstream, logical_slot_method
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files, version
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_QUERY_TIMEOUT_S = 5.0
_COPY_ATTEMPTS = 3
"""A later copy costs another restart. A restart_lsn moves only every few seconds, so a second attempt seldom fails."""
_MAX_SLOT_FILE_BYTES = 1 << 20
_READ_SLOTS = """
SELECT slot_name, restart_lsn, pg_read_binary_file('pg_replslot/' || slot_name || '/state', 0, %s, false),
       (SELECT setting::bigint FROM pg_settings WHERE name = 'wal_segment_size')
FROM pg_replication_slots WHERE slot_type = 'logical' AND slot_name = ANY(%s) AND NOT temporary ORDER BY slot_name
"""
_MAX_SNAPSHOT_BYTES = 1 << 24
_READ_SNAPSHOT = """
SELECT pg_read_binary_file(%s, 0, %s, true), (SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = %s)
"""
_PRIVILEGE_HINT = "Grant the rewind role EXECUTE on pg_read_binary_file(text, bigint, bigint, boolean) on the leader."


class SlotFile(NamedTuple):
    """A slot's state file and its restart_lsn."""

    name: str
    restart_lsn: str
    content: bytes


def missing_slots(instance: Instance, conf: ServerConfig) -> tuple[str, ...]:
    """Returns the slots of `conf.copy_slots` that this data directory lacks, if copying is the only way to get them."""
    major = version.parse_major(files.major_version(instance.data_dir) or "")
    server_version_num = major * 10000
    method = logical_slot_method(server_version_num, synchronized=False)
    if not conf.standby or conf.leader is None or method is not LogicalSlotMethod.COPIED:
        return ()
    return tuple(name for name in conf.copy_slots if not (_slots_directory(instance) / name / "state").exists())


def read_slot_files(instance: Instance, leader: Upstream, names: Iterable[str]) -> tuple[SlotFile, ...]:
    """Returns the files of those of the leader's logical slots whose WAL this standby has. Raises ServerError."""
    try:
        rows = connection.query_remote(
            instance, leader, _READ_SLOTS, [_MAX_SLOT_FILE_BYTES, list(names)], instance.after(_QUERY_TIMEOUT_S)
        )
    except ServerError as error:
        raise ServerError(
            f"could not read the logical slots of {leader.name}", detail=str(error), hint=_PRIVILEGE_HINT
        ) from error
    copyable = []
    for name, restart_lsn, content, segment_size in rows:
        # The standby has the slot's WAL if it has the segment of restart_lsn, on any timeline.
        if restart_lsn and segments.timelines_with(instance, segments.suffix(lsns.parse(restart_lsn), segment_size)):
            copyable.append(SlotFile(name, restart_lsn, bytes(content)))
        else:
            log.debug("slot %s cannot be copied yet: its WAL from %s on is not here", name, restart_lsn)
    return tuple(copyable)


def check(instance: Instance, conf: ServerConfig) -> None:
    """Raises ServerError if a restart would bring none of the missing slots."""
    names = missing_slots(instance, conf)
    if conf.leader is None or not names or not read_slot_files(instance, conf.leader, names):
        raise ServerError("no logical slot can be copied yet", detail=f"of {', '.join(names) or 'none that is missing'}")


def copy_missing(instance: Instance, conf: ServerConfig) -> None:
    """Copies slots before a start. A slot that cannot be copied is only logged."""
    names = missing_slots(instance, conf)
    if not names or conf.leader is None:
        return
    try:
        for _ in range(_COPY_ATTEMPTS):
            names = _copy(instance, conf.leader, names)
            if not names:
                return
        log.info("logical slots keep advancing while they are copied, and are copied later  slots=%s", ",".join(names))
    except ServerError as error:
        log.warning("%s", error.with_hint)


def _copy(instance: Instance, leader: Upstream, names: tuple[str, ...]) -> tuple[str, ...]:
    """Copies these slots, and returns those that advanced between the reading of their file and of their snapshot."""
    advanced = []
    for slot_file in read_slot_files(instance, leader, names):
        if ensure_snapshot(instance, leader, slot_file.name, lsns.parse(slot_file.restart_lsn)):
            _write_slot_file(instance, slot_file)
            log.info("copied logical slot %s from %s  restart_lsn=%s", slot_file.name, leader.name, slot_file.restart_lsn)
        else:
            advanced.append(slot_file.name)
    return tuple(advanced)


def ensure_snapshot(instance: Instance, leader: Upstream, name: str, restart_lsn: Lsn) -> bool:
    """Copies the snapshot at a slot's restart_lsn, if it is missing. Returns whether decoding can begin there.

    The leader keeps the snapshot file for as long as its slot has this restart_lsn. So if the leader has no such file, and
    its slot has not moved meanwhile, the slot has never had a snapshot and needs none. If the slot has moved, the snapshot
    may have been removed, and the result is False. Raises ServerError.
    """
    relative = f"pg_logical/snapshots/{restart_lsn >> 32:X}-{restart_lsn & 0xFFFFFFFF:X}.snap"
    if (instance.data_dir / relative).exists():
        return True
    ((content, leader_restart_lsn),) = connection.query_remote(
        instance, leader, _READ_SNAPSHOT, [relative, _MAX_SNAPSHOT_BYTES, name], instance.after(_QUERY_TIMEOUT_S)
    )
    if content is None:
        return leader_restart_lsn is not None and lsns.parse(leader_restart_lsn) == restart_lsn
    files.write(instance.data_dir / relative, bytes(content), files.default_file_mode(instance.data_dir))
    return True


def _slots_directory(instance: Instance) -> Path:
    return instance.data_dir / "pg_replslot"


def _write_slot_file(instance: Instance, slot_file: SlotFile) -> None:
    """Creates the slot's directory under a temporary name, and then renames it. Raises ServerError."""
    directory = _slots_directory(instance)
    mode = files.default_file_mode(instance.data_dir)
    temporary = directory / f"{slot_file.name}.tmp"
    with files.writing(directory):
        temporary.mkdir(mode=0o700 if mode == 0o600 else 0o750, exist_ok=True)  # with group access if files have it
        files.write(temporary / "state", slot_file.content, mode)
        temporary.rename(directory / slot_file.name)
        files.sync_directory(directory)
