"""Keeps a member's data while a clone replaces them, and puts them back if the clone fails.

The clone needs the same paths, so the present files move out of its way. Each directory that holds some of them (the data
directory, an external pg_wal, each tablespace) gets a *shelter* on its own file system, so that moving is only renaming.
The shelter is `<directory>.replaced`. If the directory is a volume, or its parent is not writable, it is a hidden
subdirectory instead.

Invariant. The shelter of the data directory holds a record of all shelters and of the `Stage`. The record is written before
each step, and each step may be repeated. So after a crash at any point `recover` can put the data back whole.
"""

import logging
import os
import shutil
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from pgctl.model.lsn import Lsn
from pgctl.model.server import ReplacedData, WalEnd
from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.postgresql.operations import remove_data, staging
from pgctl.postgresql.process import rewinding
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import show_bytes

log = logging.getLogger(__name__)

_RECORD = "record.json"
_FILES = "files"
_HEADROOM = 1.1
"""A clone is taken to need this many times the space of the data that it replaces."""


class Stage(StrEnum):
    MOVING = "moving"  # the files are partly in their shelters, and no clone has written anything
    SHELTERED = "sheltered"  # all files are in their shelters, and whatever is in their place belongs to the clone
    REPLACED = "replaced"  # the clone is complete
    OBSOLETE = "obsolete"  # the shelters are being removed


class Record(NamedTuple):
    stage: Stage
    shelters: dict[Path, Path]
    """The shelter of each directory. The data directory comes first."""
    wal_end: WalEnd | None = None
    """See `ReplacedData.wal_end`."""


# --- whether there is room --------------------------------------------------------------------------------------------


def lack_of_room(data_dir: Path) -> str | None:
    """Says which file system cannot hold a clone beside the present data, or returns None. Raises OSError."""
    needed: Counter[int] = Counter()
    directories = {}
    for directory, entries in _own_files(data_dir):
        device = directory.stat().st_dev
        directories[device] = directory
        needed[device] += sum(map(_size, entries))
    for device, size in needed.items():
        free = shutil.disk_usage(directories[device]).free
        if free < _HEADROOM * size:
            return f'"{directories[device]}" has {show_bytes(free)} free, and the data there take {show_bytes(size)}'
    return None


def first_volume(data_dir: Path) -> Path | None:
    """Returns a directory that its shelter would not leave empty, or None if there is none. Raises OSError."""
    return next((directory for directory, _ in _own_files(data_dir) if not _has_place_beside(directory)), None)


def _has_place_beside(directory: Path) -> bool:
    return not os.path.ismount(directory) and os.access(directory.parent, os.W_OK)


def _size(path: Path) -> int:
    return files.size_of(path) if path.is_dir() and not path.is_symlink() else path.lstat().st_size


def _own_files(data_dir: Path) -> Iterator[tuple[Path, list[Path]]]:
    """Yields each directory that holds files of this server, with these files. The data directory comes first."""
    place = data_dir.resolve()
    wal = place / "pg_wal"
    wal_is_volume = os.path.ismount(wal)
    yield place, [entry for entry in _entries(place) if not (wal_is_volume and entry == wal)]
    if wal_is_volume:
        yield wal, _entries(wal)
    for link, target in remove_data.linked_directories(place):
        if not target.is_relative_to(place):
            yield target, _entries(target) if link == wal else remove_data.own_tablespace_files(place, target)


def _entries(directory: Path) -> list[Path]:
    """Lists a directory. The one with pg_control comes first: without it, the rest is no data directory."""
    names = (name for name in os.listdir(directory) if name not in remove_data.KEPT)
    return [directory / name for name in sorted(names, key=lambda name: name != "global")]


# --- moving the data out of the way, and back ---------------------------------------------------------------------------


def shelter(data_dir: Path, wal_end: WalEnd | None) -> None:
    """Moves the data into shelters. After an OSError or a ServerError the caller must call `put_back`."""
    staging.discard(data_dir, [])
    own_files = dict(_own_files(data_dir))
    external_wal = remove_data.wal_elsewhere(data_dir)
    record = Record(Stage.MOVING, {directory: _make_shelter(directory) for directory in own_files}, wal_end)
    _write(record)
    for directory, entries in own_files.items():
        _move(entries, directory, record.shelters[directory] / _FILES)
    _write(record._replace(stage=Stage.SHELTERED))
    remove_data.remember_wal(data_dir, external_wal)
    log.info('the present data are kept in "%s" until the clone has caught up', _main_shelter(record))


def _make_shelter(directory: Path) -> Path:
    inside, beside = _possible_shelters(directory)
    if inside.exists():  # no record names it, so it holds nothing that is needed
        shutil.rmtree(inside)
    (inside / _FILES).mkdir(parents=True)
    inside.chmod(0o700)
    with suppress(OSError):  # only the attempt shows that the directory is a bind mount
        return inside.rename(beside) if _has_place_beside(directory) else inside
    return inside


def _possible_shelters(directory: Path) -> tuple[Path, Path]:
    return directory / remove_data.SHELTER, directory.with_name(f"{directory.name}.replaced")


def _move(entries: list[Path], source: Path, target: Path) -> None:
    for entry in entries:
        entry.rename(target / entry.name)
    files.sync_directory(target)
    files.sync_directory(source)


def note_complete_clone(data_dir: Path) -> None:
    """Records that the clone is complete, so that it outlives a crash. Raises ServerError."""
    if (record := _read(data_dir)) is not None and record.stage is Stage.SHELTERED:
        _write(record._replace(stage=Stage.REPLACED))


def put_back(data_dir: Path) -> None:
    """Removes the clone, whose server must not run, and moves the sheltered data back, if any. Raises ServerError."""
    record = _read(data_dir)
    if record is None or record.stage is Stage.OBSOLETE:
        return
    with files.writing(data_dir):
        if record.stage is Stage.REPLACED:
            _write(record._replace(stage=Stage.SHELTERED))
        if record.stage is not Stage.MOVING:
            _remove_clone(data_dir, record)
            _write(record._replace(stage=Stage.MOVING))
        for directory, place in reversed(record.shelters.items()):
            if (place / _FILES).is_dir():
                _move(_entries(place / _FILES)[::-1], place / _FILES, directory)
        _remove_shelters(record)
    log.warning('the data in "%s" are as they were before the clone', data_dir)


def _remove_clone(data_dir: Path, record: Record) -> None:
    data_dir.mkdir(mode=0o700, exist_ok=True)
    staging.discard(data_dir, list(record.shelters))
    remove_data.remove_outside(data_dir)
    remove_data.empty(data_dir.resolve())
    for directory, place in record.shelters.items():
        # An interrupted clone may have files there that its data directory does not link to yet.
        for path in (directory / entry.name for entry in _entries(place / _FILES)):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)


def recover(data_dir: Path) -> None:
    """Puts the data back if an agent has ended while it replaced them. Raises ServerError."""
    if (record := _read(data_dir)) is not None and record.stage in (Stage.MOVING, Stage.SHELTERED):
        put_back(data_dir)


# --- after the clone --------------------------------------------------------------------------------------------------


def read(data_dir: Path) -> ReplacedData | None:
    """Describes the data that a complete clone has replaced, or returns None if none are kept."""
    try:
        record = _read(data_dir)
    except ServerError:  # what cannot be read is not removed
        return None
    if record is None or record.stage in (Stage.MOVING, Stage.SHELTERED):
        return None
    return ReplacedData(str(_main_shelter(record)), record.wal_end)


def remove(data_dir: Path) -> None:
    """Removes the sheltered data permanently, if there are any. Raises ServerError."""
    record = _read(data_dir)
    if record is None:
        return
    _write(record._replace(stage=Stage.OBSOLETE, wal_end=None))
    if not rewinding.cut_short(data_dir):
        rewinding.unmark(data_dir)  # a later pg_control may get the inode that the mark names
    try:
        _remove_shelters(record)
    except OSError as error:
        files.remove_if_there(_main_shelter(record) / _RECORD)  # another attempt would fail alike
        raise ServerError(
            f'could not remove the replaced data in "{_main_shelter(record)}"',
            detail=f"{error.filename}: {error.strerror}",
            hint="They are no longer needed: delete them by hand.",
        ) from error
    log.info('removed the replaced data in "%s"', _main_shelter(record))


def _remove_shelters(record: Record) -> None:
    """Removes the record last, so that an interrupted removal is continued."""
    for place in reversed(record.shelters.values()):
        for path in (place / _FILES, place):
            if path.exists():
                shutil.rmtree(path)


# --- the record -------------------------------------------------------------------------------------------------------


def _main_shelter(record: Record) -> Path:
    return next(iter(record.shelters.values()))


def _write(record: Record) -> None:
    shelters = {str(directory): str(place) for directory, place in record.shelters.items()}
    wal_end = record.wal_end._asdict() if record.wal_end else None
    document = {"stage": str(record.stage), "shelters": shelters, "wal_end": wal_end}
    files.write(_main_shelter(record) / _RECORD, file_versions.dumps(document), 0o600)


def _read(data_dir: Path) -> Record | None:
    for place in _possible_shelters(data_dir.resolve()):
        if os.path.exists(place / _RECORD):
            document = json_values.fields(json_values.load(files.read_own(place / _RECORD) or ""))
            named = json_values.fields(document.get("shelters"))
            shelters = {Path(directory): Path(str(path)) for directory, path in named.items()}
            # A base backup of another member may have brought that member's record along.
            if document.get("stage") in tuple(Stage) and next(iter(shelters.values()), None) == place:
                return Record(Stage(str(document["stage"])), shelters, _wal_end(document.get("wal_end")))
    return None


def _wal_end(value: object) -> WalEnd | None:
    fields = json_values.fields(value)
    timeline = json_values.timeline(fields.get("timeline"))
    return None if timeline is None else WalEnd(timeline, json_values.position(fields.get("lsn")) or Lsn(0))
