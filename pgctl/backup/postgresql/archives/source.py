"""The interface of an archive: it lists its base backups and restores one. `sources` finds the configured archive."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

from pgctl.backup.rules.catalog import Backup

Ask = Callable[[Sequence[str]], tuple[str, ...]]
"""Runs a program, and returns the lines that it printed. Raises ServerError when it fails."""


class Source(Protocol):
    """An archive of base backups. `str()` gives its name for messages."""

    @property
    def restore_command(self) -> str:
        """The restore_command for these backups. If empty, the one written by the restore or the configured one applies."""
        return ""

    @property
    def fetch_command(self) -> str:
        """A restore_command that works before a backup is restored. If empty, the configured one applies."""
        return self.restore_command

    def backups(self, ask: Ask) -> tuple[Backup, ...]:
        """The complete backups. Raises ServerError."""

    def restore(self, backup: Backup, place: Path) -> tuple[Sequence[str], ...]:
        """The commands that restore the backup into the empty directory `place`. Raises ServerError if it cannot."""
