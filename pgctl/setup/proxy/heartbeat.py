"""The file by which the agent reports that it watches the cluster's settings, so that pgctl-proxy.service need not.

It has one line: the agent's process id, the time by the host's monotonic clock until which the line is valid, and a version
of the settings. The line only decides when that service reads the DCS. None of its content goes into the proxies' files, or
to a process that runs as root.
"""

import os

PATH = "/run/pgctl/proxies.heartbeat"


def write(version: str, good_until: float, path: str = PATH) -> None:
    """Replaces the file. `version` is one word that changes with the settings. Raises OSError."""
    with open(f"{path}.new", "w", encoding="ascii") as file:
        file.write(f"{os.getpid()} {good_until} {version}\n")
    os.replace(f"{path}.new", path)


def read(now: float, path: str = PATH) -> str | None:
    """Returns the version of the settings, or None unless a running agent has read them lately."""
    try:
        with open(path, encoding="ascii") as file:
            pid, good_until, version = file.read(200).split()
        is_valid = now < float(good_until) and os.path.exists(f"/proc/{int(pid)}")
        return version if is_valid else None
    except (OSError, ValueError):
        return None
