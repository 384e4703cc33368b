"""Checks whether a running server could start again with its configuration, before it is stopped.

When a reload finds an error, PostgreSQL only logs it and keeps the old values; the next start then fails. Only PostgreSQL
itself judges the files. Source: PostgreSQL 15, postgres, option -C; 54.12 pg_hba_file_rules.
"""

import logging
import shutil
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import permissions, start, start_errors
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection, QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, parse_bool

log = logging.getLogger(__name__)

_HBA_LINES = "SELECT line_number, type IS NOT NULL, error FROM pg_hba_file_rules ORDER BY line_number"
"""This lists each line of pg_hba.conf with whether it could be parsed. A line that could not has no type, and stops a start.

The column `error` is no reliable sign: it also has warnings, as for `hostssl` without SSL, and it lacks some errors.
"""
_CONFIG_FILES = """
SELECT sourcefile FROM pg_file_settings WHERE sourcefile IS NOT NULL
UNION SELECT current_setting('hba_file') UNION SELECT 'postgresql.auto.conf'"""
_TLS_PARAMETERS = """
WITH written AS MATERIALIZED (SELECT * FROM pg_file_settings)
SELECT name, coalesce((SELECT w.setting FROM written w WHERE lower(w.name) = s.name ORDER BY seqno DESC LIMIT 1), boot_val)
FROM pg_settings s WHERE starts_with(name, 'ssl') AND context = 'sighup'"""
"""This reads the `ssl*` parameters from the files, as the next start would. They may not be reloaded yet."""
_PARAMETERS_WITHOUT_SOCKET = {
    "listen_addresses": "",
    "unix_socket_directories": "",
    "shared_buffers": "1MB",
    "lc_messages": "C",
}
_NO_SOCKET_MESSAGE = "no socket created for listening"
"""A postmaster with `_PARAMETERS_WITHOUT_SOCKET` exits with this message, after it has loaded its certificate."""
_UNREADABLE_FILE = ("58P01", "42501")
"""SQLSTATEs: the file is missing, or the server may not read it."""
_FAILURE = "the server could not start again"


class Inputs(NamedTuple):
    """What the next start would read, as the running server reports it. All fields are empty if it does not answer."""

    files: tuple[Path, ...]
    """These are the configuration files, and the files and directories for TLS."""
    hba_errors: tuple[str, ...]
    tls: Mapping[str, str]
    """These are the `ssl*` parameters, with absolute paths."""


def check(instance: Instance, conf: ServerConfig, deadline: Instant) -> None:
    """Checks postgresql.conf, pg_hba.conf and the certificate. Raises ServerError for an error in them.

    The last two need a query to the running server, and pass if that fails.
    """
    if (error := start_error(instance, conf, read_inputs(instance, deadline), deadline)) is not None:
        raise error


def read_inputs(instance: Instance, deadline: Instant) -> Inputs:
    """Asks the server which files its next start would read, and what is wrong with pg_hba.conf."""
    try:
        with connection.local(instance, "rehearsal", deadline) as conn:
            config_files = [name for (name,) in conn.rows(_CONFIG_FILES, None, deadline)]
            tls = {name: value or "" for name, value in conn.rows(_TLS_PARAMETERS, None, deadline)}
            hba_errors = _hba_errors(conn, deadline)
    except ServerError as error:
        log.debug("could not check pg_hba.conf and the certificate: %s", error)
        return Inputs(files=(), hba_errors=(), tls={})
    tls_paths = {
        name: str(instance.data_dir / value) for name, value in tls.items() if value and name.endswith(("_file", "_dir"))
    }
    files = tuple(instance.data_dir / name for name in (*config_files, *tls_paths.values()))
    return Inputs(files=files, hba_errors=hba_errors, tls=tls | tls_paths)


def _hba_errors(conn: Connection, deadline: Instant) -> tuple[str, ...]:
    try:
        lines = conn.rows(_HBA_LINES, None, deadline)
    except QueryFailed as error:
        if error.sqlstate not in _UNREADABLE_FILE:
            raise
        return (error.message,)
    if not lines:
        return ("the file is invalid: it contains no entries",)
    errors = []
    for number, is_parsed, message in lines:
        if not is_parsed:
            errors.append(f"line {number} is invalid" + (f": {message}" if message else ""))
    return tuple(errors)


def start_error(instance: Instance, conf: ServerConfig, inputs: Inputs, deadline: Instant) -> ServerError | None:
    """Returns the error with which a start would fail. Raises ServerError if the check cannot be run."""
    # With -C, postgres reads its configuration files, prints one parameter, and exits.
    result = instance.run([*start.command(instance, conf), "-C", "data_directory"], deadline)
    if not result.ok:
        server_log: str | None = "\n".join(result.lines)
    elif inputs.hba_errors:
        # The errors are worded as a failed start would log them, so that `start_errors` explains both alike.
        server_log = "".join(f"LOG:  {error}\n" for error in inputs.hba_errors) + "FATAL:  could not load pg_hba.conf"
    else:
        server_log = _tls_error(instance, inputs.tls, deadline)
    if not server_log:
        return None
    return start_errors.explain(server_log, port=instance.section.port, data_dir=instance.section.data_dir, failure=_FAILURE)


def _tls_error(instance: Instance, tls: Mapping[str, str], deadline: Instant) -> str | None:
    """Returns the log of a postmaster that fails only because of its TLS settings, or None.

    It starts a postmaster without a socket in a temporary directory, which loads the certificate and exits. A passphrase
    command may ask a person, so nothing is checked if one is set. Neither is it with `ssl_sni`, because the certificates of
    pg_hosts.conf then replace these.
    """
    if not parse_bool(tls.get("ssl")) or tls.get("ssl_passphrase_command") or parse_bool(tls.get("ssl_sni")):
        return None
    permissions.restrict(instance)  # as each start does
    with suppress(OSError), tempfile.TemporaryDirectory(prefix="pgctl-tls-") as directory:
        _create_minimal_data_dir(instance, Path(directory))

        def log_of_start(parameters: Mapping[str, str]) -> str:
            options = (f"--{name}={value}" for name, value in {**parameters, **_PARAMETERS_WITHOUT_SOCKET}.items())
            return "\n".join(instance.run(["postgres", "-D", directory, *options], deadline).lines)

        log_with_tls = log_of_start(tls)
        fails_with_tls = _NO_SOCKET_MESSAGE not in log_with_tls
        # A second start without TLS must get as far as the sockets. Otherwise something else than TLS is at fault.
        if fails_with_tls and _NO_SOCKET_MESSAGE in log_of_start({}):
            return log_with_tls
    return None


def _create_minimal_data_dir(instance: Instance, directory: Path) -> None:
    """Creates as much of a data directory as a postmaster needs to get as far as opening its sockets. Raises OSError."""
    for name in ("global", "pg_notify", "pg_dynshmem"):
        (directory / name).mkdir()
    (directory / "postgresql.conf").touch()
    for name in ("PG_VERSION", "global/pg_control"):
        shutil.copyfile(instance.data_dir / name, directory / name)
