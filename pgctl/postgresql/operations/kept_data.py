"""Finds the data that are kept aside until an operator deletes them, and measures them for `pgctl status`.

A kept *copy* is a former data directory with its WAL and tablespaces: one that has diverged (`set_aside`), one that has
failed (`remove_data`), or one that a clone has replaced (`replaced_data`).
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.server.server_state import KeptData
from pgctl.postgresql import kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import disk_space, remove_data, replaced_data, set_aside
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_PER_CYCLE = 0.05
"""Seconds that a cycle spends on measuring. The next one continues."""


def find(data_dir: Path) -> Iterator[tuple[Path, ...]]:
    """Yields the paths of each kept copy, its data directory first. Raises OSError and ServerError."""
    failed_dir = kept_files.path(data_dir, agent_files.FAILED)
    directories = set_aside.kept_directories(data_dir)
    if os.path.isdir(failed_dir):
        directories.append(failed_dir)
    for directory in directories:
        # Only a tablespace with the same suffix has moved along. Any other link may lead to files that are in use.
        tablespaces = [target for target in _link_targets(directory) if target.suffix == directory.suffix]
        yield directory, *tablespaces
    yield from replaced_data.kept_copies(data_dir)


def _link_targets(directory: Path) -> list[Path]:
    try:
        return [target for _, target in remove_data.linked_directories(directory)]
    except PermissionError:
        return []


class _Measurement:
    """Adds up the files of one copy, a few in each cycle. `size` is None until all are counted, or if one cannot be."""

    def __init__(self, paths: tuple[Path, ...]) -> None:
        self._uncounted: Iterator[os.stat_result] | None = disk_space.file_statuses(paths)
        self._counted = 0
        self.size: int | None = None

    def advance(self, clock: Clock, deadline: Instant) -> None:
        if self._uncounted is None:
            return
        with suppress(OSError):
            for status in self._uncounted:
                self._counted += status.st_blocks * disk_space.BLOCK
                if clock.now() >= deadline:
                    return
            self.size = self._counted
        self._uncounted = None


class KeptDataReader:
    """Measures each copy once, as kept data do not change."""

    def __init__(self) -> None:
        self._copies: dict[tuple[Path, ...], _Measurement] = {}

    def read(self, instance: Instance) -> tuple[KeptData, ...]:
        """Returns the kept copies. If they cannot be listed now, it returns those that were found last."""
        with suppress(OSError, ServerError):
            self._copies = {paths: self._copies.get(paths) or _Measurement(paths) for paths in find(instance.data_dir)}
        deadline = instance.after(_PER_CYCLE)
        for measurement in self._copies.values():
            measurement.advance(instance.clock, deadline)
        return tuple(KeptData(tuple(map(str, paths)), measurement.size) for paths, measurement in self._copies.items())
