"""Builds a base backup or a new cluster in a subdirectory of the data directory, and moves it into place when complete.

That subdirectory is the *staged* copy. The next clone recognizes an interrupted one by its prefix, and removes it. Each
name is unique, as the program of a killed agent may still write for a moment. A tablespace is staged in a subdirectory of
its own location, unless it is an *inner* one, which lies inside the data directory.

pg_basebackup needs empty directories. But pg_wal may be a volume with a lost+found, and a tablespace may hold the files of
another major version. While there are no data, a hidden link remembers the location of an external pg_wal.

A base backup takes these steps: `prepare`, pg_basebackup, `move_in_inner_tablespaces`, and `finish`, which ends with
`put_in_place`. A new cluster needs only `prepare`, initdb and `put_in_place`. An operator's command is not staged: it writes
straight into the data directory, inside `emptied`.
"""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.postgresql import files
from pgctl.postgresql.operations import disk_space, remove_data
from pgctl.primitives.errors import ServerError

PREFIX = agent_files.STAGED.prefix


def prepare(data_dir: Path, tablespaces: list[Path], major: int) -> Path:
    """Removes earlier staged copies, and returns the path for a new one, which does not exist yet.

    Raises ServerError if a tablespace already holds files of this major version. Raises OSError.
    """
    discard(data_dir, tablespaces)  # before the check: this also removes what an interrupted `finish` has moved
    for tablespace in tablespaces:
        version_directories = sorted(tablespace.glob(f"PG_{major}_*"))
        if version_directories:
            raise ServerError(
                f'the directory of a tablespace holds files of a server of this version: "{version_directories[0]}"',
                hint="Delete them if no server on this host uses them; else map the tablespace to another directory, with "
                "tablespace-mapping in postgresql.basebackup.",
            )
    if not data_dir.exists():
        data_dir.mkdir(mode=0o700, parents=True)
    staged = Path(tempfile.mkdtemp(prefix=f"{PREFIX}-", dir=data_dir))
    staged.rmdir()  # pg_basebackup creates it with the mode of the source's data directory
    return staged


def staged_tablespace(staged: Path, tablespace: Path) -> Path:
    """Returns the directory to copy a tablespace to. One inside the data directory is staged beside the other data."""
    inner_path = _path_inside_data_dir(staged.parent, tablespace)
    if inner_path is None:
        return tablespace / staged.name
    return _inner_tablespaces_dir(staged) / inner_path / staged.name


def move_in_inner_tablespaces(staged: Path, tablespaces: list[Path]) -> None:
    """Moves the inner tablespaces into the staged copy, and points their links at the final locations. Raises OSError."""
    link_by_target = {target: link for link, target in remove_data.linked_directories(staged)}
    for tablespace in tablespaces:
        inner_path = _path_inside_data_dir(staged.parent, tablespace)
        staged_location = staged_tablespace(staged, tablespace).resolve()
        if inner_path is None or staged_location not in link_by_target:  # it is outside, or the backup has no link to it
            continue
        destination = staged / inner_path
        destination.mkdir(mode=0o700, parents=True, exist_ok=True)
        for entry in staged_location.iterdir():
            # The source sends such a tablespace twice if it knows its data directory by another path.
            if (destination / entry.name).exists():
                shutil.rmtree(destination / entry.name)
            entry.rename(destination / entry.name)
        files.sync_directory(destination)
        link = link_by_target[staged_location]  # in pg_tblspc
        link.unlink()
        link.symlink_to(tablespace)
    shutil.rmtree(_inner_tablespaces_dir(staged), ignore_errors=True)


def _inner_tablespaces_dir(staged: Path) -> Path:
    """Returns the directory that receives the inner tablespaces, as pg_basebackup needs `staged` itself empty."""
    return staged.with_name(f"{staged.name}.tablespaces")


def _path_inside_data_dir(data_dir: Path, tablespace: Path) -> Path | None:
    """Returns the path of a tablespace relative to the data directory, or None if it lies outside."""
    real_dir = data_dir.resolve()
    return tablespace.resolve().relative_to(real_dir) if tablespace.resolve().is_relative_to(real_dir) else None


def discard(data_dir: Path, tablespaces: list[Path]) -> None:
    """Removes what an interrupted copy left. Raises OSError."""
    for staged in data_dir.glob(f"{PREFIX}*"):
        remove_data.remove_linked_files(staged)
        shutil.rmtree(staged)
    for tablespace in tablespaces:
        for staged in tablespace.glob(f"{PREFIX}*"):
            shutil.rmtree(staged)


def finish(staged: Path) -> None:
    """Completes a staged base backup: makes it a standby, unstages its tablespaces, and calls `put_in_place`.

    Raises OSError.
    """
    (staged / "standby.signal").touch()
    # The backup may include former data that the source keeps in this directory. This member keeps its own under that name.
    if (staged / agent_files.SHELTER.name).exists():
        shutil.rmtree(staged / agent_files.SHELTER.name)
    for link in (staged / "pg_tblspc").iterdir():
        if link.is_symlink() and Path(os.readlink(link)).name == staged.name:
            _unstage_tablespace(link)
    files.sync_directory(staged / "pg_tblspc")
    put_in_place(staged)


def _unstage_tablespace(link: Path) -> None:
    """Moves a staged tablespace's files up into the tablespace's own directory, and points the link there."""
    staged_location = Path(os.readlink(link))
    tablespace = staged_location.parent
    for entry in staged_location.iterdir():
        entry.rename(tablespace / entry.name)
    staged_location.rmdir()
    files.sync_directory(tablespace)
    link.unlink()
    link.symlink_to(tablespace)


def put_in_place(staged: Path) -> None:
    """Moves the files of the staged copy up into the data directory, and removes the staged directory. Raises OSError.

    `global` with pg_control moves last, because only that file makes it a data directory.
    """
    data_dir = staged.parent
    move_wal_out(clone_dir=staged, wal_directory=external_wal(data_dir), data_dir=data_dir)
    for name in sorted(os.listdir(staged), key=lambda name: name == "global"):
        if name == "global":
            files.sync_directory(data_dir)  # a power cut must not leave pg_control without the rest
        (staged / name).rename(data_dir / name)
    data_dir.chmod(staged.stat().st_mode & 0o777)
    staged.rmdir()
    (data_dir / agent_files.WAL_LINK.name).unlink(missing_ok=True)
    files.sync_directory(data_dir)


def external_wal(data_dir: Path) -> Path | None:
    """Returns the location for an external pg_wal: the volume that is mounted there, the remembered directory, or None."""
    if os.path.ismount(data_dir / "pg_wal"):
        return data_dir / "pg_wal"
    remembered = data_dir / agent_files.WAL_LINK.name
    return remembered.resolve() if remembered.is_dir() else None


@contextmanager
def emptied(data_dir: Path) -> Iterator[None]:
    """Removes our hidden files for a program that needs an empty directory. Raises ServerError.

    After the block, the new pg_wal is moved to its external location.
    """
    wal_directory = external_wal(data_dir)
    with files.writing(data_dir):
        discard(data_dir, tablespaces=[])
        (data_dir / agent_files.WAL_LINK.name).unlink(missing_ok=True)
        yield
        # The program has written straight into the data directory, so that is the clone.
        move_wal_out(clone_dir=data_dir, wal_directory=wal_directory, data_dir=data_dir)


def move_wal_out(clone_dir: Path, wal_directory: Path | None, data_dir: Path) -> None:
    """Moves a new clone's WAL to its external location, `wal_directory`, if there is one. Raises OSError and ServerError.

    `clone_dir` is where the clone is now, and `data_dir` is where it will run. The clone gets a link to its WAL, unless
    `wal_directory` is a volume that is mounted on the pg_wal of `data_dir`.
    """
    wal = clone_dir / "pg_wal"
    if wal_directory is None or wal.is_symlink() or wal_directory == wal:
        return  # the WAL is to stay inside, or the program has put it outside already
    disk_space.require_for_wal(wal, wal_directory)
    for entry in wal.iterdir():
        shutil.move(entry, wal_directory / entry.name)
    os.sync()  # it may have come from another file system
    wal.rmdir()
    if wal_directory != data_dir / "pg_wal":
        wal.symlink_to(wal_directory)
