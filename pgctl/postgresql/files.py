"""Writes files atomically, and answers simple questions about a data directory.

A file is replaced by rename after fsync, so that a reader finds the old text or the new one, also after a crash.
"""

import errno
import os
import shutil
import stat
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from pathlib import Path

from pgctl.model.server.server_state import DiskSpace
from pgctl.primitives import file_versions, linux
from pgctl.primitives.errors import ServerError, explained
from pgctl.primitives.units import Wall

PG_CONTROL = "global/pg_control"
"""A directory without this file is no data directory."""


@contextmanager
def writing(path: Path) -> Iterator[None]:
    """Turns an OSError in the block into a ServerError that names `path`, or the failing file if `path` is a directory."""
    try:
        yield
    except OSError as error:
        failed_path = error.filename if error.filename and path.is_dir() else path
        is_disk_full = error.errno == errno.ENOSPC
        hint = "Free space on this file system." if is_disk_full else "Check the owner and the permissions of the directory."
        raise ServerError(f'could not write "{failed_path}"', detail=error.strerror or str(error), hint=hint) from error


def read_text(path: Path) -> str | None:
    """Returns the content, or None when the file is absent. Raises ServerError."""
    try:
        with open(path, "rb", buffering=0) as file:  # each cycle reads twenty files, and text mode costs twice as much
            text = file.readall().decode("utf-8", "surrogateescape")
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ServerError(f'could not read "{path}"', detail=error.strerror or str(error)) from error
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_versioned(path: Path, newest: int = 1) -> str | None:
    """Returns the content of a file in one of pgctl's own formats, or None if the file is absent.

    Raises ServerError if the file cannot be read, or if its format version is later than `newest`.
    """
    text = read_text(path)
    if text:
        file_versions.check_text(path, text, newest)
    return text


def write_if_changed(path: Path, text: str, mode: int | None = None) -> bool:
    """Replaces the file if its content or mode differs, and returns whether it did. Raises ServerError."""
    mode = mode or default_file_mode(path.parent)
    with writing(path):
        if read_text(path) == text and stat.S_IMODE(path.stat().st_mode) == mode:
            return False
        write(path, text, mode)
    return True


def write(path: Path, content: str | bytes, mode: int | None = None) -> None:
    """Replaces the file: temporary file, fsync, rename, fsync of the directory. Raises ServerError.

    Without a `mode`, the file gets that of `default_file_mode`.
    """
    with writing(path):
        fd, temporary = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
        try:
            with os.fdopen(fd, "wb") as out:
                os.fchmod(out.fileno(), mode or default_file_mode(path.parent))
                out.write(content if isinstance(content, bytes) else content.encode("utf-8", "surrogateescape"))
                out.flush()
                os.fsync(out.fileno())
            os.replace(temporary, path)
        except OSError:
            Path(temporary).unlink(missing_ok=True)
            raise
        sync_directory(path.parent)


def append(path: Path, text: str) -> None:
    """Adds all of the text to the end of a file, or none of it. Raises ServerError.

    Unlike `write` it needs no new file, so it mostly works on a full disk, and in a directory that cannot be written.
    """
    with writing(path):
        file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, default_file_mode(path.parent))
        try:
            content = text.encode("utf-8", "surrogateescape")
            size = os.fstat(file).st_size
            if os.write(file, content) < len(content):
                os.ftruncate(file, size)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            os.fsync(file)
        finally:
            os.close(file)


def sync_directory(path: Path) -> None:
    """Makes renames and removals in a directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def remove_if_there(path: Path) -> bool:
    """Removes a file durably, and returns whether it existed. Raises ServerError."""
    with writing(path), suppress(FileNotFoundError):
        path.unlink()
        sync_directory(path.parent)
        return True
    return False


@contextmanager
def memory_file(text: str) -> Iterator[Path]:
    """Yields the path of a file of mode 0600 for a program to read, such as a password file. Raises ServerError.

    It exists only in memory and inside the block, so a killed agent leaves nothing behind.
    """
    with explained("could not make a file in memory"):
        fd = linux.memfd_create("pgctl")
    try:
        os.fchmod(fd, 0o600)
        with open(fd, "w", encoding="utf-8", errors="surrogateescape", closefd=False) as out:
            out.write(text)
        yield Path(f"/proc/{os.getpid()}/fd/{fd}")
    finally:
        os.close(fd)


def default_file_mode(directory: Path) -> int:
    """Returns the mode for a new file: 0640 if the group may read the directory, else 0600. Source: initdb -g."""
    with suppress(OSError):
        if directory.stat().st_mode & stat.S_IRGRP:
            return 0o640
    return 0o600


def is_empty(data_dir: Path) -> bool:
    """Returns whether a directory is absent, or has only hidden files, lost+found and a volume for pg_wal.

    Raises OSError.
    """
    if (data_dir / PG_CONTROL).exists():
        return False
    try:
        names = os.listdir(data_dir)
    except FileNotFoundError:
        return True
    return all(
        name.startswith(".") or name == "lost+found" or (name == "pg_wal" and os.path.ismount(data_dir / name))
        for name in names
    )


def sibling_path(data_dir: Path, suffix: str) -> Path:
    """Returns the path `<data_dir>.<suffix>`, which has the same parent as the real data directory."""
    return Path(f"{os.path.realpath(data_dir)}.{suffix}")


def dated_suffix(name: str, now: Wall) -> str:
    """Returns the suffix for files that are set aside, such as `diverged-20261218T140500`."""
    return datetime.fromtimestamp(now, UTC).strftime(f"{name}-%Y%m%dT%H%M%S")


def sibling_directories(data_dir: Path, pattern: str) -> list[Path]:
    """Returns the directories `<data_dir>.<pattern>`, sorted by name.

    Each reading of a stopped server asks for them, while writes may wait. With many other files a glob is slower.
    """
    real_dir = data_dir.resolve()
    prefix = f"{real_dir.name}."
    try:
        names = [name for name in os.listdir(real_dir.parent) if name.startswith(prefix)]
    except OSError:
        return []
    paths = (real_dir.parent / name for name in sorted(names) if fnmatchcase(name.removeprefix(prefix), pattern))
    return [path for path in paths if path.is_dir()]


def major_version(data_dir: Path) -> str | None:
    """Returns the content of PG_VERSION, or None. Raises ServerError."""
    text = read_text(data_dir / "PG_VERSION")
    return text.strip() if text is not None else None


def known_major(data_dir: Path) -> int:
    """Returns the major version of the data, 0 if unknown. Raises ServerError."""
    text = major_version(data_dir) or ""
    return int(text) if text.isdigit() else 0


def disk_space(data_dir: Path | str) -> DiskSpace | None:
    """Returns the disk space for the data directory and pg_wal; None without a data directory.

    Free space is rounded down to a thousandth of the disk, so that it does not change in every cycle.
    """
    wal = Path(data_dir, "pg_wal")
    try:
        free, total = _free_and_total_bytes(data_dir)
        wal_free, wal_total = _free_and_total_bytes(wal if wal.exists() else data_dir)
    except OSError:
        return None
    return DiskSpace(free, total, wal_free, wal_total)


def _free_and_total_bytes(path: Path | str) -> tuple[int, int]:
    """Returns the free space of a file system, rounded down to a thousandth of its size, and that size."""
    total, _, free = shutil.disk_usage(path)
    thousandth = max(1, total // 1000)
    return free - free % thousandth, total


def stamp(paths: Iterable[Path | str]) -> object:
    """Returns a value that changes with the content, the owner or the mode of these files."""
    stamps = {}
    for path in paths:
        with suppress(OSError):
            status = os.stat(path)
            stamps[path] = status.st_ino, status.st_size, status.st_mode, status.st_ctime_ns
    return stamps


def size_of(root: Path) -> int:
    """Returns the bytes of all files below a directory. Files that vanish meanwhile are skipped."""
    total = 0
    for directory, _, names in os.walk(root):
        for name in names:
            with suppress(FileNotFoundError):
                total += os.lstat(os.path.join(directory, name)).st_size
    return total
