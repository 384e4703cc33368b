"""Fetches single files of the WAL archive as a recovery does, by a restore_command, which every kind of archive has."""

import shlex
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from pgctl.backup import continuity
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.postgresql.archives.source import Source
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import archive
from pgctl.primitives.errors import ServerError, explained

_FETCH_WITHIN = 120.0


def restore_command(instance: Instance, source: Source | None = None) -> str:
    """Returns the restore_command for `source`, or else for the first archive. Raises ServerError.

    If the archive has no command of its own, the server's configured one is returned, which may be empty.
    """
    source = source or sources.first_configured(instance.options, instance.program, instance.data_dir)
    return (source.fetch_command if source is not None else "") or config_files.restore_command(instance)


@dataclass(frozen=True, slots=True)
class Fetcher:
    """Fetches files from the archive with `command`, one at a time, into its private `directory`."""

    instance: Instance
    command: str
    directory: Path

    @property
    def file(self) -> Path:
        """Where a file is fetched to."""
        return self.directory / "fetched"

    def fetch(self, name: str) -> Path | None:
        """Fetches a file, and returns its path, which is valid until the next call; None if the command fails.

        Raises ServerError if the command hangs or is cancelled. Its output is dropped, as it may hold a secret.
        """
        instance = self.instance
        path = self.file
        files.remove_if_there(path)
        # %r is the oldest segment that a server still needs. With zeros, a command that cleans up by it removes nothing.
        command = archive.expand_placeholders(self.command, path=shlex.quote(str(path)), name=name, r="0" * 24)
        cwd = instance.data_dir if instance.data_dir.is_dir() else self.directory
        try:
            deadline = instance.after(_FETCH_WITHIN)
            result = instance.run(
                ["/bin/sh", "-c", command], deadline, cwd=cwd, own_locale=True, cancelled=instance.cancelled
            )
        except ServerError as error:
            raise ServerError(f"could not fetch {name} from the archive", detail=error.message) from error
        return path if result.ok and path.is_file() else None

    def history(self, timeline: int) -> TimelineHistory | None:
        """Fetches and parses a timeline's history file; None if it is missing or a placeholder. Raises ServerError."""
        path = self.fetch(continuity.history_name(timeline))
        history = timelines.parse(timeline, files.read_text(path) or "") if path is not None else None
        return history if history is not None and history.switches else None


@contextmanager
def fetching(instance: Instance, command: str) -> Iterator[Fetcher]:
    """Yields a `Fetcher` with a temporary directory. Raises ServerError, also for an OSError in the block."""
    hint = "TMPDIR must name a directory that this user may write, with space for a few WAL segments."
    with (
        explained("could not read WAL from the archive", hint=hint),
        tempfile.TemporaryDirectory(prefix="pgctl-wal-", ignore_cleanup_errors=True) as directory,
    ):
        yield Fetcher(instance, command, Path(directory))
