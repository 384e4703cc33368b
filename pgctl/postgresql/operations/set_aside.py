"""Renames a data directory that may hold data which no other member has. The new name contains the date.

An external pg_wal and the tablespaces move with it. A server can start on the directory after each step, so a crash loses
nothing. The number of kept directories is limited, as each is a full copy; an operator has to review them.
"""

import logging
import os
import shutil
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.postgresql import files
from pgctl.postgresql.operations import disk_space, remove_data
from pgctl.primitives.errors import NotBegun, explained
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

MOST_KEPT = 3
DIVERGED = agent_files.DIVERGED.prefix


def kept_directories(data_dir: Path) -> list[Path]:
    """Returns the diverged data directories that were set aside, oldest first."""
    return files.sibling_directories(data_dir, f"{DIVERGED}-*")


def check(data_dir: Path) -> None:
    """Raises NotBegun if the data directory cannot be set aside.

    That is so if it cannot be renamed, if too many are kept already, or if there is no disk space to move its WAL into it.
    """
    real_dir = data_dir.resolve()
    mounted = next((path for path in (real_dir, real_dir / "pg_wal") if os.path.ismount(path)), None)
    if mounted is not None or not os.access(real_dir.parent, os.W_OK):
        raise NotBegun(
            f'the data directory "{data_dir}" cannot be set aside',
            detail=f'"{mounted}" is a volume of its own' if mounted else f'"{real_dir.parent}" is not writable',
            hint="Copy by hand what only this member has, if it is needed, and run `pgctl reinit`.",
        )
    _check_count(data_dir)
    with files.writing(real_dir):
        if (wal := remove_data.linked_wal(real_dir)) is not None:
            disk_space.require_for_wal(wal, real_dir)


def _check_count(data_dir: Path) -> None:
    directories = kept_directories(data_dir)
    if len(directories) >= MOST_KEPT:
        raise NotBegun(
            f"{len(directories)} data directories that diverged are kept already, and no more will be",
            detail=", ".join(map(str, directories)),
            hint="Check whether their data is needed, and delete them; then this member gets a new copy.",
        )


def rename(data_dir: Path, reason: str, now: Wall, name: str = DIVERGED) -> Path:
    """Renames the directory, and leaves an empty one in its place; returns the new path, which has `name` and the date.

    Raises ServerError.
    """
    check(data_dir)
    real_dir = data_dir.resolve()
    suffix = files.dated_suffix(name, now)
    new_path = files.sibling_path(real_dir, suffix)
    hint = "Move it away by hand, or run `pgctl reinit` if you do not need what only this member has."
    with explained(f'could not set the data directory "{data_dir}" aside', hint=hint):
        mode = real_dir.stat().st_mode & 0o777
        wal = remove_data.linked_wal(real_dir)
        remove_data.move_linked_files(real_dir, suffix)
        real_dir.rename(new_path)
        real_dir.mkdir(mode=mode)
        remove_data.remember_wal(real_dir, wal)
        files.sync_directory(real_dir.parent)
    remark = ", as it may hold what no other member has" if name == DIVERGED else ""
    log.warning('the data directory is kept as "%s"%s: %s', new_path, remark, reason)
    return new_path


def take_back(data_dir: Path, kept_at: Path) -> None:
    """Moves a kept directory back, replacing the data directory. Raises ServerError."""
    real_dir = data_dir.resolve()
    with files.writing(real_dir):
        if real_dir.exists():
            shutil.rmtree(real_dir)
        kept_at.rename(real_dir)
        for link, target in remove_data.linked_directories(real_dir):
            # `remove_data.move_linked_files` may have made the link relative, which pg_basebackup cannot map.
            if not link.readlink().is_absolute():
                link.unlink()
                link.symlink_to(target)
        files.sync_directory(real_dir.parent)


def keep_wal(data_dir: Path, wal: Path, now: Wall) -> None:
    """Moves WAL whose data directory is gone to `<data_dir>.diverged-<date>`. Raises ServerError."""
    if set(os.listdir(wal)) <= remove_data.NEVER_REMOVED:
        return
    _check_count(data_dir)
    kept_wal = files.sibling_path(data_dir, files.dated_suffix(DIVERGED, now)) / "pg_wal"
    message = f'there is WAL in "{wal}" without its data directory, and it could not be set aside'
    with explained(message, hint="Move it away by hand, or delete it if you do not need it."):
        disk_space.require_for_wal(wal, kept_wal)
        kept_wal.parent.mkdir(mode=0o700)
        remove_data.copy_wal(wal, kept_wal)
        remove_data.empty(wal)
    log.warning('WAL that was left in "%s" without its data directory is kept in "%s"', wal, kept_wal)
