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
from pgctl.postgresql.process import controldata, permissions, postmasters, rewinding, server_lock, start_errors
from pgctl.postgresql.wal import truncated
from pgctl.primitives import linux
from pgctl.primitives.errors import ServerError, StillStarting
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_SLICE_MS = 10
_PROGRESS = Seconds(1.0)
_TO_FORK = Seconds(10.0)

Recovering = Callable[[], object] | None


def managed_parameters(instance: Instance, conf: ServerConfig) -> dict[str, str]:
    """The parameters on the postmaster's command line; a standby's are raised to what pg_control asks for."""
    managed = parameters.managed(instance, files.known_major(instance.data_dir))
    return parameters.raised_to_control_data(managed, controldata.read(instance)) if conf.standby else managed


def command(instance: Instance, conf: ServerConfig) -> list[str]:
    """The postmaster's command line."""
    fixed = [instance.program("postgres"), "-D", str(instance.data_dir), f"--config-file={paths.main(instance)}"]
    return fixed + [f"--{name}={value}" for name, value in managed_parameters(instance, conf).items()]


def start(
    instance: Instance,
    conf: ServerConfig,
    deadline: Instant,
    *,
    extra: Sequence[str] = (),
    recovering: Recovering = None,
) -> None:
    """Starts, and waits; see `Server.start`. Raises ServerError.

    `extra` arguments override the configuration. If `recovering` is given, the wait lasts until recovery ends, and calls it
    every second. If the server fails in a language other than English, it is started once more in English to learn why.
    """
    rewinding.check(instance.data_dir)
    rewinding.remove_undo_files(instance.data_dir)  # they are of other data, or outdated by this start
    permissions.restrict(instance)
    if conf.standby and (control := controldata.read_if_possible(instance)):
        truncated.repair(instance, control)
    environment = server_environment(instance)
    words = [*command(instance, conf), *extra]
    try:
        _start(instance, words, environment, deadline, recovering)
    except start_errors.Unexplained as error:
        if instance.cancelled() or _speaks_english(instance, words, environment):
            raise
        log.info("%s; it is tried once more with lc_messages = C, to learn why", error)
        _start(instance, [*words, "--lc_messages=C"], run.with_c_locale(environment), deadline, recovering)


def server_environment(instance: Instance) -> dict[str, str]:
    """The server's environment. It lacks PGPASSWORD, which a standby would prefer to its password file."""
    found = child_environment(instance.environment)
    return {
        name: value for name, value in found.items() if name != "PGPASSWORD" or not instance.section.replication.password
    }


def _speaks_english(instance: Instance, words: Sequence[str], environment: Mapping[str, str]) -> bool:
    done = instance.run([*words, "-C", "lc_messages"], instance.after(_TO_FORK))
    configured = done.lines[-1] if done.ok and done.lines else ""
    inherited = (environment.get(name, "") for name in ("LC_ALL", "LC_MESSAGES", "LANG"))
    language = next(filter(None, (configured, *inherited)), "C")
    return language.startswith(("C", "POSIX", "en"))


def _start(
    instance: Instance, words: Sequence[str], environment: Mapping[str, str], deadline: Instant, recovering: Recovering
) -> None:
    if postmasters.single_user(instance):
        raise ServerError("a single-user server uses the data directory", hint="End that server first.")
    postmasters.end_orphans(instance)
    postmasters.remove_empty_locks(instance)
    _make_directories(instance)
    tail = Tail(first_searched=0)
    tail.read(instance)  # what the log has so far is not of this start
    more = postmasters.stale_lock_environment(instance, instance.socket_directories)
    if instance.options.krbsrvname:
        more["PGKRBSRVNAME"] = instance.options.krbsrvname
    stale = postmasters.read_pid_file(instance.pid_file)
    until = instance.after(_TO_FORK)
    with server_lock.taken(instance.data_dir) as lock:
        pid = run.detach(words, instance.start_log, clock=instance.clock, environment={**environment, **more}, until=until,
                         inherited=lock)  # fmt: skip
    if not ready(instance, pid, stale, deadline, recovering):
        raise failure(instance, tail, pid)


def _make_directories(instance: Instance) -> None:
    """Creates the directories for the log and the sockets, if absent. Raises ServerError."""
    for path in (instance.start_log.parent, *instance.socket_directories):
        with files.writing(path):
            path.mkdir(mode=0o700 if path == instance.start_log.parent else 0o755, parents=True, exist_ok=True)


def ready(
    instance: Instance, pid: int, stale: postmasters.PidFile | None, deadline: Instant, recovering: Recovering
) -> bool:
    """Returns True when the server is ready, False when its process has exited. Raises ServerError.

    `stale` is the previous postmaster.pid, which is ignored: after a container's restart the new server often has the same
    pid.
    """
    try:
        fd = linux.pidfd_open(pid)
    except OSError:
        return False
    awaited = ("ready", "standby") if recovering is None else ("ready",)
    look = instance.clock.now() + _PROGRESS
    try:
        while not postmasters.exited(fd, _SLICE_MS):
            pid_file = postmasters.read_pid_file(instance.pid_file)
            if pid_file not in (None, stale) and pid_file.pid == pid and pid_file.status in awaited:
                return True
            if recovering is not None and instance.clock.now() >= look:
                recovering()
                look = instance.clock.now() + _PROGRESS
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
        os.close(fd)


def failure(instance: Instance, tail: Tail, pid: int) -> ServerError:
    """Returns why the postmaster with this pid has exited during its start, from what is new in the log."""
    section = instance.section
    return start_errors.explain(tail.read(instance), port=section.port, data_dir=section.data_dir, postmaster=pid)
