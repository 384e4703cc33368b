"""`LiveUpgrade` has the steps of a live upgrade, which the agents call as jobs. Each step can be repeated.

The *serving* server, which is the old version's primary, publishes its changes, and later hands over. One standby becomes
the first server of the new version, and *follows* the serving one as a logical subscriber. The other standbys clone the new
version's server into a *copy* beside their own data, and change over to that after the handover.

For a rollback the roles are reversed: the former primary then follows the new version.

A `Connect` is a function that opens a session in the named database.
"""

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial

from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.postgresql import conninfo, files, listening, programs
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import clone
from pgctl.postgresql.process import controldata, leftovers
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import NotBegun, ServerError, explained
from pgctl.primitives.units import Instant, Seconds, show_bytes
from pgctl.upgrade import changed_functions
from pgctl.upgrade.objects import IS_USER_RELATION
from pgctl.upgrade.postgresql import build, definitions, directories, publisher, sessions, subscriber, unreplicated, watch
from pgctl.upgrade.postgresql.difference_watch import DifferenceWatch, Findings
from pgctl.upgrade.postgresql.handover import Handover
from pgctl.upgrade.postgresql.meter import Meter, Report
from pgctl.upgrade.postgresql.sessions import Connect
from pgctl.upgrade.postgresql.watch import Watch

_DEFAULT_DATABASE = ""
_TOTAL_SIZE = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database"
_TO_ANALYZE = f"SELECT oid::regclass::text FROM pg_class c WHERE relkind IN ('r', 'm', 'p') AND {IS_USER_RELATION}"
_WORKERS_WITHIN = 20.0
_POLL_INTERVAL = Seconds(0.1)
_WORKERS_STEADY_FOR = 1.0
"""The apply workers count as working once the same processes have run for so many seconds."""


@dataclass(frozen=True, slots=True)
class LiveUpgrade:
    """This runs the steps of a live upgrade on the server of this host. `report` is called with their progress."""

    instance: Instance
    report: Report = lambda _: None

    def publish(self, until: Instant) -> None:
        """Creates the publications and slots for the new version. Raises ServerError."""
        publisher.publish(self._connect_local(until), self.instance.clock, until)

    def unpublish(self, until: Instant) -> None:
        """Drops those publications and slots. Raises ServerError."""
        publisher.unpublish(self._connect_local(until), until)

    def build(self, conf: ServerConfig, source: Upstream, major: int, until: Instant) -> None:
        """Makes the new version's data from those of the stopped standby. Raises ServerError."""
        self._meter().begin("running pg_upgrade")
        build.upgrade_standby(self.instance, conf, self._connect_remote(source, until), major, until)

    def follow(self, source: Upstream, until: Instant) -> None:
        """Rebuilds the new version's outdated indexes, subscribes it to the serving server, and runs ANALYZE.

        Raises ServerError.
        """
        subscription_start = build.read_start(self.instance)
        connect_local = self._connect_local(until)
        serving_sessions = partial(sessions.in_each_database, self._connect_remote(source, until), until)
        recorded_schema = build.read_schema(self.instance)
        # DDL is not replicated, so the serving server must still have the schema from which the local data were made.
        sessions.retry(self.instance.clock, partial(definitions.require_unchanged, recorded_schema, serving_sessions, until))
        self._rebuild_indexes(until)
        subscriber.subscribe(connect_local, partial(self._conninfo, source, until), subscription_start, until)
        self._wait_for_workers(len(subscription_start.databases), until)
        self._analyze(until)

    def watch(self, until: Instant, source: Upstream, report: Callable[[Findings], None], *, is_kept: bool) -> None:
        """Watches the local subscriber's apply workers, and what it lacks, until the job is cancelled or the server ends.

        `until` limits only the login. Raises ServerError if replication has stopped.
        """
        differences = DifferenceWatch(self.instance, source, report, is_kept)
        with self._connect_local(until)(_DEFAULT_DATABASE) as conn, closing(differences):
            workers = Watch(self.instance, conn)
            try:
                while not self.instance.cancelled():
                    workers.poll()
                    differences.poll()
                    self.instance.clock.sleep(_POLL_INTERVAL)
            except ServerError:
                if not conn.closed:  # a closed session means that the server has ended, which is no error here
                    raise

    def has_private_port(self) -> bool:
        """Returns whether the running server listens on another port than the one at which clients look for it."""
        return listening.read(self.instance).port != self.instance.section.port

    def choose_private_port(self) -> int:
        """Returns a port that is free now. Raises ServerError."""
        with explained("could not find a free port", kind=ServerError), socket.socket() as probe:
            probe.bind(("", 0))
            return int(probe.getsockname()[1])

    def prepare_rollback(self, new_primary: Upstream, until: Instant) -> None:
        """Publishes the new version's changes, and records its schema locally. Raises ServerError."""
        connect_remote = self._connect_remote(new_primary, until)
        publisher.publish(connect_remote, self.instance.clock, until)
        build.record_schema(self.instance, definitions.read_all(sessions.in_each_database(connect_remote, until), until))

    def record_rollback_start(self, handover: Handover, until: Instant) -> None:
        """Records where the rollback begins. Raises ServerError.

        Call it once the new version has all changes, and before it accepts writes.
        """
        build.record_start(self.instance, *handover.read_rollback_start(until))

    def follow_for_rollback(self, source: Upstream, until: Instant) -> None:
        """Subscribes the running former version to the new one, and drops its own slots. Raises ServerError."""
        subscription_start = build.read_start(self.instance)
        connect_local = self._connect_local(until)
        publisher.unpublish(connect_local, until)
        with connect_local(_DEFAULT_DATABASE) as conn:
            publisher.drop_physical_slots(conn, until)
        subscriber.subscribe(connect_local, partial(self._conninfo, source, until), subscription_start, until)
        self._wait_for_workers(len(subscription_start.databases), until)

    def empty_unlogged(self, former_server: Upstream, until: Instant) -> None:
        """Empties the unlogged tables of the former version, before a rollback. Raises ServerError."""
        for _, conn in sessions.in_each_database(self._connect_remote(former_server, until), until):
            unreplicated.empty_unlogged(conn, until)

    def detach(self, until: Instant) -> None:
        """Makes the running former version independent of the lost primary that it has followed. Raises ServerError.

        Logical replication has not updated its sequences and unlogged tables, so those are advanced and emptied first.
        """
        connect_local = self._connect_local(until)
        publisher.unpublish(connect_local, until)
        with connect_local(_DEFAULT_DATABASE) as conn:
            is_subscribed = subscriber.has_subscription(conn, until)
        # Without a subscription this was done by an earlier call, or the server has never followed.
        if is_subscribed:
            for _, conn in sessions.in_each_database(connect_local, until):
                unreplicated.empty_unlogged(conn, until)
                unreplicated.advance_sequences(conn, until)
        for _, conn in sessions.in_each_database(connect_local, until):
            subscriber.unsubscribe(conn, until)

    @contextmanager
    def handover(self, new_primary: Upstream, until: Instant, *, is_rollback: bool = False) -> Iterator[Handover]:
        """Yields a `Handover` with sessions on both servers. Raises ServerError."""
        connect_local = self._connect_local(until)
        connect_remote = self._connect_remote(new_primary, until)
        with ExitStack() as stack:
            serving = {name: stack.enter_context(connect_local(name)) for name in sessions.databases(connect_local, until)}
            published_databases = [name for name, session in serving.items() if publisher.is_published(session, name, until)]
            if not published_databases:
                raise ServerError("the slots for the other version are gone", hint="Request the upgrade again.")
            following = {name: stack.enter_context(connect_remote(name)) for name in published_databases}
            yield Handover(
                self.instance.clock,
                serving,
                following,
                stack.enter_context(connect_local(_DEFAULT_DATABASE)),
                is_rollback=is_rollback,
                cancelled=self.instance.cancelled,
                report=self.report,
                read_control=partial(controldata.read, self.instance),
            )

    # --- on the other standbys ----------------------------------------------------------------------------------------

    def copy(self, source: Upstream, major: int, until: Instant) -> str:
        """Clones the new version's server beside the local data, while the local server runs. Returns the system identifier.

        This gives the new version a standby as soon as it is the primary. The slot exists from the beginning, so later
        changes arrive by streaming. Raises ServerError, and then leaves nothing. After a cancellation the files stay for
        `drop_copy`, as this server may have to become the primary at once.
        """
        instance = self.instance
        data_dir = self.instance.data_dir
        directories.require_replaceable(data_dir, major)
        directories.clean_up(instance)
        needed_bytes = self._require_space_for_clone(source, until)
        meter = self._meter()
        meter.begin("cloning", size=needed_bytes)
        new = replace(
            programs.with_major(instance, major).at(directories.new_data_dir(data_dir)), progress=meter.read_basebackup_line
        )
        try:
            with files.writing(data_dir):
                directories.create_clone_directories(data_dir)
                clone.clone(new, source, ("basebackup",), skip_cleanup_on_cancel=True)
                identifier = controldata.identifier(new)
                directories.sync_new_data(instance)
                directories.write_mark(data_dir, directories.CLONE_MARK, identifier)
        except ServerError:
            if not instance.cancelled():
                directories.discard_new_data(data_dir)
            raise
        return identifier

    def _require_space_for_clone(self, source: Upstream, until: Instant) -> int:
        """Returns the size of the source's databases. Raises NotBegun if they do not fit beside the local data."""
        connect_remote = self._connect_remote(source, until)
        with connect_remote(_DEFAULT_DATABASE) as conn:
            needed_bytes = int(conn.row(_TOTAL_SIZE, None, until)[0])
            disk_space = files.disk_space(self.instance.data_dir)
        if disk_space is not None and disk_space.free < needed_bytes:  # a full disk would stop the running server
            detail = f"the copy takes {show_bytes(needed_bytes)}, and {show_bytes(disk_space.free)} are left"
            raise NotBegun("there is not enough disk space for a copy of the new version's data", detail=detail)
        return needed_bytes

    def change_over(self) -> str:
        """Replaces the stopped server's data by the copy, and returns where the old data are kept.

        Raises ServerError; the copy is then either removed, or completely in place.
        """
        try:
            leftovers.end_orphans(self.instance)
            return str(directories.swap_in_new_data(self.instance.data_dir, self.instance.clock.wall()))
        except ServerError:
            directories.clean_up(self.instance)
            raise

    def drop_copy(self) -> None:
        """Removes the copy, or the prepared directory, of an upgrade that was given up. Raises ServerError."""
        if directories.read_clone_mark(self.instance.data_dir) or directories.prepared_identifier(self.instance.data_dir):
            directories.clean_up(self.instance)

    # --- helpers ------------------------------------------------------------------------------------------------------

    def _wait_for_workers(self, database_count: int, until: Instant) -> None:
        """Waits until each database has an apply worker, and the same processes have run for a while.

        One sighting proves nothing, because PostgreSQL restarts a failing worker again and again.
        """
        clock = self.instance.clock
        steady_pids = frozenset[int]()
        steady_since = clock.now()
        deadline = min(until, steady_since + _WORKERS_WITHIN)
        connect_local = self._connect_local(until)
        with connect_local(_DEFAULT_DATABASE) as conn:
            while len(steady_pids) < database_count or clock.now() < steady_since + _WORKERS_STEADY_FOR:
                pids = subscriber.apply_workers(conn, until)
                if pids != steady_pids:
                    steady_pids = pids
                    steady_since = clock.now()
                if clock.now() > deadline:
                    hint = f"Read the server log; max_logical_replication_workers must be {database_count} or more."
                    raise watch.replication_error(
                        self.instance, f"not all of the {database_count} databases are followed", hint
                    )
                clock.sleep(_POLL_INTERVAL)

    def _rebuild_indexes(self, until: Instant) -> None:
        """Rebuilds the indexes that were marked as invalid after pg_upgrade. Each renews the deadline."""
        deadline = sessions.renewable_deadline(self.instance.clock, until)
        query = changed_functions.invalidated_query(files.known_major(self.instance.data_dir))
        for database in sessions.databases(self._connect_local(until), until):
            with self._connect_local(deadline())(database) as conn:
                for index, _ in conn.rows(query, None, deadline()):
                    self._meter().begin(f"rebuilding the index {index}")
                    conn.rows(f"REINDEX INDEX {index}", None, deadline())

    def _analyze(self, until: Instant) -> None:
        """Gathers statistics, and watches the apply workers meanwhile. Each table renews the deadline."""
        deadline = sessions.renewable_deadline(self.instance.clock, until)
        connect_local = self._connect_local(until)
        meter = self._meter()
        tables_by_database = {
            name: conn.rows(_TO_ANALYZE, None, until) for name, conn in sessions.in_each_database(connect_local, until)
        }
        meter.begin("analyzing", tables=sum(map(len, tables_by_database.values())))
        with connect_local(_DEFAULT_DATABASE) as watch_session:
            watcher = Watch(self.instance, watch_session)
            for database, tables in tables_by_database.items():
                connect_with_new_deadline = self._connect_local(deadline())
                with connect_with_new_deadline(database) as conn:
                    for (table,) in tables:
                        conn.rows(f"ANALYZE {table}", None, deadline(), meanwhile=watcher.poll)
                        watcher.poll()
                        meter.count_table(size=0)

    def _meter(self) -> Meter:
        return Meter(self.instance.clock, self.report)

    def _connect_local(self, until: Instant) -> Connect:
        return sessions.connect_local(self.instance, until)

    def _connect_remote(self, upstream: Upstream, until: Instant) -> Connect:
        return sessions.connect_remote(self.instance, upstream, until)

    def _conninfo(self, source: Upstream, until: Instant, database: str) -> str:
        """Returns the connection string, with the password that the server accepts now. Only superusers can read it."""
        role = connection.with_accepted_password(self.instance, source, self.instance.section.replication, until)
        keywords = {**role.options, "host": source.host, "port": source.port, "dbname": database}
        return conninfo.text({**keywords, "user": role.username, "password": role.password})
