"""Measures the file systems that a clone, a restore or a rewind writes to, and ends it before one of them is full.

A `Need` is what will be written to one directory, and a `Volume` is a file system with the sum of its needs. A *guarded*
instance watches the free space while its programs run. A volume's *reserve* is the space that must stay free.
"""

import os
import re
import shutil
import stat
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server import clone_plan
from pgctl.model.server.clone_plan import Volume
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import show_bytes

BLOCK = 512
"""The unit of st_blocks."""
_COMPRESSING = frozenset({"zfs", "btrfs", "bcachefs"})
_BASEBACKUP_PROGRESS = r"\d+/(\d+) kB \(\d+%\), \d+/\d+ tablespace"
"""Matches a line such as `512/23456 kB (2%), 0/1 tablespace`, and captures the total size."""


class Need(NamedTuple):
    """A clone writes between `least` and `most` bytes to a directory, which need not exist yet."""

    directory: Path
    least: int = 0
    most: int = 0


def volumes(needs: Iterable[Need], present_files: Mapping[Path, list[Path]]) -> list[Volume]:
    """Adds up the needs for each file system. Raises OSError.

    `present_files` lists, for each directory, the files that the clone will replace.
    """
    by_device: dict[int, list[Need]] = defaultdict(list)
    for need in needs:
        by_device[_device(need.directory)].append(need)
    measured = []
    for device, device_needs in by_device.items():
        files_on_device = []
        for directory, paths in present_files.items():
            if _device(directory) == device:
                files_on_device += paths
        measured.append(_measure_volume(device_needs, files_on_device))
    return measured


def _measure_volume(needs: Sequence[Need], present_files: list[Path]) -> Volume:
    directory = needs[0].directory
    apparent_bytes = 0
    allocated_bytes = 0
    for status in file_statuses(present_files):
        apparent_bytes += status.st_size
        allocated_bytes += status.st_blocks * BLOCK
    # Only the present data show how well a file system compresses. Without them the ratio is 0, so the clone is not refused
    # beforehand. It is still ended before the disk is full.
    compression_ratio = min(1.0, allocated_bytes / (apparent_bytes or 1)) if _may_compress(directory) else 1.0
    least = int(compression_ratio * sum(need.least for need in needs))
    most = int(compression_ratio * sum(need.most for need in needs))
    total, _, free = shutil.disk_usage(_nearest_existing(directory))
    return Volume(path=str(directory), free=free, total=total, present=allocated_bytes, least=least, most=most)


def file_statuses(paths: Iterable[Path]) -> Iterator[os.stat_result]:
    """Yields the status of each file at or below these paths. Follows no link, and skips what vanishes. Raises OSError."""
    for path in paths:
        with suppress(FileNotFoundError):
            status = path.lstat()
            if stat.S_ISDIR(status.st_mode):
                yield from file_statuses(path.iterdir())
            else:
                yield status


def _nearest_existing(directory: Path) -> Path:
    return next(path for path in (directory, *directory.parents) if os.path.exists(path))


def _device(directory: Path) -> int:
    return _nearest_existing(directory).stat().st_dev


def _may_compress(directory: Path) -> bool:
    mounts = Path("/proc/self/mounts").read_text("utf-8", "surrogateescape")
    return file_system_type(directory.resolve(), mounts) in _COMPRESSING


def file_system_type(directory: Path, mounts: str) -> str | None:
    """Returns the type of the file system that holds a directory. `mounts` has the format of fstab(5)."""
    rows = (line.split(" ") for line in mounts.split("\n") if line)
    types = {Path(row[1].replace("\\040", " ")): row[2] for row in rows}  # by mount point, in which \040 is a space
    return next((types[path] for path in (directory, *directory.parents) if path in types), None)


def guarded(instance: Instance, target_volumes: Sequence[Volume]) -> Instance:
    """Returns an instance whose programs end with a ServerError when a volume has no more than its reserve left.

    pg_basebackup is ended at once if it announces a size that exceeds the usable space of all volumes together.
    """
    # A method that overwrites data in place may begin with less than the reserve, so half of the free space may be used.
    min_free_bytes = {
        Path(volume.path): min(clone_plan.reserved_bytes(volume.total), volume.free // 2) for volume in target_volumes
    }
    usable_bytes = sum(max(0, volume.usable) for volume in target_volumes)
    may_compress = any(map(_may_compress, min_free_bytes))

    def cancelled() -> bool:
        """Returns whether the work was cancelled, and raises ServerError if a disk is nearly full. It is polled."""
        if instance.cancelled():
            return True
        for directory, min_free in min_free_bytes.items():
            with suppress(FileNotFoundError):  # a method may remove the directory, and make it again
                if (free := shutil.disk_usage(_nearest_existing(directory)).free) < min_free:
                    raise _disk_full_error(f'only {show_bytes(free)} were left in "{directory}"')
        return False

    def progress(line: str) -> None:
        announced = re.match(_BASEBACKUP_PROGRESS, line)
        if announced and not may_compress and (size := int(announced[1]) * 1024) > usable_bytes:
            raise _disk_full_error(f"it needs {show_bytes(size)}, and there is space for {show_bytes(usable_bytes)}")
        instance.progress(line)

    return replace(instance, cancelled=cancelled, progress=progress)


def with_full_disk_guard(instance: Instance) -> Instance:
    """Returns the instance with a guard of the file systems that its data are on now. Raises ServerError."""
    with files.writing(instance.data_dir):
        directories = (instance.data_dir, instance.wal_dir, *instance.data_dir.glob("pg_tblspc/*"))
        return guarded(instance, volumes((Need(directory.resolve()) for directory in directories), {}))


def require_for_wal(wal: Path, directory: Path) -> None:
    """Raises NotBegun if moving this WAL to a directory on another file system would fill that. Raises OSError."""
    if _device(wal) == _device(directory):
        return
    size = files.size_of(wal)
    (volume,) = volumes([Need(directory, size, size)], {})
    if volume.least > volume.usable:
        raise NotBegun(
            f'the WAL in "{wal}" does not fit into "{directory}"',
            detail=f"it takes {show_bytes(size)}, and there is space for {show_bytes(max(0, volume.usable))}",
            hint="Free or add disk space there.",
        )


def _disk_full_error(detail: str) -> ServerError:
    return ServerError("copying was stopped before it filled the disk", detail=detail, hint=clone_plan.HINT)
