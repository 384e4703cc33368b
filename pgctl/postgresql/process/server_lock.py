"""A running server holds a lock on its data directory, by which an agent in another container knows of it.

PostgreSQL's own lock is a process id and a shared memory segment, and in other namespaces both look like leftovers of a
crash. So the server inherits a descriptor of the directory with a read lock on one byte: the number of its PID namespace.
The lock ends with the server's last process, needs no file, and never stands in the way of an agent that can see that
server. Whoever starts a server locks first and then looks for other bytes, so of two at least one gives up. Known weakness:
a network file system does not show locks on directories to other hosts. Source: fcntl(2), open file description locks.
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

_F_OFD_GETLK, _F_OFD_SETLK = 36, 37
"""A Python that was built for an old C library lacks these names."""
_FLOCK = struct.Struct("hhqqi4x")
_TO_FORK = 10.0
_KEEPER = "import select, sys; select.select([int(sys.argv[1])], [], [])  # pgctl: holds a server's lock until it ends"


def check(data_dir: Path) -> None:
    """Raises ServerError if a server runs in this directory from another PID namespace."""
    with suppress(OSError), _opened(data_dir) as directory:
        own = _namespace()
        if _is_locked(directory, 0, own) or _is_locked(directory, own + 1, 0):
            raise ServerError(
                f'a server in another container uses the data directory "{data_dir}"',
                detail="its processes cannot be seen from here",
                hint="Start the agent where that server runs, stop that server, or choose another postgresql.data_dir.",
            )


@contextmanager
def taken(data_dir: Path) -> Iterator[tuple[int, ...]]:
    """The descriptor for a new server to inherit; none if the directory cannot be locked. Raises as `check`."""
    with ExitStack() as stack:
        try:
            directory = stack.enter_context(_opened(data_dir))
            fcntl.fcntl(directory, _F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, _namespace(), 1, 0))
            held: tuple[int, ...] = (directory,)
        except OSError as error:
            log.warning("the data directory cannot be locked, so other containers will not notice its server: %s", error)
            held = ()
        check(data_dir)
        yield held


def keep_for_running_server(instance: Instance) -> None:
    """Leaves the lock with a small process that ends with the server, if that was started without: by Patroni, say."""
    if (postmaster := postmasters.open_fd(postmasters.find(instance))) is None:
        return
    try:
        with _opened(instance.data_dir) as directory:
            if _is_locked(directory, _namespace(), 1):
                return
        with taken(instance.data_dir) as held:
            words, until = [sys.executable, "-I", "-S", "-c", _KEEPER, str(postmaster)], instance.after(_TO_FORK)
            run.detach(words, Path(os.devnull), clock=instance.clock, environment=instance.environment, until=until,
                       inherited=(*held, postmaster))  # fmt: skip
    except (OSError, ServerError) as error:
        log.warning("the running server holds no lock, so other containers will not notice it without its agent: %s", error)
    finally:
        os.close(postmaster)


@contextmanager
def _opened(data_dir: Path) -> Iterator[int]:
    directory = os.open(data_dir, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield directory
    finally:
        os.close(directory)


def _namespace() -> int:
    return os.stat("/proc/self/ns/pid").st_ino


def _is_locked(directory: int, start: int, length: int) -> bool:
    """Whether another descriptor has locked one of these bytes; length 0 means all that follow."""
    found = fcntl.fcntl(directory, _F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, start, length, 0))
    return bool(_FLOCK.unpack(found)[0] != fcntl.F_UNLCK)
