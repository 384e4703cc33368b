"""This module tests an upgrade while the primary serves: it runs `pg_upgrade --check`, and restores the schema as a trial.

The restore finds DDL at which pg_upgrade would fail halfway. The schema is dumped and restored as pg_upgrade does it, except
for tablespaces and passwords. Both tests only read from the running server.

`old` is the running server. `new` has the binaries of the new version, and `empty` is a temporary, empty cluster of that
version, on a socket that other users cannot reach. `owner` is the bootstrap superuser. Source: PostgreSQL 18, pg_upgrade
(dump.c, server.c).
"""

import logging
import re
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from pgctl.model.server import own_sessions
from pgctl.postgresql import files, listening, run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import login
from pgctl.postgresql.process import postmasters
from pgctl.postgresql.run import Finished, never
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.postgresql import column_marks, empty_data, sessions

log = logging.getLogger(__name__)

_ERROR_LINE = re.compile(r"\b(error|ERROR|FATAL|PANIC): ")
_RESERVED_FOR_REPORT = 15.0
"""Seconds reserved for the rest of the report."""
_MAX_ERRORS = 3
_MAX_LINES = 20
"""The most lines shown of each list that pg_upgrade writes, and the most refused DDL statements."""
_PRIVATE_SERVER_OPTIONS = (
    "-b -c fsync=off -c listen_addresses='' -c unix_socket_directories='{0}' -c unix_socket_permissions=0700"
)
"""`-b` is the binary-upgrade mode in which pg_upgrade starts its servers. `{0}` is the directory of the socket."""
_TOO_MANY_TABLES = """
SELECT count(*) > current_setting('max_locks_per_transaction')::int * current_setting('max_connections')::int / 4
FROM pg_class WHERE relkind IN ('r', 'p')"""
"""pg_dump locks all tables of a database at once, which must leave enough locks for clients."""
_IN_EVERY_CLUSTER = ("postgres", "template1")
"""initdb creates these databases, so pg_restore has to drop them before it can restore them."""
_TOC_ENTRY = re.compile(r"from TOC entry \d+; \d+ \d+ (.*) \S+$")
"""Finds the object in a line such as `pg_restore: from TOC entry 215; 1259 16385 TABLE t postgres`."""
_STATEMENT_ERROR = re.compile(r"(?:could not execute query: |^psql:.*)ERROR:  (.*)")
"""Finds the server's message in a line in which pg_restore or psql reports a failed statement."""


def add_trial_results(
    report: HostReport, old: Instance, new: Instance, major: int, preload: str, conn: Connection, until: Instant
) -> HostReport:
    """Runs both tests, and returns the report with their results. `conn` is a session on the running primary.

    `preload` is the value of shared_preload_libraries, because some libraries cannot be loaded in any other way.
    """
    try:
        require_socket(old)
        with temporary_instance(new) as empty:
            settings = {"shared_preload_libraries": preload} if preload else {}
            owner = empty_data.make(empty, major, settings, conn, until)
            report = replace(report, pg_upgrade=run_check(old, empty, owner, until))
            # With very many tables the restore runs out of time. The other results must still be reported then.
            restore_until = Instant(until - _RESERVED_FOR_REPORT)
            return replace(report, refused=rejected_ddl(old, empty, owner, conn, restore_until))
    except ServerError as error:
        return replace(report, not_run=error.failure)


def require_socket(old: Instance) -> None:
    """Raises ServerError where pg_upgrade could not reach the running server."""
    if not listening.read(old).socket_directory:
        raise ServerError(
            "pg_upgrade reaches a running server by its Unix socket alone, and this one has none",
            hint="Set unix_socket_directories, and restart the server.",
        )


def run_check(old: Instance, empty: Instance, owner: str, until: Instant) -> str:
    """Runs `pg_upgrade --check`, and returns its errors. `empty`, a cluster of the new version, stays empty."""
    port = listening.read(old).port
    with login.files_for([("*", port)], old.section.superuser) as environment:
        result = run_pg_upgrade(old, empty, owner, ["--check", f"--old-port={port}"], until, environment)
    return "" if result.ok else explain_failure(result.lines, empty.data_dir.parent)


def run_pg_upgrade(
    old: Instance, new: Instance, owner: str, options: Sequence[str], until: Instant | None, variables: Mapping[str, str]
) -> Finished:
    """Runs pg_upgrade from `old` to `new`, in the parent directory of the new data. Raises ServerError."""
    bin_dirs = (f"--old-bindir={old.section.bin_dir}", f"--new-bindir={new.section.bin_dir}")
    data_dirs = (f"--old-datadir={old.data_dir.resolve()}", f"--new-datadir={new.data_dir}")
    with socket_directory() as socket_dir:
        return new.run(
            ["pg_upgrade", *bin_dirs, *data_dirs, f"--username={owner}", f"--socketdir={socket_dir}", *options],
            until,
            variables={**variables, **_session_environment(old)},
            on_line=lambda line: log.debug("pg_upgrade: %s", line.strip()),
            cancelled=new.cancelled,
            cwd=new.data_dir.parent,
        )


def _session_environment(old: Instance) -> dict[str, str]:
    """Returns the environment that keeps the settings of a database or role from hindering PostgreSQL's programs."""
    return {"PGOPTIONS": own_sessions.options(files.known_major(old.data_dir))}


def socket_directory() -> tempfile.TemporaryDirectory[str]:
    """Returns a private temporary directory with a short path, because the path of a socket is limited to 107 bytes."""
    return tempfile.TemporaryDirectory(prefix="pgctl-", ignore_cleanup_errors=True)


@contextmanager
def private_server(instance: Instance, directory: str, port: int, until: Instant | None) -> Iterator[None]:
    """Runs a server that only the agent can reach, by its socket, and that does no background work.

    It runs without fsync, so sync its data afterwards. `directory` holds its socket and its log. Raises ServerError.
    """
    options = f"-p {port} {_PRIVATE_SERVER_OPTIONS.format(directory)}"
    log_file = f"{directory}/server.log"
    try:
        arguments = ["start", "--wait", f"--pgdata={instance.data_dir}", f"--log={log_file}", f"--options={options}"]
        result = instance.run(["pg_ctl", *arguments], until, cancelled=instance.cancelled)
        if not result.ok:
            log_lines = (files.read_text(Path(log_file)) or "").splitlines()
            raise ServerError("a private server did not start", detail=quoting.failure_summary(log_lines or result.lines))
        yield
    finally:
        # Stop it even after a cancellation or the deadline.
        postmasters.stop(replace(instance, cancelled=never))


@contextmanager
def temporary_instance(new: Instance) -> Iterator[Instance]:
    """Yields an instance with a temporary data directory that does not exist yet.

    Afterwards it kills any server that an interrupted pg_upgrade left there, and removes the directory.
    """
    with socket_directory() as scratch:
        empty = new.at(f"{scratch}/new")
        try:
            yield empty
        finally:
            postmasters.kill_tree(empty, postmasters.find(empty))


def explain_failure(lines: Sequence[str], work_dir: Path) -> str:
    """Returns why pg_upgrade has failed, from the `lines` of its output and from the files in `work_dir` that those name.

    If a step after the checks has failed, these are the errors in that step's log. Otherwise it is the output of the last
    check, which is the failed one.
    """
    log_path = rf'"({re.escape(str(work_dir))}[^"]*\.log)"'  # as in: Consult the last few lines of "/dir/restore.log"
    if log_files := re.findall(log_path, "".join(lines)):
        # The first failure makes pg_upgrade stop its server, so the jobs that run beside it then fail too.
        log_lines = (files.read_text(Path(log_files[0])) or "").splitlines()
        if errors := [line for line in log_lines if _ERROR_LINE.search(line)]:
            return "\n".join(errors[-_MAX_ERRORS:])
    step_starts = [index for index, line in enumerate(lines) if line.startswith(("Checking", "Performing"))]
    last_step_start = max(step_starts, default=0)
    explanation = []
    for line in map(_squeeze_spaces, lines[last_step_start:]):
        if line.startswith(str(work_dir)):  # the path of a file that lists the offending objects
            objects = (files.read_text(Path(line)) or "").splitlines()
            explanation += [_squeeze_spaces(name) for name in objects[:_MAX_LINES]]
        elif line and line != "Failure, exiting" and not line.endswith(" ok"):
            explanation.append(line)
    return "\n".join(explanation)


def _squeeze_spaces(line: str) -> str:
    return " ".join(line.split())


@dataclass(slots=True)
class _RestoreErrors:
    """Collects the errors of psql and pg_restore, line by line. `entry` is the object being restored."""

    entry: str
    refused: dict[str, str] = field(default_factory=dict)
    """Each object that could not be restored → the first error for it."""

    def read(self, line: str) -> None:
        if entry := _TOC_ENTRY.search(line):
            self.entry = entry[1]
        elif (error := _STATEMENT_ERROR.search(line)) and not self._is_consequence(error[1]):
            self.refused.setdefault(self.entry, error[1])

    def _is_consequence(self, error: str) -> bool:
        """Whether the error only results from an object that was refused earlier."""
        # `name` is like `TABLE t`, and the error like `relation "public.t" does not exist`.
        return any(error.endswith(f'{name.split(" ")[-1]}" does not exist') for name in self.refused)


def rejected_ddl(old: Instance, empty: Instance, owner: str, conn: Connection, until: Instant) -> tuple[str, ...]:
    """Restores the schema into `empty`, and returns the DDL that it rejects, each with its database and the reason.

    `conn` is a session on the running server. Raises ServerError if the schema could not be tried.
    """
    scratch_dir = empty.data_dir.parent
    databases = [str(database) for (database,) in conn.rows(sessions.DATABASES, None, until)]
    has_too_many_tables = conn.row(_TOO_MANY_TABLES, None, until)[0]
    if has_too_many_tables:
        raise ServerError("there are too many tables to lock them while clients work", hint="Try the upgrade on a copy.")
    old_address = listening.read(old)
    with login.files_for([("*", old_address.port)], old.section.superuser) as credentials:
        on_both_servers = {"PGPORT": str(old_address.port), "PGUSER": owner}
        restore = _TrialRestore(
            old=old,
            empty=empty,
            on_old_server={"PGHOST": str(old_address.socket_directory), **on_both_servers, **credentials},
            on_empty_server={"PGHOST": str(scratch_dir), **on_both_servers, "PGDATABASE": "template1"},
            dump_file=str(scratch_dir / "definitions"),
            until=until,
        )
        with private_server(empty, str(scratch_dir), old_address.port, until):
            rejected = restore.copy_roles()  # the roles come first, because they own the objects of the databases
            for database in databases:
                rejected += restore.copy_schema(database)
    return tuple(rejected[:_MAX_LINES])


@dataclass(frozen=True, slots=True)
class _TrialRestore:
    """Dumps DDL from the old server, and restores it on the empty one. Its methods raise ServerError.

    `on_old_server` and `on_empty_server` are the environment variables with which a client program reaches either server.
    """

    old: Instance
    empty: Instance
    on_old_server: Mapping[str, str]
    on_empty_server: Mapping[str, str]
    dump_file: str
    until: Instant

    def copy_roles(self) -> list[str]:
        """Copies the roles, and returns what the new version rejects."""
        errors = _RestoreErrors("roles")
        self._run(self.on_old_server, "pg_dumpall", "--roles-only", "--no-role-passwords", *self._dump_options())
        self._run(self.on_empty_server, "psql", "--no-psqlrc", "--quiet", f"--file={self.dump_file}", errors=errors)
        return [f"{entry}: {why}" for entry, why in errors.refused.items()]

    def copy_schema(self, database: str) -> list[str]:
        """Copies the schema of one database, and returns what the new version rejects."""
        errors = _RestoreErrors(f"DATABASE {database}")
        on_database = {**self.on_old_server, "PGDATABASE": database}
        self._run(on_database, "pg_dump", "--schema-only", "--no-blobs", "--format=custom", *self._dump_options())
        column_marks.remove_from_dump(Path(self.dump_file))  # the column option `pg_attver` has its own check
        create_options = ("--clean", "--create") if database in _IN_EVERY_CLUSTER else ("--create",)
        # pg_restore cannot drop and create the database to which it is connected.
        maintenance_database = "postgres" if database == "template1" else "template1"
        restore_options = ("--verbose", *create_options, f"--dbname={maintenance_database}")
        self._run(self.on_empty_server, "pg_restore", *restore_options, self.dump_file, errors=errors)
        return [f"{entry} in {database}: {why}" for entry, why in errors.refused.items()]

    def _dump_options(self) -> tuple[str, ...]:
        return ("--binary-upgrade", "--quote-all-identifiers", "--no-tablespaces", f"--file={self.dump_file}")

    def _run(self, variables: Mapping[str, str], program: str, *options: str, errors: _RestoreErrors | None = None) -> None:
        """Runs a client program. Its failure raises ServerError, unless `errors` has collected rejected DDL."""
        result = self.empty.run(
            [program, *options],
            self.until,
            variables={**variables, **_session_environment(self.old)},
            on_line=errors.read if errors else run.ignore,
            cancelled=self.empty.cancelled,
            cwd=self.empty.data_dir.parent,
        )
        has_rejected_ddl = errors is not None and bool(errors.refused)
        if not result.ok and not has_rejected_ddl:
            raise ServerError(f"{program} failed", detail=result.quote)
