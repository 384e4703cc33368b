"""Remembers the listings of an archive's WAL directories on the primary, and renews them slowly.

A check of the repository lists only the newest directories. Between the checks, the survey lists the others, one at a time,
and so finds WAL that was lost after it had been archived.

An `Inventory` knows the directories of the archive, and the files of those that were listed. The others are *unread*.
"""

import math

from pgctl.backup import contents
from pgctl.backup.contents import Archive
from pgctl.backup.inventory import AskPgBackRest, Inventory, ListingCache
from pgctl.backup.wal_files import directory_of
from pgctl.primitives.errors import ServerError

_RECENT_EVERY = 3600.0
"""Seconds between two listings of a directory whose WAL the last backup needs."""
_OLD_EVERY = 86400.0
"""Seconds between two listings of an earlier directory."""
_NEVER = -math.inf
"""A directory that was never listed counts as listed at this time, and is due at this time too."""


class Survey:
    """Has the listings of one repository, and the plan of when each directory is listed again.

    Only one thread calls `step` and `forget`. Each attribute that it shares with other threads is replaced as a whole.
    """

    def __init__(self) -> None:
        self._cache: tuple[object, ListingCache] = (None, {})
        """Which repository and archive the listings are of, and the listings."""
        self._last_check: tuple[Inventory, Archive] | None = None
        """What the last check of the repository has read."""
        self._failed_directory = ""
        """A directory that `step` could not list. The next check tries it again, and reports the error."""
        self._planned_for: Inventory | None = None
        """The inventory whose directories are in `_plan`. Each check makes a new inventory, which needs a new plan."""
        self._listed_at: dict[str, float] = {}
        """When each directory was last listed."""
        self._plan: list[tuple[float, str]] = []
        """Pairs of a due time and a directory. The directory to list next is at the end."""

    def listing_cache(self, digest: str, archive: Archive) -> ListingCache:
        """Returns the listings of this archive, and forgets those of any other. `digest` identifies the repository."""
        cache_key = (digest, archive.name, archive.identifier)
        cached_for, cache = self._cache
        if cached_for != cache_key:
            cache = {}
            self._cache = (cache_key, cache)
        return cache

    def read(self, ask: AskPgBackRest, digest: str, archive: Archive) -> Inventory:
        """Returns a new inventory for a check, and keeps it so that `step` lists its directories. Raises ServerError."""
        inventory = contents.read_inventory(ask, archive, self.listing_cache(digest, archive))
        inventory.read([self._failed_directory])
        self._failed_directory = ""
        self._last_check = (inventory, archive)
        return inventory

    def forget(self) -> None:
        """Drops the listings, which get out of date while another member is the primary."""
        self._cache = (None, {})
        self._last_check = None

    def is_due(self, now: float) -> bool:
        """Returns whether `step` has a directory to list."""
        return bool(self._plan) and self._plan[-1][0] <= now

    def step(self, now: float) -> bool:
        """Lists one directory, if one is due. Returns whether a check would now find something new."""
        if self._last_check is None:
            return False
        inventory, archive = self._last_check
        if inventory is not self._planned_for:
            self._make_plan(inventory, archive, now)
        if not self.is_due(now):
            return False
        due_at, directory = self._plan.pop()
        try:
            has_changed = inventory.read_again(directory)
        except ServerError:
            self._failed_directory = directory
            self._plan = []
            return True
        self._listed_at[directory] = now
        was_never_listed = due_at == _NEVER
        # Once no directory is unread any more, a check can confirm that the oldest backups have their WAL too.
        completes_inventory = was_never_listed and not inventory.unread
        return has_changed or completes_inventory

    def _make_plan(self, inventory: Inventory, archive: Archive, now: float) -> None:
        """Plans when each directory is listed next. Unread directories go first, beginning with the newest."""
        first_recent_directory = ""  # without a backup, every directory counts as recent
        if archive.stored_backups:
            last_backup = archive.stored_backups[-1].backup
            first_recent_directory = directory_of(archive.first_segment(last_backup))
        self._listed_at = {name: self._listed_at.get(name, now) for name in inventory.directories - inventory.unread}

        def due_at(name: str) -> float:
            interval = _RECENT_EVERY if name >= first_recent_directory else _OLD_EVERY
            return self._listed_at.get(name, _NEVER) + interval

        most_urgent_last = sorted(inventory.directories, key=lambda name: (-due_at(name), name))
        self._plan = [(due_at(name), name) for name in most_urgent_last]
        self._planned_for = inventory
