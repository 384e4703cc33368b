"""Detects whether a package update has replaced the program of the running agent, of its server or of its proxies."""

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
"""This picks, from the start times of a proxy's processes, the one to compare with the installation of its program.

For HAProxy it is the latest, because a reload starts a new worker from the installed program. Otherwise it is the earliest.
"""


def installed_version(package: str = pgctl.__file__) -> str:
    """Returns the release that a new agent would run, or "" if that cannot be read, as in the middle of an update."""
    with suppress(OSError, ValueError):
        status = os.stat(package)
        return _version_in(package, (status.st_ino, status.st_size, status.st_ctime_ns))
    return ""


@lru_cache(maxsize=1)
def _version_in(package: str, _stamp: object) -> str:
    """Returns the `__version__` in the file. `_stamp` is only a key of the cache, so that a changed file is read again."""
    assignment = re.search(r'^__version__ = "(.+)"$', Path(package).read_text(encoding="utf-8"), re.MULTILINE)
    return assignment[1] if assignment else ""


def is_replaced(pid: int) -> bool:
    """Returns whether the executable of this process is known to have been deleted or replaced. See proc_pid_exe(5)."""
    try:
        return os.readlink(f"/proc/{pid}/exe").endswith(" (deleted)")
    except OSError:
        return False


def replaced_proxies(now: float, units: Path = _UNIT_CGROUPS, path: str = "/usr/sbin:/usr/bin") -> tuple[str, ...]:
    """Returns the running proxies whose program was installed after they had started.

    The times are compared because `is_replaced` does not work here: HAProxy and keepalived have privileges, so the agent
    may not see which file they run. `now` is the wall clock's time, and `units` holds the cgroups of systemd's services.
    """
    replaced = []
    for name, relevant_start in _RELEVANT_START.items():
        with suppress(OSError):
            pids = (units / f"pgctl-{name}.service/cgroup.procs").read_text().split()
            starts_since_boot = [start_ns / 10**9 for pid in pids if (start_ns := signals.start_ns(int(pid)))]
            booted_at = now - float(Path("/proc/uptime").read_text().split()[0])
            program = shutil.which(name, path=path)
            if not starts_since_boot or not program:
                continue
            started_at = booted_at + relevant_start(starts_since_boot)
            installed_at = os.stat(program).st_ctime
            if started_at < installed_at <= now:
                replaced.append(name)
    return tuple(replaced)
