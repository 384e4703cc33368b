"""Reads the running server's addresses from its own files, as the configuration may have changed since it started.

Source: PostgreSQL 15, src/include/utils/pidfile.h; postmaster.opts is described in 73.1 Database File Layout.
"""

from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from pgctl.postgresql import files, run
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

_PORT_LINE = 3
_SOCKET_LINE = 4
"""These index the lines of postmaster.pid."""


class Listening(NamedTuple):
    """A server listens on these addresses. `socket_directory` is empty if it is not known."""

    hosts: tuple[str, ...]
    port: int
    socket_directory: str = ""


def last_command(instance: Instance) -> list[str]:
    """Returns the command line with which the server was started last; empty if it cannot be read."""
    with suppress(ServerError):
        return list(_split_command(files.read_text(instance.data_dir / "postmaster.opts") or ""))
    return []


@lru_cache(maxsize=1)  # every cycle and every login asks, and splitting takes milliseconds
def _split_command(command: str) -> tuple[str, ...]:
    return tuple(run.split(command))


def read(instance: Instance) -> Listening:
    """Returns where the server listens according to postmaster.pid and postmaster.opts, or else the configured addresses."""
    configured = Listening(instance.section.listen_hosts, instance.section.port)
    lines = [""]
    with suppress(ServerError):
        lines = (files.read_text(instance.pid_file) or "").split("\n")
    if len(lines) <= _SOCKET_LINE or not lines[_PORT_LINE].isdigit():
        return configured
    hosts = configured.hosts
    for argument in last_command(instance):
        if argument.startswith("--listen_addresses="):
            host_list = argument.removeprefix("--listen_addresses=")
            hosts = tuple(host.strip() for host in host_list.split(",") if host.strip())
            break
    directory = lines[_SOCKET_LINE].strip()
    if directory and not directory.startswith("@"):  # an abstract socket has no directory
        directory = str(instance.data_dir / directory)
    return Listening(hosts, int(lines[_PORT_LINE]), directory)
