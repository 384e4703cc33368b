"""Finds the earlier backups that an incremental backup of pg_basebackup builds on, for pg_combinebackup.

Source: PostgreSQL 17, 25.3.3 Making an Incremental Backup; pg_combinebackup.
"""

import re
import struct
from pathlib import Path

from pgctl.postgresql import files

MANIFEST = "backup_manifest"
_MANIFEST_ENTRY = re.compile(r'Path": "([^"]*)", "Size": (\d+)')
_INCREMENTAL_FILE = re.compile(r"/INCREMENTAL\.(?=\d)")
"""Matches in the name of a file that has only the changed blocks, such as `base/5/INCREMENTAL.1259`."""
_START_POSITION = re.compile(r"^START WAL LOCATION: (\S+).*^START TIMELINE: (\d+)", re.DOTALL | re.MULTILINE)
"""Matches the LSN and the timeline in backup_label at which a backup starts."""
_BASE_POSITION = re.compile(r"^INCREMENTAL FROM LSN: (\S+)\nINCREMENTAL FROM TLI: (\d+)", re.MULTILINE)
"""Matches the same for the backup that an incremental one builds on."""


def chain(backup_dir: Path, manifest: str) -> tuple[Path, ...]:
    """Returns the backups needed to restore `backup_dir`: a full one, then each incremental one up to `backup_dir`.

    All must be in the same parent directory. The result is empty if one is missing, or if they are tar files, which
    pg_combinebackup cannot read. Raises OSError, ServerError.
    """
    if not _INCREMENTAL_FILE.search(manifest):
        return (backup_dir,)
    system_identifier = identifier(backup_dir)
    by_start: dict[tuple[str, ...], Path] = {}
    for path in sorted(backup_dir.parent.iterdir()):
        label = _read_backup_label(path) if (path / MANIFEST).is_file() else ""
        # If two backups start at the same position, the full one wins: it was combined from the other.
        start = _START_POSITION.search(label)
        if not start or identifier(path) != system_identifier:
            continue
        is_full = not _BASE_POSITION.search(label)
        if is_full or start.groups() not in by_start:
            by_start[start.groups()] = path
    # Walk back to the full backup. Each incremental one names the position at which its predecessor started.
    backup_dirs: tuple[Path, ...] = (backup_dir,)
    while base_position := _BASE_POSITION.search(_read_backup_label(backup_dirs[0])):
        earlier = by_start.get(base_position.groups())
        if earlier is None or earlier in backup_dirs:
            return ()
        backup_dirs = (earlier, *backup_dirs)
    # An incremental backup whose label names no predecessor is a tar file, or is damaged.
    return backup_dirs if len(backup_dirs) > 1 else ()


def size(backup_dirs: tuple[Path, ...]) -> int:
    """Returns the size of the combined backup in bytes. An incremental file counts with at least its previous size."""
    sizes: dict[str, int] = {}
    for backup_dir in backup_dirs:
        previous_sizes = sizes
        sizes = {}
        for path, listed_size in _MANIFEST_ENTRY.findall(files.read_text(backup_dir / MANIFEST) or ""):
            full_path = _INCREMENTAL_FILE.sub("/", path)
            sizes[full_path] = (
                max(int(listed_size), previous_sizes.get(full_path, 0)) if full_path != path else int(listed_size)
            )
    return sum(sizes.values())


def identifier(backup_dir: Path) -> str:
    """Returns the system identifier, with which pg_control begins; empty if that is in a tar file."""
    control = backup_dir / files.PG_CONTROL
    return str(struct.unpack("=Q", control.read_bytes()[:8])[0]) if control.is_file() else ""


def _read_backup_label(backup_dir: Path) -> str:
    return files.read_text(backup_dir / "backup_label") or ""
