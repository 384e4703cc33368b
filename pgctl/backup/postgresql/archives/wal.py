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
    """The command of this or the first archive, or else the configured one; empty without both. Raises ServerError."""
    source = source or sources.first_configured(instance.options, instance.program, instance.data_dir)
    return (source.fetch_command if source is not None else "") or config_files.restore_command(instance)


@dataclass(frozen=True, slots=True)
class Fetcher:
    """`place` is a private directory for the fetched files."""

    instance: Instance
    command: str
    directory: Path

    @property
    def file(self) -> Path:
        """Where a file is fetched to."""
        return self.directory / "fetched"

    def fetch(self, name: str) -> Path | None:
        """The file, until the next call; None if the command fails. Raises ServerError if it hangs or is cancelled.

        The command's output is dropped, as it may hold a secret.
        """
        instance = self.instance
        path = self.file
        files.remove_if_there(path)
        text = archive.expand_placeholders(self.command, path=shlex.quote(str(path)), name=name, r="0" * 24)
        cwd = instance.data_dir if instance.data_dir.is_dir() else self.directory
        try:
            done = instance.run(["/bin/sh", "-c", text], instance.after(_FETCH_WITHIN), cwd=cwd, own_locale=True,
                                cancelled=instance.cancelled)  # fmt: skip
        except ServerError as error:
            raise ServerError(f"could not fetch {name} from the archive", detail=error.message) from error
        return path if done.ok and path.is_file() else None

    def history(self, timeline: int) -> TimelineHistory | None:
        """None if the archive has no history file of this timeline, or only a placeholder. Raises ServerError."""
        path = self.fetch(continuity.history_name(timeline))
        found = timelines.parse(timeline, files.read_text(path) or "") if path is not None else None
        return found if found is not None and found.switches else None


@contextmanager
def fetching(instance: Instance, command: str) -> Iterator[Fetcher]:
    """Raises ServerError, also for an OSError in the block."""
    hint = "TMPDIR must name a directory that this user may write, with space for a few WAL segments."
    with (
        explained("could not read WAL from the archive", hint=hint),
        tempfile.TemporaryDirectory(prefix="pgctl-wal-", ignore_cleanup_errors=True) as place,
    ):
        yield Fetcher(instance, command, Path(place))
