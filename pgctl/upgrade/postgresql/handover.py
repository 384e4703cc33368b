"""This module does the *handover*: the switchover from the serving primary to its subscriber of another major version.

The long steps run while clients still write. `Handover.compare` compares the schema of all databases and the rows of all
tables, and `wait_for_low_lag` lets the subscriber catch up. During these steps each table, and each advance of the
replication, renews the deadline.

Once writes have stopped, `transfer_last_changes` waits for the last commit, and copies what logical replication omits. It
compares only those relations again whose stamp has changed (`rows`). Writes are not stopped while a large one keeps changing
its stamp, so the pause does not grow with the data.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from pgctl.model.server.server_state import ControlData
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.run import Cancelled, never
from pgctl.postgresql.sql.connection import Connection, QueryFailed
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.postgresql import comparison, definitions, publisher, sessions, subscriber, unreplicated
from pgctl.upgrade.postgresql.comparison import Comparison
from pgctl.upgrade.postgresql.meter import Meter, Report
from pgctl.upgrade.postgresql.publisher import SubscriptionStart

_POLL_INTERVAL = Seconds(0.005)
_ACCEPTABLE_LAG = 1.0
"""Writes are stopped only once the subscriber catches up within so many seconds, and the latest comparison took no more."""
_CATCH_UP_ATTEMPTS = 30
"""The handover is given up if the subscriber needs more than `_ACCEPTABLE_LAG` in this many attempts to catch up."""
_SLOW_COMPARISONS = 5
"""It is also given up after so many comparisons that took longer."""
_ROLLBACK_HINT = "Undo that, and request the rollback again; or stay with the version that runs."
_LIMITED_SHUTDOWN = "SELECT 1 FROM pg_settings WHERE name = 'wal_sender_shutdown_timeout' AND setting <> '-1'"
_WAL_END_AND_IDENTIFIER = "SELECT pg_current_wal_insert_lsn(), (SELECT system_identifier::text FROM pg_control_system())"


@dataclass
class Handover:
    """This holds the sessions of one handover, and what its earlier steps have found."""

    clock: Clock
    serving: Mapping[str, Connection]
    """A session in each database of the primary that clients use."""
    following: Mapping[str, Connection]
    """A session in each published database of the subscriber, which has the other major version."""
    monitor: Connection
    """One more session on the serving server."""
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
    _last_workers: frozenset[int] = frozenset()
    """The pids of the apply workers that have received the last changes."""

    def __post_init__(self) -> None:
        self._comparison = Comparison(self.clock, self.serving, self.following, self.monitor)

    def compare(self, until: Instant) -> None:
        """Compares the schema and the rows of both servers while clients write, and prepares the subscriber.

        The subscriber begins to confirm each commit at once, and gets the materialized views. Raises ServerError if the two
        differ.
        """
        deadline = sessions.renewable_deadline(self.clock, until)
        meter = Meter(self.clock, self.report)
        self._wait_for_same_objects(deadline())
        if not subscriber.has_subscription(next(iter(self.following.values())), deadline()):
            raise ServerError("the other version no longer follows", detail="an earlier handover could not be completed")
        self._wait_for_changes(deadline, meter)
        subscriber.enable_synchronous_commit(self.following.values(), deadline())
        self._compare_rows(deadline)
        self._conf_loaded_at = self._read_conf_load_time(deadline())

    def wait_for_low_lag(self, until: Instant) -> None:
        """Waits until the other version lags so little that clients can be stopped. Raises ServerError.

        This is the last step while clients write. It spares them a write downtime for a handover that would fail.
        """
        deadline = sessions.renewable_deadline(self.clock, until)
        slow_comparisons = 0
        for _ in range(_CATCH_UP_ATTEMPTS):
            if self._read_schema_stamps(deadline()) != self._schema_stamps:
                self._wait_for_same_objects(deadline())
            seconds = self._compare_rows(deadline)
            if sum(seconds.values()) > _ACCEPTABLE_LAG:
                slow_comparisons += 1
                if slow_comparisons < _SLOW_COMPARISONS:
                    continue
                raise ServerError(
                    f"{max(seconds, key=seconds.__getitem__)} keeps changing, and clients would wait while it is compared",
                    hint="Give a table a primary key, or stop refreshing a materialized view. Then try again.",
                )
            unreplicated.copy_all_but_sequences(self.serving, self.following, deadline())
            started_at = self.clock.now()
            self._wait_for_changes(deadline, Meter(self.clock, self.report))
            if self.clock.now() - started_at < _ACCEPTABLE_LAG:
                self._conf_loaded_at = self._read_conf_load_time(deadline())
                return
        raise ServerError("the other version does not keep up with the writes", hint="Try again when there are fewer.")

    def require_same_objects(self, until: Instant) -> None:
        """Raises ServerError for objects that the other version does not have, and cannot get."""
        comparison.require_no_unreplicated_objects(self.serving.items(), until)
        self._require_same_schema(until)

    def transfer_last_changes(self, until: Instant) -> None:
        """Waits until the other version has all changes. The serving server must have been configured to let no client in.

        Raises ServerError.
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
        # Wait until the server has reloaded the configuration that keeps clients out.
        while self._read_conf_load_time(until) == self._conf_loaded_at:
            self.clock.sleep(_POLL_INTERVAL)
        if self.monitor.rows(_LIMITED_SHUTDOWN, None, until):
            hint = "Run ALTER SYSTEM RESET wal_sender_shutdown_timeout, and try again."
            raise ServerError("the shutdown would not wait until the other version has all changes", hint=hint)
        publisher.terminate_clients(self.monitor, until)
        while not self._transfer_once(until):
            pass
        self._last_workers = self._read_apply_workers(until)

    def _transfer_once(self, until: Instant) -> bool:
        """Returns whether the other version has everything, which it may not if a transaction has ended meanwhile.

        That may be one of a background worker, or of a client that was connecting when the others were disconnected.
        """
        expected_xid = publisher.next_xid(self.monitor, until) + 1  # waiting for the changes takes one
        self._wait_for_changes(lambda: until)  # clients wait, so progress earns no more time
        comparison.require_no_unreplicated_objects(self.serving.items(), until, prepared_for=0)
        if self._read_schema_stamps(until) != self._schema_stamps:
            self._require_same_schema(until)
        self._comparison.compare_after_writes_stop(until)
        unreplicated.copy_sequences(self.serving, self.following, until)
        unreplicated.copy_all_but_sequences(self.serving, self.following, until)
        publisher.terminate_clients(self.monitor, until)
        return publisher.next_xid(self.monitor, until) == expected_xid

    def drop_subscriptions(self, until: Instant) -> None:
        """Drops the subscriptions on the other version, once the serving server is stopped. Raises ServerError."""
        self._require_delivery(until)
        for session in self.following.values():
            subscriber.unsubscribe(session, until)

    def _require_delivery(self, until: Instant) -> None:
        """Raises ServerError unless the shutdown has passed on what was written since `transfer_last_changes`.

        The shutdown checkpoint waits until each apply worker has confirmed everything, or has lost its connection. A worker
        ends when it has read that connection to the end, so one that remains has not applied all that was sent.
        A known weakness: a worker that fails meanwhile goes unnoticed. Only a background worker can write by then.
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
        return self.monitor.row("SELECT pg_conf_load_time()::text", None, until)[0]

    def _read_schema_stamps(self, until: Instant) -> dict[str, tuple[object, ...]]:
        return {name: definitions.read_stamp(session, until) for name, session in self.serving.items()}

    def _require_same_schema(self, until: Instant) -> None:
        hint = _ROLLBACK_HINT if self.is_rollback else definitions.REQUEST_AGAIN
        self._comparison.require_same_schema(self.serving.items, until, hint)

    def _wait_for_same_objects(self, until: Instant) -> None:
        """Repeats `require_same_objects` for some seconds until it passes, and notes the stamps of the catalogs."""

        def check() -> None:
            self._schema_stamps = self._read_schema_stamps(until)
            self.require_same_objects(until)

        sessions.retry(self.clock, check)

    def _compare_rows(self, deadline: Callable[[], Instant]) -> dict[str, float]:
        try:
            return self._comparison.compare_while_writable(deadline, Meter(self.clock, self.report))
        except QueryFailed:
            self._require_same_schema(deadline())  # a change of the schema is the likely cause, and says more
            raise

    def _wait_for_changes(self, deadline: Callable[[], Instant], meter: Meter | None = None) -> None:
        """Waits until the subscriber has all that is committed by now. Each advance calls `deadline` for a new deadline.

        This does not watch the apply workers: the subscriber's own agent reports if they have stopped.
        """
        meter = meter or Meter(self.clock)
        until = deadline()
        goal_lsn: Lsn = publisher.flush_wal(self.monitor, until)
        start_lsn = publisher.confirmed_lsn(self.monitor, until) or 0
        reached_lsn = start_lsn
        meter.begin("catching up", size=max(0, goal_lsn - start_lsn))
        while reached_lsn < goal_lsn:
            if self.cancelled() or self.clock.now() > until:
                raise ServerError("the other version did not get all changes in time", hint="Read its server log.")
            meter.set_bytes_done(reached_lsn - start_lsn)
            self.clock.sleep(_POLL_INTERVAL)
            confirmed_lsn = publisher.confirmed_lsn(self.monitor, until) or 0
            if confirmed_lsn > reached_lsn:
                reached_lsn = confirmed_lsn
                until = deadline()
