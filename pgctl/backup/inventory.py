"""Finds out which WAL an archive has, and lists as few of its directories as the caller needs.

pgBackRest keeps the segments in one directory for each 4 GB of a timeline.
Listing them all can take hours: pgBackRest asks an SFTP server about each file in turn (2.59, `storageSftpList`).
"""

import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from pgctl.backup.wal_files import SEGMENT, WalFiles, directory_of
from pgctl.model.values import json_values
from pgctl.primitives.errors import ServerError
from pgctl.primitives.threads import Call

AskPgBackRest = Callable[[Sequence[str], float], Sequence[str]]
"""Runs pgBackRest without a stanza, for at most so many seconds, and returns its lines. Raises PgctlError."""
ListingCache = dict[str, int]
"""Has the last listing of each directory: a number with one bit for each segment in it. Threads may share one cache."""

_IO_TIMEOUT = "--io-timeout=10"
_HUNG_AFTER = 600.0
"""The most seconds for a listing. pgBackRest gives up on a server that stops answering, but not on a mounted directory."""
_PARALLEL_LISTINGS = 4
"""OpenSSH begins to refuse at ten logins at once, and a check may run beside the forwarding of WAL."""
_GROWING_TIMELINES = 4
"""So many of the highest timelines are expected to get more WAL."""


def _list_path(ask: AskPgBackRest, path: str) -> dict[str, float]:
    """Returns the entries of a directory, and when each was written. Raises ServerError."""
    lines = ask([_IO_TIMEOUT, "--output=json", "repo-ls", path], _HUNG_AFTER)
    entries = next((value for line in lines if isinstance(value := json_values.load(line), dict)), None)
    if entries is None:
        raise ServerError(f"pgBackRest did not list {path}")
    return {name: json_values.number(json_values.fields(attributes).get("time")) for name, attributes in entries.items()}


def list_names(ask: AskPgBackRest, path: str) -> frozenset[str]:
    """Lists one level, such as an archive's records, history files and directories of segments. Raises ServerError."""
    return frozenset(_list_path(ask, path))


class Inventory:
    """Knows which WAL files an archive has at one time, as far as its directories were listed.

    At first it lists only the last directory of each timeline; `read` lists more. The methods raise ServerError.
    """

    def __init__(self, ask: AskPgBackRest, path: str, segment_size: int, cache: ListingCache) -> None:
        """Relies on the earlier listings in `cache`, and adds its own."""
        self._ask = ask
        self._path = path
        segments_per_directory = (1 << 32) // segment_size
        self._complete_listing = (1 << segments_per_directory) - 1
        """The listing of a directory that has all of its segments: each bit is set."""
        self._cache = cache
        self._own_listings: ListingCache = {}
        """The listings that this inventory has made itself."""
        entries = _list_path(ask, path)
        self.top_level_names = frozenset(entries)
        """The archive's records, history files and directories of segments."""
        self._histories = WalFiles.of(entries).histories
        self._archived_at = dict(entries)
        """When each top-level file was archived, and the last segment of each directory that this inventory has listed."""
        self.directories = frozenset(name for name in entries if re.fullmatch("[0-9A-F]{16}", name))
        self._drop_outdated_listings()
        self._list_ends_of_timelines()

    def _drop_outdated_listings(self) -> None:
        """Removes from the cache the directories that have expired, and those whose first segment was still on its way."""
        for name, bits in self._cache.copy().items():
            if name not in self.directories or not bits:
                self._cache.pop(name, None)

    def _list_ends_of_timelines(self) -> None:
        """Lists directories until the last segment of each timeline is known."""
        # The directories in which the cached WAL ended may have grown since.
        cached_last_segments = WalFiles(directories=self._cache.copy()).ends
        self.read(map(directory_of, cached_last_segments[-_GROWING_TIMELINES:]))
        has_listed_more = True
        while has_listed_more:  # a last directory may turn out to be empty, and then the one before it is the last
            has_listed_more = self.read(self._last_directories())

    def _last_directories(self) -> set[str]:
        """Returns the last directory of each timeline that may still grow, or whose last one was never listed."""
        ends = [directory_of(segment) for segment in self.files.ends]
        return {*ends[-_GROWING_TIMELINES:], *self.unread.intersection(ends)}

    @property
    def files(self) -> WalFiles:
        """The archive's files. An `unread` directory counts as complete here, so read it before relying on that."""
        listed = self._cache | self._own_listings
        return WalFiles(self._histories, {name: listed.get(name, self._complete_listing) for name in self.directories})

    @property
    def unread(self) -> frozenset[str]:
        """The directories of which there is no listing, not even an earlier one."""
        return self.directories.difference(self._cache | self._own_listings)

    def read(self, directories: Iterable[str]) -> bool:
        """Lists those of the directories that exist and that this inventory has not listed.

        The listings are added to `files` and to the cache. Returns whether it listed any.
        """
        to_list = sorted(self.directories.intersection(directories).difference(self._own_listings))
        for start in range(0, len(to_list), _PARALLEL_LISTINGS):
            self._list_in_parallel(*to_list[start : start + _PARALLEL_LISTINGS])
        return bool(to_list)

    def _list_in_parallel(self, first: str, *others: str) -> None:
        """Lists the directories in parallel: the first in this thread, and each other one in a thread of its own."""
        calls = [Call(partial(self.read_again, name), "listing") for name in others]
        self.read_again(first)
        for call in calls:
            call.ended.wait()  # `ask` has a deadline
            call.result()

    def read_again(self, directory: str) -> bool:
        """Lists a directory. Returns whether it differs from its cached listing or, without one, is incomplete."""
        expected = self._cache.get(directory, self._complete_listing)
        times = self._list_segments(directory)
        bits = WalFiles.of(times).directories.get(directory, 0)
        self._cache[directory] = bits
        self._own_listings[directory] = bits
        if last_segment := max(times, default=None):
            self._archived_at[last_segment] = times[last_segment]
        return bits != expected

    def _list_segments(self, directory: str) -> dict[str, float]:
        """Returns the segments in a directory, and when each was archived."""
        entries = _list_path(self._ask, f"{self._path}/{directory}")
        return {match[1]: time for name, time in entries.items() if (match := re.fullmatch(SEGMENT, name))}

    def read_time(self, name: str) -> float:
        """Returns when a segment, a history file or a record was archived; 0 if it is gone."""
        return self._archived_at[name] if name in self._archived_at else self._list_segments(directory_of(name)).get(name, 0)
