"""What the primary's agent remembers of an archive's WAL, and the slow pass that keeps it true.

A check lists only what is new. The pass lists the other directories one at a time, and so finds WAL that was lost later.
"""

import math

from pgctl.backup import contents
from pgctl.backup.contents import Archive
from pgctl.backup.inventory import AskPgBackRest, Inventory, ListingCache
from pgctl.backup.wal_files import directory_of
from pgctl.primitives.errors import ServerError

_RECENT_EVERY = 3600.0
_OLD_EVERY = 86400.0
"""Seconds between two listings of a directory: of one that the last backup needs, and of an earlier one."""


class Survey:
    """Only one thread calls `step` and `forget`. Each attribute that it shares with others is replaced as a whole."""

    def __init__(self) -> None:
        self._known: tuple[object, ListingCache] = (None, {})
        self._last: tuple[Inventory, Archive] | None = None
        self._failed = ""
        """A directory that the pass could not list. The next check tries that again, and reports the error."""
        self._planned_for: Inventory | None = None
        self._listed_at: dict[str, float] = {}
        self._plan: list[tuple[float, str]] = []
        """When each directory is due, the next one last."""

    def known(self, digest: str, archive: Archive) -> ListingCache:
        """Returns the listings so far. Those of another repository or archive are forgotten."""
        subject = (digest, archive.name, archive.identifier)
        remembered, known = self._known
        if remembered != subject:
            known = {}
            self._known = (subject, known)
        return known

    def read(self, ask: AskPgBackRest, digest: str, archive: Archive) -> Inventory:
        """Reads the archive for a check. The pass continues with the directories that it has now. Raises ServerError."""
        inventory = contents.read_inventory(ask, archive, self.known(digest, archive))
        inventory.read([self._failed])
        self._failed = ""
        self._last = (inventory, archive)
        return inventory

    def forget(self) -> None:
        """While another member is the primary, the listings get out of date."""
        self._known = (None, {})
        self._last = None

    def is_due(self, now: float) -> bool:
        """Returns whether the pass has a directory to list."""
        return bool(self._plan) and self._plan[-1][0] <= now

    def step(self, now: float) -> bool:
        """Lists one directory, if one is due. Returns whether a check would now find something new."""
        if self._last is None:
            return False
        inventory, archive = self._last
        if inventory is not self._planned_for:
            self._make_plan(inventory, archive, now)
        if not self.is_due(now):
            return False
        due, directory = self._plan.pop()
        try:
            differs = inventory.read_again(directory)
        except ServerError:
            self._failed = directory
            self._plan = []
            return True
        self._listed_at[directory] = now
        return differs or (due == -math.inf and not inventory.unread)

    def _make_plan(self, inventory: Inventory, archive: Archive, now: float) -> None:
        """Unread directories go first, beginning with the newest."""
        recent = directory_of(archive.first_segment(archive.stored_backups[-1].backup)) if archive.stored_backups else ""
        self._listed_at = {name: self._listed_at.get(name, now) for name in inventory.directories - inventory.unread}

        def due(name: str) -> float:
            return self._listed_at.get(name, -math.inf) + (_RECENT_EVERY if name >= recent else _OLD_EVERY)

        self._plan = [(due(name), name) for name in sorted(inventory.directories, key=lambda name: (-due(name), name))]
        self._planned_for = inventory
