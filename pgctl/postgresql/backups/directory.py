"""A directory with results of pg_basebackup, each in a directory of its own: plain, or as tar files.

The manifest is written last, so a backup without one is not complete; its time is when the backup ended, or later where it
was copied since. Source: PostgreSQL 15, 77 Backup Manifest Format; pg_basebackup.
"""

import re
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from pgctl.errors import ServerError, explained
from pgctl.model import lsn as lsns
from pgctl.model.orders.backups import Backup
from pgctl.postgresql import files
from pgctl.postgresql.backups import incremental
from pgctl.postgresql.backups.source import Ask, Source

_SIZE = re.compile(r'"Size": (\d+)')
_IDENTIFIER = re.compile(r'"System-Identifier": (\d+)')
_RANGE = re.compile(r'"Timeline": (\d+), "Start-LSN": "[^"]*", "End-LSN": "([^"]*)"')
"""The WAL that the backup needs to be consistent."""
_UNPACKED_BY = {".lz4": "lz4", ".zst": "zstd"}
"""tar has to be told, or does not know either in older versions; the others it sees by itself."""


@dataclass(frozen=True, slots=True)
class Directory(Source):
    """`path` is on this host, or mounted here; `program` finds one of PostgreSQL's."""

    path: Path
    program: Callable[[str], str] = str

    def __str__(self) -> str:
        return str(self.path)

    def backups(self, ask: Ask) -> tuple[Backup, ...]:
        """The backups; incremental ones only if they can be combined."""
        with self._reading():
            return tuple(backup for place in sorted(self.path.iterdir()) for backup in _read(place))

    def restore(self, backup: Backup, place: Path) -> tuple[Sequence[str], ...]:
        found = self.path / backup.label
        archives = sorted(found.glob("*.tar*"))
        spaces = [path for path in (found / "pg_tblspc").glob("*") if not archives]
        spaces += [path for path in archives if path.name.partition(".")[0] not in ("base", "pg_wal")]
        if spaces:
            raise ServerError(
                f'the backup "{found}" has tablespaces',
                detail=", ".join(path.name for path in spaces),
                hint="Restore it by hand: only pgBackRest and Barman know where these are to lie.",
            )
        if archives:
            parts = {path.name.partition(".")[0]: path for path in archives}
            goals = {"base": place, "pg_wal": place / "pg_wal"}
            return tuple(_unpack(parts[name], goal) for name, goal in goals.items() if name in parts)
        with self._reading():
            links = incremental.chain(found, files.read_text(found / incremental.MANIFEST) or "")
        match links:
            case ():
                raise ServerError(f'the backup "{found}" is incremental, and one that it builds on is gone')
            case (_,):
                return (["cp", "-a", f"{found}/.", str(place)],)
            case _:
                combine = _installed(self.program("pg_combinebackup"), found)
                return ([combine, f"--output={place}", *map(str, links)],)

    def _reading(self) -> AbstractContextManager[None]:
        return explained(f'could not read the backups in "{self.path}"')


def _unpack(archive: Path, goal: Path) -> Sequence[str]:
    program = _UNPACKED_BY.get(archive.suffix)
    by = [f"--use-compress-program={_installed(program, archive)}"] if program else []
    return ["tar", *by, "-xf", str(archive), "-C", str(goal)]


def _installed(program: str, needed_by: Path) -> str:
    """Raises ServerError where it is not: before anything is touched."""
    if shutil.which(program) is None:
        raise ServerError(f'"{needed_by}" needs {program}, which is not installed here', hint="Install it on this host.")
    return program


def _read(place: Path) -> Iterator[Backup]:
    """The backup in this directory, if it is one, and whole. Raises OSError, ServerError."""
    manifest = place / incremental.MANIFEST
    text = files.read_text(manifest) if place.is_dir() else None
    ranges = _RANGE.findall(text or "")
    if text is None or not ranges or not (links := incremental.chain(place, text)):
        return
    timeline, end = ranges[-1]
    size = sum(map(int, _SIZE.findall(text))) if links == (place,) else incremental.size(links)
    # From PostgreSQL 17 on the manifest tells the cluster.
    identifier = found[1] if (found := _IDENTIFIER.search(text)) else incremental.identifier(place)
    yield Backup(place.name, manifest.stat().st_mtime, int(timeline), lsns.parse(end), size, identifier)
