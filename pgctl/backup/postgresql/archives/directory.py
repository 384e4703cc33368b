"""A directory of backups made by pg_basebackup, each in its own subdirectory, in plain or tar format.

pg_basebackup writes the manifest last, so a backup without one is incomplete. The manifest's modification time counts as the
end of the backup; it is later if the backup was copied since. Source: PostgreSQL 15, 77 Backup Manifest Format;
pg_basebackup.
"""

import re
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from pgctl.backup.postgresql.archives import incremental
from pgctl.backup.postgresql.archives.source import AskProgram, RunProgram, Source
from pgctl.backup.rules.catalog import Backup
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError, explained

_SIZE = re.compile(r'"Size": (\d+)')
_IDENTIFIER = re.compile(r'"System-Identifier": (\d+)')
_RANGE = re.compile(r'"Timeline": (\d+), "Start-LSN": "([^"]*)", "End-LSN": "([^"]*)"')
"""The WAL that the backup needs to be consistent."""
_ADDED = "is present on disk but not in the manifest"
_UNPACKED_BY = {".lz4": "lz4", ".zst": "zstd"}
"""Programs that must be named to tar, as older versions know neither. tar detects the other formats itself."""


@dataclass(frozen=True, slots=True)
class Directory(Source):
    """`path` is local or mounted on this host. `program` returns the path of a PostgreSQL program."""

    path: Path
    program: Callable[[str], str] = str

    def __str__(self) -> str:
        return str(self.path)

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        """The backups; incremental ones only if they can be combined."""
        with self._reading():
            return tuple(backup for place in sorted(self.path.iterdir()) for backup in _read_backup(place))

    def restore(self, backup: Backup, place: Path) -> tuple[Sequence[str], ...]:
        backup_dir = self.path / backup.label
        archives = sorted(backup_dir.glob("*.tar*"))
        tablespaces = [path for path in (backup_dir / "pg_tblspc").glob("*") if not archives]
        tablespaces += [path for path in archives if path.name.partition(".")[0] not in ("base", "pg_wal")]
        if tablespaces:
            raise ServerError(
                f'the backup "{backup_dir}" has tablespaces',
                detail=", ".join(path.name for path in tablespaces),
                hint="Restore it by hand: only pgBackRest and Barman know where to put them.",
            )
        if archives:
            parts = {path.name.partition(".")[0]: path for path in archives}
            destinations = {"base": place, "pg_wal": place / "pg_wal"}
            return tuple(_unpack(parts[name], destination) for name, destination in destinations.items() if name in parts)
        with self._reading():
            chain = incremental.chain(backup_dir, files.read_text(backup_dir / incremental.MANIFEST) or "")
        match chain:
            case ():
                raise ServerError(f'the backup "{backup_dir}" is incremental, and one that it builds on is gone')
            case (_,):
                return (["cp", "-a", f"{backup_dir}/.", str(place)],)
            case _:
                combine = _require_installed(self.program("pg_combinebackup"), backup_dir)
                return ([combine, f"--output={place}", *map(str, chain)],)

    def verify(self, backup: Backup, run: RunProgram) -> str:
        """Files that were added to a backup, and changes to its configuration, are no damage."""
        backup_dir = self.path / backup.label
        for archive in sorted(backup_dir.glob("*.tar*")):
            if not (done := run(["tar", *_decompress_options(archive), "-tf", str(archive)])).ok:
                return f"{archive.name}: {done.quote or done.status}"
        if not (backup_dir / "global").is_dir():
            return "" if any(backup_dir.glob("base.tar*")) else "it holds no data directory"
        with self._reading():
            chain = incremental.chain(backup_dir, files.read_text(backup_dir / incremental.MANIFEST) or "")
        program = _require_installed(self.program("pg_verifybackup"), backup_dir)
        for link in chain:
            ignored = [f"--ignore={path.name}" for path in link.glob("*.conf")]
            done = run(["env", "LC_ALL=C", program, "--quiet", "--no-parse-wal", *ignored, str(link)])
            if not done.ok and (errors := [line for line in done.lines if _ADDED not in line]):
                return quoting.failure_summary(errors)
        return ""

    def _reading(self) -> AbstractContextManager[None]:
        return explained(f'could not read the backups in "{self.path}"')


def _unpack(archive: Path, destination: Path) -> Sequence[str]:
    return ["tar", *_decompress_options(archive), "-xf", str(archive), "-C", str(destination)]


def _decompress_options(archive: Path) -> list[str]:
    program = _UNPACKED_BY.get(archive.suffix)
    return [f"--use-compress-program={_require_installed(program, archive)}"] if program else []


def _require_installed(program: str, needed_by: Path) -> str:
    """Returns `program`. Raises ServerError if it is not installed, so that the restore fails before it changes anything."""
    if shutil.which(program) is None:
        raise ServerError(f'"{needed_by}" needs {program}, which is not installed here', hint="Install it on this host.")
    return program


def _read_backup(place: Path) -> Iterator[Backup]:
    """Yields the backup in this directory, if there is a complete one. Raises OSError, ServerError."""
    manifest = place / incremental.MANIFEST
    text = files.read_text(manifest) if place.is_dir() else None
    ranges = _RANGE.findall(text or "")
    if text is None or not ranges or not (links := incremental.chain(place, text)):
        return
    timeline, _, end = ranges[-1]
    has_wal = any(place.glob("pg_wal.tar*")) or any(place.glob("pg_wal/" + "?" * 24))
    start = Lsn(0) if has_wal else min(lsns.parse(begin) for _, begin, _ in ranges)
    size = sum(map(int, _SIZE.findall(text))) if links == (place,) else incremental.size(links)
    # From PostgreSQL 17 on the manifest has the system identifier.
    identifier = found[1] if (found := _IDENTIFIER.search(text)) else incremental.identifier(place)
    yield Backup(place.name, manifest.stat().st_mtime, int(timeline), lsns.parse(end), size, identifier, start)
