"""The embedded DCS: one SQLite file, for members that share one host (a demo, a laptop, end-to-end tests).

It does not survive its host. Leases are rows with a deadline on the host's boot-time clock. A member that finds an expired
lease removes it with its keys, in one transaction, before it reads or writes anything. A write compares revisions in its own
transaction.

The premises are those in `dcs.store`, and that all members share one kernel's clock and locks: the file must not be used
from several hosts.
"""

import random
import sqlite3
import threading
from collections.abc import Mapping

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys, store
from pgctl.dcs.client_errors import LeaseGone
from pgctl.dcs.leases import Grant, GrantedLease, LeasedStore
from pgctl.dcs.sqlite.file import StoreFile
from pgctl.dcs.store import Applied, Item, Listener, Snapshot, WriteResult
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import Instant, Seconds

_POLL_EVERY = 0.1
"""Seconds between polls of a watch. SQLite does not notify other processes of a change."""
_POLL_WITHIN = Seconds(5.0)


class SqliteLease(GrantedLease[int]):
    """A lease that is a row in the file. Its id is random, so that it matches no row if the file is replaced by another."""

    def __init__(self, file: StoreFile, clock: Clock) -> None:
        super().__init__(clock)
        self._file = file

    def _grant(self, ttl: Seconds, end: Instant) -> Grant[int]:
        sent_at = self._clock.now()
        lease_id = random.getrandbits(62)
        with self._file.writing(end, durable=False) as connection:
            connection.execute("INSERT INTO leases VALUES (?, ?, ?)", (lease_id, ttl, self._clock.now() + ttl))
        return Grant(lease_id, ttl, Instant(sent_at + ttl))

    def _renew(self, grant: Grant[int], ttl: Seconds, end: Instant) -> Seconds | None:
        with self._file.writing(end, durable=False) as connection:
            deadline = self._clock.now() + ttl
            updated_rows = connection.execute("UPDATE leases SET deadline = ? WHERE id = ?", (deadline, grant.id)).rowcount
        return ttl if updated_rows else None

    def _give_up(self, lease: int, end: Instant) -> None:
        """Lets the lease expire."""


class SqliteStore(LeasedStore[int]):
    """One cluster in one file."""

    def __init__(self, section: StoreSection, clock: Clock) -> None:
        """Raises ConfigError without a path."""
        path = section.options.get("path")
        if not isinstance(path, str) or not path:
            raise ConfigError("sqlite.path is missing", hint="Name the DCS file: sqlite: {path: /var/lib/pgctl/store}.")
        self._file = StoreFile(path, clock)
        super().__init__(keys.base_path(section.namespace, section.scope), SqliteLease(self._file, clock), clock)
        self._closed = threading.Event()
        self._last_snapshot: Snapshot | None = None

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        self._last_snapshot = self._read(self._end_of_budget(budget))
        return self._last_snapshot

    def _read(self, end: Instant) -> Snapshot:
        """Reads the cluster's keys. If a lease has expired, it first removes that lease with its keys."""
        with self._file.reading(end) as connection:
            if connection is None:
                return Snapshot({}, store.NO_REVISION)
            expired_lease = connection.execute("SELECT 1 FROM leases WHERE deadline <= ?", (self._clock.now(),)).fetchone()
            if not expired_lease:
                return self._select_keys(connection)
        with self._file.writing(end, durable=False):  # every write transaction removes the expired leases
            pass
        return self._read(end)

    def _select_keys(self, connection: sqlite3.Connection) -> Snapshot:
        """Returns the cluster's keys, without the cluster's path. A deleted key is a row whose value is NULL."""
        # The keys that begin with "/a/b/" are those from "/a/b/" up to "/a/b0", since "0" is the character after "/".
        end_of_range = self._base[:-1] + "0"
        rows = connection.execute(
            "SELECT substr(key, ?), value, revision, lease FROM keys WHERE key >= ? AND key < ? AND value IS NOT NULL",
            (len(self._base) + 1, self._base, end_of_range),
        )
        our_leases = self._lease.ids()
        items = {key: Item(value, Revision(revision), mine=lease in our_leases) for key, value, revision, lease in rows}
        return Snapshot(items, Revision(connection.execute("SELECT revision FROM state").fetchone()[0]))

    def _write_key(
        self, grant: Grant[int] | None, key: str, value: str | None, expected: Mapping[str, Revision], end: Instant
    ) -> WriteResult:
        with self._file.writing(end, durable=grant is None) as connection:  # a key on a lease ends with a reboot anyway
            if grant and not connection.execute("SELECT 1 FROM leases WHERE id = ?", (grant.id,)).fetchone():
                raise LeaseGone("the DCS", "the lease has ended")
            for name, revision in expected.items():
                row = connection.execute(
                    "SELECT revision FROM keys WHERE key = ? AND value IS NOT NULL", (self._base + name,)
                ).fetchone()
                current_revision = row[0] if row else store.ABSENT
                if current_revision != revision:
                    return store.COMPARISON_FAILED
            new_revision = connection.execute("UPDATE state SET revision = revision + 1 RETURNING revision").fetchone()[0]
            lease_id = grant.id if grant else None
            connection.execute(
                "INSERT OR REPLACE INTO keys VALUES (?, ?, ?, ?)", (self._base + key, value, new_revision, lease_id)
            )
            return Applied(Revision(new_revision))

    def try_write(self, *, budget: Seconds) -> None:
        """Adds a lease and removes it again, because only a change needs space on the disk."""
        with self._file.writing(self._end_of_budget(budget), durable=False) as connection:
            connection.execute("INSERT INTO leases VALUES (-1, 0, 0)")
            connection.execute("DELETE FROM leases WHERE id = -1")

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        reporter = store.ChangeReporter(self._last_snapshot, since, changed)
        end = self._end_of_budget(budget)
        while not self._closed.is_set() and (now := self._clock.now()) < end:
            snapshot = self._read(Instant(now + _POLL_WITHIN))
            if not self._closed.is_set():
                reporter.report_items(snapshot.items)
            self._closed.wait(min(_POLL_EVERY, max(0.0, end - self._clock.now())))

    def close(self) -> None:
        self._closed.set()
        self._file.close()
