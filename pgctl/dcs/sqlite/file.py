"""Opens and creates the SQLite file, runs transactions, and translates errors.

After an error nothing was applied, unless the disk failed during COMMIT. Then the transaction may appear when the file is
read again, and the outcome is unknown.

A transaction that must survive a crash of the host is synced to disk (`synchronous = FULL`). Leases and their keys end with
a reboot anyway, so they are not synced (NORMAL): a disk that is busy with a checkpoint must not cost a lease. WAL keeps
commits in order, so a synced commit includes the earlier ones. Source: sqlite.org/pragma.html#pragma_synchronous.
"""

import contextlib
import os
import sqlite3
import threading
from collections.abc import Iterator
from pathlib import Path

from pgctl.dcs import retry
from pgctl.primitives import file_versions
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_APPLICATION_ID = 0x70676374  # "pgct": marks a DCS file of pgctl
_VERSION = 1
_SCHEMA = (
    "CREATE TABLE keys (key TEXT PRIMARY KEY, value TEXT, revision INTEGER NOT NULL, lease INTEGER)",  # NULL: deleted
    "CREATE INDEX keys_revision ON keys (revision)",
    "CREATE TABLE leases (id INTEGER PRIMARY KEY AUTOINCREMENT, ttl REAL NOT NULL, deadline REAL NOT NULL)",
    "CREATE TABLE state (revision INTEGER NOT NULL, boot TEXT NOT NULL)",
    "INSERT INTO state VALUES (0, '')",
    f"PRAGMA application_id = {_APPLICATION_ID}",
    f"PRAGMA user_version = {_VERSION}",
)
_PRIMARY_CODE_MASK = 0xFF
"""Reduces one of SQLite's extended result codes to its primary code."""
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


class StoreFile:
    """One connection to the file, for any number of threads, which take turns.

    The file may be removed or replaced while it is open: the next transaction sees the new one.
    """

    def __init__(self, path: str, clock: Clock) -> None:
        self.path = Path(path).absolute()
        self._clock = clock
        self._connection_lock = threading.RLock()
        """Reentrant, because Ctrl-C may leave it held by the thread that then closes the file."""
        self._connection: sqlite3.Connection | None = None
        self._is_closed = False
        self._opened_inode: tuple[int, int] | None = None
        """The device and inode of the file that was last opened. If the path has others now, the file was replaced."""

    @contextlib.contextmanager
    def reading(self, end: Instant) -> Iterator[sqlite3.Connection | None]:
        """Runs the block in a read transaction. Yields None if the file does not exist yet. Raises StoreUnreachable."""
        with self._lock_connection(end), self._translate_errors():
            if not self.path.exists() and self.path.parent.is_dir():
                self._disconnect()
                yield None
                return
            connection = self._open(end)
            connection.execute("BEGIN")
            try:
                yield connection
            finally:
                _roll_back(connection)

    @contextlib.contextmanager
    def writing(self, end: Instant, *, durable: bool) -> Iterator[sqlite3.Connection]:
        """Runs the block in a write transaction, and commits it. It first removes expired leases and their keys.

        A `durable` transaction is synced to disk. Creates the file if needed. Raises StoreUnreachable, OutcomeUnknown.
        """
        with self._lock_connection(end), self._translate_errors():
            connection = self._open(end)
            connection.execute(f"PRAGMA synchronous = {'FULL' if durable else 'NORMAL'}")
            connection.execute("BEGIN IMMEDIATE")
            try:
                _expire_leases(connection, self._clock.now())
                yield connection
            except BaseException:
                _roll_back(connection)
                raise
            self._commit(connection)

    def close(self) -> None:
        """Closes the file after any running transaction, and again after each that comes late. May be called twice."""
        with self._connection_lock:
            self._is_closed = True
            self._disconnect()

    @contextlib.contextmanager
    def _lock_connection(self, end: Instant) -> Iterator[None]:
        if not self._connection_lock.acquire(timeout=max(0.0, end - self._clock.now())):
            raise StoreUnreachable(f"DCS file {self.path} is busy", detail="other threads did not finish in time")
        try:
            yield
        finally:
            if self._is_closed:
                self._disconnect()
            self._connection_lock.release()

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            if not _is_busy(error):
                self._disconnect()
            raise error_for(error, self.path) from error
        except OSError as error:
            self._disconnect()
            raise StoreUnreachable(f"could not use DCS file {self.path}", detail=error.strerror or "") from error

    def _open(self, end: Instant) -> sqlite3.Connection:
        """Returns the connection, and reopens it if the file was replaced."""
        remaining_s = max(0.0, end - self._clock.now())
        inode_before = _device_and_inode(self.path)
        if self._connection is None or inode_before != self._opened_inode:
            self._disconnect()
            self._connection = self._connect(Seconds(remaining_s))
            self._opened_inode = _device_and_inode(self.path)
            was_replaced_meanwhile = inode_before is not None and inode_before != self._opened_inode
            if was_replaced_meanwhile:
                self._disconnect()
                raise StoreUnreachable(f"DCS file {self.path} was replaced while it was opened")
        self._connection.execute(f"PRAGMA busy_timeout = {int(remaining_s * 1000)}")
        return self._connection

    def _connect(self, budget: Seconds) -> sqlite3.Connection:
        """Opens the file, and creates it if it is missing."""
        if not self.path.parent.is_dir():
            raise StoreUnreachable(
                f"the directory of DCS file {self.path} does not exist",
                hint="Create it, owned by the user who runs the agents.",
            )
        is_new = not self.path.exists()
        connection = sqlite3.connect(self.path, timeout=budget, isolation_level=None, check_same_thread=False)
        try:
            connection.text_factory = lambda raw: raw.decode("utf-8", "replace")
            if is_new:
                set_mode_and_owner(self.path, 0o600)
            self._prepare_file(connection, budget)
        except BaseException:
            connection.close()
            raise
        return connection

    def _prepare_file(self, connection: sqlite3.Connection, budget: Seconds) -> None:
        """Checks or initializes the file, and switches it to SQLite's WAL mode. It retries while the file is locked."""
        failure: sqlite3.Error | None = None
        for _ in retry.attempts(budget, self._clock):  # SQLite's busy timeout does not cover the switch to WAL mode
            try:
                connection.execute("BEGIN IMMEDIATE")
                _check_or_initialize(connection, self.path)
                connection.execute("COMMIT")
                connection.execute("PRAGMA journal_mode = WAL")
                return
            except sqlite3.OperationalError as error:
                _roll_back(connection)
                if not _is_busy(error):
                    raise
                failure = error
        if failure is not None:
            raise failure

    def _commit(self, connection: sqlite3.Connection) -> None:
        try:
            connection.execute("COMMIT")
        except sqlite3.Error as error:
            _roll_back(connection)
            if error.sqlite_errorcode & _PRIMARY_CODE_MASK == sqlite3.SQLITE_IOERR:
                self._disconnect()
                raise OutcomeUnknown(f"the disk failed while writing DCS file {self.path}", detail=str(error)) from error
            raise

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None


def set_mode_and_owner(path: Path, mode: int) -> None:
    """Sets the mode of a new file. As root, also gives it to the owner of the directory.

    Otherwise a command run by root would leave a file that the agents cannot open. SQLite does the same for the files that
    it creates beside the database.
    """
    os.chmod(path, mode)
    if os.geteuid() == 0:
        owner = path.parent.stat()
        os.chown(path, owner.st_uid, owner.st_gid)


def _roll_back(connection: sqlite3.Connection) -> None:
    """Rolls back, unless an error has ended the transaction already."""
    with contextlib.suppress(sqlite3.Error):
        if connection.in_transaction:
            connection.execute("ROLLBACK")


def _is_busy(error: sqlite3.Error) -> bool:
    return getattr(error, "sqlite_errorcode", 0) & _PRIMARY_CODE_MASK in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)


def error_for(error: sqlite3.Error, path: Path) -> PgctlError:
    """Translates an SQLite error for the user."""
    code = getattr(error, "sqlite_errorcode", 0) & _PRIMARY_CODE_MASK
    if _is_busy(error):
        return StoreUnreachable(f"DCS file {path} is locked by another process", detail="it was not released in time")
    if code == sqlite3.SQLITE_FULL:
        return StoreUnreachable(f"no space left for DCS file {path}", hint="Free space on its file system.")
    if code in (sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT):
        return StoreUnreachable(
            f"DCS file {path} is damaged, or is not a DCS file",
            detail=str(error),
            hint="If it was one: stop the agents, move the file away, start them again.",
        )
    if code in (sqlite3.SQLITE_READONLY, sqlite3.SQLITE_PERM, sqlite3.SQLITE_CANTOPEN):
        return StoreUnreachable(
            f"could not open DCS file {path}",
            detail=str(error),
            hint="Run this as the user who owns the file and its directory.",
        )
    return StoreUnreachable(f"could not use DCS file {path}", detail=str(error))


def _check_or_initialize(connection: sqlite3.Connection, path: Path) -> None:
    """Creates the tables in an empty file, and ends the leases of an earlier boot.

    Raises StoreUnreachable if the file is another program's, or has a format that this release cannot use.
    """
    application_id = connection.execute("PRAGMA application_id").fetchone()[0]
    table_count = connection.execute("SELECT count(*) FROM sqlite_master").fetchone()[0]
    if application_id == 0 and table_count == 0:
        for statement in _SCHEMA:
            connection.execute(statement)
    elif application_id != _APPLICATION_ID:
        raise StoreUnreachable(f"{path} is a database of another program", hint="Choose another path for the DCS.")
    file_version = connection.execute("PRAGMA user_version").fetchone()[0]
    file_versions.check(path, file_version, _VERSION, StoreUnreachable)
    _end_leases_of_earlier_boot(connection)


def _end_leases_of_earlier_boot(connection: sqlite3.Connection) -> None:
    """Makes all leases expire if the host has rebooted. Their holders are dead, and deadlines count from boot."""
    boot_id = _BOOT_ID.read_text().strip() if _BOOT_ID.exists() else ""
    if connection.execute("SELECT boot FROM state").fetchone()[0] != boot_id:
        connection.execute("UPDATE leases SET deadline = 0")
        connection.execute("UPDATE state SET boot = ?", (boot_id,))


def _expire_leases(connection: sqlite3.Connection, now: Instant) -> None:
    """Removes the expired leases, and marks their keys as deleted at a new revision."""
    expired_ids = connection.execute("DELETE FROM leases WHERE deadline <= ? RETURNING id", (now,)).fetchall()
    if expired_ids:
        connection.execute("UPDATE state SET revision = revision + 1")
        connection.executemany(
            "UPDATE keys SET value = NULL, lease = NULL, revision = (SELECT revision FROM state) WHERE lease = ?",
            expired_ids,
        )


def _device_and_inode(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_dev, status.st_ino
