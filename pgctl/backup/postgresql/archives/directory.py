"""Reads a directory of backups made by pg_basebackup, each in its own subdirectory, in plain or tar format.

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
from pgctl.backup.rules.catalog import Backup, BackupEnd
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError, explained

_SIZE = re.compile(r'"Size": (\d+)')
_IDENTIFIER = re.compile(r'"System-Identifier": (\d+)')
_WAL_RANGE = re.compile(r'"Timeline": (\d+), "Start-LSN": "([^"]*)", "End-LSN": "([^"]*)"')
"""Matches, in a manifest, the WAL that the backup needs to be consistent."""
_SEGMENTS_GLOB = "pg_wal/" + "?" * 24
_EXTRA_FILE_MESSAGE = "is present on disk but not in the manifest"
_UNPACKED_BY = {".lz4": "lz4", ".zst": "zstd"}
"""Programs that must be named to tar, as older versions know neither. tar detects the other formats itself."""


@dataclass(frozen=True, slots=True)
class Directory(Source):
    """This archive is a directory of backups, which is local or mounted on this host."""

    path: Path
    program: Callable[[str], str] = str
    """Returns the path of a PostgreSQL program. By default that is its bare name."""

    def __str__(self) -> str:
        return str(self.path)

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        """Returns the complete backups. An incremental one counts only if all that it builds on are there."""
        with self._reading():
            return tuple(backup for backup_dir in sorted(self.path.iterdir()) for backup in _read_backup(backup_dir))

    def commands_to_restore(self, backup: Backup, data_dir: Path) -> tuple[Sequence[str], ...]:
        """Returns the commands that unpack, copy or combine the backup into `data_dir`. Raises ServerError."""
        backup_dir = self.path / backup.label
        tar_files = sorted(backup_dir.glob("*.tar*"))
        _require_no_tablespaces(backup_dir, tar_files)
        if tar_files:
            return _unpack_all(tar_files, data_dir)
        with self._reading():
            chain = incremental.chain(backup_dir, files.read_text(backup_dir / incremental.MANIFEST) or "")
        if not chain:
            raise ServerError(f'the backup "{backup_dir}" is incremental, and one that it builds on is gone')
        if len(chain) == 1:
            return (["cp", "-a", f"{backup_dir}/.", str(data_dir)],)
        combine = _require_installed(self.program("pg_combinebackup"), backup_dir)
        return ([combine, f"--output={data_dir}", *map(str, chain)],)

    def verify(self, backup: Backup, run: RunProgram) -> str:
        """Returns what is wrong with the backup, or an empty text. Added files and changed configuration are no damage."""
        backup_dir = self.path / backup.label
        for tar_file in sorted(backup_dir.glob("*.tar*")):
            if not (result := run(["tar", *_decompress_options(tar_file), "-tf", str(tar_file)])).ok:
                return f"{tar_file.name}: {result.quote or result.status}"
        # The backup is not in plain format, so the test of its tar files above is all that is done.
        if not (backup_dir / "global").is_dir():
            return "" if any(backup_dir.glob("base.tar*")) else "it holds no data directory"
        with self._reading():
            chain = incremental.chain(backup_dir, files.read_text(backup_dir / incremental.MANIFEST) or "")
        program = _require_installed(self.program("pg_verifybackup"), backup_dir)
        for chained_dir in chain:
            ignored = [f"--ignore={path.name}" for path in chained_dir.glob("*.conf")]
            result = run(["env", "LC_ALL=C", program, "--quiet", "--no-parse-wal", *ignored, str(chained_dir)])
            if not result.ok and (errors := [line for line in result.lines if _EXTRA_FILE_MESSAGE not in line]):
                return quoting.failure_summary(errors)
        return ""

    def _reading(self) -> AbstractContextManager[None]:
        return explained(f'could not read the backups in "{self.path}"')


def _require_no_tablespaces(backup_dir: Path, tar_files: Sequence[Path]) -> None:
    """Raises ServerError if the backup has tablespaces. In tar format each has a file besides base.tar and pg_wal.tar."""
    if tar_files:
        tablespaces = [path for path in tar_files if path.name.partition(".")[0] not in ("base", "pg_wal")]
    else:
        tablespaces = list((backup_dir / "pg_tblspc").glob("*"))
    if tablespaces:
        raise ServerError(
            f'the backup "{backup_dir}" has tablespaces',
            detail=", ".join(path.name for path in tablespaces),
            hint="Restore it by hand: only pgBackRest and Barman know where to put them.",
        )


def _unpack_all(tar_files: Sequence[Path], data_dir: Path) -> tuple[Sequence[str], ...]:
    """Returns the commands that unpack the data, and then the WAL if the backup includes that."""
    tar_by_name = {path.name.partition(".")[0]: path for path in tar_files}
    destinations = {"base": data_dir, "pg_wal": data_dir / "pg_wal"}
    return tuple(
        _unpack(tar_by_name[name], destination) for name, destination in destinations.items() if name in tar_by_name
    )


def _unpack(tar_file: Path, destination: Path) -> Sequence[str]:
    return ["tar", *_decompress_options(tar_file), "-xf", str(tar_file), "-C", str(destination)]


def _decompress_options(tar_file: Path) -> list[str]:
    program = _UNPACKED_BY.get(tar_file.suffix)
    return [f"--use-compress-program={_require_installed(program, tar_file)}"] if program else []


def _require_installed(program: str, needed_by: Path) -> str:
    """Returns `program`. Raises ServerError if it is not installed, so that the restore fails before it changes anything."""
    if shutil.which(program) is None:
        raise ServerError(f'"{needed_by}" needs {program}, which is not installed here', hint="Install it on this host.")
    return program


def _read_backup(backup_dir: Path) -> Iterator[Backup]:
    """Yields the backup in this directory, if there is a complete one. Raises OSError, ServerError."""
    manifest = backup_dir / incremental.MANIFEST
    text = files.read_text(manifest) if backup_dir.is_dir() else None
    if text is None or not (chain := incremental.chain(backup_dir, text)):
        return
    end = _end(text)
    builds_on = [_end(files.read_text(earlier / incremental.MANIFEST) or "") for earlier in chain[:-1]]
    if end is None or None in builds_on:
        return
    includes_wal = any(backup_dir.glob("pg_wal.tar*")) or any(backup_dir.glob(_SEGMENTS_GLOB))
    # A start of 0 says that the backup needs no archived WAL to become consistent.
    start = Lsn(0) if includes_wal else min(lsns.parse(begin) for _, begin, _ in _WAL_RANGE.findall(text))
    size = sum(map(int, _SIZE.findall(text))) if chain == (backup_dir,) else incremental.size(chain)
    # From PostgreSQL 17 on the manifest has the system identifier.
    identifier = match[1] if (match := _IDENTIFIER.search(text)) else incremental.identifier(backup_dir)
    yield Backup(
        label=backup_dir.name,
        ended=manifest.stat().st_mtime,
        timeline=end.timeline,
        end_lsn=end.lsn,
        size=size,
        identifier=identifier,
        start_lsn=start,
        builds_on=tuple(filter(None, builds_on)),
    )


def _end(manifest: str) -> BackupEnd | None:
    """Returns where a backup ended; None if its manifest does not say. It has a range of WAL for each timeline."""
    ends = (BackupEnd(int(timeline), lsns.parse(end)) for timeline, _, end in _WAL_RANGE.findall(manifest))
    return max(ends, default=None)
