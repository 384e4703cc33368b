"""Allows one agent for each data directory, by locks that the kernel releases when the agent dies.

Two agents with different names and run directories pass every other check, and each would configure, stop and promote the
other's server. Containers may share nothing but the volume, so the locks live on its file system. No lock file may be
inside the data directory, because initdb needs that empty and a base backup would copy the file. So there are two locks:

- One lock is on the data directory itself. If that is a mount point, it is all that the containers share.
- Another is on the file `<data_dir>.lock`. It covers a data directory that does not exist yet, or that is being replaced.
  The file needs a writable parent directory, but so does creating or replacing the data directory. The file is never
  removed, because the next agent could then lock a new file while another agent still has the old one open.

A server that outlives its agent has a lock of its own (`server_lock`).

The agent also binds an abstract Unix socket that is named after the data directory. The socket reveals the agent's pid.
Any user can bind such a name, so a socket that another user holds is logged and ignored.
See flock(2); unix(7), abstract sockets and SO_PEERCRED.
"""

import errno
import fcntl
import hashlib
import logging
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from pgctl.dcs import retry
from pgctl.model.server import agent_files
from pgctl.postgresql import data_check, kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import server_lock
from pgctl.primitives.errors import ConfigError, ServerError
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

_PEER_CREDENTIALS = struct.Struct("3i")
"""SO_PEERCRED returns a pid, a uid and a gid."""
_LOCK_WAIT = Seconds(3.0)
"""The agent waits this long for the locks, because the processes of a container that was just killed take time to end."""


@contextmanager
def held(instance: Instance, patience: Seconds = _LOCK_WAIT) -> Iterator[None]:
    """Holds the locks. Raises ConfigError if another agent does.

    Raises ServerError if a server in another container does, or if this user may not read the data directory.
    """
    data_check.require_access(instance.data_dir)
    with _bind_socket(instance.section.data_dir), _wait_for_locks(instance, patience):
        # A running server gets a lock of its own, which outlives this agent.
        server_lock.keep_for_running_server(instance)
        yield
        # Somebody may have started another server by hand meanwhile, in maintenance mode.
        server_lock.keep_for_running_server(instance)


def _wait_for_locks(instance: Instance, patience: Seconds) -> ExitStack:
    """Tries to take the locks for `patience` seconds. The last attempt raises its error."""
    for _ in retry.attempts(patience, instance.clock):
        with suppress(ConfigError, ServerError):
            return _take_file_locks(instance.data_dir)
    return _take_file_locks(instance.data_dir)


def _take_file_locks(data_dir: Path) -> ExitStack:
    """Takes the locks on the file system, and returns the stack that releases them.

    If another agent or its server holds one, this raises and keeps none. A path that cannot be locked at all is skipped.
    """
    with ExitStack() as locks:
        errors = [_try_flock(locks, data_dir, data_dir, os.O_RDONLY | os.O_DIRECTORY)]
        if not os.path.ismount(data_dir.resolve()):  # a file next to a mount point would not be on the volume
            lock_file = kept_files.path(data_dir, agent_files.LOCK)
            with suppress(OSError):
                lock_file.parent.mkdir(parents=True, exist_ok=True)
            errors.append(_try_flock(locks, data_dir, lock_file, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW))
        server_lock.check(data_dir)
        has_no_lock = all(error is not None for error in errors)
        if has_no_lock:
            log.warning(
                "the data directory cannot be locked, so an agent in another container is not noticed: %s", errors[-1]
            )
        return locks.pop_all()


def _try_flock(locks: ExitStack, data_dir: Path, path: Path, flags: int) -> OSError | None:
    """Locks `path` until `locks` is closed. Returns None, or the error if that path cannot be locked at all.

    Raises ConfigError if another agent holds the lock.
    """
    try:
        lock = os.open(path, flags, 0o600)
        locks.callback(os.close, lock)
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        raise _other_agent_error(str(data_dir), f'it holds a lock on "{path}", probably from another container') from error
    except OSError as error:
        return error
    return None


def _other_agent_error(data_dir: str, detail: str) -> ConfigError:
    return ConfigError(
        f'another agent looks after the data directory "{data_dir}"',
        detail=detail,
        hint="Stop that one, or give this one a data directory of its own in postgresql.data_dir.",
    )


def agent_pid(data_dir: str) -> int:
    """Returns the pid of the agent that manages this data directory, or 0 if there is none."""
    pid, _uid = _socket_holder(_socket_name(data_dir))
    return pid


def _socket_name(data_dir: str) -> str:
    digest = hashlib.sha256(os.fsencode(os.path.realpath(data_dir))).hexdigest()
    return f"\0pgctl-agent/{digest[:32]}"


def _bind_socket(data_dir: str) -> socket.socket:
    """Binds the abstract name. Raises ConfigError if another agent has it.

    If the name cannot be bound for another reason, this returns an unbound socket, and only the file locks protect.
    """
    name = _socket_name(data_dir)
    lock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    try:
        lock.bind(name)
        lock.listen(128)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            return lock
        lock.close()
        pid, uid = _socket_holder(name)
        if uid not in (os.getuid(), 0):  # neither this user nor root
            log.warning("user %s holds the lock of this data directory, but cannot run its agent: ignored", uid)
            return socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        raise _other_agent_error(data_dir, f"its process is {pid}" if pid else "") from error
    return lock


def _socket_holder(name: str) -> tuple[int, int]:
    """Returns the pid and the uid of the process that has bound the name, or 0 and our own uid if they are not known."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC) as connection:
        connection.setblocking(False)
        try:
            connection.connect(name)
            pid, uid, _ = _PEER_CREDENTIALS.unpack(
                connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
            )
        except OSError:
            return 0, os.getuid()
    return pid, uid
