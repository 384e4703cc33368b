"""Removes a data directory or sets it aside, together with its linked pg_wal and tablespaces.

A removal needs a permission from `ha.irreversible`. The reason is logged before anything is touched.
"""

import logging
import os
import shutil
from pathlib import Path

from pgctl.model.server import agent_files, permissions
from pgctl.model.server.permissions import Permission, Removal
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.process import rewinding
from pgctl.primitives.errors import ServerError, explained

log = logging.getLogger(__name__)

NEVER_REMOVED = frozenset({"lost+found", agent_files.SHELTER.name})
"""These entries of a directory are not the server's files, and stay when the directory is emptied."""


def linked_directories(data_dir: Path) -> list[tuple[Path, Path]]:
    """Returns each symlink of the data directory with its target directory: pg_wal first, then the tablespaces."""
    links = [data_dir / "pg_wal"]
    pg_tblspc = data_dir / "pg_tblspc"
    if pg_tblspc.is_dir():
        links += sorted(pg_tblspc.iterdir())
    return [(link, link.resolve()) for link in links if link.is_symlink() and link.resolve().is_dir()]


def own_tablespace_files(data_dir: Path, tablespace: Path) -> list[Path]:
    """Returns this server's `PG_<major>_*` directories in a tablespace. Another major version may have some there too."""
    major = files.major_version(data_dir)
    directories = sorted(tablespace.glob(f"PG_{major or '*'}_*"))
    # An interrupted clone may have no PG_VERSION yet. Then a directory counts as its own only if there is no other.
    return directories if major or len(directories) == 1 else []


def remove(data_dir: Path, reason: str, permission: Permission | None, keep: str = "") -> None:
    """Empties the data directory, except for the entry named `keep`. If that fails, the directory is renamed instead.

    Raises ServerError. It raises OSError if the entry `keep` cannot be moved back after the renaming.
    """
    permissions.require(permission, Removal.PRESENT_DATA)
    _remove(data_dir, reason, keep)


def remove_remains(data_dir: Path, reason: str) -> None:
    """Removes files that have no pg_control, so that no server can use them. Raises ServerError if they have one."""
    if (data_dir / files.PG_CONTROL).exists():
        raise ServerError(f'"{data_dir}" is not removed, because it is a data directory')
    _remove(data_dir, reason, keep="")


def _remove(data_dir: Path, reason: str, keep: str) -> None:
    log.warning('removing the data directory "%s": %s', data_dir, reason)
    try:
        external_wal = linked_wal(data_dir)
        remove_linked_files(data_dir)
        if data_dir.is_dir():
            empty(data_dir.resolve(), keep=NEVER_REMOVED | {agent_files.WAL_LINK.name, keep})
            remember_wal(data_dir, external_wal)
    except OSError as error:
        log.error(
            'could not remove "%s": %s; the data directory is renamed instead', error.filename or data_dir, error.strerror
        )
        set_aside(data_dir)
        # The entry to keep has been renamed along with the rest, so it moves back into a new data directory.
        if keep:
            real_dir = data_dir.resolve()
            real_dir.mkdir(mode=0o700)
            (kept_files.path(real_dir, agent_files.FAILED) / keep).rename(real_dir / keep)
    # The mark of an interrupted rewind identifies its data by the inode of pg_control. The next pg_control may get the same
    # inode, and the new data would then count as half rewound.
    rewinding.unmark(data_dir)


def remove_new_files(data_dir: Path, entries_before: frozenset[str] | None) -> None:
    """Removes the entries of `data_dir` that are not in `entries_before`, and its linked files. Raises ServerError.

    If `entries_before` is None the directory did not exist, and is removed too.
    """
    if not data_dir.is_dir():
        return
    with explained(f'could not clean up "{data_dir}"'):
        remove_linked_files(data_dir)
        if entries_before is None:
            shutil.rmtree(data_dir)
        else:
            empty(data_dir.resolve(), keep=entries_before)


def linked_wal(data_dir: Path) -> Path | None:
    """Returns the directory that pg_wal links to, or None if it is no link."""
    link = data_dir / "pg_wal"
    return link.resolve() if link.is_symlink() and link.is_dir() else None


def remember_wal(data_dir: Path, external_wal: Path | None) -> None:
    """Leaves a hidden link, so that the next clone uses the same external WAL directory. Raises OSError."""
    if external_wal is not None:
        (data_dir / agent_files.WAL_LINK.name).unlink(missing_ok=True)
        (data_dir / agent_files.WAL_LINK.name).symlink_to(external_wal)


def remove_linked_files(data_dir: Path) -> None:
    """Removes this server's files behind the links of a data directory. Raises OSError."""
    for link, target in linked_directories(data_dir):
        log.warning('removing the files in "%s", to which the data directory links', target)
        if link.name == "pg_wal":
            empty(target)
            continue
        for directory in own_tablespace_files(data_dir, target):
            shutil.rmtree(directory)


def empty(directory: Path, *, keep: frozenset[str] = NEVER_REMOVED) -> None:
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
    real_dir = data_dir.resolve()
    failed_dir = kept_files.path(real_dir, agent_files.FAILED)
    with explained(f'could not rename "{data_dir}"', hint="Move it away by hand, or make its parent directory writable."):
        if failed_dir.exists():
            remove_linked_files(failed_dir)
            shutil.rmtree(failed_dir)
        move_linked_files(real_dir, agent_files.FAILED.name)
        real_dir.rename(failed_dir)
    log.warning('renamed "%s" to "%s"', real_dir, failed_dir)


def move_linked_files(data_dir: Path, suffix: str) -> None:
    """Moves this server's files out of the directories that it links to, before the data directory is renamed.

    The WAL moves into the data directory. The files of each tablespace move to `<tablespace>.<suffix>`, unless they
    lie inside the data directory. Raises OSError.
    """
    for link, target in reversed(linked_directories(data_dir)):
        if link.name == "pg_wal":
            _move_wal_into_data_dir(link, target)
        elif target.is_relative_to(data_dir):
            # Such a tablespace moves with the data directory, and only a relative link stays valid then.
            link.unlink()
            link.symlink_to(os.path.relpath(target, link.parent))
        else:
            _move_tablespace_files(data_dir, link, target, suffix)


def _move_tablespace_files(data_dir: Path, link: Path, tablespace: Path, suffix: str) -> None:
    """Moves this server's files from a tablespace to `<tablespace>.<suffix>`, and points the tablespace's link there."""
    own_files = own_tablespace_files(data_dir, tablespace)
    sibling = tablespace.with_name(f"{tablespace.name}.{suffix}")
    sibling.mkdir(mode=0o700, exist_ok=True)
    for entry in own_files:
        entry.rename(sibling / entry.name)
    link.unlink()
    link.symlink_to(sibling)


def _move_wal_into_data_dir(link: Path, external_wal: Path) -> None:
    """Replaces the link pg_wal by a directory with the same WAL. The external one stays, empty, for the next clone."""
    wal_copy = link.with_name(agent_files.MOVED_WAL.name)
    shutil.rmtree(wal_copy, ignore_errors=True)
    copy_wal(external_wal, wal_copy)
    link.unlink()
    wal_copy.rename(link)
    empty(external_wal)


def copy_wal(wal: Path, target: Path) -> None:
    """Copies WAL by hard links if possible. Raises OSError."""
    shutil.copytree(wal, target, ignore=shutil.ignore_patterns(*NEVER_REMOVED), copy_function=link_or_copy)
    os.sync()


def link_or_copy(source: str, target: str) -> None:
    """Makes a hard link, or a copy if that fails. Raises OSError."""
    try:
        os.link(source, target)
    except OSError:  # another file system
        shutil.copy2(source, target)
