"""Reads the running server's addresses from its own files, as the configuration may have changed since it started.

Source: PostgreSQL 15, src/include/utils/pidfile.h; postmaster.opts is described in 73.1 Database File Layout.
"""

from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from pgctl.postgresql import files, run
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

_PORT_LINE, _SOCKET_LINE = 3, 4


class Listening(NamedTuple):
    """`socket_directory` is empty where it is not known."""

    hosts: tuple[str, ...]
    port: int
    socket_directory: str = ""


def last_command(instance: Instance) -> list[str]:
    """The command line with which the server was started last; empty if it cannot be read."""
    with suppress(ServerError):
        return list(_words(files.read_text(instance.data_dir / "postmaster.opts") or ""))
    return []


@lru_cache(maxsize=1)  # every cycle and every login asks, and splitting takes milliseconds
def _words(command: str) -> tuple[str, ...]:
    return tuple(run.split(command))


def read(instance: Instance) -> Listening:
    """The configured addresses, replaced by those in the files of a running server."""
    configured = Listening(instance.section.listen_hosts, instance.section.port)
    lines = [""]
    with suppress(ServerError):
        lines = (files.read_text(instance.pid_file) or "").split("\n")
    if len(lines) <= _SOCKET_LINE or not lines[_PORT_LINE].isdigit():
        return configured
    words = last_command(instance)
    hosts = next((word.partition("=")[2] for word in words if word.startswith("--listen_addresses=")), None)
    listed = configured.hosts if hosts is None else tuple(filter(None, map(str.strip, hosts.split(","))))
    directory = lines[_SOCKET_LINE].strip()
    if directory and not directory.startswith("@"):  # an abstract socket has no directory
        directory = str(instance.data_dir / directory)
    return Listening(listed, int(lines[_PORT_LINE]), directory)
