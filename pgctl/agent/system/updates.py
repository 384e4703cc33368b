"""Tells what a package update has replaced under the running agent, its server and its proxies."""

import os
import re
import shutil
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

import pgctl
from pgctl.agent.fencing import signals

_UNIT_CGROUPS = Path("/sys/fs/cgroup/system.slice")
_RELEVANT_START = {"haproxy": max, "keepalived": min, "pgbouncer": min}
"""Which of a unit's processes counts, by its start. A reload gives HAProxy a new worker from the installed program."""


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


def replaced_proxies(now: float, units: Path = _UNIT_CGROUPS, path: str = "/usr/sbin:/usr/bin") -> tuple[str, ...]:
    """Returns the running proxies whose program was installed after they had started.

    HAProxy and keepalived have privileges, so the agent may not see which file they run.
    """
    replaced = []
    for name, choose in _RELEVANT_START.items():
        with suppress(OSError):
            pids = (units / f"pgctl-{name}.service/cgroup.procs").read_text().split()
            starts = [begun / 10**9 for pid in pids if (begun := signals.start_ns(int(pid)))]
            booted_at = now - float(Path("/proc/uptime").read_text().split()[0])
            program = shutil.which(name, path=path)
            if starts and program and booted_at + choose(starts) < os.stat(program).st_ctime <= now:
                replaced.append(name)
    return tuple(replaced)
