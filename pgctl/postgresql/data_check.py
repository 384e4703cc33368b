"""Looks at the server's files: what would stop a clone or a rewind, how full its volumes are, and whether a page is sound.

Changes nothing. The agent runs as the server's user, so it may read and write the same files.
"""

import os
import re
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from pgctl.model.server.observations import Obstacle, Page, Volume
from pgctl.postgresql.instance import Instance

_NOT_COPIED = frozenset({
    "pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans", "pgsql_tmp",
})  # fmt: skip
"""Directories whose content neither a base backup nor pg_rewind copies. Source: PostgreSQL 15, basebackup.c, filemap.c."""
_SERVERS_OWN = re.compile(r"t?\d[\d_.]*(?:fsm|vm|init)?|[0-9A-F]{4,24}(?:\.\w+)?")
"""The names of relations and of WAL. There are too many to look at each, and only the server makes them."""
_LONGEST_NAME = 99
"""Bytes of a path in a tar archive, in which the server sends a base backup."""
_MOST_NAMES, _MOST_DIRECTORIES, _MOST_OBSTACLES = 5000, 200, 5

RELATION_PATH = r"(?:base/\d+|global|pg_tblspc/\d+/PG_\d+_\d+/\d+)/\d+(?:_fsm|_vm)?"
PAGES_PER_FILE = 131072
_PAGE_SIZE = 8192
_CHECKSUM_AT = 8
_FNV_PRIME = 16777619
_FNV_OFFSETS = (
    0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
    0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
    0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
    0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
)  # fmt: skip
"""They are a part of the format on disk. Source: PostgreSQL 15, checksum_impl.h."""


def obstacles(data_dir: Path) -> tuple[Obstacle, ...]:
    """Returns the first files that the server's user may not read or write, or whose name is too long for a base backup."""
    return tuple(islice(_obstacles(data_dir), _MOST_OBSTACLES))


def _obstacles(data_dir: Path) -> Iterator[Obstacle]:
    directories = [data_dir]
    for directory in islice(directories, _MOST_DIRECTORIES):  # the list grows meanwhile
        with suppress(OSError), os.scandir(directory) as listing:
            for entry in islice(listing, _MOST_NAMES):
                is_followed = entry.name == "pg_wal" or directory.name == "pg_tblspc"
                if entry.name in _NOT_COPIED or (entry.is_symlink() and not is_followed):
                    continue
                is_directory = entry.is_dir()
                if not is_directory and directory != data_dir and _SERVERS_OWN.fullmatch(entry.name):
                    continue
                if obstacle := _obstacle(Path(entry.path), data_dir):
                    yield obstacle
                elif is_directory:
                    directories.append(Path(entry.path))


def _obstacle(path: Path, data_dir: Path) -> Obstacle | None:
    name = path.relative_to(data_dir)
    shown = os.fsencode(path).decode("utf-8", "replace")
    may_read = os.access(path, os.R_OK)
    may_write = os.access(path, os.W_OK)
    if not (path.is_file() or path.is_dir()):  # it has just been removed, or is a socket or a pipe, which are skipped
        return None
    top = name.parts[0]
    beside_tablespace = top == "pg_tblspc" and len(name.parts) > 2 and not name.parts[2].startswith("PG_")
    if not may_read:  # only pg_rewind looks into pg_wal, and beside the server's directory in a tablespace
        return Obstacle(shown, "the server's user may not read it", stops_clone=top != "pg_wal" and not beside_tablespace)
    if len(os.fsencode(name)) > _LONGEST_NAME and top not in ("pg_wal", "pg_tblspc"):
        return Obstacle(shown, f"its path in the data directory is longer than {_LONGEST_NAME} bytes", stops_clone=True)
    return None if may_write else Obstacle(shown, "the server's user may not write it")


def volumes(instance: Instance, log_files: Iterable[Path]) -> tuple[Volume, ...]:
    """Returns each file system that the server writes to, under the first purpose that it has."""
    places = (
        ("data", instance.data_dir),
        ("pg_wal", instance.wal_dir),
        *(("tablespace", link) for link in sorted(instance.data_dir.glob("pg_tblspc/*"))),
        *(("log", file.parent) for file in log_files),
    )
    by_device: dict[int, Volume] = {}
    for place, path in places:
        with suppress(OSError):
            sizes = os.statvfs(path)
            free, total = sizes.f_bavail * sizes.f_frsize, sizes.f_blocks * sizes.f_frsize
            volume = Volume(place, os.path.realpath(path), free, total, sizes.f_favail, sizes.f_files)
            by_device.setdefault(path.stat().st_dev, volume)
    return tuple(by_device.values())


def is_sound(data_dir: Path, page: Page) -> bool | None:
    """Returns whether a page on disk passes its checksum, or None if there is no such page or it is empty.

    The page is read twice before it counts as damaged, because the server may be writing it.
    """
    if not re.fullmatch(RELATION_PATH, page.path) or not 0 <= page.block < 2**32:
        return None
    segment, block = divmod(page.block, PAGES_PER_FILE)
    try:
        with (data_dir / (f"{page.path}.{segment}" if segment else page.path)).open("rb") as file:
            for _ in range(2):
                content = os.pread(file.fileno(), _PAGE_SIZE, block * _PAGE_SIZE)
                if len(content) < _PAGE_SIZE or not any(content):
                    return None
                if struct.unpack_from("=H", content, _CHECKSUM_AT)[0] == _checksum(content, page.block):
                    return True
    except FileNotFoundError:
        return None
    except OSError:
        return False
    return False


def _checksum(content: bytes, block: int) -> int:
    """Computes 32 interleaved FNV-1a sums over the page without its checksum, and two more rounds of zeros."""
    lanes = len(_FNV_OFFSETS)
    blanked = content[:_CHECKSUM_AT] + bytes(2) + content[_CHECKSUM_AT + 2 :] + bytes(2 * 4 * lanes)
    words = memoryview(blanked).cast("I")
    result = block
    for lane, total in enumerate(_FNV_OFFSETS):
        for word in words[lane::lanes]:
            mixed = total ^ word
            total = (mixed * _FNV_PRIME ^ mixed >> 17) & 0xFFFFFFFF
        result ^= total
    return result % 65535 + 1
