"""Finds what a demo needs on this host: the binaries of PostgreSQL and of the DCS, and free ports."""

import os
import secrets
import shutil
from itertools import count, islice

from pgctl.config.machine import ThisMachine, versioned_directories
from pgctl.primitives.errors import ServerError

_PORTS = range(15000, 32000)
"""Linux gives higher ports to outgoing connections, so a server could find its port taken after a restart."""
_port_counter = count(secrets.randbelow(len(_PORTS)))
"""This counts through `_PORTS`. It starts at random, so that two demos that are built at once choose different ports."""


def find_postgres() -> str:
    """Returns the directory of the server's binaries: from the search path, else the distribution's newest version."""
    hint = "Install the server's package, such as `apt-get install postgresql` or `dnf install postgresql-server`."
    return os.path.dirname(os.path.realpath(find("initdb", hint, *versioned_directories())))


def find(program: str, hint: str, *directories: str) -> str:
    """Finds a program in the search path, else in these directories. Raises ServerError when there is none."""
    if path := shutil.which(program) or shutil.which(program, path=os.pathsep.join(directories)):
        return path
    raise ServerError(f"{program} is not installed", hint=hint)


def free_ports(number: int) -> tuple[int, ...]:
    """Returns distinct loopback ports on which no server listens."""
    candidates = (_PORTS[index % len(_PORTS)] for index in islice(_port_counter, len(_PORTS)))
    ports = tuple(islice(filter(port_free, candidates), number))
    if len(ports) < number:
        raise ServerError(f"there are no {number} free ports", hint="Look at what listens there: `ss -ltn`.")
    return ports


def port_free(port: int) -> bool:
    """Whether a server could listen on this port of the loopback now."""
    return ThisMachine().is_port_free("127.0.0.1", port)
