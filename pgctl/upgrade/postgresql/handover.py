"""Compares the serving server with the other version's, and hands the cluster over to that.

The long steps run while clients write: comparing the schema of all databases and the rows of all tables. Once writes
have stopped, it waits for the last change, and `carried` copies the rest. Only the tables that kept differing are then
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
from pgctl.upgrade.objects import KINDS
from pgctl.upgrade.postgresql import build, carried, definitions, publisher, rows, sessions, subscriber
from pgctl.upgrade.postgresql.meter import Meter, Report
from pgctl.upgrade.postgresql.publisher import Published
from pgctl.upgrade.postgresql.rows import Table

_LOOK_AGAIN = Seconds(0.005)
_COMPARISONS = 5
_CLOSE, _CHASES = 1.0, 30
"""Seconds of lag at which clients may be stopped, and how often the other version may catch up without coming so close."""
_NEW = tuple(kind for kind in KINDS if kind.new)
_LOST = "which would be lost"
_SHORT = 60
"""Seconds for which a prepared transaction may be open while clients write."""
_COUNTS = 3
"""Attempts to count a table's rows. A transaction that empties the table spoils one attempt."""
_TAKE_BACK = "Undo that, and request the rollback again; or stay with the version that runs."
_END = "SELECT pg_current_wal_insert_lsn(), (SELECT system_identifier::text FROM pg_control_system())"


@dataclass
class Handover:
    """`serving` has a session in each database. `first` has one in each published database of the other version."""

    clock: Clock
    serving: Mapping[str, Connection]
    first: Mapping[str, Connection]
    returns: bool = False
    """Whether this is the rollback to the former version."""
    cancelled: Cancelled = never
    report: Report = lambda _: None
    _loaded: object = None
    """When the serving server last read its configuration."""
    _stamps: dict[str, tuple[object, ...]] = field(default_factory=dict)
    _views: carried.Views = field(default_factory=dict)
    """The materialized views, as they were when their content was carried over."""
    _restless: dict[str, tuple[Table, ...]] = field(default_factory=dict)
    """Tables that have differed every time, by database: clients write to them all the time."""

    def compare(self, until: Instant) -> None:
        """Compares while clients write. Raises ServerError if the schemas differ."""
        deadline = sessions.renewable(self.clock, until)
        meter = Meter(self.clock, self.report)
        self._require_same_objects(deadline())
        self._wait_for_changes(deadline, meter)
        subscriber.confirm_at_once(self.first.values(), deadline())
        meter.begin("refreshing materialized views")
        self._views = carried.early(self.serving, self.first, deadline())
        self._restless = {name: rows.tables(session, deadline()) for name, session in self.first.items()}
        self._require_same_numbers(deadline(), meter)
        for _ in range(_COMPARISONS):
            self._wait_for_changes(deadline)
            self._restless = self._differing(deadline())
        self._loaded = _loaded_at(next(iter(self.serving.values())), deadline())

    def approach(self, until: Instant) -> None:
        """The last step while clients write: it spares them a pause that would fail. Raises ServerError."""
        deadline = sessions.renewable(self.clock, until)
        for _ in range(_CHASES):
            if self._read_stamps(deadline()) != self._stamps:
                self._require_same_objects(deadline())
            begun = self.clock.now()
            self._wait_for_changes(deadline, Meter(self.clock, self.report))
            if self.clock.now() - begun < _CLOSE:
                self._loaded = _loaded_at(next(iter(self.serving.values())), deadline())
                return
        raise ServerError("the other version does not keep up with the writes", hint="Try again when there are fewer.")

    def check(self, until: Instant) -> None:
        """Checks what can be checked without any change. Raises ServerError."""
        self._require_same_objects(until)
        (first, *_) = self.first.values()
        if len(subscriber.workers(first, until)) < len(self.first):
            hint = "Its server log says why; it tries again every few seconds."
            raise ServerError("the other version does not follow at the moment", hint=hint)

    def check_objects(self, until: Instant) -> None:
        """Raises ServerError for objects that the other version does not have, and cannot get."""
        sessions.refuse(_NEW, self.serving.items(), until, _LOST, seconds=_SHORT)
        self._compare_definitions(until)

    def complete(self, until: Instant) -> None:
        """Waits until the other version has all changes. The serving server must have been configured to refuse writes.

        Writes of a session that overrides this arrive when the server shuts down. Raises ServerError.
        """
        (one, *_) = self.serving.values()
        while _loaded_at(one, until) == self._loaded:
            self.clock.sleep(_LOOK_AGAIN)
        publisher.end_clients(one, until)
        self._wait_for_changes(lambda: until)  # clients wait, so progress earns no more time
        sessions.refuse(_NEW, self.serving.items(), until, _LOST)
        if self._read_stamps(until) != self._stamps:
            self._compare_definitions(until)
        carried.late(self.serving, self.first, until, self._views)
        if found := self._differing(until):
            tables = ", ".join(f"{table.name} of {name}" for name, differing in found.items() for table in differing)
            raise ServerError("the rows of the two versions differ", detail=f"in {tables}")

    def release(self, until: Instant) -> None:
        """Ends the subscriptions, once the server is stopped. Raises ServerError."""
        for session in self.first.values():
            subscriber.end(session, until)

    def end(self, until: Instant) -> tuple[Published, str]:
        """The end of the new version's log, the published databases, and its system identifier."""
        (first, *_) = self.first.values()
        position, identifier = first.row(_END, None, until)
        return Published(lsns.parse(position), tuple(self.first)), str(identifier)

    def _read_stamps(self, until: Instant) -> dict[str, tuple[object, ...]]:
        return {name: definitions.stamp(session, until) for name, session in self.serving.items()}

    def _compare_definitions(self, until: Instant) -> None:
        (first, *_) = self.first.values()
        known = definitions.loads(build.DEFINITIONS, first.row("SELECT pg_read_file(%s)", [build.DEFINITIONS], until)[0])
        hint = _TAKE_BACK if self.returns else definitions.REQUEST_AGAIN
        definitions.require_same(known, self.serving.items, until, hint)

    def _require_same_objects(self, until: Instant) -> None:
        def check() -> None:
            self._stamps = self._read_stamps(until)
            self.check_objects(until)

        sessions.patiently(self.clock, check)

    def _require_same_numbers(self, until: Instant, meter: Meter) -> None:
        """Compares the numbers of rows in large tables."""
        deadline = sessions.renewable(self.clock, until)
        caught_up = partial(self._wait_for_changes, deadline)
        tables = [(name, table) for name, among in self._restless.items() for table in among]
        meter.begin("comparing", tables=len(tables), size=sum(table.bytes for _, table in tables))
        for name, table in tables:
            same = partial(rows.same_number, self.serving[name], self.first[name], table, self.clock, caught_up, deadline())
            if table.large and not any(same() for _ in range(_COUNTS)):
                raise ServerError("the numbers of rows of the two versions differ", detail=f"in {table.name} of {name}")
            meter.table_done(table.bytes)

    def _differing(self, until: Instant) -> dict[str, tuple[Table, ...]]:
        found = {
            name: rows.different(self.serving[name], self.first[name], among, until)
            for name, among in self._restless.items()
        }
        return {name: tables for name, tables in found.items() if tables}

    def _wait_for_changes(self, deadline: Callable[[], Instant], meter: Meter | None = None) -> None:
        """Waits until the new version has all that is committed by now. Its own agent reports if it has stopped."""
        (one, *_), meter = self.serving.values(), meter or Meter(self.clock)
        until = deadline()
        goal: Lsn = publisher.end_of_log(one, until)
        begin = reached = publisher.confirmed(one, until) or 0
        meter.begin("catching up", size=max(0, goal - begin))
        while reached < goal:
            if self.cancelled() or self.clock.now() > until:
                raise ServerError("the other version did not get all changes in time", hint="Read its server log.")
            meter.reach(reached - begin)
            self.clock.sleep(_LOOK_AGAIN)
            confirmed = publisher.confirmed(one, until) or 0
            if confirmed > reached:
                reached = confirmed
                until = deadline()


def _loaded_at(conn: Connection, until: Instant) -> object:
    return conn.row("SELECT pg_conf_load_time()::text", None, until)[0]
