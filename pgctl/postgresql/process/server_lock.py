"""Makes a running server hold a lock on its data directory, so that an agent in another container notices that server.

PostgreSQL guards a data directory with a process id and a shared memory segment. From another container neither can be seen,
so a running server looks as if it had crashed, and a second one would start.

So the server inherits a descriptor of the directory, with a read lock on one byte. The offset of that byte is the number of
the server's PID namespace. A lock on any other byte therefore belongs to a server in another container. The lock ends with
the server's last process, and needs no file.

Whoever starts a server first locks its own byte, and then looks for locks on other bytes. So of two simultaneous starts at
least one gives up.

Known weakness: a network file system does not show locks on directories to other hosts. Source: fcntl(2), open file
description locks.
"""

import fcntl
import logging
import os
import struct
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from pgctl.postgresql import run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import postmasters
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_F_OFD_GETLK = 36
_F_OFD_SETLK = 37
"""These two commands of fcntl test and set a lock. A Python that was built for an old C library lacks their names."""
_FLOCK = struct.Struct("hhqqi4x")
"""This is `struct flock`: type, whence, start, length and pid."""
_FORK_TIMEOUT_S = 10.0
_KEEPER_SCRIPT = (
    "import select, sys; select.select([int(sys.argv[1])], [], [])  # pgctl: holds a server's lock until it ends"
)
"""This program keeps its inherited descriptors open until the process behind the pidfd in its argument has exited."""


def check(data_dir: Path) -> None:
    """Raises ServerError if a server runs in this directory from another PID namespace."""
    with suppress(OSError), _open_directory(data_dir) as directory:
        own_byte = _pid_namespace()
        # These are the bytes before this namespace's own byte, and all bytes after it.
        if _is_locked(directory, start=0, length=own_byte) or _is_locked(directory, start=own_byte + 1, length=0):
            raise ServerError(
                f'a server in another container uses the data directory "{data_dir}"',
                detail="its processes cannot be seen from here",
                hint="Start the agent where that server runs, stop that server, or choose another postgresql.data_dir.",
            )


@contextmanager
def acquire(data_dir: Path) -> Iterator[tuple[int, ...]]:
    """Takes the lock, and yields the descriptors that a new server must inherit: one, or none if locking is impossible.

    Raises ServerError if a server runs in this directory from another PID namespace.
    """
    with ExitStack() as stack:
        try:
            directory = stack.enter_context(_open_directory(data_dir))
            fcntl.fcntl(directory, _F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, _pid_namespace(), 1, 0))
            lock_fds: tuple[int, ...] = (directory,)
        except OSError as error:
            log.warning("the data directory cannot be locked, so other containers will not notice its server: %s", error)
            lock_fds = ()
        check(data_dir)
        yield lock_fds


def keep_for_running_server(instance: Instance) -> None:
    """Takes the lock for a running server that was started without it, as by Patroni.

    A small process holds the lock, and ends when the postmaster does.
    """
    if (pidfd := postmasters.open_pidfd(postmasters.find(instance))) is None:
        return
    try:
        with _open_directory(instance.data_dir) as directory:
            if _is_locked(directory, start=_pid_namespace(), length=1):
                return  # the server holds its lock already
        with acquire(instance.data_dir) as lock_fds:
            command = [sys.executable, "-I", "-S", "-c", _KEEPER_SCRIPT, str(pidfd)]
            until = instance.after(_FORK_TIMEOUT_S)
            run.detach(
                command,
                Path(os.devnull),
                clock=instance.clock,
                environment=instance.environment,
                until=until,
                inherited=(*lock_fds, pidfd),
            )
    except (OSError, ServerError) as error:
        log.warning("the running server holds no lock, so other containers will not notice it without its agent: %s", error)
    finally:
        os.close(pidfd)


@contextmanager
def _open_directory(data_dir: Path) -> Iterator[int]:
    directory = os.open(data_dir, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield directory
    finally:
        os.close(directory)


def _pid_namespace() -> int:
    return os.stat("/proc/self/ns/pid").st_ino


def _is_locked(directory: int, start: int, length: int) -> bool:
    """Returns whether another descriptor has locked one of these bytes; length 0 means all that follow."""
    conflicting_lock = fcntl.fcntl(directory, _F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, start, length, 0))
    lock_type, *_ = _FLOCK.unpack(conflicting_lock)
    return bool(lock_type != fcntl.F_UNLCK)
