"""Keeps a member's data while a clone replaces them, and puts them back if the clone fails.

The clone needs the same paths, so the present files move out of its way. Each directory that holds some of them (the data
directory, an external pg_wal, each tablespace) gets a *shelter* on its own file system, so that moving is only renaming.
The shelter is `<directory>.replaced`. If the directory is a volume, or its parent is not writable, it is a hidden
subdirectory instead. If the next clone begins before `ha.irreversible` has allowed their removal, the files stay in the
shelter under a name with the date, until an operator deletes them.

Invariant. The shelter of the data directory holds a record of all shelters and of the `Stage`. The record is written before
each step, and each step may be repeated. So after a crash at any point `recover` can put the data back whole.

The stages follow each other in these ways:

    a clone (`shelter`, then `note_complete_clone`)     MOVING, SHELTERED, REPLACED
    a clone that has failed (`put_back`)                back through the same stages, and then no record
    the old data are deleted (`remove`)                 REPLACED, OBSOLETE, no record
    the next clone needs the shelters (`vacate`)        REPLACED, KEEPING, no record

*Sheltered* files are those of the current replacement. *Kept* files are those of an earlier one, under their dated name.
"""

import fcntl
import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server import agent_files, permissions
from pgctl.model.server.permissions import Permission, Removal
from pgctl.model.server.server_state import REPLACED_FILES, ReplacedData, WalEnd
from pgctl.model.values import json_values
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.postgresql.operations import remove_data, staging
from pgctl.postgresql.process import rewinding
from pgctl.primitives import file_versions
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

_RECORD_FILE = "record.json"
_FILES_DIR = REPLACED_FILES
"""The subdirectory of a shelter that holds the files."""
_KEPT_PREFIX = "kept"


class Stage(StrEnum):
    MOVING = "moving"  # the files are partly in their shelters, and no clone has written anything
    SHELTERED = "sheltered"  # all files are in their shelters, and whatever is in their place belongs to the clone
    REPLACED = "replaced"  # the clone is complete
    OBSOLETE = "obsolete"  # the shelters are being removed
    KEEPING = "keeping"  # the files are being renamed to `kept_as`


class Record(NamedTuple):
    """The state of a replacement, as it is stored in the shelter of the data directory."""

    stage: Stage
    shelters: dict[Path, Path]
    """The shelter of each directory. The data directory comes first."""
    wal_end: WalEnd | None = None
    """The end of the sheltered data's WAL. They are kept until the clone has WAL up to there."""
    kept_as: str = ""
    """The dated name that the files get in the stage KEEPING."""


# --- where the data are -------------------------------------------------------------------------------------------------


def first_volume(data_dir: Path) -> Path | None:
    """Returns the first of the server's directories whose shelter must lie inside it, or None. Raises OSError."""
    return next((directory for directory, _ in own_files(data_dir) if not _can_have_sibling(directory)), None)


def _can_have_sibling(directory: Path) -> bool:
    return not os.path.ismount(directory) and os.access(directory.parent, os.W_OK)


def inner_shelter(data_dir: Path) -> Path | None:
    """Returns a shelter that holds files and lies inside one of the server's directories, or None if there is none."""
    record = _read_record(data_dir)
    shelters = list(record.shelters.values()) if record else []
    shelters += [path.parent for path in _kept_paths(data_dir)]
    return next((shelter_dir for shelter_dir in shelters if shelter_dir.name == agent_files.SHELTER.name), None)


def _kept_paths(data_dir: Path) -> Iterator[Path]:
    for paths in kept_copies(data_dir):
        yield from paths


def check_rewind(data_dir: Path) -> None:
    """Raises NotBegun if pg_rewind would delete kept data: it removes every file that its source lacks."""
    with files.writing(data_dir):
        endangered = [path for path in _kept_paths(data_dir) if path.parent.name == agent_files.SHELTER.name]
    if endangered:
        raise NotBegun(
            f'pg_rewind would delete the data that are kept in "{endangered[0].parent}"',
            hint="Move that directory to another volume, or delete it; then this member is rewound.",
        )


def own_files(data_dir: Path) -> Iterator[tuple[Path, list[Path]]]:
    """Yields each directory that holds files of this server, with these files. The data directory comes first."""
    real_dir = data_dir.resolve()
    wal = real_dir / "pg_wal"
    wal_is_volume = os.path.ismount(wal)
    yield real_dir, [entry for entry in _movable_entries(real_dir) if not (wal_is_volume and entry == wal)]
    if wal_is_volume:
        yield wal, _movable_entries(wal)
    for link, target in remove_data.linked_directories(real_dir):
        if not target.is_relative_to(real_dir):
            entries = _movable_entries(target) if link == wal else remove_data.own_tablespace_files(real_dir, target)
            yield target, entries


def _movable_entries(directory: Path) -> list[Path]:
    """Lists a directory, with `global` first: once pg_control has moved, no server can start on the remaining files."""
    names = (name for name in os.listdir(directory) if name not in remove_data.NEVER_REMOVED)
    return [directory / name for name in sorted(names, key=lambda name: name != "global")]


# --- moving the data out of the way, and back ---------------------------------------------------------------------------


def shelter(data_dir: Path, wal_end: WalEnd | None, now: Wall) -> None:
    """Moves the data into shelters. After an OSError or a ServerError the caller must call `put_back`."""
    staging.discard(data_dir, tablespaces=[])
    files_by_directory = dict(own_files(data_dir))
    external_wal = remove_data.linked_wal(data_dir)
    shelters = {directory: _make_shelter(directory, now) for directory in files_by_directory}
    record = Record(Stage.MOVING, shelters, wal_end)
    _write_record(record)
    for directory, entries in files_by_directory.items():
        _move(entries, directory, record.shelters[directory] / _FILES_DIR)
    _write_record(record._replace(stage=Stage.SHELTERED))
    remove_data.remember_wal(data_dir, external_wal)
    log.info('the present data are kept in "%s" until the clone has caught up', _data_dir_shelter(record))


def _make_shelter(directory: Path, now: Wall) -> Path:
    """Creates and returns the directory's shelter: next to it if files can be renamed to there, or else inside it.

    To find that out, it makes both shelters, tries to rename an empty directory from the inner one to the outer one, and
    removes the shelter that is not needed.
    """
    inside, sibling = _possible_shelters(directory)
    chosen = inside
    inside.mkdir(mode=0o700, exist_ok=True)
    _make_files_directory(inside, now)
    if _can_have_sibling(directory):
        with suppress(OSError):  # the rename fails for a bind mount, which nothing else reveals
            sibling.mkdir(mode=0o700, exist_ok=True)
            _make_files_directory(sibling, now)
            (inside / _FILES_DIR).rename(sibling / _FILES_DIR)
            chosen = sibling
        unused = inside if chosen == sibling else sibling
        for path in (unused / _FILES_DIR, unused):
            _remove_if_empty(path)
    files.sync_directory(chosen)
    files.sync_directory(chosen.parent)
    return chosen


def _make_files_directory(shelter_dir: Path, now: Wall) -> None:
    """Makes a shelter's empty directory for the files. Files that are already there are of unknown origin, and are kept."""
    _remove_if_empty(shelter_dir / _FILES_DIR)
    if (shelter_dir / _FILES_DIR).exists():
        (shelter_dir / _FILES_DIR).rename(shelter_dir / files.dated_suffix(_KEPT_PREFIX, now))
    (shelter_dir / _FILES_DIR).mkdir(mode=0o700)


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()


def _possible_shelters(directory: Path) -> tuple[Path, Path]:
    """Returns the path of a shelter inside the directory, and the path of one next to it."""
    return directory / agent_files.SHELTER.name, Path(agent_files.REPLACED.path(directory))


def _move(entries: list[Path], source: Path, target: Path) -> None:
    for entry in entries:
        entry.rename(target / entry.name)
    files.sync_directory(target)
    files.sync_directory(source)


def note_complete_clone(data_dir: Path) -> None:
    """Records that the clone is complete, so that it outlives a crash. Raises ServerError."""
    if (record := _read_record(data_dir)) is not None and record.stage is Stage.SHELTERED:
        _write_record(record._replace(stage=Stage.REPLACED))


def put_back(data_dir: Path) -> None:
    """Removes the clone, whose server must not run, and moves the sheltered data back, if any. Raises ServerError."""
    record = _read_record(data_dir)
    if record is None or record.stage in (Stage.OBSOLETE, Stage.KEEPING):
        return
    with files.writing(data_dir):
        # The stages are passed backwards, and each is recorded, so that `recover` continues here after a crash.
        if record.stage is Stage.REPLACED:
            _write_record(record._replace(stage=Stage.SHELTERED))
        if record.stage is not Stage.MOVING:
            _remove_clone(data_dir, record)
            _write_record(record._replace(stage=Stage.MOVING))
        for directory, shelter_dir in reversed(record.shelters.items()):
            if (shelter_dir / _FILES_DIR).is_dir():
                pg_control_last = _movable_entries(shelter_dir / _FILES_DIR)[::-1]
                _move(pg_control_last, shelter_dir / _FILES_DIR, directory)
        _remove_shelters(record)
    log.warning('the data in "%s" are as they were before the clone', data_dir)


def _remove_clone(data_dir: Path, record: Record) -> None:
    """Deletes the files of the clone, so that the sheltered files can take their place again."""
    data_dir.mkdir(mode=0o700, exist_ok=True)
    staging.discard(data_dir, list(record.shelters))
    remove_data.remove_linked_files(data_dir)
    remove_data.empty(data_dir.resolve())
    for directory, shelter_dir in record.shelters.items():
        # An interrupted clone may have files there that its data directory does not link to yet.
        for path in (directory / entry.name for entry in _movable_entries(shelter_dir / _FILES_DIR)):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)


def recover(data_dir: Path) -> None:
    """Puts the data back if an agent has ended while it replaced them. Raises ServerError.

    If the agent has ended while it renamed them to keep them permanently, that renaming is finished instead.
    """
    record = _read_record(data_dir)
    if record is None:
        return
    if record.stage in (Stage.MOVING, Stage.SHELTERED):
        put_back(data_dir)
    elif record.stage is Stage.KEEPING:
        _keep_permanently(record)


# --- after the clone --------------------------------------------------------------------------------------------------


def read(data_dir: Path) -> ReplacedData | None:
    """Describes the data that a complete clone has replaced, or returns None if none are kept."""
    try:
        record = _read_record(data_dir)
    except ServerError:  # what cannot be read is not removed
        return None
    if record is None or record.stage not in (Stage.REPLACED, Stage.OBSOLETE):
        return None
    return ReplacedData(str(_data_dir_shelter(record)), record.wal_end)


def kept_copies(data_dir: Path) -> Iterator[tuple[Path, ...]]:
    """Yields the paths of each copy that a complete clone has replaced, oldest first. Raises OSError and ServerError."""
    for shelter_dir in filter(os.path.isdir, _possible_shelters(data_dir.resolve())):
        for kept_dir in sorted(shelter_dir.glob(f"{_KEPT_PREFIX}-*")):
            links = remove_data.linked_directories(kept_dir)
            # The copy's own WAL and tablespaces have its dated name. Any other link may lead to files that are in use.
            wal_and_tablespaces = [target for _, target in links if target.name == kept_dir.name]
            yield kept_dir, *wal_and_tablespaces
    # The data that the last clone has replaced are a copy too, until they are removed.
    if (record := _read_record(data_dir)) is not None and record.stage is Stage.REPLACED:
        sheltered = [shelter_dir / _FILES_DIR for shelter_dir in record.shelters.values()]
        yield *sheltered, _data_dir_shelter(record) / _RECORD_FILE


def vacate(data_dir: Path, now: Wall) -> None:
    """Frees the shelters for the next clone. Their data are kept, unless their removal has begun. Raises ServerError."""
    with _locked_record(data_dir) as record:
        if record is not None and record.stage is Stage.OBSOLETE:
            _remove_obsolete(data_dir, record)
        elif record is not None and record.stage is Stage.REPLACED:
            keeping = record._replace(stage=Stage.KEEPING, kept_as=files.dated_suffix(_KEPT_PREFIX, now))
            _write_record(keeping)
            _keep_permanently(keeping)


def _keep_permanently(record: Record) -> None:
    """Renames the files, and links them to their own WAL and tablespaces, so that a server can be started on them."""
    kept_dir = _data_dir_shelter(record) / record.kept_as
    with files.writing(kept_dir):
        for shelter_dir in record.shelters.values():
            if (shelter_dir / _FILES_DIR).exists():
                (shelter_dir / _FILES_DIR).rename(shelter_dir / record.kept_as)
                files.sync_directory(shelter_dir)
        if kept_dir.is_dir():
            _relink_kept_data(record, kept_dir)
        (_data_dir_shelter(record) / _RECORD_FILE).unlink()
    log.warning('the data from before the last clone are kept in "%s" until you delete them', kept_dir)


def _relink_kept_data(record: Record, kept_dir: Path) -> None:
    """Points the links of a kept data directory at its own WAL and tablespaces, instead of those of the clone."""
    data_dir = next(iter(record.shelters))
    wal_volume = (kept_dir / "pg_wal", data_dir / "pg_wal")  # a pg_wal that was a mount point needs a new link
    for link, target in (wal_volume, *remove_data.linked_directories(kept_dir)):
        is_inner_tablespace = link.name != "pg_wal" and target.is_relative_to(data_dir)
        if target in record.shelters:  # an external pg_wal or tablespace, whose files are in a shelter of their own
            _replace_link(link, record.shelters[target] / record.kept_as, scratch=kept_dir / ".link")
        elif is_inner_tablespace and not target.is_relative_to(kept_dir):  # its files have moved with the data
            _replace_link(link, kept_dir / target.relative_to(data_dir), scratch=kept_dir / ".link")


def _replace_link(link: Path, target: Path, scratch: Path) -> None:
    """Points a link at `target` atomically, by making the new link at `scratch` and renaming it."""
    scratch.unlink(missing_ok=True)
    scratch.symlink_to(target)
    scratch.rename(link)
    files.sync_directory(link.parent)


def remove(data_dir: Path, permission: Permission | None) -> None:
    """Permanently removes the data that a complete clone has replaced, if there are any. Raises ServerError."""
    permissions.require(permission, Removal.REPLACED_DATA)
    with _locked_record(data_dir) as record:
        if record is not None and record.stage in (Stage.REPLACED, Stage.OBSOLETE):
            _write_record(record._replace(stage=Stage.OBSOLETE, wal_end=None))
            _remove_obsolete(data_dir, record)


def _remove_obsolete(data_dir: Path, record: Record) -> None:
    # The marker file of an interrupted rewind names the inode of a pg_control. A marker about the obsolete data is removed,
    # because deleting those data frees that inode, and a later pg_control with the same inode would seem half rewound.
    if not rewinding.was_interrupted(data_dir):
        rewinding.unmark(data_dir)
    try:
        _remove_shelters(record)
    except OSError as error:
        files.remove_if_there(_data_dir_shelter(record) / _RECORD_FILE)  # another attempt would fail alike
        raise ServerError(
            f'could not remove the replaced data in "{_data_dir_shelter(record) / _FILES_DIR}"',
            detail=f"{error.filename}: {error.strerror}",
            hint="They are no longer needed: delete them by hand.",
        ) from error
    log.info('removed the replaced data in "%s"', _data_dir_shelter(record))


def _remove_shelters(record: Record) -> None:
    """Deletes the shelters with their files. The record goes last, so that an interrupted removal is continued."""
    for shelter_dir in reversed(record.shelters.values()):
        if (shelter_dir / _FILES_DIR).exists():
            shutil.rmtree(shelter_dir / _FILES_DIR)
        (shelter_dir / _RECORD_FILE).unlink(missing_ok=True)
        _remove_if_empty(shelter_dir)


# --- the record -------------------------------------------------------------------------------------------------------


def _data_dir_shelter(record: Record) -> Path:
    """Returns the shelter of the data directory, which holds the record."""
    return next(iter(record.shelters.values()))


@contextmanager
def _locked_record(data_dir: Path) -> Iterator[Record | None]:
    """Locks the record against other threads, and yields it. A removal runs in its own thread, and may meet a new clone."""
    with ExitStack() as stack:
        if (record := _read_record(data_dir)) is not None:
            with files.writing(data_dir), suppress(FileNotFoundError):
                descriptor = os.open(_data_dir_shelter(record), os.O_RDONLY)
                stack.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield _read_record(data_dir)  # read again, as another thread may have changed it before the lock was granted


def _write_record(record: Record) -> None:
    shelters = {str(directory): str(shelter_dir) for directory, shelter_dir in record.shelters.items()}
    wal_end = record.wal_end._asdict() if record.wal_end else None
    document = {"stage": str(record.stage), "shelters": shelters, "wal_end": wal_end, "kept_as": record.kept_as}
    files.write(_data_dir_shelter(record) / _RECORD_FILE, file_versions.dumps(document), 0o600)


def _read_record(data_dir: Path) -> Record | None:
    for shelter_dir in _possible_shelters(data_dir.resolve()):
        if os.path.exists(shelter_dir / _RECORD_FILE):
            document = json_values.fields(json_values.load(files.read_versioned(shelter_dir / _RECORD_FILE) or ""))
            stored_shelters = json_values.fields(document.get("shelters"))
            shelters = {Path(directory): Path(str(path)) for directory, path in stored_shelters.items()}
            # A base backup of another member may have brought that member's record along.
            is_about_this_data_dir = next(iter(shelters.values()), None) == shelter_dir
            if document.get("stage") in tuple(Stage) and is_about_this_data_dir:
                kept_as = str(document.get("kept_as") or "")
                return Record(Stage(str(document["stage"])), shelters, _parse_wal_end(document.get("wal_end")), kept_as)
    return None


def _parse_wal_end(value: object) -> WalEnd | None:
    fields = json_values.fields(value)
    timeline = json_values.timeline(fields.get("timeline"))
    return None if timeline is None else WalEnd(timeline, json_values.position(fields.get("lsn")) or Lsn(0))
