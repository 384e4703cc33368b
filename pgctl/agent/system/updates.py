"""Tells what a package update has replaced under the running agent and its server."""

import os
import re
from contextlib import suppress
from pathlib import Path

import pgctl


def installed_version(package: str = pgctl.__file__) -> str:
    """The release that a new agent would run; empty if that cannot be read, as in the middle of an update."""
    with suppress(OSError, ValueError):
        if found := re.search(r'^__version__ = "(.+)"$', Path(package).read_text(encoding="utf-8"), re.MULTILINE):
            return found[1]
    return ""


def is_replaced(pid: int) -> bool:
    """Whether the file that this process runs is known to be gone. See proc_pid_exe(5)."""
    try:
        return os.readlink(f"/proc/{pid}/exe").endswith(" (deleted)")
    except OSError:
        return False
