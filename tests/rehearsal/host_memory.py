"""Prints the memory of each of pgctl's processes on this host, in MiB, as JSON. Run it as root; it needs only Python.

The figure is the proportional set size (PSS) that a host of its own would show. The kernel's is too low on test hosts,
because they share the pages of their files with each other. So those pages are divided among this host's processes only.
Source: proc(5), smaps.
"""

import json
from collections import Counter
from contextlib import suppress
from pathlib import Path

_NAMES = {"pgctl-agent": "agent", "fencing/": "fence", "proxy.watcher": "watcher", "proxy\0follow": "follower"}


def read_mappings(process):
    """Returns the kB that the process has of its own, and the resident kB of each file that it has mapped."""
    own = 0
    of_files = Counter()
    for words in map(str.split, (process / "smaps").read_text().splitlines()):
        if not words[0].endswith(":"):
            file = " ".join(words[5:])
        elif words[0] == "Rss:":
            of_files[file] += int(words[1])
        elif words[0] == "Anonymous:":
            of_files[file] -= int(words[1])
            own += int(words[1])
        elif words[0] == "Swap:":
            own += int(words[1])
    return own, +of_files


def read_name(process):
    """Returns None unless the process is a Python in one of pgctl's units."""
    if "/system.slice/pgctl-" not in (process / "cgroup").read_text() or "python" not in (process / "exe").readlink().name:
        return None
    command = (process / "cmdline").read_text()
    return next((name for part, name in _NAMES.items() if part in command), "other")


def main():
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            processes.append((read_name(process), *read_mappings(process)))
    resident = Counter()
    mapped = Counter()
    for _, _, of_files in processes:
        resident |= of_files
        mapped += of_files
    sizes = Counter()
    for name, own, of_files in processes:
        if name:
            sizes[name] += own + sum(resident[file] * size / mapped[file] for file, size in of_files.items())
    print(json.dumps({name: round(size / 1024, 1) for name, size in sorted(sizes.items())}))


if __name__ == "__main__":
    main()
