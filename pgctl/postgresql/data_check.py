"""Inspects the server's files: what would stop a clone or a rewind, how full the volumes are, and whether a page is damaged.

An *obstacle* is a file on which pg_basebackup or pg_rewind would fail. This module changes nothing. The agent runs as the
server's user, so it may read and write the same files as the server.
"""

import os
import pwd
import re
import shlex
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from pgctl.model.server.observations import Obstacle, Page, Volume
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

_ESSENTIAL_PATHS = (".", "global", "global/pg_control", "PG_VERSION", "base", "pg_wal")
_NOT_COPIED = frozenset({
    "pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans", "pgsql_tmp",
})  # fmt: skip
"""Directories whose content neither a base backup nor pg_rewind copies. Source: PostgreSQL 15, basebackup.c, filemap.c."""
_RELATION_OR_WAL_NAME = re.compile(r"t?\d[\d_.]*(?:fsm|vm|init)?|[0-9A-F]{4,24}(?:\.\w+)?")
"""This matches names such as `16384_fsm` and `000000010000000000000003`.

Such files are too many to check, and only the server creates them.
"""
_MAX_PATH_BYTES = 99
"""Bytes of a path in a tar archive, in which the server sends a base backup."""
_MAX_ENTRIES_PER_DIRECTORY = 5000
_MAX_DIRECTORIES = 200
_MAX_OBSTACLES = 5
"""These three limits keep the scan short, however many files there are."""

RELATION_PATH = r"(?:base/\d+|global|pg_tblspc/\d+/PG_\d+_\d+/\d+)/\d+(?:_fsm|_vm)?"
"""This matches a relation's path in the data directory, such as `base/5/16384`."""
PAGES_PER_FILE = 131072
_PAGE_SIZE = 8192
_CHECKSUM_OFFSET = 8
"""The two bytes of pd_checksum begin at this offset in a page's header."""
_FNV_PRIME = 16777619
_FNV_OFFSETS = (
    0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
    0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
    0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
    0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
)  # fmt: skip
"""The initial values of the page checksum are a part of the format on disk. Source: PostgreSQL 15, checksum_impl.h."""


def require_access(data_dir: Path) -> None:
    """Raises ServerError if this user may not read the data directory, as after root has copied it. It may be missing."""
    user = _user_name(os.getuid())
    for parent in reversed(data_dir.parents):
        if os.path.isdir(parent) and not os.access(parent, os.X_OK):
            raise ServerError(
                f'"{data_dir}" cannot be read',
                detail=f'Permission denied for {user} on "{parent}"',
                hint=f"Run `chmod a+x {shlex.quote(str(parent))}` as root, and start the agent if it has ended.",
            )
    for path in (data_dir / name for name in _ESSENTIAL_PATHS):
        needed_access = os.R_OK | os.X_OK if os.path.isdir(path) else os.R_OK
        with suppress(OSError):
            owner = path.stat().st_uid
            if not os.access(path, needed_access):
                top = shlex.quote(os.path.realpath(path if path.is_symlink() else data_dir))
                fix = f"chmod -R u+rwX {top}" if owner == os.getuid() else f"chown -R {user} {top}"
                detail = f"Permission denied for {user}; it belongs to {_user_name(owner)}"
                raise ServerError(
                    f'"{path}" cannot be read',
                    detail=detail,
                    hint=f"Run `{fix}` as root, and start the agent if it has ended.",
                )


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def obstacles(data_dir: Path) -> tuple[Obstacle, ...]:
    """Returns the first files that the server's user may not read or write, or whose name is too long for a base backup."""
    return tuple(islice(_scan_for_obstacles(data_dir), _MAX_OBSTACLES))


def _scan_for_obstacles(data_dir: Path) -> Iterator[Obstacle]:
    """Walks the data directory level by level. Like a base backup, it follows only the links of pg_wal and tablespaces."""
    directories = [data_dir]
    for directory in islice(directories, _MAX_DIRECTORIES):  # the list grows meanwhile
        with suppress(OSError), os.scandir(directory) as listing:
            for entry in islice(listing, _MAX_ENTRIES_PER_DIRECTORY):
                is_link_followed = entry.name == "pg_wal" or directory.name == "pg_tblspc"
                if entry.name in _NOT_COPIED or (entry.is_symlink() and not is_link_followed):
                    continue
                is_directory = entry.is_dir()
                is_file_in_subdirectory = not is_directory and directory != data_dir
                if is_file_in_subdirectory and _RELATION_OR_WAL_NAME.fullmatch(entry.name):
                    continue
                if obstacle := _check_path(Path(entry.path), data_dir):
                    yield obstacle
                elif is_directory:
                    directories.append(Path(entry.path))


def _check_path(path: Path, data_dir: Path) -> Obstacle | None:
    """Returns why this file is an obstacle, or None.

    pg_rewind must read and write every file. A clone only reads, and its tar archive leaves out pg_wal and whatever lies in
    a tablespace outside the server's `PG_<version>` directory.
    """
    relative_path = path.relative_to(data_dir)
    printable_path = os.fsencode(path).decode("utf-8", "replace")
    may_read = os.access(path, os.R_OK)
    may_write = os.access(path, os.W_OK)
    if not (path.is_file() or path.is_dir()):  # it has just been removed, or is a socket or a pipe, which are skipped
        return None
    top_directory = relative_path.parts[0]
    is_in_tablespace = top_directory == "pg_tblspc" and len(relative_path.parts) > 2
    is_outside_version_directory = is_in_tablespace and not relative_path.parts[2].startswith("PG_")
    if not may_read:
        only_rewind_needs_it = top_directory == "pg_wal" or is_outside_version_directory
        return Obstacle(printable_path, "the server's user may not read it", stops_clone=not only_rewind_needs_it)
    if len(os.fsencode(relative_path)) > _MAX_PATH_BYTES and top_directory not in ("pg_wal", "pg_tblspc"):
        return Obstacle(
            printable_path, f"its path in the data directory is longer than {_MAX_PATH_BYTES} bytes", stops_clone=True
        )
    return None if may_write else Obstacle(printable_path, "the server's user may not write it")


def volumes(instance: Instance, log_files: Iterable[Path]) -> tuple[Volume, ...]:
    """Returns each file system that the server writes to. One with several purposes is listed once, under the first."""
    directories = (
        ("data", instance.data_dir),
        ("pg_wal", instance.wal_dir),
        *(("tablespace", link) for link in sorted(instance.data_dir.glob("pg_tblspc/*"))),
        *(("log", file.parent) for file in log_files),
    )
    by_device: dict[int, Volume] = {}
    for purpose, path in directories:
        with suppress(OSError):
            sizes = os.statvfs(path)
            free = sizes.f_bavail * sizes.f_frsize
            total = sizes.f_blocks * sizes.f_frsize
            volume = Volume(purpose, os.path.realpath(path), free, total, free_inodes=sizes.f_favail, inodes=sizes.f_files)
            by_device.setdefault(path.stat().st_dev, volume)
    return tuple(by_device.values())


def is_sound(data_dir: Path, page: Page) -> bool | None:
    """Returns whether a page on disk passes its checksum, or None if there is no such page or it is empty.

    The page is read twice before it counts as damaged, because the server may be writing it.
    """
    if not re.fullmatch(RELATION_PATH, page.path) or not 0 <= page.block < 2**32:
        return None
    segment, block = divmod(page.block, PAGES_PER_FILE)
    segment_path = f"{page.path}.{segment}" if segment else page.path
    try:
        with (data_dir / segment_path).open("rb") as file:
            for _ in range(2):
                content = os.pread(file.fileno(), _PAGE_SIZE, block * _PAGE_SIZE)
                if len(content) < _PAGE_SIZE or not any(content):
                    return None
                (stored_checksum,) = struct.unpack_from("=H", content, _CHECKSUM_OFFSET)
                if stored_checksum == _checksum(content, page.block):
                    return True
    except FileNotFoundError:
        return None
    except OSError:
        return False
    return False


def _checksum(content: bytes, block: int) -> int:
    """Computes the checksum of a page as PostgreSQL's pg_checksum_page does.

    The page's 32-bit words are dealt out to 32 *lanes*, and each lane is hashed by a variant of FNV-1a. The stored checksum
    counts as zero, and each lane ends with two more words of zeros. The lanes and the block number are combined by XOR.
    """
    lanes = len(_FNV_OFFSETS)
    page_without_checksum = content[:_CHECKSUM_OFFSET] + bytes(2) + content[_CHECKSUM_OFFSET + 2 :]
    two_zero_words_per_lane = bytes(2 * 4 * lanes)
    words = memoryview(page_without_checksum + two_zero_words_per_lane).cast("I")
    result = block
    for lane, lane_hash in enumerate(_FNV_OFFSETS):
        for word in words[lane::lanes]:
            mixed = lane_hash ^ word
            lane_hash = ((mixed * _FNV_PRIME) ^ (mixed >> 17)) & 0xFFFFFFFF
        result ^= lane_hash
    return result % 65535 + 1  # it fits into 16 bits, and is never zero
