"""Finds a server's links to other systems, and switches them off in a restored copy of a cluster.

The links are subscriptions, job schedulers, foreign servers and dblink. A copy that kept them would act in the name of the
original cluster (see `model.server.outside_links`).

Source: PostgreSQL 15, 53.54 pg_subscription; the READMEs of pg_cron and pg_partman; TimescaleDB's list of parameters.
"""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import PurePath

from pgctl.model.server import agent_files, outside_links
from pgctl.model.server.outside_links import Link, Links
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import config_text
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, queries
from pgctl.postgresql.sql.connection import Row

log = logging.getLogger(__name__)

_STATEMENT_TIMEOUT_S = 60.0
_SCHEDULER_PARAMETERS = {
    "timescaledb": ("timescaledb.max_background_workers", "0"),
    "pg_partman_bgw": ("pg_partman_bgw.dbname", ""),
}
"""For each preloaded library that runs jobs, this is the parameter and the value with which it runs none."""
_KNOWN_LIBRARIES = frozenset({
    *_SCHEDULER_PARAMETERS, "pg_cron", "auth_delay", "auto_explain", "passwordcheck", "pg_prewarm", "pg_stat_statements",
    "pgaudit",
})  # fmt: skip
"""Any other preloaded library is reported, because it might run jobs that pgctl cannot switch off."""
_SUBSCRIPTIONS = """SELECT quote_ident(subname), quote_ident(datname), subslotname, subenabled
FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE subenabled OR subslotname IS NOT NULL ORDER BY 2, 1"""
_DETACH_SUBSCRIPTIONS = "UPDATE pg_subscription SET subenabled = false, subslotname = NULL"
"""This disables all subscriptions, and makes them forget their slots on the publishers.

The original cluster still uses those slots, and a DROP SUBSCRIPTION in the copy would otherwise drop them. The catalog is
updated directly, because ALTER SUBSCRIPTION fires event triggers.
"""
_CLOSED_DATABASES = (
    "SELECT datname FROM pg_database WHERE NOT datallowconn AND datconnlimit <> -2 AND datname <> 'template0'"
)
_ALLOW_CONNECTIONS = "UPDATE pg_database SET datallowconn = %s WHERE datname = ANY(%s)"
_EXTENSIONS = "SELECT extname FROM pg_extension"
_REACHES_OUTSIDE = """fdwhandler <> 0 AND EXISTS (SELECT FROM pg_foreign_server WHERE srvfdw = w.oid) AND (
    (SELECT prosrc FROM pg_proc WHERE oid = fdwhandler) <> 'file_fdw_handler' OR EXISTS (
        SELECT FROM pg_foreign_table JOIN pg_foreign_server s ON s.oid = ftserver, unnest(ftoptions) AS o
        WHERE srvfdw = w.oid AND starts_with(o, 'program=')))"""
"""This holds for a foreign-data wrapper `w` that has a server. file_fdw only reads files, unless it runs a program."""
_WRAPPERS = f"""SELECT quote_ident(fdwname), fdwhandler::regproc::text,
    (SELECT string_agg(quote_ident(srvname), ', ' ORDER BY srvname) FROM pg_foreign_server WHERE srvfdw = w.oid)
FROM pg_foreign_data_wrapper w WHERE {_REACHES_OUTSIDE} ORDER BY 1"""
_REMOVE_HANDLERS = f"UPDATE pg_foreign_data_wrapper w SET fdwhandler = 0 WHERE {_REACHES_OUTSIDE}"
"""Without its handler a wrapper fails each query of its tables, whatever its kind, and also that of a superuser."""
_DBLINK_CONNECTS = "probin ~ '(^|/)dblink([.]so)?$' AND prosrc IN ('dblink_connect', 'dblink_exec', 'dblink_record')"
"""This holds for the functions of dblink that open a connection. They take any connection string, and need no server."""
_OFF = "switched_off_in_this_copy_"
_DBLINK_FUNCTIONS = f"SELECT oid FROM pg_proc WHERE {_DBLINK_CONNECTS}"
_BREAK_DBLINK = f"UPDATE pg_proc SET prosrc = '{_OFF}' || prosrc WHERE {_DBLINK_CONNECTS}"
"""A call then fails with this name, which the library lacks. Privileges would not stop a superuser."""
_REPAIR_DBLINK = f"UPDATE pg_proc SET prosrc = replace(prosrc, '{_OFF}', '') WHERE starts_with(prosrc, '{_OFF}')"
_CRON_JOBS = "SELECT jobid FROM cron.job WHERE active ORDER BY 1"
_STOP_CRON_JOBS = "UPDATE cron.job SET active = false WHERE active"


class _Server:
    """Runs each statement in a session of its own. Its methods raise ServerError."""

    def __init__(self, instance: Instance, host: str) -> None:
        self._instance = instance
        self._host = host

    def rows(self, sql: str, database: str = "", parameters: Sequence[object] | None = None) -> list[Row]:
        """Runs a statement without firing triggers, because the trigger of pg_cron fails unless its library is preloaded."""
        deadline = self._instance.after(_STATEMENT_TIMEOUT_S)
        with connection.local(self._instance, "recovery", deadline, database=database, host=self._host) as conn:
            conn.rows("SET search_path = pg_catalog", None, deadline)
            conn.rows("SET session_replication_role = replica", None, deadline)
            conn.rows("SET synchronous_commit = local", None, deadline)
            return conn.rows(sql, parameters, deadline)

    def column(self, sql: str, database: str = "") -> list[str]:
        return [str(row[0]) for row in self.rows(sql, database)]

    @contextmanager
    def with_all_databases_open(self) -> Iterator[None]:
        """Lets the databases that allow no connection allow them for a while. Somebody may open or clone them later.

        If the agent is killed meanwhile, they stay open, and the next agent treats them like the others.
        """
        closed = self.column(_CLOSED_DATABASES)
        self.rows(_ALLOW_CONNECTIONS, parameters=(True, closed))
        try:
            yield
        finally:
            self.rows(_ALLOW_CONNECTIONS, parameters=(False, closed))

    def preloaded_libraries(self) -> list[str]:
        (setting,) = self.column("SHOW shared_preload_libraries")
        return [PurePath(name.strip(' "')).stem for name in setting.split(",") if name.strip()]


def find(instance: Instance, host: str = "") -> Links:
    """Returns the links that the catalogs of all databases and the preloaded libraries show. Raises ServerError.

    A link that `switch_off` disables comes with the instructions to switch it on again. An *unknown* link may reach another
    system, and is only reported. `host` is the server's address or socket directory, if that is not the usual one.
    """
    server = _Server(instance, host)
    active_links = list(_subscriptions(server))
    unknown_links = []
    links_in_queries: list[Link] = []
    for database in server.column(queries.CONNECTABLE_DATABASES):
        extensions = server.column(_EXTENSIONS, database)
        if "pg_cron" in extensions and (jobs := ", ".join(server.column(_CRON_JOBS, database))):
            switch_on = f"UPDATE cron.job SET active = true WHERE jobid IN ({jobs})"
            active_links.append(Link(f"the jobs {jobs} of pg_cron in database {database}", switch_on))
        links_in_queries += _links_in_queries(server, database)
    for library in server.preloaded_libraries():
        if library in _SCHEDULER_PARAMETERS:
            parameter, _ = _SCHEDULER_PARAMETERS[library]
            active_links.append(
                Link(f"the jobs of {library}", f"ALTER SYSTEM RESET {parameter} on each member, and restart it")
            )
        elif library not in _KNOWN_LIBRARIES:
            unknown_links.append(
                f"the library {library}: if it has background workers, take it out of shared_preload_libraries"
            )
    return Links(tuple(active_links), tuple(unknown_links), tuple(links_in_queries))


def _links_in_queries(server: _Server, database: str) -> Iterator[Link]:
    for wrapper, handler, names in server.rows(_WRAPPERS, database):
        yield Link(
            f"the foreign server{'s' if ', ' in names else ''} {names} in database {database}",
            f"ALTER SERVER ... OPTIONS (SET ...) for each that leads to production, then "
            f"ALTER FOREIGN DATA WRAPPER {wrapper} HANDLER {handler}",
        )
    if server.rows(_DBLINK_FUNCTIONS, database):
        yield Link(f"dblink in database {database}", _REPAIR_DBLINK)


def _subscriptions(server: _Server) -> Iterator[Link]:
    for name, database, slot, enabled in server.rows(_SUBSCRIPTIONS):
        state = "" if enabled else ", which was disabled already"
        yield Link(
            f"the subscription {name} in database {database}{state}; its slot {slot} stays the original's",
            f"create another slot on the publisher, then ALTER SUBSCRIPTION {name} SET (slot_name = 'SLOT'); "
            f"ALTER SUBSCRIPTION {name} ENABLE",
        )


def switch_off(instance: Instance, host: str) -> None:
    """Switches off the links of a copy, and writes a report on them next to the data directory. Raises ServerError.

    The server must run without background workers. The report is first stored in the file that marks the data as a copy. So
    if the agent is killed, the next one still reports the links that are already switched off.
    """
    report = kept_files.read(instance.data_dir, agent_files.COPY_MARK)
    server = _Server(instance, host)
    with server.with_all_databases_open():
        if not report:
            report = "".join(f"{line}\n" for line in outside_links.report_on_copy(find(instance, host)))
            kept_files.write(instance.data_dir, agent_files.COPY_MARK, report)
        server.rows(_DETACH_SUBSCRIPTIONS)
        for database in server.column(queries.CONNECTABLE_DATABASES):
            if "pg_cron" in server.column(_EXTENSIONS, database):
                server.rows(_STOP_CRON_JOBS, database)
            server.rows(f"{_REMOVE_HANDLERS}; {_BREAK_DBLINK}", database)
    schedulers = [library for library in server.preloaded_libraries() if library in _SCHEDULER_PARAMETERS]
    _override_parameters(instance, dict(_SCHEDULER_PARAMETERS[library] for library in schedulers))
    kept_files.write(instance.data_dir, agent_files.SWITCHED_OFF, report)
    for line in report.splitlines():
        log.info("%s", line.strip())
    kept_files.remove(instance.data_dir, agent_files.COPY_MARK)


def _override_parameters(instance: Instance, values: dict[str, str]) -> None:
    """Sets parameters in postgresql.auto.conf, and removes the original cluster's archive settings from that file."""
    path = instance.data_dir / "postgresql.auto.conf"
    other_lines, _ = config_text.without_settings(
        files.read_text(path) or "", {*values, "archive_command", "archive_library"}
    )
    files.write(path, other_lines + config_text.assignments(values))
