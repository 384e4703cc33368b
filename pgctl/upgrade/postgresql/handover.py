"""Compares the serving server with the other version's, and hands the cluster over to that.

The long steps run while clients write: comparing the schema of all databases and the rows of all tables. Once writes
have stopped, it waits for the last change, and `unreplicated` copies the rest. Only the tables that kept differing are then
compared again. While clients write, each table and each advance of the replication renews the deadline.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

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
_ACCEPTABLE_LAG = 1.0
"""Seconds of lag at which clients may be stopped."""
_CATCH_UP_ATTEMPTS = 30
"""How often the other version may catch up without reaching that lag."""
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
    """`serving` has a session in each database. `following` has one in each published database of the other version."""

    clock: Clock
    serving: Mapping[str, Connection]
    following: Mapping[str, Connection]
    is_rollback: bool = False
    """Whether this is the rollback to the former version."""
    cancelled: Cancelled = never
    report: Report = lambda _: None
    _conf_loaded_at: object = None
    """When the serving server last read its configuration."""
    _schema_stamps: dict[str, tuple[object, ...]] = field(default_factory=dict)
    _view_stamps: unreplicated.ViewStamps = field(default_factory=dict)
    """The materialized views, as they were when their content was carried over."""
    _tables_to_compare: dict[str, tuple[Table, ...]] = field(default_factory=dict)
    """Tables that have differed every time, by database: clients write to them all the time."""

    def compare(self, until: Instant) -> None:
        """Compares while clients write. Raises ServerError if the schemas differ."""
        deadline = sessions.renewable_deadline(self.clock, until)
        meter = Meter(self.clock, self.report)
        self._wait_for_same_objects(deadline())
        self._wait_for_changes(deadline, meter)
        subscriber.enable_synchronous_commit(self.following.values(), deadline())
        meter.begin("refreshing materialized views")
        self._view_stamps = unreplicated.copy_while_writable(self.serving, self.following, deadline())
        self._tables_to_compare = {name: rows.tables(session, deadline()) for name, session in self.following.items()}
        self._require_same_row_counts(deadline(), meter)
        for _ in range(_COMPARISONS):
            self._wait_for_changes(deadline)
            self._tables_to_compare = self._differing_tables(deadline())
        self._conf_loaded_at = _conf_load_time(next(iter(self.serving.values())), deadline())

    def wait_for_low_lag(self, until: Instant) -> None:
        """Waits until the other version lags so little that clients can be stopped. Raises ServerError.

        This is the last step while clients write. It spares them a write downtime for a handover that would fail.
        """
        deadline = sessions.renewable_deadline(self.clock, until)
        for _ in range(_CATCH_UP_ATTEMPTS):
            if self._read_schema_stamps(deadline()) != self._schema_stamps:
                self._wait_for_same_objects(deadline())
            begun = self.clock.now()
            self._wait_for_changes(deadline, Meter(self.clock, self.report))
            if self.clock.now() - begun < _ACCEPTABLE_LAG:
                self._conf_loaded_at = _conf_load_time(next(iter(self.serving.values())), deadline())
                return
        raise ServerError("the other version does not keep up with the writes", hint="Try again when there are fewer.")

    def require_ready(self, until: Instant) -> None:
        """Checks what can be checked without any change. Raises ServerError."""
        self._wait_for_same_objects(until)
        (following_session, *_) = self.following.values()
        if len(subscriber.apply_workers(following_session, until)) < len(self.following):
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

        Writes of a session that overrides this arrive when the server shuts down. Raises ServerError.
        """
        (serving_session, *_) = self.serving.values()
        while _conf_load_time(serving_session, until) == self._conf_loaded_at:
            self.clock.sleep(_POLL_INTERVAL)
        publisher.terminate_clients(serving_session, until)
        self._wait_for_changes(lambda: until)  # clients wait, so progress earns no more time
        sessions.require_no_objects(_UNREPLICATED_KINDS, self.serving.items(), until, _WOULD_BE_LOST)
        if self._read_schema_stamps(until) != self._schema_stamps:
            self._require_same_schema(until)
        unreplicated.copy_after_writes_stop(self.serving, self.following, until, self._view_stamps)
        if differing_by_database := self._differing_tables(until):
            tables = ", ".join(
                f"{table.name} of {name}" for name, differing in differing_by_database.items() for table in differing
            )
            raise ServerError("the rows of the two versions differ", detail=f"in {tables}")

    def drop_subscriptions(self, until: Instant) -> None:
        """Ends the subscriptions, once the server is stopped. Raises ServerError."""
        for session in self.following.values():
            subscriber.unsubscribe(session, until)

    def read_rollback_start(self, until: Instant) -> tuple[SubscriptionStart, str]:
        """Returns the end of the new version's WAL with the published databases, and its system identifier."""
        (following_session, *_) = self.following.values()
        position, identifier = following_session.row(_WAL_END_AND_IDENTIFIER, None, until)
        return SubscriptionStart(lsns.parse(position), tuple(self.following)), str(identifier)

    def _read_schema_stamps(self, until: Instant) -> dict[str, tuple[object, ...]]:
        return {name: definitions.read_stamp(session, until) for name, session in self.serving.items()}

    def _require_same_schema(self, until: Instant) -> None:
        """Raises ServerError if the serving server's schema differs from the one that the other version has recorded."""
        (following_session, *_) = self.following.values()
        known = definitions.loads(
            build.SCHEMA_FILE, following_session.row("SELECT pg_read_file(%s)", [build.SCHEMA_FILE], until)[0]
        )
        hint = _ROLLBACK_HINT if self.is_rollback else definitions.REQUEST_AGAIN
        definitions.require_unchanged(known, self.serving.items, until, hint)

    def _wait_for_same_objects(self, until: Instant) -> None:
        def check() -> None:
            self._schema_stamps = self._read_schema_stamps(until)
            self.require_same_objects(until)

        sessions.retry(self.clock, check)

    def _require_same_row_counts(self, until: Instant, meter: Meter) -> None:
        """Compares the numbers of rows in large tables."""
        deadline = sessions.renewable_deadline(self.clock, until)
        caught_up = partial(self._wait_for_changes, deadline)
        tables = [(name, table) for name, of_database in self._tables_to_compare.items() for table in of_database]
        meter.begin("comparing", tables=len(tables), size=sum(table.bytes for _, table in tables))
        for name, table in tables:
            counts_agree = partial(
                rows.row_counts_agree, self.serving[name], self.following[name], table, self.clock, caught_up, deadline()
            )
            if table.is_large and not any(counts_agree() for _ in range(_COUNT_ATTEMPTS)):
                raise ServerError("the numbers of rows of the two versions differ", detail=f"in {table.name} of {name}")
            meter.count_table(table.bytes)

    def _differing_tables(self, until: Instant) -> dict[str, tuple[Table, ...]]:
        differing_by_database = {
            name: rows.differing_tables(self.serving[name], self.following[name], of_database, until)
            for name, of_database in self._tables_to_compare.items()
        }
        return {name: tables for name, tables in differing_by_database.items() if tables}

    def _wait_for_changes(self, deadline: Callable[[], Instant], meter: Meter | None = None) -> None:
        """Waits until the new version has all that is committed by now. Its own agent reports if it has stopped."""
        (serving_session, *_) = self.serving.values()
        meter = meter or Meter(self.clock)
        until = deadline()
        goal: Lsn = publisher.flush_wal(serving_session, until)
        start_lsn = publisher.confirmed_lsn(serving_session, until) or 0
        reached = start_lsn
        meter.begin("catching up", size=max(0, goal - start_lsn))
        while reached < goal:
            if self.cancelled() or self.clock.now() > until:
                raise ServerError("the other version did not get all changes in time", hint="Read its server log.")
            meter.set_bytes_done(reached - start_lsn)
            self.clock.sleep(_POLL_INTERVAL)
            confirmed = publisher.confirmed_lsn(serving_session, until) or 0
            if confirmed > reached:
                reached = confirmed
                until = deadline()


def _conf_load_time(conn: Connection, until: Instant) -> object:
    return conn.row("SELECT pg_conf_load_time()::text", None, until)[0]
