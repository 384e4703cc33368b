"""Runs the recovery of a restored server while it is closed to clients, and lets the caller finish the setup.

The roles and pg_hba.conf of a restored cluster may not admit this agent. So the server first listens only on a socket in a
private directory, with trust authentication. Only the post_bootstrap script may connect over TCP, with a password. The
restored cluster's own files stay unchanged, and apply from the next start on.

Recovery has no time limit. It runs with hot_standby off, because a hot standby aborts or pauses its recovery if the backup's
primary had a higher max_connections. With hot_standby off, the postmaster reports `ready` only when recovery is over.
hot_standby is on only for a recovery that is to pause at its target, so that the operator can inspect the data and resume.

Source: PostgreSQL 15, 20.5.5 Recovery Target; 27.4.3 Administrator's Overview.
"""

import logging
import math
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.settings.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.postgresql import files, kept_files, run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, parameter_check, postmasters, start
from pgctl.postgresql.slots import gaps
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import reserved_timelines
from pgctl.primitives.errors import ServerError, explained
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_PRIVATE_HBA = "local all all trust\nhost all all samehost md5\n"
"""`md5` accepts passwords that are stored as SCRAM verifiers too."""

_SOCKET_DIRECTORY_PREFIX = "pgctl-restore-"
_QUERY_TIMEOUT_S = 2.0
_CATALOG_TIMEOUT_S = 10.0
_POLL_INTERVAL = Seconds(0.5)


@contextmanager
def running_privately(
    instance: Instance,
    recovery: Mapping[str, str] | None,
    conf: ServerConfig,
    *,
    extra: tuple[str, ...] = (),
    tcp: bool = False,
) -> Iterator[str]:
    """Recovers the restored data, and yields the directory of the server's socket; stops the server at the end.

    `recovery` replaces the cluster's recovery settings. `extra` are further arguments for the server. With `tcp` it also
    listens on its configured address, for clients on this host. Raises ServerError.
    """
    parameter_check.write_files(instance, conf, recovery)
    target_action = (recovery or {}).get("recovery_target_action", "")
    pauses = target_action.strip().lower() == "pause"
    directory = _make_socket_directory(instance)
    try:
        files.write(directory / "pg_hba.conf", _PRIVATE_HBA, 0o600)
        start.start(
            instance,
            conf,
            Instant(math.inf),
            extra=(*server_arguments(instance, directory, pauses=pauses, tcp=tcp), *extra),
            recovering=lambda: instance.progress(_describe_replay(instance)),
        )
        if pauses:
            _await_resume(instance, str(directory))
        yield str(directory)
        gaps.stop_after_restore(instance, str(directory))
        postmasters.stop(instance)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def replay(
    instance: Instance,
    recovery: Mapping[str, str],
    conf: ServerConfig,
    timeline: int,
    extra: tuple[str, ...] = (),
    inspect: Callable[[str], object] = run.ignore,
) -> None:
    """Recovers the data with these settings, begins `timeline`, and stops the server. Raises ServerError.

    If `timeline` is 0, or the target timeline is no number, PostgreSQL chooses the new timeline. Otherwise placeholder
    history files make it skip the numbers in between. `inspect` is called with the directory of the socket after the
    recovery, while the server still runs.
    """
    target_timeline = recovery["recovery_target_timeline"]
    if timeline and target_timeline.isdigit():
        placeholders = reserved_timelines.missing_files(instance, int(target_timeline), timeline)
        reserved_timelines.write_files(instance, placeholders, to_archive=())
    arguments = (f"--recovery_target_timeline={target_timeline}", *extra)
    with running_privately(instance, recovery, conf, extra=arguments) as host:
        inspect(host)
        instance.progress("ending the recovery")


def invalid_databases(instance: Instance, host: str = "") -> set[str]:
    """Returns the databases whose DROP DATABASE has begun and not ended; none if the server cannot be asked."""
    deadline = instance.after(_CATALOG_TIMEOUT_S)
    with suppress(ServerError), connection.local(instance, "recovery", deadline, host=host) as conn:
        return {name for (name,) in conn.rows("SELECT datname FROM pg_database WHERE datconnlimit = -2", None, deadline)}
    return set()


def _await_resume(instance: Instance, host: str) -> None:
    """Waits until an operator has ended the pause at the target, and so the recovery. Raises ServerError."""
    role = instance.section.superuser.username or "postgres"
    database = instance.section.database
    resume_command = f"psql -h {host} -p {instance.section.port} -U {role} {database} -c 'SELECT pg_wal_replay_resume()'"
    has_warned = False
    while (control := controldata.read(instance)) is None or control.state != "in production":
        if postmasters.find(instance) is None:
            hint = "Read the server log: the target may not be in the WAL that there is."
            raise ServerError("the restored server ended before its recovery did", hint=hint)
        if instance.cancelled():
            raise ServerError("the restore was cancelled while its recovery paused")
        deadline = instance.after(_QUERY_TIMEOUT_S)
        with suppress(ServerError), connection.local(instance, "bootstrap", deadline, host=host) as conn:
            paused = conn.row("SELECT pg_is_wal_replay_paused()", None, deadline)[0]
            instance.progress(
                f"recovery pauses at its target; to continue: {resume_command}" if paused else _describe_replay(instance)
            )
            if paused and not has_warned:
                log.warning(
                    "recovery pauses at its target, as configured: inspect the data, then continue with: %s", resume_command
                )
                has_warned = True
        instance.clock.sleep(_POLL_INTERVAL)


def server_arguments(instance: Instance, directory: Path, *, pauses: bool = False, tcp: bool = False) -> tuple[str, ...]:
    """Returns the arguments that keep a recovering server private, with its socket and its pg_hba.conf in `directory`.

    Limits such as max_connections are set as for a standby, so they are at least as high as in the backup's pg_control.
    """
    standby_parameters = start.managed_parameters(instance, ServerConfig(standby=True))
    settings = {name: standby_parameters[name] for name in sorted(NOT_BELOW_PRIMARY)} | {
        "hot_standby": "on" if pauses else "off",
        "recovery_target_action": "pause" if pauses else "promote",
        "max_logical_replication_workers": "0",  # a subscription would continue after a gap
        "hba_file": str(directory / "pg_hba.conf"),
        "unix_socket_directories": str(directory),
        "unix_socket_permissions": "0700",
    }
    if not tcp:
        settings["listen_addresses"] = ""
    return tuple(f"--{name}={value}" for name, value in settings.items())


def _make_socket_directory(instance: Instance) -> Path:
    """Makes a directory for the socket. It is a temporary one, as a socket's path is limited to 107 bytes.

    Its path is written into bootstrap.unfinished, so that the next agent can remove it after a crash.
    """
    _remove_former_socket_directory(instance)
    with explained(
        "could not make a directory for the socket of the restored server",
        hint="TMPDIR must name a directory that this user may write.",
    ):
        directory = Path(tempfile.mkdtemp(prefix=_SOCKET_DIRECTORY_PREFIX))
    kept_files.write(instance.data_dir, agent_files.UNFINISHED, f"{directory}\n")
    return directory


def _remove_former_socket_directory(instance: Instance) -> None:
    """Removes the socket directory that bootstrap.unfinished names, which a killed agent may have left behind."""
    former = Path((kept_files.read(instance.data_dir, agent_files.UNFINISHED) or "").strip())
    if former.name.startswith(_SOCKET_DIRECTORY_PREFIX):
        shutil.rmtree(former, ignore_errors=True)


def remove_unfinished_mark(instance: Instance) -> None:
    """Removes the mark of an unfinished bootstrap or recovery, and its socket directory. Raises ServerError."""
    _remove_former_socket_directory(instance)
    kept_files.remove(instance.data_dir, agent_files.UNFINISHED)


def _describe_replay(instance: Instance) -> str:
    """Returns a line of progress that names the WAL file being replayed, from the title of the startup process."""
    for title in postmasters.titles(postmasters.find(instance)).values():
        _, startup, activity = title.partition(": startup ")
        if startup:
            return f"replaying WAL: {activity}"
    return "replaying WAL"
