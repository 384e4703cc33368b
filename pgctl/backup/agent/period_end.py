"""Finds the latest recovery target of a period whose WAL does not go on, because of a hole or a failing archiver.

While the archiver works, the primary can commit a transaction and archive it, which shows that the WAL reaches any target.
Otherwise only the archived commits show that. The time at which the last segment was archived does not: the segment may have
waited for the archiver, while the next one got commits.
"""

import logging
import math

from pgctl.backup.contents import Contents
from pgctl.backup.continuity import Wal
from pgctl.backup.postgresql import wal_check
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.postgresql.archives import wal as archived_wal
from pgctl.model.features.backups import Ordinal
from pgctl.model.wal import timelines
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)


class PeriodEnd:
    """Remembers its last result, because the repository is checked often while something is wrong."""

    def __init__(self, ordinal: Ordinal) -> None:
        self._ordinal = ordinal
        self._last_result: tuple[object, float] = (None, 0)
        """The archive and the segment that were read, and the time. Threads replace the pair as a whole."""

    def correct(self, instance: Instance, contents: Contents, *, is_archiving: bool) -> Contents:
        """Returns the contents, in which such a last period ends with its last commit, or else with its last backup."""
        periods = contents.restorable.periods
        if not periods or (is_archiving and periods[-1].hole is None):
            return contents
        segment = periods[-1].last
        key = (contents.archive.identifier, segment)
        read_for, ended = self._last_result
        if read_for != key:
            try:
                ended = math.floor(self._read_last_commit(instance, contents) or 0)  # times are shown in whole seconds
                self._last_result = (key, ended)
            except ServerError as error:
                log.warning("could not find the last commit in the repository  segment=%s why=%s", segment, error)
                ended = 0
        return contents._replace(archived_at={**contents.archived_at, segment: ended})

    def _read_last_commit(self, instance: Instance, contents: Contents) -> float | None:
        period = contents.restorable.periods[-1]
        wal = Wal(timelines.with_ordered_switches(contents.history), contents.archive.segment_size)
        numbers = range(wal.needed_by(period.backups[-1])[-1], wal.number(period.last) + 1)
        for source in sources.own_repositories(instance.options, instance.data_dir):
            if source.ordinal is self._ordinal:
                with archived_wal.fetching(instance, source.fetch_command) as fetcher:
                    return wal_check.last_transaction_time(fetcher, wal, numbers)
        raise ServerError("the repository is no longer configured")
