"""Finds out which WAL an archive has, and lists as few of its directories as the caller needs.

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
"""The last listing of each directory, as in `WalFiles.directories`. Threads may share one."""

_WITHOUT_PROGRESS = "--io-timeout=10"
_HUNG_AFTER = 600.0
"""Seconds. pgBackRest itself gives up on a server that stops answering, but not on a mounted directory."""
_AT_ONCE = 4
"""OpenSSH begins to refuse at ten logins at once, and a check may run beside the forwarding of WAL."""
_GROWING_TIMELINES = 4
"""So many of the highest timelines are expected to get more WAL."""


def _list_path(ask: AskPgBackRest, path: str) -> dict[str, float]:
    """Returns the entries of a directory, and when each was written. Raises ServerError."""
    lines = ask([_WITHOUT_PROGRESS, "--output=json", "repo-ls", path], _HUNG_AFTER)
    entries = next((value for line in lines if isinstance(value := json_values.load(line), dict)), None)
    if entries is None:
        raise ServerError(f"pgBackRest did not list {path}")
    return {name: json_values.number(json_values.fields(about).get("time")) for name, about in entries.items()}


def list_names(ask: AskPgBackRest, path: str) -> frozenset[str]:
    """Lists one level, such as an archive's records, history files and directories of segments. Raises ServerError."""
    return frozenset(_list_path(ask, path))


class Inventory:
    """One reading of an archive, which begins with the end of each timeline. The methods raise ServerError."""

    def __init__(self, ask: AskPgBackRest, path: str, segment_size: int, known: ListingCache) -> None:
        """Relies on the earlier listings in `known`, and adds its own."""
        self._ask = ask
        self._path = path
        self._complete = (1 << (1 << 32) // segment_size) - 1
        self._known = known
        self._fresh: ListingCache = {}
        entries = _list_path(ask, path)
        self.top_level_names = frozenset(entries)
        """As `list_names` returns it."""
        self._histories = WalFiles.of(entries).histories
        self._times = dict(entries)
        self.directories = frozenset(name for name in entries if re.fullmatch("[0-9A-F]{16}", name))
        for name, bits in known.copy().items():
            if name not in self.directories or not bits:  # it has expired, or its first segment was on its way
                known.pop(name, None)
        former_ends = WalFiles(directories=known.copy()).ends
        self.read(map(directory_of, former_ends[-_GROWING_TIMELINES:]))
        while self.read(self._open_ends()):  # the last directory may turn out to be empty
            pass

    def _open_ends(self) -> set[str]:
        ends = [directory_of(segment) for segment in self.files.ends]
        return {*ends[-_GROWING_TIMELINES:], *self.unread.intersection(ends)}

    @property
    def files(self) -> WalFiles:
        """An `unread` directory counts as complete here. Read it before anything relies on that."""
        listed = self._known | self._fresh
        return WalFiles(self._histories, {name: listed.get(name, self._complete) for name in self.directories})

    @property
    def unread(self) -> frozenset[str]:
        """The directories of which there is no listing, not even an earlier one."""
        return self.directories.difference(self._known | self._fresh)

    def read(self, directories: Iterable[str]) -> bool:
        """Lists those of them that exist, unless this reading has done so already. Returns whether there was any."""
        wanted = sorted(self.directories.intersection(directories).difference(self._fresh))
        for start in range(0, len(wanted), _AT_ONCE):
            self._read_together(*wanted[start : start + _AT_ONCE])
        return bool(wanted)

    def _read_together(self, first: str, *others: str) -> None:
        calls = [Call(partial(self.read_again, name), "listing") for name in others]
        self.read_again(first)
        for call in calls:
            call.ended.wait()  # `ask` has a deadline
            call.result()

    def read_again(self, directory: str) -> bool:
        """Lists a directory. Returns whether it differs from its last listing, or else from a complete one."""
        expected = self._known.get(directory, self._complete)
        times = self._list_segments(directory)
        bits = WalFiles.of(times).directories.get(directory, 0)
        self._known[directory] = bits
        self._fresh[directory] = bits
        if last := max(times, default=None):
            self._times[last] = times[last]
        return bits != expected

    def _list_segments(self, directory: str) -> dict[str, float]:
        entries = _list_path(self._ask, f"{self._path}/{directory}")
        return {match[1]: time for name, time in entries.items() if (match := re.fullmatch(SEGMENT, name))}

    def read_time(self, name: str) -> float:
        """Returns when a segment, a history file or a record was archived; 0 if it is gone."""
        return self._times[name] if name in self._times else self._list_segments(directory_of(name)).get(name, 0)
