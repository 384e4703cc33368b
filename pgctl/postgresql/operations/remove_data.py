"""Removes a data directory or sets it aside, together with its linked pg_wal and tablespaces.

A removal takes the permission of the gate `ha.irreversible`. The reason is logged before anything is touched.
"""

import logging
import os
import shutil
from pathlib import Path

from pgctl.model.server import permissions
from pgctl.model.server.permissions import Permission, Removal
from pgctl.postgresql import files
from pgctl.postgresql.process import rewinding
from pgctl.primitives.errors import ServerError, explained

log = logging.getLogger(__name__)

WAL_LINK = ".pg_wal"
"""In an empty data directory, this link remembers the location of pg_wal."""

SHELTER = ".pgctl-replaced"
"""On a volume, this directory holds the data that a clone replaces (`replaced_data`)."""

KEPT = frozenset({"lost+found", SHELTER})


def linked_directories(data_dir: Path) -> list[tuple[Path, Path]]:
    """Pairs of a symlink and its target directory: pg_wal first, then the tablespaces."""
    links = [data_dir / "pg_wal"]
    spaces = data_dir / "pg_tblspc"
    if spaces.is_dir():
        links += sorted(spaces.iterdir())
    return [(link, link.resolve()) for link in links if link.is_symlink() and link.resolve().is_dir()]


def own_tablespace_files(data_dir: Path, path: Path) -> list[Path]:
    """The files of this server in a tablespace's directory; another major version's may lie beside them."""
    major = files.major_version(data_dir)
    found = sorted(path.glob(f"PG_{major or '*'}_*"))
    return found if major or len(found) == 1 else []  # a clone that was cut short may not say of what version it is


def remove(data_dir: Path, reason: str, permission: Permission | None, keep: str = "") -> None:
    """Removes everything except `keep`. If the file system refuses, sets it aside instead.

    Raises ServerError; with `keep` also OSError.
    """
    permissions.require(permission, Removal.PRESENT_DATA)
    _remove(data_dir, reason, keep)


def remove_remains(data_dir: Path, reason: str) -> None:
    """Removes files that have no pg_control, so that no server can use them. Raises ServerError if they have one."""
    if (data_dir / files.PG_CONTROL).exists():
        raise ServerError(f'"{data_dir}" is not removed, because it is a data directory')
    _remove(data_dir, reason, "")


def _remove(data_dir: Path, reason: str, keep: str) -> None:
    log.warning('removing the data directory "%s": %s', data_dir, reason)
    try:
        place = wal_elsewhere(data_dir)
        remove_outside(data_dir)
        if data_dir.is_dir():
            empty(data_dir.resolve(), keep=KEPT | {WAL_LINK, keep})
            remember_wal(data_dir, place)
    except OSError as error:
        log.error(
            'could not remove "%s": %s; the data directory is renamed instead', error.filename or data_dir, error.strerror
        )
        set_aside(data_dir)
        if keep:
            place = data_dir.resolve()
            place.mkdir(mode=0o700)
            (files.beside(place, "failed") / keep).rename(place / keep)
    rewinding.unmark(data_dir)  # the next pg_control may get the same inode


def remove_new(data_dir: Path, before: frozenset[str] | None) -> None:
    """Removes the entries of `data_dir` that are not in `before`, and its linked files. Raises ServerError.

    If `before` is None the directory did not exist, and is removed too.
    """
    if not data_dir.is_dir():
        return
    with explained(f'could not clean up "{data_dir}"'):
        remove_outside(data_dir)
        if before is None:
            shutil.rmtree(data_dir)
        else:
            empty(data_dir.resolve(), keep=before)


def wal_elsewhere(data_dir: Path) -> Path | None:
    """What pg_wal links to, if it is a link."""
    link = data_dir / "pg_wal"
    return link.resolve() if link.is_symlink() and link.is_dir() else None


def remember_wal(data_dir: Path, place: Path | None) -> None:
    """Keeps the place of pg_wal for the next copy. Raises OSError."""
    if place is not None:
        (data_dir / WAL_LINK).unlink(missing_ok=True)
        (data_dir / WAL_LINK).symlink_to(place)


def remove_outside(data_dir: Path) -> None:
    """Removes this server's files behind the links of a data directory. Raises OSError."""
    for link, path in linked_directories(data_dir):
        log.warning('removing the files in "%s", to which the data directory links', path)
        if link.name == "pg_wal":
            empty(path)
            continue
        for own in own_tablespace_files(data_dir, path):
            shutil.rmtree(own)


def empty(directory: Path, *, keep: frozenset[str] = KEPT) -> None:
    """Empties a directory but keeps it, as it may be a mount point. The same holds for pg_wal in it. Raises OSError."""
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.name in keep:
                continue
            if entry.name == "pg_wal" and os.path.ismount(entry.path):
                empty(Path(entry.path))
                continue
            if entry.is_dir(follow_symlinks=False):
                shutil.rmtree(entry.path)
            else:
                os.unlink(entry.path)


def set_aside(data_dir: Path) -> None:
    """Renames the data directory and its tablespaces to `.failed`, replacing older data of that name.

    Raises ServerError.
    """
    if not data_dir.exists():
        return
    place = data_dir.resolve()
    goal = files.beside(place, "failed")
    with explained(f'could not rename "{data_dir}"', hint="Move it away by hand, or make its parent directory writable."):
        if goal.exists():
            remove_outside(goal)
            shutil.rmtree(goal)
        take_along(place, "failed")
        place.rename(goal)
    log.warning('renamed "%s" to "%s"', place, goal)


def take_along(data_dir: Path, suffix: str) -> None:
    """Moves this server's files out of the directories that it links to, before the data directory is renamed.

    The WAL moves into the data directory. The files of each tablespace move to `<tablespace>.<suffix>`, unless they
    lie inside the data directory. Raises OSError.
    """
    for link, path in reversed(linked_directories(data_dir)):
        if link.name == "pg_wal":
            _bring_home(link, path)
            continue
        if path.is_relative_to(data_dir):
            link.unlink()
            link.symlink_to(os.path.relpath(path, link.parent))
            continue
        own = own_tablespace_files(data_dir, path)
        beside = path.with_name(f"{path.name}.{suffix}")
        beside.mkdir(mode=0o700, exist_ok=True)
        for entry in own:
            entry.rename(beside / entry.name)
        link.unlink()
        link.symlink_to(beside)


def _bring_home(link: Path, path: Path) -> None:
    """Makes pg_wal a plain directory. The directory that it linked to stays for the next copy."""
    home = link.with_name("pg_wal.moved")
    shutil.rmtree(home, ignore_errors=True)
    copy_wal(path, home)
    link.unlink()
    home.rename(link)
    empty(path)


def copy_wal(wal: Path, goal: Path) -> None:
    """Copies WAL by hard links if possible. Raises OSError."""
    shutil.copytree(wal, goal, ignore=shutil.ignore_patterns(*KEPT), copy_function=link_or_copy)
    os.sync()


def link_or_copy(source: str, target: str) -> None:
    """Makes a hard link, or a copy if that fails. Raises OSError."""
    try:
        os.link(source, target)
    except OSError:  # another file system
        shutil.copy2(source, target)
