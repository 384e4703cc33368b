"""Cleans up the tablespaces and the external pg_wal of a data directory that is gone.

Only the data directory's links show who owns these files, and a new copy needs the directories empty. So their locations are
recorded beside the data directory, and the files are moved away before a clone. They are not deleted, as an operator may
have moved the data directory by hand.

Files that may belong to another server are left alone. A tablespace's version directory belongs to one server, so it must
still have the recorded inode. WAL must have the recorded system identifier. No running server may link to either.
"""

import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.postgresql.operations import remove_data, set_aside, staging
from pgctl.postgresql.wal import segments
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

_SYSTEM_IDENTIFIER = slice(24, 32)
"""Its place in the first page of a WAL file. Source: PostgreSQL 15, xlog_internal.h (XLogLongPageHeaderData)."""


class Locations(NamedTuple):
    """`tablespaces` lists this server's directory in each tablespace, with its inode."""

    wal: str = ""
    cluster: str = ""
    """The system identifier found in the WAL."""
    tablespaces: tuple[tuple[str, int], ...] = ()


def record_locations(data_dir: Path) -> None:
    """Records the directories that the data directory links to, if they have changed. A failure is only logged.

    A recorded tablespace stays while its files exist, as the data directory may be half removed.
    """
    try:
        found, path = _current_locations(data_dir), _record_path(data_dir)
        before = _read_record(path)
        left = (each for each in before.tablespaces if each not in found.tablespaces and _is_same_directory(*each))
        found = found._replace(tablespaces=(*found.tablespaces, *left))
        if found != before:
            files.write(path, file_versions.dumps({**found._asdict(), "tablespaces": dict(found.tablespaces)}), 0o600)
    except (OSError, ServerError) as error:
        log.debug("could not record the locations of tablespaces and pg_wal: %s", error)


def move_orphans_away(data_dir: Path, now: Wall) -> None:
    """Moves away the external files of the previous data, before new data arrive. Raises ServerError.

    A link makes the new data use the same WAL directory.
    """
    places = _read_record(_record_path(data_dir))
    with files.writing(data_dir):
        used = _directories_in_use(data_dir) if places != Locations() else frozenset()
        for name, inode in places.tablespaces:
            if _is_same_directory(name, inode) and Path(name).parent not in used:
                _move_tablespace_away(Path(name), now)
        wal = Path(places.wal)
        free = places.wal and wal.is_dir() and wal not in used and staging.external_wal(data_dir) is None
        if free and (
            _wal_system_identifier(wal) == places.cluster != "" or not set(os.listdir(wal)) - remove_data.NEVER_REMOVED
        ):
            data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            remove_data.remember_wal(data_dir, wal)
    if (place := staging.external_wal(data_dir)) is not None:
        set_aside.keep_wal(data_dir, place, now)


def _is_same_directory(tablespace: str, inode: int) -> bool:
    """Whether the very same directory still exists."""
    with suppress(OSError):
        return os.stat(tablespace).st_ino == inode
    return False


def _record_path(data_dir: Path) -> Path:
    return files.beside(data_dir, "places")


def _read_record(path: Path) -> Locations:
    document = json_values.fields(json_values.load(files.read_own(path) or ""))
    pairs = json_values.fields(document.get("tablespaces")).items()
    tablespaces = tuple((path, inode) for path, inode in pairs if isinstance(inode, int))
    return Locations(str(document.get("wal", "")), str(document.get("cluster", "")), tablespaces)


def _current_locations(data_dir: Path) -> Locations:
    found = Locations()
    for link, path in remove_data.linked_directories(data_dir):
        if link.name == "pg_wal":
            found = found._replace(wal=str(path), cluster=_wal_system_identifier(path))
        else:
            own = remove_data.own_tablespace_files(data_dir, path)
            found = found._replace(tablespaces=(*found.tablespaces, *((str(one), one.stat().st_ino) for one in own)))
    return found


def _wal_system_identifier(wal: Path) -> str:
    """The system identifier in the newest WAL file; empty without one."""
    for name in reversed(segments.names_in(wal)):
        with (wal / name).open("rb") as segment:
            identifier = int.from_bytes(segment.read(32)[_SYSTEM_IDENTIFIER], "little")
        if identifier:  # a preallocated segment may be empty
            return str(identifier)
    return ""


def _directories_in_use(data_dir: Path) -> frozenset[Path]:
    """The directories that running servers on this host link to, or data directories that are kept beside this one.

    A postmaster's working directory is its data directory.
    """
    directories: set[Path] = set()
    servers = (process for process in Path("/proc").glob("[0-9]*/cwd") if os.path.exists(process / "postmaster.pid"))
    for other_data_dir in (*servers, *files.all_beside(data_dir, "*")):
        with suppress(OSError):
            directories |= {path for _, path in remove_data.linked_directories(other_data_dir.resolve())}
    return frozenset(directories)


def _move_tablespace_away(path: Path, now: Wall) -> None:
    """Moves the directory beside its tablespace, or renames it within the tablespace if that is a volume."""
    suffix = files.dated("left", now)
    sibling = path.parent.with_name(f"{path.parent.name}.{suffix}")
    try:
        sibling.mkdir(mode=0o700, exist_ok=True)
        new_path = path.rename(sibling / path.name)
    except OSError:
        with suppress(OSError):
            sibling.rmdir()
        new_path = path.rename(path.with_name(f"{suffix}.{path.name}"))
    log.warning('"%s" belonged to data that is gone, and was moved to "%s": delete it if you do not need it', path, new_path)
