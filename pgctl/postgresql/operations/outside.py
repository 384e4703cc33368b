"""Moves away the *orphans* of a data directory that is gone: its tablespaces and its external pg_wal.

Only the data directory's links show who owns these files, and a clone needs the directories empty. So their locations are
recorded beside the data directory, and the files are moved away before a clone. They are not deleted, as an operator may
have moved the data directory by hand.

Files that may belong to another server are left alone. A tablespace's version directory (`PG_<major>_<catalog version>`)
belongs to one server, so it must still have the recorded inode. WAL must have the recorded system identifier. No running
server may link to either.
"""

import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server import agent_files
from pgctl.model.values import json_values
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.operations import remove_data, set_aside, staging
from pgctl.postgresql.wal import segments
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

_SYSTEM_IDENTIFIER_BYTES = slice(24, 32)
"""These bytes of a WAL file hold the system identifier. Source: PostgreSQL 15, xlog_internal.h (XLogLongPageHeaderData)."""


class Locations(NamedTuple):
    """The directories outside a data directory that it links to. They are stored in `<data_dir>.places`."""

    wal: str = ""
    """The target of pg_wal, or empty if that is no link."""
    cluster: str = ""
    """The system identifier found in the WAL."""
    tablespaces: tuple[tuple[str, int], ...] = ()
    """The path and the inode of this server's version directory in each tablespace."""


def record_locations(data_dir: Path) -> None:
    """Records the directories that the data directory links to, if they have changed. A failure is only logged.

    A tablespace stays in the record while its files exist, even if its link is gone: the data directory may be half removed.
    """
    with kept_files.writing(agent_files.PLACES):
        current = _current_locations(data_dir)
        recorded = _read_record(data_dir)
        tablespaces = list(current.tablespaces)
        for directory, inode in recorded.tablespaces:
            if (directory, inode) not in current.tablespaces and _is_same_directory(directory, inode):
                tablespaces.append((directory, inode))
        updated = current._replace(tablespaces=tuple(tablespaces))
        if updated != recorded:
            kept_files.write(data_dir, agent_files.PLACES, {**updated._asdict(), "tablespaces": dict(updated.tablespaces)})


def move_orphans_away(data_dir: Path, now: Wall) -> None:
    """Moves away the external files of the previous data, before new data arrive. Raises ServerError.

    The new data will use the same WAL directory: a hidden link in the data directory remembers it.
    """
    recorded = _read_record(data_dir)
    with files.writing(data_dir):
        has_record = recorded != Locations()
        in_use = _directories_in_use(data_dir) if has_record else frozenset()
        for directory, inode in recorded.tablespaces:
            if _is_same_directory(directory, inode) and Path(directory).parent not in in_use:
                _move_tablespace_away(Path(directory), now)
        _relink_wal_directory(data_dir, recorded, in_use)
    if (external_wal := staging.external_wal(data_dir)) is not None:
        set_aside.keep_wal(data_dir, external_wal, now)


def _relink_wal_directory(data_dir: Path, recorded: Locations, in_use: frozenset[Path]) -> None:
    """Links the data directory to its recorded WAL directory again, so that `staging.external_wal` finds that directory.

    Nothing is done if there is such a link already, or if the WAL directory may belong to another server by now.
    """
    wal = Path(recorded.wal)
    is_wal_unused = recorded.wal != "" and wal.is_dir() and wal not in in_use
    if is_wal_unused and staging.external_wal(data_dir) is None and _is_own_wal_or_empty(wal, recorded.cluster):
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        remove_data.remember_wal(data_dir, wal)


def _is_own_wal_or_empty(wal: Path, system_identifier: str) -> bool:
    """Returns whether a directory holds WAL with this system identifier, or is empty."""
    is_own = _wal_system_identifier(wal) == system_identifier and system_identifier != ""
    return is_own or set(os.listdir(wal)) <= remove_data.NEVER_REMOVED


def _is_same_directory(tablespace: str, inode: int) -> bool:
    """Returns whether the path still exists and has this inode."""
    with suppress(OSError):
        return os.stat(tablespace).st_ino == inode
    return False


def _read_record(data_dir: Path) -> Locations:
    document = kept_files.load(data_dir, agent_files.PLACES)
    pairs = json_values.fields(document.get("tablespaces")).items()
    tablespaces = tuple((path, inode) for path, inode in pairs if isinstance(inode, int))
    return Locations(str(document.get("wal", "")), str(document.get("cluster", "")), tablespaces)


def _current_locations(data_dir: Path) -> Locations:
    locations = Locations()
    for link, target in remove_data.linked_directories(data_dir):
        if link.name == "pg_wal":
            locations = locations._replace(wal=str(target), cluster=_wal_system_identifier(target))
        else:
            directories = remove_data.own_tablespace_files(data_dir, target)
            with_inodes = tuple((str(directory), directory.stat().st_ino) for directory in directories)
            locations = locations._replace(tablespaces=locations.tablespaces + with_inodes)
    return locations


def _wal_system_identifier(wal: Path) -> str:
    """Returns the system identifier in the newest WAL file, or an empty string if there is none."""
    for name in reversed(segments.names_in(wal)):
        with (wal / name).open("rb") as segment:
            identifier = int.from_bytes(segment.read(32)[_SYSTEM_IDENTIFIER_BYTES], "little")
        if identifier:  # a preallocated segment may be empty
            return str(identifier)
    return ""


def _directories_in_use(data_dir: Path) -> frozenset[Path]:
    """Returns the directories that other data directories link to: those of running servers, and those kept next to ours.

    A postmaster's working directory is its data directory.
    """
    directories: set[Path] = set()
    servers = (process for process in Path("/proc").glob("[0-9]*/cwd") if os.path.exists(process / "postmaster.pid"))
    for other_data_dir in (*servers, *files.sibling_directories(data_dir, "*")):
        with suppress(OSError):
            directories |= {path for _, path in remove_data.linked_directories(other_data_dir.resolve())}
    return frozenset(directories)


def _move_tablespace_away(path: Path, now: Wall) -> None:
    """Moves a version directory out of its tablespace, into `<tablespace>.left-<date>`.

    If that fails, as when the tablespace is a volume of its own, the directory is renamed within the tablespace.
    """
    suffix = files.dated_suffix("left", now)
    sibling = path.parent.with_name(f"{path.parent.name}.{suffix}")
    try:
        sibling.mkdir(mode=0o700, exist_ok=True)
        new_path = path.rename(sibling / path.name)
    except OSError:
        with suppress(OSError):
            sibling.rmdir()
        new_path = path.rename(path.with_name(f"{suffix}.{path.name}"))
    log.warning('"%s" belonged to data that is gone, and was moved to "%s": delete it if you do not need it', path, new_path)
