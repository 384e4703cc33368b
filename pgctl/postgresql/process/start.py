"""Starts the postmaster and waits until postmaster.pid says that it accepts connections.

No connection is tried during the start, so the server logs no refused ones. The wait also ends if the process exits. Source:
PostgreSQL 15, pg_ctl (which waits for the same line of the same file).
"""

import logging
import os
from collections.abc import Callable, Mapping, Sequence

from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql import files, run
from pgctl.postgresql.config import parameters, paths
from pgctl.postgresql.instance import Instance, child_environment
from pgctl.postgresql.messages.tail import Tail
from pgctl.postgresql.process import (
    controldata,
    leftovers,
    os_processes,
    permissions,
    postmasters,
    rewinding,
    server_lock,
    start_errors,
)
from pgctl.postgresql.wal import truncated
from pgctl.primitives import linux
from pgctl.primitives.errors import ServerError, StillStarting
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_POLL_INTERVAL_MS = 10
_RECOVERING_INTERVAL = Seconds(1.0)
_FORK_TIMEOUT = Seconds(10.0)

Recovering = Callable[[], object] | None
"""This is called every second while the server recovers. None means that the start does not wait for the end of recovery."""


def managed_parameters(instance: Instance, conf: ServerConfig) -> dict[str, str]:
    """Returns the parameters on the postmaster's command line; a standby's are raised to what pg_control asks for."""
    managed = parameters.managed(instance, files.known_major(instance.data_dir)) | parameters.private_address(instance, conf)
    return parameters.raised_to_control_data(managed, controldata.read(instance)) if conf.standby else managed


def command(instance: Instance, conf: ServerConfig) -> list[str]:
    """Returns the postmaster's command line."""
    base_command = [instance.program("postgres"), "-D", str(instance.data_dir), f"--config-file={paths.main(instance)}"]
    return base_command + [f"--{name}={value}" for name, value in managed_parameters(instance, conf).items()]


def start(
    instance: Instance,
    conf: ServerConfig,
    deadline: Instant,
    *,
    extra: Sequence[str] = (),
    recovering: Recovering = None,
) -> None:
    """Starts the server, and returns when it accepts connections. Raises ServerError.

    `extra` arguments override the configuration. If `recovering` is given, the wait lasts until recovery ends, and calls it
    every second. If the server fails in a language other than English, it is started once more in English to learn why.
    """
    rewinding.check(instance.data_dir)
    rewinding.remove_undo_files(instance.data_dir)  # they are of other data, or outdated by this start
    permissions.restrict(instance)
    if conf.standby and (control := controldata.read_if_possible(instance)):
        truncated.repair(instance, control)
    environment = server_environment(instance)
    command_line = [*command(instance, conf), *extra]
    try:
        _start_and_wait(instance, command_line, environment, deadline, recovering)
    except start_errors.Unexplained as error:
        if instance.cancelled() or _logs_in_english(instance, command_line, environment):
            raise
        log.info("%s; it is tried once more with lc_messages = C, to learn why", error)
        _start_and_wait(instance, [*command_line, "--lc_messages=C"], run.with_c_locale(environment), deadline, recovering)


def server_environment(instance: Instance) -> dict[str, str]:
    """Returns the server's environment.

    If the replication role has a password, it lacks PGPASSWORD, which a standby would prefer to its password file.
    """
    environment = child_environment(instance.environment)
    if instance.section.replication.password:
        environment.pop("PGPASSWORD", None)
    return environment


def _logs_in_english(instance: Instance, command_line: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Returns whether the server logs in English, by lc_messages or else by the locale of its environment."""
    result = instance.run([*command_line, "-C", "lc_messages"], instance.after(_FORK_TIMEOUT))
    configured = result.lines[-1] if result.ok and result.lines else ""
    inherited = (environment.get(name, "") for name in ("LC_ALL", "LC_MESSAGES", "LANG"))
    language = next(filter(None, (configured, *inherited)), "C")
    return language.startswith(("C", "POSIX", "en"))


def _start_and_wait(
    instance: Instance,
    command_line: Sequence[str],
    environment: Mapping[str, str],
    deadline: Instant,
    recovering: Recovering,
) -> None:
    """Clears away what a dead server has left, forks the postmaster, and waits until it is ready. Raises ServerError."""
    if postmasters.has_single_user_server(instance):
        raise ServerError("a single-user server uses the data directory", hint="End that server first.")
    leftovers.end_orphans(instance)
    leftovers.remove_empty_locks(instance)
    _make_directories(instance)
    tail = Tail(first_search_bytes=0)
    tail.read(instance)  # skips the log of earlier starts
    extra_variables = leftovers.stale_lock_environment(instance, instance.socket_directories)
    if instance.options.krbsrvname:
        extra_variables["PGKRBSRVNAME"] = instance.options.krbsrvname
    old_pid_file = postmasters.read_pid_file(instance.pid_file)
    until = instance.after(_FORK_TIMEOUT)
    with server_lock.acquire(instance.data_dir) as lock_fds:
        pid = run.detach(
            command_line,
            instance.start_log,
            clock=instance.clock,
            environment={**environment, **extra_variables},
            until=until,
            inherited=lock_fds,
        )
    if not wait_until_ready(instance, pid, old_pid_file, deadline, recovering):
        raise explain_failure(instance, tail, pid)


def _make_directories(instance: Instance) -> None:
    """Creates the directories for the log and the sockets, if absent. Raises ServerError."""
    for path in (instance.start_log.parent, *instance.socket_directories):
        with files.writing(path):
            path.mkdir(mode=0o700 if path == instance.start_log.parent else 0o755, parents=True, exist_ok=True)


def wait_until_ready(
    instance: Instance, pid: int, stale: postmasters.PidFile | None, deadline: Instant, recovering: Recovering
) -> bool:
    """Waits for the server. Returns True when it is ready, and False when its process has exited. Raises ServerError.

    `stale` is the previous postmaster.pid, which is ignored: after a container's restart the new server often has the same
    pid.
    """
    try:
        pidfd = linux.pidfd_open(pid)
    except OSError:
        return False
    # `standby` is the status of a server that recovers without hot standby, and so accepts no connection yet.
    ready_statuses = ("ready", "standby") if recovering is None else ("ready",)
    next_call_at = instance.clock.now() + _RECOVERING_INTERVAL
    try:
        while not os_processes.exited(pidfd, _POLL_INTERVAL_MS):
            pid_file = postmasters.read_pid_file(instance.pid_file)
            if pid_file is not None and pid_file != stale and pid_file.pid == pid and pid_file.status in ready_statuses:
                return True
            if recovering is not None and instance.clock.now() >= next_call_at:
                recovering()
                next_call_at = instance.clock.now() + _RECOVERING_INTERVAL
            if instance.cancelled():
                raise StillStarting("the start was cancelled", detail="the server is still starting")
            if instance.clock.now() >= deadline:
                raise StillStarting(
                    "the server did not accept connections before the deadline",
                    detail="it is still starting",
                    hint="Crash recovery can take long, and a slow stop before it uses up the time: read the server log.",
                )
        return False
    finally:
        os.close(pidfd)


def explain_failure(instance: Instance, tail: Tail, pid: int) -> ServerError:
    """Returns why the postmaster with this pid has exited during its start, from what is new in the log."""
    section = instance.section
    return start_errors.explain(tail.read(instance), port=section.port, data_dir=section.data_dir, postmaster=pid)
