"""The directories of an upgrade, and their repair after a crash.

Invariant: at every instant the data directory, or what `settle` makes of it, holds all of the old version or all of the new
one.

Proof. The new data are made in `<data_dir>.upgrade`, on the same file system. pg_upgrade renames the old pg_control and
links the old files. No server writes to those files before the new version accepts connections, which happens only after it
is in place. Until then, renaming pg_control back restores the old version. Two renames put the new version in place: first
the old directory is renamed, which is the point of no return, and then the new one. Between them there is no data directory.
A mark, written once all new data are on disk, tells `settle` to do the second rename.
"""

import json
import logging
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import remove_data, staging
from pgctl.postgresql.process import postmasters
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

IDENTIFIER, BEGUN, _COMPLETE = "identifier", "begun", "complete"
"""Marks. IDENTIFIER: an empty cluster of the new version is ready. BEGUN: pg_upgrade may have changed something, which
`settle` has to repair. _COMPLETE: all new data are on disk.
"""
COPY, _UNFINISHED = "copy", "unfinished"
"""The mark of a copy of the new version's server, which this member has not switched to yet."""
LIKE = "like.json"
"""A file in the upgrade's directory with what pg_upgrade needs to know about the stopped server."""
BEGINNING = "pgctl.upgrade.json"
"""A file in data made by a live upgrade: where their subscriptions begin, and the previous system identifier."""


def work_of(data_dir: Path) -> Path:
    """The directory of the upgrade; `data` in it is the new data directory."""
    return files.beside(data_dir, "upgrade")


def new_data(data_dir: Path) -> Path:
    return work_of(data_dir) / "data"


def mark(data_dir: Path, name: str, text: str = "") -> None:
    """Writes a mark into the upgrade's directory. Raises ServerError."""
    files.write(work_of(data_dir) / name, text)


def _marked(data_dir: Path, name: str) -> str:
    """The text of a mark; empty without it."""
    try:
        return (work_of(data_dir) / name).read_text("ascii")
    except (OSError, ValueError):
        return ""


# --- before -----------------------------------------------------------------------------------------------------------


def check(data_dir: Path, major: int) -> None:
    """Raises NotBegun if the new version's data could not replace the present ones."""
    if (why := why_fixed(data_dir, major)) is not None:
        hint = "Use the other way, a live upgrade; or change this while the server is down."
        raise NotBegun(f'the data in "{data_dir}" cannot be upgraded in place', detail=why, hint=hint)


def why_fixed(data_dir: Path, major: int | None) -> str | None:
    """Why data of version `major` (None: of any version) could not replace the current data; None if they could."""
    place = data_dir.resolve()
    wal = place / "pg_wal"
    for path in dict.fromkeys((place, wal, wal.resolve())):
        if os.path.ismount(path):
            return f'"{path}" is a volume of its own, and cannot be renamed'
        if not os.access(path.parent, os.W_OK):
            return f'"{path.parent}" is not writable'
    for path in tablespaces(place):
        if path.is_relative_to(place):
            return f'the tablespace "{path}" lies in the data directory'
        if major is None:
            return "it has tablespaces"  # any version may have left files there
        if found := sorted(path.glob(f"PG_{major}_*")):
            return f'there are files of PostgreSQL {major} already: "{found[0]}"'
    return None


def tablespaces(place: Path) -> list[Path]:
    """The places of a data directory's tablespaces."""
    return [path for link, path in remove_data.linked_directories(place) if link.name != "pg_wal"]


def wal_beside(data_dir: Path, major: int) -> Path | None:
    """The place for the new version's WAL, beside the present one's; None: in its data directory."""
    present = remove_data.wal_elsewhere(data_dir)
    return None if present is None else present.with_name(f"{re.sub(r'[.]pg[0-9]+$', '', present.name)}.pg{major}")


def prepared(data_dir: Path) -> str:
    """The system identifier of prepared data of the new version; empty if there are none."""
    return "" if (work_of(data_dir) / BEGUN).exists() else _marked(data_dir, IDENTIFIER)


def begin_copy(data_dir: Path) -> None:
    """Makes a place for a copy of another server's data. Raises ServerError, and OSError."""
    work, wal = work_of(data_dir), remove_data.wal_elsewhere(data_dir)
    work.mkdir(mode=0o700)
    mark(data_dir, COPY, _UNFINISHED)
    new_data(data_dir).mkdir(mode=0o700)
    if wal is not None:
        beside = wal.with_name(f"{wal.name}.upgrade")
        beside.mkdir(mode=0o700, exist_ok=True)
        remove_data.remember_wal(new_data(data_dir), beside)


def copied(data_dir: Path) -> str:
    """The system identifier of the copy, or "unfinished"; empty if there is no copy."""
    return _marked(data_dir, COPY)


def former_identifier(data_dir: Path) -> str:
    """The system identifier before a live upgrade; empty if no live upgrade made these data, or if it is unknown."""
    try:
        return str(json.loads((data_dir / BEGINNING).read_text("utf-8"))[-1])
    except (OSError, ValueError, LookupError, TypeError):
        return ""


# --- the exchange -----------------------------------------------------------------------------------------------------


def sync(instance: Instance) -> None:
    """Makes all of the new version's data durable, and waits for no other file system. Raises ServerError."""
    new = new_data(instance.data_dir)
    places = {new, (new / "pg_wal").resolve(), *tablespaces(instance.data_dir.resolve())}
    done = instance.run_script(["sync", "--file-system", *map(str, places)], None)
    done.require("the new version's data could not be written to disk")


def exchange(data_dir: Path, now: Wall) -> Path:
    """Replaces the present data by the new version's, which are durable; returns where the old ones are kept. Raises
    ServerError.
    """
    place, work = data_dir.resolve(), work_of(data_dir)
    goal = files.beside(place, files.dated(f"pg{files.known_major(place)}", now))
    with files.writing(place.parent):
        mark(data_dir, _COMPLETE)
        place.rename(goal)
        files.sync_directory(place.parent)
        _take_place(place, work)
    return goal


def _take_place(place: Path, work: Path) -> None:
    (work / "data").rename(place)
    files.sync_directory(place.parent)
    shutil.rmtree(work)


# --- after a crash, or a failure ----------------------------------------------------------------------------------------


def settle(instance: Instance, *, keep_copy: bool = False) -> str:
    """Cleans up after an interrupted upgrade. Returns the data's major version if pg_upgrade had begun, else an empty text.

    Call it only while no upgrade is under way. With `keep_copy` a live upgrade may be. Raises ServerError.
    """
    place, work = instance.data_dir.resolve(), work_of(instance.data_dir)
    if not work.is_dir() or (keep_copy and copied(instance.data_dir) and not (work / _COMPLETE).exists()):
        return ""
    for name in (IDENTIFIER, BEGUN, _COMPLETE, COPY, LIKE):
        files.read_own(work / name)  # what a later release has begun is not for this one to repair
    begun = (work / BEGUN).exists()
    with files.writing(place.parent):
        if begun:
            _end_programs(instance, work)
        if (work / _COMPLETE).exists() and (work / "data").is_dir() and not (place / "PG_VERSION").exists():
            _take_place(place, work)
        else:
            _restore_control(place)
            discard(instance.data_dir)
    if not begun:
        return ""
    major = str(files.known_major(place))
    log.warning("an upgrade was cut short: the data are those of PostgreSQL %s, and whole", major)
    return major


def _end_programs(instance: Instance, work: Path) -> None:
    """Ends pg_upgrade, which outlives a killed agent, and the servers that it started."""
    postmasters.end_all_in(instance, work)
    left = postmasters.find(instance)
    if left is not None and " -b " in postmasters.title(left.pid):  # as pg_upgrade alone starts it
        postmasters.kill_tree(instance, left)


def _restore_control(place: Path) -> None:
    control = place / files.PG_CONTROL
    renamed = control.with_name("pg_control.old")
    if renamed.exists() and not control.exists():
        renamed.rename(control)
        files.sync_directory(control.parent)


def discard(data_dir: Path) -> None:
    """Removes prepared data of the new version. Raises OSError."""
    work, new = work_of(data_dir), new_data(data_dir)
    staging.discard(new, tablespaces(data_dir.resolve()))
    if (new / "PG_VERSION").exists():
        major = files.known_major(new)
        remove_data.remove_outside(new)
        for path in tablespaces(data_dir.resolve()):
            for own in path.glob(f"PG_{major}_*"):
                shutil.rmtree(own)
    if work.exists():
        shutil.rmtree(work)


# --- the former version's data ------------------------------------------------------------------------------------------


def kept(data_dir: Path) -> list[Path]:
    """Data directories of former versions, oldest first."""
    return [path for path in files.all_beside(data_dir, "pg[0-9][0-9]-*") if (path / "PG_VERSION").is_file()]


def remove(path: Path) -> None:
    """Removes a former version's data, with their files elsewhere. Raises ServerError."""
    try:
        remove_data.remove_outside(path)
        moved = [place for _, place in remove_data.linked_directories(path) if place.name.endswith(path.suffix)]
        for place in moved:  # a tablespace's files, which were set aside with the data
            place.rmdir()
        shutil.rmtree(path)
    except OSError as error:
        raise ServerError(f'could not remove "{error.filename}"', detail=error.strerror or str(error)) from error


# --- what else is in a data directory -----------------------------------------------------------------------------------

_LEFT = re.compile(r"\..*|(pg_)?log|.*\.(pid|signal|unfinished|old)|backup_label.*|tablespace_map.*|current_logfiles|core.*")
"""Files that describe only the old server."""


def carry_over(old: Path, new: Path) -> None:
    """Copies the operator's files and pgctl's own: configuration, certificates, the copy of the settings. Raises OSError."""
    for entry in _others(old, new):
        target = new / entry.name
        if entry.is_dir(follow_symlinks=False):
            shutil.copytree(entry, target, symlinks=True, copy_function=remove_data.link_or_copy)
            continue
        target.unlink(missing_ok=True)
        shutil.copy2(entry, target, follow_symlinks=False)


def _others(old: Path, new: Path) -> Iterator["os.DirEntry[str]"]:
    """Files that initdb does not make, and the configuration files."""
    made = set(os.listdir(new))
    with os.scandir(old) as entries:
        for entry in entries:
            if not _LEFT.fullmatch(entry.name) and (entry.name not in made or entry.name.endswith((".conf", ".opts"))):
                yield entry
