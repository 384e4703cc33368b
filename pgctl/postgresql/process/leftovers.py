"""Cleans up what a dead server or an earlier agent has left behind: lock files, and processes that still run."""

import logging
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import os_processes, postmasters
from pgctl.postgresql.process.os_processes import Process

log = logging.getLogger(__name__)

_MIN_EMPTY_LOCK_AGE_S = 3.0


def stale_lock_environment(instance: Instance, socket_directories: Iterable[Path]) -> dict[str, str]:
    """Returns the environment variables that make a new server ignore the lock files of its dead predecessor.

    PostgreSQL refuses to start while the pid in a lock file exists. But that pid may belong to another program by now, or to
    a zombie in a container without an init. The server ignores a lock file whose pid is in PG_GRANDPARENT_PID.

    Source: PostgreSQL, miscinit.c.
    """
    data_dir = os.path.realpath(instance.data_dir)
    for path in _lock_files(instance, socket_directories):
        # A single-user server writes its pid with a minus sign.
        lock = postmasters.read_pid_file(path) or postmasters.read_pid_file(path, sign=-1)
        if lock is None or os.path.realpath(lock.data_dir) != data_dir or not Path(f"/proc/{lock.pid}").exists():
            continue
        if postmasters.verify(instance, lock) is None:  # the pid exists, but is no server of this data directory
            return {"PG_GRANDPARENT_PID": str(lock.pid)}
    return {}


def remove_empty_locks(instance: Instance) -> None:
    """Removes the lock files that a power cut has left empty, with which PostgreSQL refuses to start.

    A starting server's lock file is empty for an instant too, so a file that was written just now is not removed.
    """
    for path in _lock_files(instance, instance.socket_directories):
        with suppress(OSError):
            is_old = abs(instance.clock.wall() - path.stat().st_mtime) > _MIN_EMPTY_LOCK_AGE_S
            if is_old and not os_processes.read_small_file(path).strip("\0"):
                path.unlink()
                log.warning('removed the empty lock file "%s"', path)


def _lock_files(instance: Instance, socket_directories: Iterable[Path]) -> list[Path]:
    return [instance.pid_file, *(path / f".s.PGSQL.{instance.section.port}.lock" for path in socket_directories)]


def end_orphans(instance: Instance, *, must_end: bool = True) -> None:
    """Sends SIGKILL to processes that outlived their postmaster: they may still commit, and prevent a new start.

    They are recognized by the inode of their working directory, because in another container the same path may be another
    directory. Raises ServerError if one may have been missed, or with `must_end` if one does not end.
    """
    if postmasters.find(instance) is not None:
        return
    names = postmasters.process_names(instance)

    def is_orphan(process: Process) -> bool:
        return process.name in names and os_processes.works_in(process.pid, instance.data_dir)

    if count := postmasters.kill_all(instance, is_orphan, must_end=must_end):
        log.warning("killed %d server processes that outlived their postmaster", count)


def end_all_in(instance: Instance, directory: Path) -> None:
    """Sends SIGKILL to every process that works in a directory or below it, and to those that they start meanwhile.

    Raises ServerError if they do not end.
    """
    postmasters.kill_all(instance, lambda process: os_processes.works_in(process.pid, directory, or_below=True))


def end_programs(instance: Instance, arguments: tuple[str, ...]) -> None:
    """Kills the programs that have one of `arguments` in their command lines, and the processes in their Unix sessions.

    A program in another container may name another data directory by the same path, and is spared. Raises ServerError.
    """
    directory = instance.data_dir if instance.data_dir.exists() else instance.data_dir.parent
    session_by_pid = {}
    matching_pids = set()
    for process in os_processes.all_living():
        pid = process.pid
        with suppress(OSError):
            session_by_pid[pid] = os.getsid(pid)
            command = os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes())
            has_argument = any(argument in command for argument in arguments)
            if has_argument and os.path.samefile(f"/proc/{pid}/root{directory}", directory):
                matching_pids.add(pid)
    pids = {pid for pid, session in session_by_pid.items() if pid in matching_pids or session in matching_pids}
    if pids and (count := postmasters.kill_all(instance, lambda process: process.pid in pids)):
        log.warning("killed %d processes that an earlier agent has left", count)
