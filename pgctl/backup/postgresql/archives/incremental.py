"""Incremental backups. Each holds the changes since an earlier backup; pg_combinebackup combines them into a full one.

Source: PostgreSQL 17, 25.3.3 Making an Incremental Backup; pg_combinebackup.
"""

import re
import struct
from pathlib import Path

from pgctl.postgresql import files

MANIFEST = "backup_manifest"
_FILE = re.compile(r'Path": "([^"]*)", "Size": (\d+)')
_PART = re.compile(r"/INCREMENTAL\.(?=\d)")
"""Part of the name of a file that has only some blocks."""
_START = re.compile(r"^START WAL LOCATION: (\S+).*^START TIMELINE: (\d+)", re.DOTALL | re.MULTILINE)
_SINCE = re.compile(r"^INCREMENTAL FROM LSN: (\S+)\nINCREMENTAL FROM TLI: (\d+)", re.MULTILINE)


def chain(place: Path, manifest: str) -> tuple[Path, ...]:
    """The backups needed to restore the one in `place`: a full one, then each incremental one, ending with `place`.

    All must be in the same parent directory. The result is empty if one is missing, or if they are tar files, which
    pg_combinebackup cannot read. Raises OSError, ServerError.
    """
    if not _PART.search(manifest):
        return (place,)
    cluster = identifier(place)
    by_start: dict[tuple[str, ...], Path] = {}
    for path in sorted(place.parent.iterdir()):
        text = _label(path) if (path / MANIFEST).is_file() else ""
        # If two backups start at the same position, the full one wins: it was combined from the other.
        start = _START.search(text)
        if start and identifier(path) == cluster and (start.groups() not in by_start or not _SINCE.search(text)):
            by_start[start.groups()] = path
    links: tuple[Path, ...] = (place,)
    while since := _SINCE.search(_label(links[0])):
        earlier = by_start.get(since.groups())
        if earlier is None or earlier in links:
            return ()
        links = (earlier, *links)
    return links if len(links) > 1 else ()


def size(links: tuple[Path, ...]) -> int:
    """The size of the combined backup in bytes. A partial file counts with at least its size in the previous backup."""
    sizes: dict[str, int] = {}
    for place in links:
        former = sizes
        sizes = {}
        for path, listed in _FILE.findall(files.read_text(place / MANIFEST) or ""):
            whole = _PART.sub("/", path)
            sizes[whole] = max(int(listed), former.get(whole, 0)) if whole != path else int(listed)
    return sum(sizes.values())


def identifier(place: Path) -> str:
    """The system identifier, with which pg_control begins; empty if that is in a tar file."""
    control = place / files.PG_CONTROL
    return str(struct.unpack("=Q", control.read_bytes()[:8])[0]) if control.is_file() else ""


def _label(place: Path) -> str:
    return files.read_text(place / "backup_label") or ""
