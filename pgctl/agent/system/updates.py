"""Tells what a package update has replaced under the running agent and its server."""

import os
import re
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

import pgctl


def installed_version(package: str = pgctl.__file__) -> str:
    """The release that a new agent would run; empty if that cannot be read, as in the middle of an update."""
    with suppress(OSError, ValueError):
        status = os.stat(package)
        return _version_in(package, (status.st_ino, status.st_size, status.st_ctime_ns))
    return ""


@lru_cache(maxsize=1)
def _version_in(package: str, _stamp: object) -> str:
    """Reads the file only if its stamp has changed."""
    assignment = re.search(r'^__version__ = "(.+)"$', Path(package).read_text(encoding="utf-8"), re.MULTILINE)
    return assignment[1] if assignment else ""


def is_replaced(pid: int) -> bool:
    """Whether the file that this process runs is known to be gone. See proc_pid_exe(5)."""
    try:
        return os.readlink(f"/proc/{pid}/exe").endswith(" (deleted)")
    except OSError:
        return False
