"""Checks whether a running server could start again with its configuration, before it is stopped.

When a reload finds an error, PostgreSQL only logs it and keeps the old values; the next start then fails. This module
changes nothing. Source: PostgreSQL 15, postgres, option -C; 54.12 pg_hba_file_rules.
"""

import logging
import ssl
from pathlib import Path

from pgctl.model.server_config import ServerConfig
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import start, start_errors
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)

_TLS = """
SELECT current_setting('ssl'), current_setting('ssl_cert_file'), current_setting('ssl_key_file'),
       current_setting('ssl_ca_file'), current_setting('ssl_passphrase_command')
"""
_FAILURE = "the server could not start again"


def check(instance: Instance, conf: ServerConfig, deadline: Instant) -> None:
    """Checks postgresql.conf, pg_hba.conf and the certificate. Raises ServerError for an error in them.

    The last two need a query to the running server, and pass if that fails.
    """
    if (error := _start_error(instance, conf, deadline)) is not None:
        raise error


def check_and_log(instance: Instance, conf: ServerConfig, deadline: Instant) -> str | None:
    """Checks after a change, and logs an error while there is time to fix it. Returns that error, or None."""
    try:
        error = _start_error(instance, conf, deadline)
    except ServerError as unchecked:
        log.error("%s", unchecked.with_hint)
        return None
    if error is not None:
        log.error("%s", error.with_hint)
    return None if error is None else str(error)


def _start_error(instance: Instance, conf: ServerConfig, deadline: Instant) -> ServerError | None:
    """The error with which a start would fail. Raises ServerError if the check cannot be run."""
    done = instance.run([*start.command(instance, conf), "-C", "data_directory"], deadline)
    said = "" if done.ok else "\n".join(done.lines)
    if (text := said or _file_faults(instance, deadline)) is None:
        return None
    return start_errors.explain(text, port=instance.section.port, data_dir=instance.section.data_dir, failure=_FAILURE)


def _file_faults(instance: Instance, deadline: Instant) -> str | None:
    """What is wrong with pg_hba.conf and the certificate, as the server would log it at its start; None if nothing."""
    sql = "SELECT line_number, error FROM pg_catalog.pg_hba_file_rules WHERE error IS NOT NULL ORDER BY line_number"
    try:
        with connection.local(instance, "rehearsal", deadline) as conn:
            rows = conn.rows(sql, None, deadline)
            tls = conn.row(_TLS, None, deadline)
    except ServerError as error:
        log.debug("could not check pg_hba.conf: %s", error)
        return None
    faults = [f"LOG:  line {number} is invalid: {error}" for number, error in rows]
    return "\n".join([*faults, "FATAL:  could not load pg_hba.conf"]) if faults else _tls_fault(instance.data_dir, *tls)


def _tls_fault(data_dir: Path, tls: str, cert: str, key: str, authorities: str, passphrase: str) -> str | None:
    """Tries to load the certificate. A running server keeps its old one, and reports a failure only in its own log."""
    if tls != "on" or passphrase:
        return None
    try:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(data_dir / cert, data_dir / key, lambda: "")
        if authorities:
            context.load_verify_locations(data_dir / authorities)
    except (OSError, ValueError) as error:
        return f"FATAL:  could not load server certificate: {error}"
    return None
