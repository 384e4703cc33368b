"""This module does the *handover*: the switchover from the serving primary to its subscriber of another major version.

The long steps run while clients still write. `Handover.compare` compares the schema of all databases and the rows of all
tables, and `wait_for_low_lag` lets the subscriber catch up. During these steps each table, and each advance of the
replication, renews the deadline.

Once writes have stopped, `transfer_last_changes` waits for the last commit, and copies what logical replication omits. It
compares only those tables again that differed in every earlier comparison.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from pgctl.model.server.server_state import ControlData
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.run import Cancelled, never
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.objects import OBJECT_KINDS
from pgctl.upgrade.postgresql import build, definitions, publisher, rows, sessions, subscriber, unreplicated
from pgctl.upgrade.postgresql.meter import Meter, Report
from pgctl.upgrade.postgresql.publisher import SubscriptionStart
from pgctl.upgrade.postgresql.rows import Table

_POLL_INTERVAL = Seconds(0.005)
_COMPARISONS = 5
"""Differing tables are compared this many times while clients write. A table that matches once is not compared again."""
_ACCEPTABLE_LAG = 1.0
"""Writes are stopped only once the subscriber catches up within so many seconds."""
_CATCH_UP_ATTEMPTS = 30
"""The handover is given up if the subscriber needs more than `_ACCEPTABLE_LAG` in this many attempts to catch up."""
_UNREPLICATED_KINDS = tuple(kind for kind in OBJECT_KINDS if kind.may_appear_meanwhile)
_WOULD_BE_LOST = "which would be lost"
_MAX_PREPARED_AGE = 60
"""Seconds for which a prepared transaction may be open while clients write."""
_COUNT_ATTEMPTS = 3
"""Attempts to count a table's rows. A transaction that empties the table spoils one attempt."""
_ROLLBACK_HINT = "Undo that, and request the rollback again; or stay with the version that runs."
_WAL_END_AND_IDENTIFIER = "SELECT pg_current_wal_insert_lsn(), (SELECT system_identifier::text FROM pg_control_system())"


@dataclass
class Handover:
    """This holds the sessions of one handover, and what its earlier steps have found."""

    clock: Clock
    serving: Mapping[str, Connection]
    """A session in each database of the primary that clients use."""
    following: Mapping[str, Connection]
    """A session in each published database of the subscriber, which has the other major version."""
    is_rollback: bool = False
    """Whether this is the rollback to the former version."""
    cancelled: Cancelled = never
    report: Report = lambda _: None
    read_control: Callable[[], ControlData | None] = lambda: None
    """Reads the serving server's pg_control."""
    _conf_loaded_at: object = None
    """When the serving server last read its configuration. A later value shows that it has begun to refuse writes."""
    _schema_stamps: dict[str, tuple[object, ...]] = field(default_factory=dict)
    """The stamp of each database's catalogs at the last comparison.

    A *stamp* is a value that is quick to read, and changes with every change. While it is the same, the schema is too.
    """
    _view_stamps: unreplicated.ViewStamps = field(default_factory=dict)
    """The stamps that the materialized views had when the subscriber's copies were refreshed."""
    _tables_to_compare: dict[str, tuple[Table, ...]] = field(default_factory=dict)
    """The tables of each database that have differed in every comparison so far, as clients keep writing to them."""
    _last_workers: frozenset[int] = frozenset()
    """The pids of the apply workers that have received the last changes."""

    def compare(self, until: Instant) -> None:
        """Compares the schema and the rows of both servers while clients write, and prepares the subscriber.

        The subscriber begins to confirm each commit at once, and gets the passwords, materialized views and transaction ids.
        Raises ServerError if the schemas differ, or the row counts of a large table. Other tables that differ are only
        noted, because clients may just have written to them.
        """
        deadline = sessions.renewable_deadline(self.clock, until)
        meter = Meter(self.clock, self.report)
        self._wait_for_same_objects(deadline())
        if not subscriber.has_subscription(next(iter(self.following.values())), deadline()):
            raise ServerError("the other version no longer follows", detail="an earlier handover could not be completed")
        self._wait_for_changes(deadline, meter)
        subscriber.enable_synchronous_commit(self.following.values(), deadline())
        meter.begin("refreshing materialized views")
        self._view_stamps = unreplicated.copy_while_writable(self.serving, self.following, deadline())
        self._tables_to_compare = {name: rows.tables(session, deadline()) for name, session in self.following.items()}
        self._require_same_row_counts(deadline(), meter)
        for _ in range(_COMPARISONS):
            self._wait_for_changes(deadline)
            self._tables_to_compare = self._differing_tables(deadline())
        self._conf_loaded_at = self._read_conf_load_time(deadline())

    def wait_for_low_lag(self, until: Instant) -> None:
        """Waits until the other version lags so little that clients can be stopped. Raises ServerError.

        This is the last step while clients write. It spares them a write downtime for a handover that would fail.
        """
        deadline = sessions.renewable_deadline(self.clock, until)
        for _ in range(_CATCH_UP_ATTEMPTS):
            if self._read_schema_stamps(deadline()) != self._schema_stamps:
                self._wait_for_same_objects(deadline())
            started_at = self.clock.now()
            self._wait_for_changes(deadline, Meter(self.clock, self.report))
            if self.clock.now() - started_at < _ACCEPTABLE_LAG:
                self._conf_loaded_at = self._read_conf_load_time(deadline())
                return
        raise ServerError("the other version does not keep up with the writes", hint="Try again when there are fewer.")

    def require_ready(self, until: Instant) -> None:
        """Raises ServerError unless the subscriber has the same objects, and all its apply workers run. Changes nothing."""
        self._wait_for_same_objects(until)
        # Each published database has one apply worker.
        if len(self._read_apply_workers(until)) < len(self.following):
            hint = "Its server log says why; it tries again every few seconds."
            raise ServerError("the other version does not follow at the moment", hint=hint)

    def require_same_objects(self, until: Instant) -> None:
        """Raises ServerError for objects that the other version does not have, and cannot get."""
        sessions.require_no_objects(
            _UNREPLICATED_KINDS, self.serving.items(), until, _WOULD_BE_LOST, seconds=_MAX_PREPARED_AGE
        )
        self._require_same_schema(until)

    def transfer_last_changes(self, until: Instant) -> None:
        """Waits until the other version has all changes. The serving server must have been configured to refuse writes.

        If a session overrides that setting and writes, the shutdown of the server still sends its changes. Raises
        ServerError.
        """
        allowed_s = until - self.clock.now()
        try:
            self._transfer_last_changes(until)
        except ServerError as error:
            if self.clock.now() < until:
                raise
            message = f"the last changes took longer than the {allowed_s:.0f} s for which clients are kept waiting"
            raise ServerError(message, detail=error.message, hint="Try again when the hosts are less busy.") from error

    def _transfer_last_changes(self, until: Instant) -> None:
        (serving_session, *_) = self.serving.values()
        # Wait until the server has reloaded the configuration that refuses writes.
        while self._read_conf_load_time(until) == self._conf_loaded_at:
            self.clock.sleep(_POLL_INTERVAL)
        publisher.terminate_clients(serving_session, until)
        self._wait_for_changes(lambda: until)  # clients wait, so progress earns no more time
        sessions.require_no_objects(_UNREPLICATED_KINDS, self.serving.items(), until, _WOULD_BE_LOST)
        if self._read_schema_stamps(until) != self._schema_stamps:
            self._require_same_schema(until)
        unreplicated.copy_after_writes_stop(self.serving, self.following, until, self._view_stamps)
        if differing_by_database := self._differing_tables(until):
            raise ServerError("the rows of the two versions differ", detail=f"in {_show_tables(differing_by_database)}")
        self._last_workers = self._read_apply_workers(until)

    def drop_subscriptions(self, until: Instant) -> None:
        """Drops the subscriptions on the other version, once the serving server is stopped. Raises ServerError."""
        self._require_delivery(until)
        for session in self.following.values():
            subscriber.unsubscribe(session, until)

    def _require_delivery(self, until: Instant) -> None:
        """Raises ServerError unless the shutdown has passed on what sessions have written since `transfer_last_changes`.

        The shutdown checkpoint waits until each apply worker has confirmed everything, or has lost its connection. A worker
        ends when it has read that connection to the end, so one that remains has not applied all that was sent.
        A worker that fails meanwhile goes unnoticed, and what it has not applied is lost (`docs/reference/upgrades.md`).
        """
        message = "the other version has not confirmed the last changes"
        hint = "Read its server log, and check the network between the two servers."
        control = self.read_control()
        if control is None or not control.cleanly_stopped:
            raise ServerError(message, detail="the primary did not shut down cleanly", hint=hint)
        while self._last_workers & self._read_apply_workers(until):
            if self.clock.now() > until:
                raise ServerError(message, detail="an apply worker is still at work", hint=hint)
            self.clock.sleep(_POLL_INTERVAL)

    def _read_apply_workers(self, until: Instant) -> frozenset[int]:
        return subscriber.apply_workers(next(iter(self.following.values())), until)

    def read_rollback_start(self, until: Instant) -> tuple[SubscriptionStart, str]:
        """Returns where the subscriptions for a rollback begin, and the new version's system identifier.

        They begin at the present end of the new version's WAL.
        """
        (following_session, *_) = self.following.values()
        position, identifier = following_session.row(_WAL_END_AND_IDENTIFIER, None, until)
        return SubscriptionStart(lsns.parse(position), tuple(self.following)), str(identifier)

    def _read_conf_load_time(self, until: Instant) -> object:
        """Returns when the serving server last read its configuration."""
        serving_session = next(iter(self.serving.values()))
        return serving_session.row("SELECT pg_conf_load_time()::text", None, until)[0]

    def _read_schema_stamps(self, until: Instant) -> dict[str, tuple[object, ...]]:
        return {name: definitions.read_stamp(session, until) for name, session in self.serving.items()}

    def _require_same_schema(self, until: Instant) -> None:
        """Raises ServerError if the serving server's schema differs from the one that the other version has recorded."""
        (following_session, *_) = self.following.values()
        schema_text = following_session.row("SELECT pg_read_file(%s)", [build.SCHEMA_FILE], until)[0]
        recorded_schema = definitions.loads(build.SCHEMA_FILE, schema_text)
        hint = _ROLLBACK_HINT if self.is_rollback else definitions.REQUEST_AGAIN
        definitions.require_unchanged(recorded_schema, self.serving.items, until, hint)

    def _wait_for_same_objects(self, until: Instant) -> None:
        """Repeats `require_same_objects` for some seconds until it passes, and notes the stamps of the catalogs."""

        def check() -> None:
            self._schema_stamps = self._read_schema_stamps(until)
            self.require_same_objects(until)

        sessions.retry(self.clock, check)

    def _require_same_row_counts(self, until: Instant, meter: Meter) -> None:
        """Raises ServerError if a large table has different numbers of rows on the two servers."""
        deadline = sessions.renewable_deadline(self.clock, until)
        wait_for_changes = partial(self._wait_for_changes, deadline)
        all_tables = [(database, table) for database, tables in self._tables_to_compare.items() for table in tables]
        meter.begin("comparing", tables=len(all_tables), size=sum(table.bytes for _, table in all_tables))
        for database, table in all_tables:
            serving_session = self.serving[database]
            following_session = self.following[database]
            counts_agree = partial(
                rows.row_counts_agree, serving_session, following_session, table, self.clock, wait_for_changes, deadline()
            )
            if table.is_large and not any(counts_agree() for _ in range(_COUNT_ATTEMPTS)):
                detail = f"in {table.name} of {database}"
                raise ServerError("the numbers of rows of the two versions differ", detail=detail)
            meter.count_table(table.bytes)

    def _differing_tables(self, until: Instant) -> dict[str, tuple[Table, ...]]:
        differing_by_database = {
            database: rows.differing_tables(self.serving[database], self.following[database], tables, until)
            for database, tables in self._tables_to_compare.items()
        }
        return {database: tables for database, tables in differing_by_database.items() if tables}

    def _wait_for_changes(self, deadline: Callable[[], Instant], meter: Meter | None = None) -> None:
        """Waits until the subscriber has all that is committed by now. Each advance calls `deadline` for a new deadline.

        This does not watch the apply workers: the subscriber's own agent reports if they have stopped.
        """
        (serving_session, *_) = self.serving.values()
        meter = meter or Meter(self.clock)
        until = deadline()
        goal_lsn: Lsn = publisher.flush_wal(serving_session, until)
        start_lsn = publisher.confirmed_lsn(serving_session, until) or 0
        reached_lsn = start_lsn
        meter.begin("catching up", size=max(0, goal_lsn - start_lsn))
        while reached_lsn < goal_lsn:
            if self.cancelled() or self.clock.now() > until:
                raise ServerError("the other version did not get all changes in time", hint="Read its server log.")
            meter.set_bytes_done(reached_lsn - start_lsn)
            self.clock.sleep(_POLL_INTERVAL)
            confirmed_lsn = publisher.confirmed_lsn(serving_session, until) or 0
            if confirmed_lsn > reached_lsn:
                reached_lsn = confirmed_lsn
                until = deadline()


def _show_tables(tables_by_database: Mapping[str, tuple[Table, ...]]) -> str:
    names: list[str] = []
    for database, tables in tables_by_database.items():
        names += [f"{table.name} of {database}" for table in tables]
    return ", ".join(names)
