"""`LiveUpgrade` has the steps of a live upgrade, which the agents call as jobs. Each step can be repeated.

The serving server publishes its changes, and later hands over. One standby becomes the first server of the new version, and
subscribes. The other standbys clone that one, and switch to their copies.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial

from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.postgresql import conninfo, files, programs
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import clone
from pgctl.postgresql.process import controldata, postmasters
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Instant, Seconds, show_bytes
from pgctl.upgrade.objects import OWN
from pgctl.upgrade.postgresql import build, carried, definitions, place, publisher, sessions, subscriber, watch
from pgctl.upgrade.postgresql.handover import Handover
from pgctl.upgrade.postgresql.meter import Meter, Report
from pgctl.upgrade.postgresql.sessions import Open
from pgctl.upgrade.postgresql.watch import Watch

_SIZE = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database"
_TO_ANALYZE = f"SELECT oid::regclass::text FROM pg_class c WHERE relkind IN ('r', 'm', 'p') AND {OWN}"
_WORKERS_WITHIN, _LOOK_AGAIN, _STEADY = 20.0, Seconds(0.1), 1.0


@dataclass(frozen=True, slots=True)
class LiveUpgrade:
    """The steps on the server of this host."""

    instance: Instance
    report: Report = lambda _: None

    def publish(self, until: Instant) -> None:
        """Creates the publications and slots for the new version. Raises ServerError."""
        publisher.publish(self._here(until), self.instance.clock, until)

    def unpublish(self, until: Instant) -> None:
        """Drops those publications and slots. Raises ServerError."""
        publisher.unpublish(self._here(until), until)

    def build(self, conf: ServerConfig, source: Upstream, major: int, until: Instant) -> None:
        """Makes the new version's data from those of the stopped standby. Raises ServerError."""
        self._meter().begin("running pg_upgrade")
        build.build(self.instance, conf, self._there(source, until), major, until)

    def follow(self, source: Upstream, until: Instant) -> None:
        """Subscribes the running new version to the serving server, and runs ANALYZE. Raises ServerError."""
        begins, here = build.beginning(self.instance), self._here(until)
        serving = partial(sessions.each, self._there(source, until), until)
        known = build.known_definitions(self.instance)
        sessions.patiently(self.instance.clock, partial(definitions.require_same, known, serving, until))
        subscriber.subscribe(here, partial(self._conninfo, source, until), begins, until)
        self._wait_for_workers(len(begins.databases), until)
        self._analyze(until)

    def watch(self, until: Instant) -> None:
        """Watches the running server that follows, until the job is cancelled or the server ends. `until` is for the login.

        Raises ServerError if it no longer follows.
        """
        with self._here(until)("") as conn:
            watching = Watch(self.instance, conn)
            try:
                while not self.instance.cancelled():
                    watching.poll()
                    self.instance.clock.sleep(_LOOK_AGAIN)
            except ServerError:
                if not conn.closed:
                    raise

    def prepare_rollback(self, first: Upstream, until: Instant) -> None:
        """Publishes the new version's changes, and records its schema locally. Raises ServerError."""
        there = self._there(first, until)
        publisher.publish(there, self.instance.clock, until)
        build.remember_definitions(self.instance, definitions.of_all(sessions.each(there, until), until))

    def begin_rollback(self, handover: Handover, until: Instant) -> None:
        """Records where the rollback begins. Raises ServerError.

        Call it once the new version has all changes, and before it accepts writes.
        """
        build.remember_beginning(self.instance, *handover.end(until))

    def follow_back(self, source: Upstream, until: Instant) -> None:
        """Subscribes the running former version to the new one, and drops its own slots. Raises ServerError."""
        begins, here = build.beginning(self.instance), self._here(until)
        publisher.unpublish(here, until)
        with here("") as conn:
            publisher.drop_physical_slots(conn, until)
        subscriber.subscribe(here, partial(self._conninfo, source, until), begins, until)
        self._wait_for_workers(len(begins.databases), until)

    def empty_unlogged(self, former: Upstream, until: Instant) -> None:
        """Empties the unlogged tables of the former version, before a rollback. Raises ServerError."""
        for _, conn in sessions.each(self._there(former, until), until):
            carried.empty_unlogged(conn, until)

    def detach(self, until: Instant) -> None:
        """Makes the running former version independent of a primary that is lost. Raises ServerError."""
        here = self._here(until)
        publisher.unpublish(here, until)
        with here("") as conn:
            followed = subscriber.anywhere(conn, until)
        for _, conn in sessions.each(here, until) if followed else ():
            carried.empty_unlogged(conn, until)
            carried.advance_sequences(conn, until)
        for _, conn in sessions.each(here, until):
            subscriber.end(conn, until)

    def check_rollback(self, former: Upstream, until: Instant) -> None:
        """Checks that the former version follows, and has the same schema. Changes nothing. Raises ServerError."""
        with self.handover(former, until, returns=True) as handover:
            handover.check(until)

    @contextmanager
    def handover(self, first: Upstream, until: Instant, *, returns: bool = False) -> Iterator[Handover]:
        """Yields a `Handover` with sessions on both servers. Raises ServerError."""
        here, there = self._here(until), self._there(first, until)
        with ExitStack() as stack:
            serving = {name: stack.enter_context(here(name)) for name in sessions.databases(here, until)}
            published = [name for name, session in serving.items() if publisher.is_published(session, name, until)]
            if not published:
                raise ServerError("the slots for the other version are gone", hint="Request the upgrade again.")
            following = {name: stack.enter_context(there(name)) for name in published}
            yield Handover(self.instance.clock, serving, following, returns, self.instance.cancelled, self.report)

    # --- on the other standbys ----------------------------------------------------------------------------------------

    def copy(self, source: Upstream, major: int, until: Instant) -> str:
        """Clones the new version's server beside the local data, while the local server runs. Returns the system identifier.

        This gives the new version a standby as soon as it is the primary. The slot exists from the beginning, so later
        changes arrive by streaming. Raises ServerError, and then leaves nothing. After a cancellation the files stay for
        `drop_copy`, as this server may have to become the primary at once.
        """
        instance, place_of = self.instance, self.instance.data_dir
        place.check(place_of, major)
        place.settle(instance)
        with self._there(source, until)("") as conn:
            needed, room = int(conn.row(_SIZE, None, until)[0]), files.disk_room(place_of)
        if room is not None and room.free < needed:  # a full disk would stop the running server
            detail = f"the copy takes {show_bytes(needed)}, and {show_bytes(room.free)} are left"
            raise NotBegun("there is not enough disk space for a copy of the new version's data", detail=detail)
        meter = self._meter()
        meter.begin("cloning", size=needed)
        new = replace(programs.with_major(instance, major).at(place.new_data(place_of)), progress=meter.read_clone)
        try:
            with files.writing(place_of):
                place.begin_copy(place_of)
                clone.clone(new, source, ("basebackup",), in_haste=True)
                identifier = controldata.identifier(new)
                place.sync(instance)
                place.mark(place_of, place.COPY, identifier)
        except ServerError:
            if not instance.cancelled():
                place.discard(place_of)
            raise
        return identifier

    def change_over(self) -> str:
        """Replaces the stopped server's data by the copy; returns where they are kept. Raises ServerError; then the copy is
        gone, or in place.
        """
        try:
            postmasters.end_orphans(self.instance)
            return str(place.exchange(self.instance.data_dir, self.instance.clock.wall()))
        except ServerError:
            place.settle(self.instance)
            raise

    def drop_copy(self) -> None:
        """Removes the copy, or the prepared directory, of an upgrade that was given up. Raises ServerError."""
        if place.copied(self.instance.data_dir) or place.prepared(self.instance.data_dir):
            place.settle(self.instance)

    # --- helpers ------------------------------------------------------------------------------------------------------

    def _wait_for_workers(self, wanted: int, until: Instant) -> None:
        """Waits until the same apply workers have run for a while, as a failing one is restarted again and again."""
        clock, known = self.instance.clock, frozenset[int]()
        since = clock.now()
        patience = min(until, since + _WORKERS_WITHIN)
        with self._here(until)("") as conn:
            while len(known) < wanted or clock.now() < since + _STEADY:
                found = subscriber.workers(conn, until)
                known, since = (known, since) if found == known else (found, clock.now())
                if clock.now() > patience:
                    hint = f"Read the server log; max_logical_replication_workers must be {wanted} or more."
                    raise watch.stopped(self.instance, f"not all of the {wanted} databases are followed", hint)
                clock.sleep(_LOOK_AGAIN)

    def _analyze(self, until: Instant) -> None:
        """Gathers statistics, and watches the apply workers meanwhile. Each table renews the deadline."""
        deadline = sessions.renewable(self.instance.clock, until)
        here, meter = self._here(until), self._meter()
        tables = {name: conn.rows(_TO_ANALYZE, None, until) for name, conn in sessions.each(here, until)}
        meter.begin("analyzing", tables=sum(map(len, tables.values())))
        with here("") as watched:
            watching = Watch(self.instance, watched)
            for database, names in tables.items():
                with self._here(deadline())(database) as conn:
                    for (table,) in names:
                        conn.rows(f"ANALYZE {table}", None, deadline(), meanwhile=watching.poll)
                        watching.poll()
                        meter.table_done(0)

    def _meter(self) -> Meter:
        return Meter(self.instance.clock, self.report)

    def _here(self, until: Instant) -> Open:
        return sessions.here(self.instance, until)

    def _there(self, of: Upstream, until: Instant) -> Open:
        return sessions.there(self.instance, of, until)

    def _conninfo(self, source: Upstream, until: Instant, database: str) -> str:
        """The connection string with the password that the server accepts now. PostgreSQL shows it only to superusers."""
        role = connection.accepted(self.instance, source, self.instance.section.replication, until)
        keywords = {**role.options, "host": source.host, "port": source.port, "dbname": database}
        return conninfo.text({**keywords, "user": role.username, "password": role.password})
