"""Copies WAL to the second repository: from pg_wal while a file is there, and from the first repository afterwards.

Nothing here holds a segment back, so the second repository cannot fill pg_wal. It does not depend on the first one either:
while that is unreachable, its segments stay in pg_wal, and are copied from there.
"""

import logging
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from pgctl.backup import continuity
from pgctl.backup.contents import Archive
from pgctl.backup.continuity import Wal
from pgctl.backup.inventory import Inventory
from pgctl.backup.postgresql import archive_holes
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.wal_files import WalFiles
from pgctl.model.features.backups import Ordinal
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError, explained

log = logging.getLogger(__name__)

ReadInventory = Callable[[Ordinal, PgBackRest, Archive], Inventory]
"""Returns a new inventory of the WAL files in one of the repositories. Raises ServerError."""


def _wal_of_history(instance: Instance, history: TimelineHistory) -> Wal:
    return Wal(timelines.with_ordered_switches(history), segments.size(instance) or continuity.SEGMENT_SIZE)


def local_files(instance: Instance, history: TimelineHistory) -> set[str]:
    """Returns the history files and the complete segments in pg_wal that belong to this history. Raises ServerError."""
    with explained(f'could not read "{instance.wal_dir}"'):
        with_archive_status = [name.rpartition(".")[0] for name in os.listdir(instance.wal_dir / "archive_status")]
    wal = _wal_of_history(instance, history)
    # A segment is complete if it has a file in archive_status, or was inherited from the former primary.
    complete = map(wal.name, wal.numbers([*with_archive_status, *archive_holes.pending_segments(instance)]))
    histories = map(continuity.history_name, (history.timeline, *(switch.timeline for switch in history.switches)))
    return {name for name in (*histories, *complete) if (instance.wal_dir / name).exists()}


def in_wal_order(wal_files: WalFiles) -> list[str]:
    """Returns the history files first, and then the segments in the order of the WAL. Pure."""
    return [*sorted(wal_files.histories), *sorted(wal_files.segments(), key=lambda name: (name[8:], name))]


def oldest_needed(archive: Archive, archived: WalFiles, local: WalFiles) -> str:
    """Returns the first segment that a repository needs. Pure.

    That is the one in which its oldest backup began. Before the first backup the WAL is continued from where it begins in
    the repository, or begun with the newest complete segment.
    """
    if archive.stored_backups:
        return archive.first_segment(archive.stored_backups[0].backup)
    return next(archived.segments(), max(local.ends, default=""))


def read_lacking(second: Inventory, first: Inventory | None, local: WalFiles, oldest: str) -> WalFiles:
    """Returns the files from `oldest` on that the second repository lacks, and that the first one or pg_wal has.

    It lists only the directories in which the two repositories seem to differ, and those of `local` that were never listed.
    Each listing may change the result, so it repeats until nothing is left to list. A hole in another directory is filled
    once the agent's periodic listings have found it. Raises ServerError if the second repository cannot be read.

    An `Inventory` assumes that a directory is complete until it has listed it. `Inventory.read` lists directories, adds
    their contents to `Inventory.files`, and returns whether any of them was new to it.
    """
    second.read(second.unread.intersection(local.directories))
    while True:
        available = local if first is None else local | first.files
        lacking = (available - second.files).since(oldest)
        try:
            has_listed_more_of_first = first is not None and first.read(lacking.directories)
            if has_listed_more_of_first:
                continue
        except ServerError:  # go on with pg_wal alone; the periodic check of the first repository reports the error
            first = None
            continue
        has_listed_more_of_second = second.read(lacking.directories)
        if not has_listed_more_of_second:
            return lacking


def _is_history(name: str) -> bool:
    return name.endswith(".history")


class Forwarding:
    """Compares the repositories once, and then forwards each segment that the server completes.

    After a failure the caller makes a new one, which begins with the comparison.
    """

    def __init__(self, second: PgBackRest, history: TimelineHistory, identifier: str, read_inventory: ReadInventory) -> None:
        """Compares the repositories, and queues what the second one lacks. Raises ServerError.

        It reads three places: the second repository, pg_wal, and the first repository. It queues each file that the second
        repository needs and lacks, and that one of the other two places has.
        """
        self._second_repository = second
        self._instance = second.instance
        self._history = history
        self._wal = _wal_of_history(self._instance, history)
        self._spool_dir = (second.directory / "forwarding").absolute()
        archive = second.read_current()
        if archive.identifier != identifier:
            raise ServerError("the repository is not yet prepared for these data")
        second_inventory = read_inventory(Ordinal.SECOND, second, archive)
        self._oldest_local_at_start = self._read_oldest_local()
        """The number of the first segment in pg_wal at the time of the comparison; 0 if there was none."""
        # pg_wal is read before the first repository, so a segment that moves there meanwhile is seen in one of them.
        local = WalFiles.of(local_files(self._instance, history))
        oldest = oldest_needed(archive, second_inventory.files, local)
        self._first_repository: PgBackRest | None = None
        """The first repository, while it can be read."""
        first_inventory = self._read_first(identifier, read_inventory)
        # `oldest` is empty while no segment is complete. Then only the history files are queued.
        lacking = (
            read_lacking(second_inventory, first_inventory, local, oldest) if oldest else local - second_inventory.files
        )
        self._queue = in_wal_order(lacking)
        available = (local | first_inventory.files) if first_inventory and oldest else local
        self._newest_number = max((run[-1] for run in self._wal.runs(available)), default=None)
        """The number of the last segment that was queued, or found to be stored; None while no segment is complete."""

    def _read_first(self, identifier: str, read_inventory: ReadInventory) -> Inventory | None:
        """Returns what the first repository has of these data; None if it cannot be read, which the checks report.

        If it can be read, this also sets `self._first_repository`, from which files are fetched later.
        """
        with suppress(ServerError):
            first = PgBackRest.of(self._instance, Ordinal.FIRST)
            archive = first.read_current()
            if archive.identifier == identifier:
                inventory = read_inventory(Ordinal.FIRST, first, archive)
                self._first_repository = first
                return inventory
        return None

    def forward(self) -> Iterator[int]:
        """Forwards all that is complete by now. Yields before each file how many are left. Raises ServerError."""
        self._queue_completed_segments()
        queue = self._queue
        self._queue = []
        for index, name in enumerate(queue):
            yield len(queue) - index
            self._forward_file(name)

    def _queue_completed_segments(self) -> None:
        """Queues the segments that the server has completed after the last one that was queued."""
        # With a small pg_wal a segment can be archived and recycled between two calls, and so is never seen there.
        complete = self._wal.numbers(local_files(self._instance, self._history)) or self._read_recycled()
        if complete and (self._newest_number is None or complete[-1] > self._newest_number):
            first_number = complete[0] if self._newest_number is None else self._newest_number + 1
            self._queue += map(self._wal.name, range(first_number, complete[-1] + 1))
            self._newest_number = complete[-1]

    def _forward_file(self, name: str) -> None:
        """Copies a file into the spool directory, from pg_wal or else from the first repository, and archives it."""
        with files.writing(self._spool_dir):
            shutil.rmtree(self._spool_dir, ignore_errors=True)
            self._spool_dir.mkdir(mode=0o700)
            try:
                path = self._spool_dir / name
                if self._copy_local(name, path) or self._fetch_from_first(name, path):
                    self._second_repository.push_wal(path)
            finally:
                shutil.rmtree(self._spool_dir, ignore_errors=True)

    def _read_recycled(self) -> Sequence[int]:
        """Returns the segments that have left pg_wal since the comparison. Raises ServerError."""
        return range(self._oldest_local_at_start, self._read_oldest_local()) if self._oldest_local_at_start else ()

    def _read_oldest_local(self) -> int:
        """Returns the number of the first segment in pg_wal, or 0 if it has none of this history. Raises ServerError."""
        with explained(f'could not read "{self._instance.wal_dir}"'):
            return min(self._wal.numbers(os.listdir(self._instance.wal_dir)), default=0)

    def _copy_local(self, name: str, path: Path) -> bool:
        """Copies a file from pg_wal, and returns whether that worked.

        A checkpoint renames a segment before it is written again. So the copy is complete if the name still exists
        afterwards.
        """
        if not _is_history(name) and not self._wal.numbers([name]):  # it may be recycled or incomplete
            return False
        source = self._instance.wal_dir / name
        try:
            shutil.copyfile(source, path)
        except FileNotFoundError:
            return False
        return source.exists()

    def _fetch_from_first(self, name: str, path: Path) -> bool:
        """Fetches a file from the first repository, and returns whether that worked.

        A file that cannot be had is left out, so that later WAL is not held up. The checks then call for a backup.
        """
        if self._first_repository is None:
            return False
        try:
            self._first_repository.fetch_wal(name, path)
        except ServerError as error:
            if self._instance.cancelled():
                raise
            log.warning("the second repository does not get %s from the first one: %s", name, error)
            try:
                self._first_repository.read_current()
            except ServerError:
                self._first_repository = None  # each further file would wait for it
            return False
        return True
