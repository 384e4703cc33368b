"""Examines this host: its ports, memory, directories and PostgreSQL's binaries. Changes nothing."""

import os
import re
import shutil
import socket
from contextlib import suppress
from pathlib import Path

from pgctl.config import privileges
from pgctl.primitives.errors import ConfigError


def versioned_directories(usr: Path = Path("/usr")) -> dict[str, int]:
    """Returns the distribution's directory of binaries for each installed major version of the server, newest first.

    It looks for `postgres` itself, because the package with only the clients creates such a directory too.
    """
    versions = {}
    for pattern in ("lib/postgresql/*", "pgsql-*", "lib/postgresql[0-9]*"):  # of Debian, of Red Hat, and of SUSE
        for binary in usr.glob(f"{pattern}/bin/postgres"):
            bin_dir = binary.parent
            if major := re.search(r"\d+", bin_dir.parent.name):
                versions[str(bin_dir)] = int(major.group())
    return dict(sorted(versions.items(), key=lambda item: item[1], reverse=True))


def missing_bin_dir() -> str:
    """Returns the value that `postgresql.bin_dir` needs: empty if the search path is enough or nothing is installed."""
    return "" if shutil.which("postgres") else next(iter(versioned_directories()), "")


def memory() -> int:
    """Returns the bytes of memory that this process may use: the host's, or the limit of a control group around it."""
    limits = [os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")]
    with suppress(OSError):
        memberships = Path("/proc/self/cgroup").read_text("utf-8", "replace")
        cgroup = Path(memberships.rpartition("0::/")[2].strip())  # the line of cgroup v2 is `0::/PATH`
        v1_limit_file = Path("memory/memory.limit_in_bytes")
        v2_limit_files = [group / "memory.max" for group in (cgroup, *cgroup.parents)]
        for file in (v1_limit_file, *v2_limit_files):
            with suppress(OSError, ValueError):
                limits.append(int(Path("/sys/fs/cgroup", file).read_text("ascii")))
    return min(limits)


class ThisMachine:
    """Answers the questions that `check` asks about this host. It is a class so that a caller can replace the answers."""

    def is_port_free(self, host: str, port: int) -> bool:
        """Returns whether a program could listen on this address now. It is False if the host cannot be resolved."""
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
        """Returns the data directory of another running server that owns this port's socket, or an empty text.

        `directory` holds the sockets, and `data_dir` is this member's. A socket's lock file begins with the pid and the data
        directory of its server.
        """
        try:
            path = f"{directory}/.s.PGSQL.{port}.lock"
            with privileges.acting_for(path), open(path, encoding="utf-8", errors="replace") as lock:
                pid, other_data_dir, *_ = lock.read().split("\n")
        except (OSError, ValueError, ConfigError):
            return ""
        if os.path.realpath(other_data_dir) == os.path.realpath(data_dir):
            return ""
        is_running = os.path.exists(f"/proc/{pid.lstrip('-')}")  # a single-user server writes a negative pid
        return other_data_dir if is_running else ""

    def find_binary(self, name: str, directory: str) -> str | None:
        """Returns the binary's path in `directory`, or in the search path if no directory is given."""
        return shutil.which(name, path=directory or None)

    def entries(self, path: str) -> frozenset[str] | None:
        """Returns the names in a directory, or None if it does not exist. An unreadable directory counts as empty."""
        try:
            return frozenset(os.listdir(path))
        except PermissionError:
            return frozenset()
        except OSError:
            return None

    def is_readable(self, path: str) -> bool:
        return os.access(path, os.R_OK)
