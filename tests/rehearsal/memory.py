"""Checks how much memory pgctl keeps on the hosts after use."""

import json
import shlex
from functools import partial
from pathlib import Path

from tests.hosts.shell import Failed, wait_for
from tests.rehearsal import host_memory, hosts
from tests.rehearsal.pages import HOSTS

LIMIT = 66
"""MiB for all of pgctl's processes on a host."""


def _read_at_rest(host):
    """Raises Failed while a process runs that should end by itself, or if the agent does not run."""
    sizes = json.loads(hosts.run(host, f"python3 -c {shlex.quote(Path(host_memory.__file__).read_text())}"))
    if "agent" not in sizes or sizes.keys() - {"agent", "fence", "watcher"}:
        raise Failed(f"{host} has these processes, with their MiB: {sizes}")
    return sizes


def check():
    """Prints the figures of each host, and returns the largest sum. Raises Failed if that is above the limit."""
    totals = []
    for host in HOSTS:
        sizes = wait_for("only the lasting processes to run", partial(_read_at_rest, host))
        totals.append(sum(sizes.values()))
        print(f"memory on {host}: {totals[-1]:.1f} MiB ({', '.join(f'{name} {size}' for name, size in sizes.items())})")
    if max(totals) > LIMIT:
        raise Failed(f"pgctl keeps {max(totals):.1f} MiB on a host, where {LIMIT} are allowed")
    return max(totals)
