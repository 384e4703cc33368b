"""Examines this host for `check`: ports, binaries and directories. Changes nothing."""

import os
import re
import shutil
import socket
from contextlib import suppress
from pathlib import Path

from pgctl.config import privileges
from pgctl.primitives.errors import ConfigError


def versioned_directories(usr: Path = Path("/usr")) -> dict[str, int]:
    """The directories where distributions install each major version of PostgreSQL's server, newest first.

    The package of the clients alone makes such a directory too.
    """
    places = ("lib/postgresql/*", "pgsql-*", "lib/postgresql[0-9]*")  # of Debian, of Red Hat, and of SUSE
    found = [server.parent for place in places for server in usr.glob(f"{place}/bin/postgres")]
    versions = {str(path): int(number.group()) for path in found if (number := re.search(r"\d+", path.parent.name))}
    return dict(sorted(versions.items(), key=lambda each: each[1], reverse=True))


def missing_bin_dir() -> str:
    """The value that `postgresql.bin_dir` needs here; empty if the search path is enough or nothing is installed."""
    return "" if shutil.which("postgres") else next(iter(versioned_directories()), "")


def memory() -> int:
    """The bytes of memory that this process may use: the host's, or the limit of a control group around it."""
    limits = [os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")]
    with suppress(OSError):
        own = Path(Path("/proc/self/cgroup").read_text("utf-8", "replace").rpartition("0::/")[2].strip())
        files = (Path("memory/memory.limit_in_bytes"), *(group / "memory.max" for group in (own, *own.parents)))
        for file in files:
            with suppress(OSError, ValueError):
                limits.append(int(Path("/sys/fs/cgroup", file).read_text("ascii")))
    return min(limits)


class ThisMachine:
    """The questions that `check` asks about this host."""

    def is_port_free(self, host: str, port: int) -> bool:
        """Whether a program could listen there now; False if the address cannot be resolved."""
        try:
            addresses = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
            family, kind, protocol, _, address = addresses[0]
            with socket.socket(family, kind, protocol) as listener:
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                listener.bind(address)
        except OSError:
            return False
        return True

    def other_server(self, directory: str, port: int, data_dir: str) -> str:
        """The data directory of another running server that owns this port's socket; empty if there is none."""
        try:
            path = f"{directory}/.s.PGSQL.{port}.lock"
            with privileges.acting_for(path), open(path, encoding="utf-8", errors="replace") as lock:
                process, theirs, *_ = lock.read().split("\n")
        except (OSError, ValueError, ConfigError):
            return ""
        same = os.path.realpath(theirs) == os.path.realpath(data_dir)
        return theirs if not same and os.path.exists(f"/proc/{process.lstrip('-')}") else ""

    def find_binary(self, name: str, directory: str) -> str | None:
        """The program's path, in `directory` or else in the search path."""
        return shutil.which(name, path=directory or None)

    def entries(self, path: str) -> frozenset[str] | None:
        """The names in a directory; None if it does not exist. An unreadable directory counts as empty."""
        try:
            return frozenset(os.listdir(path))
        except PermissionError:
            return frozenset()
        except OSError:
            return None

    def is_readable(self, path: str) -> bool:
        return os.access(path, os.R_OK)
