"""Tests an upgrade while the primary serves: runs `pg_upgrade --check`, and restores the schema into the new version.

The second test finds DDL at which pg_upgrade would fail halfway. Both only read from the running server. The schema
is dumped and restored as pg_upgrade does it, except for tablespaces and passwords. The target is an empty server on a socket
that other users cannot reach. Source: PostgreSQL 18, pg_upgrade (dump.c, server.c).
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
_TOO_MANY_TABLES = """
SELECT count(*) > current_setting('max_locks_per_transaction')::int * current_setting('max_connections')::int / 4
FROM pg_class WHERE relkind IN ('r', 'p')"""
"""pg_dump locks all tables of a database at once, which must leave enough locks for clients."""
_IN_EVERY_CLUSTER = ("postgres", "template1")
_TOC_ENTRY = re.compile(r"from TOC entry \d+; \d+ \d+ (.*) \S+$")
_STATEMENT_ERROR = re.compile(r"(?:could not execute query: |^psql:.*)ERROR:  (.*)")


def add_trial_results(
    report: HostReport, old: Instance, new: Instance, major: int, preload: str, conn: Connection, until: Instant
) -> HostReport:
    """Adds what pg_upgrade objects to, and what it would fail at. `conn` is a session on the running primary.

    `preload`: shared_preload_libraries, without which some libraries refuse to be loaded at all.
    """
    try:
        require_socket(old)
        with temporary_instance(new) as empty:
            settings = {"shared_preload_libraries": preload} if preload else {}
            owner = empty_data.make(empty, major, settings, conn, until)
            report = replace(report, pg_upgrade=run_check(old, empty, owner, until))
            restore_until = Instant(
                until - _RESERVED_FOR_REPORT
            )  # with very many tables, give up this test and keep the rest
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
        done = run_pg_upgrade(old, empty, owner, ["--check", f"--old-port={port}"], until, environment)
    return "" if done.ok else explain_failure(done.lines, empty.data_dir.parent)


def run_pg_upgrade(
    old: Instance, new: Instance, owner: str, words: Sequence[str], until: Instant | None, variables: Mapping[str, str]
) -> Finished:
    """Runs pg_upgrade from `old` to `new`, in the parent directory of the new data. Raises ServerError."""
    programs = (f"--old-bindir={old.section.bin_dir}", f"--new-bindir={new.section.bin_dir}")
    data = (f"--old-datadir={old.data_dir.resolve()}", f"--new-datadir={new.data_dir}")
    with socket_directory() as sockets:
        return new.run(
            ["pg_upgrade", *programs, *data, f"--username={owner}", f"--socketdir={sockets}", *words],
            until,
            variables={**variables, **_session_environment(old)},
            on_line=lambda line: log.debug("pg_upgrade: %s", line.strip()),
            cancelled=new.cancelled,
            cwd=new.data_dir.parent,
        )


def _session_environment(old: Instance) -> dict[str, str]:
    """The environment in which the settings of a database or role do not hinder PostgreSQL's programs."""
    return {"PGOPTIONS": own_sessions.options(files.known_major(old.data_dir))}


def socket_directory() -> tempfile.TemporaryDirectory[str]:
    """A private temporary directory for sockets, whose paths are limited to 107 bytes."""
    return tempfile.TemporaryDirectory(prefix="pgctl-", ignore_cleanup_errors=True)


@contextmanager
def private_server(instance: Instance, directory: str, port: int, until: Instant | None) -> Iterator[None]:
    """Runs a server that only the agent can reach, by its socket, and that does no background work.

    It runs without fsync, so sync its data afterwards. `directory` holds its socket and its log. Raises ServerError.
    """
    options = f"-p {port} {_PRIVATE_SERVER_OPTIONS.format(directory)}"
    log = f"{directory}/server.log"
    try:
        words = ["start", "--wait", f"--pgdata={instance.data_dir}", f"--log={log}", f"--options={options}"]
        done = instance.run(["pg_ctl", *words], until, cancelled=instance.cancelled)
        if not done.ok:
            logged = (files.read_text(Path(log)) or "").splitlines()
            raise ServerError("a private server did not start", detail=quoting.failure_summary(logged or done.lines))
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


def explain_failure(lines: Sequence[str], scratch: Path) -> str:
    """Returns the output of pg_upgrade's last check, which is the failed one, with the content of each file that it names.

    If a later step failed, returns the errors in that step's log instead.
    """
    logs = re.findall(rf'"({re.escape(str(scratch))}[^"]*\.log)"', "".join(lines))
    if logs and (
        errors := [line for line in (files.read_text(Path(logs[-1])) or "").splitlines() if _ERROR_LINE.search(line)]
    ):
        return "\n".join(errors[-_MAX_ERRORS:])
    last_step = max((number for number, line in enumerate(lines) if line.startswith(("Checking", "Performing"))), default=0)
    explanation = []
    for line in (" ".join(line.split()) for line in lines[last_step:]):
        if line.startswith(str(scratch)):
            listed = (files.read_text(Path(line)) or "").splitlines()
            explanation += [" ".join(each.split()) for each in listed[:_MAX_LINES]]
        elif line and line != "Failure, exiting" and not line.endswith(" ok"):
            explanation.append(line)
    return "\n".join(explanation)


@dataclass(slots=True)
class _RestoreErrors:
    """Collects the errors of psql and pg_restore, line by line. `entry` is the object being restored."""

    entry: str
    refused: dict[str, str] = field(default_factory=dict)
    """With the first reason for each."""

    def read(self, line: str) -> None:
        if entry := _TOC_ENTRY.search(line):
            self.entry = entry[1]
        elif (error := _STATEMENT_ERROR.search(line)) and not self._is_consequence(error[1]):
            self.refused.setdefault(self.entry, error[1])

    def _is_consequence(self, error: str) -> bool:
        """Whether the error only results from an object that was refused earlier."""
        return any(error.endswith(f'{name.split(" ")[-1]}" does not exist') for name in self.refused)


def rejected_ddl(old: Instance, empty: Instance, owner: str, conn: Connection, until: Instant) -> tuple[str, ...]:
    """Restores the schema into `empty`, and returns the DDL that it rejects, each with its database and the reason.

    `conn` is a session on the running server. Raises ServerError if the schema could not be tried.
    """
    scratch = empty.data_dir.parent
    names = [str(name) for (name,) in conn.rows(sessions.DATABASES, None, until)]
    if conn.row(_TOO_MANY_TABLES, None, until)[0]:
        raise ServerError("there are too many tables to lock them while clients work", hint="Try the upgrade on a copy.")
    source = listening.read(old)
    dump = str(scratch / "definitions")
    with login.files_for([("*", source.port)], old.section.superuser) as credentials:
        on_old_server = {"PGHOST": str(source.socket_directory), "PGPORT": str(source.port), "PGUSER": owner, **credentials}
        on_empty_server = {"PGHOST": str(scratch), "PGPORT": str(source.port), "PGUSER": owner, "PGDATABASE": "template1"}

        def call(variables: Mapping[str, str], program: str, *options: str, errors: _RestoreErrors | None = None) -> None:
            done = empty.run(
                [program, *options],
                until,
                variables={**variables, **_session_environment(old)},
                on_line=errors.read if errors else run.ignore,
                cancelled=empty.cancelled,
                cwd=scratch,
            )
            if not done.ok and not (errors and errors.refused):
                raise ServerError(f"{program} failed", detail=done.quote)

        with private_server(empty, str(scratch), source.port, until):
            options = ("--binary-upgrade", "--quote-all-identifiers", "--no-tablespaces", f"--file={dump}")
            errors = _RestoreErrors("roles")
            call(on_old_server, "pg_dumpall", "--roles-only", "--no-role-passwords", *options)
            call(on_empty_server, "psql", "--no-psqlrc", "--quiet", f"--file={dump}", errors=errors)
            rejected = [f"{entry}: {why}" for entry, why in errors.refused.items()]
            for name in names:
                errors = _RestoreErrors(f"DATABASE {name}")
                call(
                    on_old_server | {"PGDATABASE": name},
                    "pg_dump",
                    "--schema-only",
                    "--no-blobs",
                    "--format=custom",
                    *options,
                )
                column_marks.remove_from_dump(Path(dump))  # a check of their own says which method they prevent
                create = ("--clean", "--create") if name in _IN_EVERY_CLUSTER else ("--create",)
                maintenance = "postgres" if name == "template1" else "template1"
                call(on_empty_server, "pg_restore", "--verbose", *create, f"--dbname={maintenance}", dump, errors=errors)
                rejected += [f"{entry} in {name}: {why}" for entry, why in errors.refused.items()]
    return tuple(rejected[:_MAX_LINES])
