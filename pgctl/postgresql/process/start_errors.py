"""Turns the log of a failed start into an error with a hint. Reads no file.

Source: PostgreSQL 15, 19.3.1 Server Start-up Failures.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from pgctl.model.server import error_messages
from pgctl.postgresql.messages import complaints
from pgctl.postgresql.messages.entries import Entry, Parser
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError, StillEnding

_QUOTED_LINES = 4


@dataclass(frozen=True, slots=True)
class StartFailure:
    """This is a known cause of a failed start: its pattern in the log, what it means, and what to do."""

    pattern: str
    message: str
    hint: str
    kind: type[ServerError] = ServerError


class Unexplained(ServerError):
    """The server's messages match none of the causes below; they may not be in English."""


class HbaError(ServerError):
    """The server cannot load pg_hba.conf."""


START_FAILURES = (
    StartFailure(
        r"pre-existing shared memory block",
        "a process of the previous server has not ended yet",
        "If it does not end by itself, kill it.",
        StillEnding,
    ),
    StartFailure(
        r"could not bind|Address already in use|could not create any TCP/IP sockets|already running on port",
        "port {port} is in use, or this host does not have the listen address",
        "Stop the program that uses the port, or change postgresql.listen.",
    ),
    StartFailure(
        r"could not load (?:server certificate|private key|root certificate)|private key file \"",
        "its certificate or the key to it cannot be used",
        "Correct the files that ssl_cert_file, ssl_key_file and ssl_ca_file name.",
    ),
    StartFailure(
        r"has group or world access|invalid permissions|has wrong ownership",
        'the data directory "{data_dir}" has wrong permissions',
        "It must belong to the user that runs the server, with mode 0700 or 0750.",
    ),
    StartFailure(
        r"database files are incompatible with server",
        "the data directory was made by another version of PostgreSQL",
        "Point postgresql.bin_dir to the binaries of that version, or run pg_upgrade.",
    ),
    StartFailure(
        r"could not create (?:lock file|Unix socket for address) \"\S*/\.s\.PGSQL\.\S*: (?:Permission denied|No such)"
        r"|could not create any Unix-domain sockets",
        "the directory of its Unix socket is missing or not writable",
        "Set unix_socket_directories, below postgresql.parameters, to a directory that the server's user may write to.",
    ),
    StartFailure(
        r"could not write to log file",
        "its log cannot be written, so the reason is unknown",
        "Free space in log_directory; the next start then logs the reason.",
    ),
    StartFailure(r"No space left on device", "the disk is full", "Free space for the data directory and pg_wal."),
    StartFailure(
        r"could not map anonymous shared memory|could not create shared memory segment|Cannot allocate memory",
        "there is not enough memory for the server",
        "Lower shared_buffers or max_connections, or change huge_pages and the kernel's limits.",
    ),
    StartFailure(
        r"lock file \".*\" already exists|is another postmaster .* running in data directory",
        'another server runs in "{data_dir}"',
        "Stop it, or find out who started it: two servers on one data directory destroy it.",
    ),
    StartFailure(
        r"configuration file \".*\" contains errors|unrecognized configuration parameter|invalid value for parameter"
        r"|parameter \".*\" (?:requires|cannot)|is outside the valid range|syntax error in file",
        "a parameter in the server's configuration is wrong",
        "Correct it with `pgctl edit-config`, or in the agent's configuration file.",
    ),
    StartFailure(r"could not load .*pg_hba\.conf", "pg_hba.conf has an error", "Correct postgresql.pg_hba.", HbaError),
    StartFailure(
        r"could not access file \".*\"|could not load library",
        "a library of the server is missing",
        "Install the extension, or take it out of shared_preload_libraries.",
    ),
    StartFailure(
        r"could not locate a valid checkpoint record|could not locate required checkpoint record",
        "the WAL that recovery begins with is missing",
        "If another member is the leader, run `pgctl reinit` for this one; else restore its data directory from a backup.",
    ),
    StartFailure(
        r"requested timeline \d+ is not a child of this server's history",
        "the server's history has diverged from that of its upstream",
        "Turn on use_pg_rewind, or run `pgctl reinit` for this member.",
    ),
    StartFailure(
        r"recovery aborted because of insufficient parameter settings",
        "a parameter is lower than on the primary",
        "Raise it with `pgctl edit-config`: a standby must not have less of it than its primary.",
    ),
    StartFailure(
        r"WAL file is from different database system",
        "WAL of another cluster was found",
        "Empty the archive, or point restore_command to the right one.",
    ),
)


def explain(
    server_log: str | Sequence[Entry],
    *,
    port: int,
    data_dir: str,
    postmaster: int = 0,
    failure: str = "could not start the server",
) -> ServerError:
    """Returns the error for the output of a dry run, or for the log since a start. Its message begins with `failure`."""
    entries = Parser().entries(server_log.encode()) if isinstance(server_log, str) else server_log
    causes = complaints.start_failure_causes(entries, postmaster)
    text = "\n".join(entry.message for entry in causes)
    lines = (f"{entry.message} {entry.detail}" if entry.severity == "FATAL" else entry.message for entry in causes)
    distinct_lines = list(dict.fromkeys(line.strip() for line in lines))
    detail = quoting.clean("; ".join(distinct_lines[-_QUOTED_LINES:]))
    for known_failure in START_FAILURES:
        if re.search(known_failure.pattern, text):
            message = known_failure.message.format(port=port, data_dir=data_dir)
            return known_failure.kind(f"{failure}: {message}", detail=detail, hint=known_failure.hint)
    hint = error_messages.FIX_NAMED_CAUSE
    if not detail:
        hint = "The server wrote nothing at its start: read the system log of this host."
    return Unexplained(failure, detail=detail, hint=hint)
