"""Allows one agent for each data directory, by a lock that the kernel releases when the agent dies. Uses no file.

Two agents with different names and run directories pass every other check, and each would configure, stop and promote the
other's server. The lock is an abstract socket name. So no lock file can go stale, and none lies in a directory that initdb
wants empty. Any user can bind such a name, so a lock that another user holds is logged and ignored. Known weakness: hosts,
or containers with their own network, that share a data directory do not see each other's locks. See unix(7), abstract
sockets and SO_PEERCRED.
"""

import errno
import hashlib
import logging
import os
import socket
import struct

from pgctl.primitives.errors import ConfigError

log = logging.getLogger(__name__)

_CREDENTIALS = struct.Struct("3i")


def take(data_dir: str) -> socket.socket:
    """Takes the lock; keep the socket open while the agent runs. Raises ConfigError if another agent holds it."""
    digest = hashlib.sha256(os.fsencode(os.path.realpath(data_dir))).hexdigest()
    name = f"\0pgctl-agent/{digest[:32]}"
    lock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    try:
        lock.bind(name)
        lock.listen(128)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            log.warning("the data directory cannot be locked, so a second agent would not be noticed: %s", error.strerror)
            return lock
        lock.close()
        pid, uid = _holder(name)
        if uid not in (os.getuid(), 0):
            log.warning("user %s holds the lock of this data directory, but cannot run its agent: ignored", uid)
            return socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        raise ConfigError(
            f'another agent looks after the data directory "{data_dir}"',
            detail=f"its process is {pid}" if pid else "",
            hint="Stop that one, or give this one a data directory of its own in postgresql.data_dir.",
        ) from error
    return lock


def _holder(name: str) -> tuple[int, int]:
    """(process, user) of the agent that holds the lock; process 0 and our own user where that is not known."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC) as connection:
        connection.setblocking(False)
        try:
            connection.connect(name)
            pid, uid, _ = _CREDENTIALS.unpack(
                connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            )
        except OSError:
            return 0, os.getuid()
    return pid, uid
