"""The rows of the table, in the order in which they are measured."""

import signal
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import NamedTuple

from bench.peer import costs, outages
from bench.peer.table import Figure

IDLE = "idle"
BUSY = "busy"
LOST = "acknowledged commits lost in all of these"
SWITCHOVER = "switchover: write downtime"
THIRD_MEMBER = "switchover while a third member's REST port is blocked: write downtime"
THIRD_MEMBER_TARGET = 1.5
"""That downtime may be so many times the one of a sound cluster in the same run."""
IDLE_SHARES = (
    "processor time of an agent, with its fence",
    "processor time of its PostgreSQL",
    "processor time of its etcd",
    "processor time of all three",
)


class Row(NamedTuple):
    """One measurement, and a label for each figure that it yields."""

    measure: Callable[..., Iterator[Figure]]
    labels: tuple[str, ...]
    loads: tuple[str, ...] = (IDLE,)
    is_default: bool = True


COSTS: Mapping[str, Row] = {
    "idle": Row(costs.processor_time, IDLE_SHARES),
    "memory": Row(costs.memory, ("memory of an agent, with its fence",)),
    "checks": Row(partial(costs.requests, "/primary"), ("`GET /primary`: answers a second",)),
    "metrics": Row(partial(costs.requests, "/metrics"), ("`GET /metrics`: answers a second",), is_default=False),
    "list": Row(partial(costs.command, "list"), ("`list`",)),
    "help": Row(partial(costs.command, "--help"), ("`--help`",), is_default=False),
}
"""These take a `Cluster` to which nothing has happened yet."""

OUTAGES: Mapping[str, Row] = {
    "switchover": Row(
        outages.switchover,
        (SWITCHOVER, "after the switchover: time without a synchronous standby"),
        (IDLE, BUSY),
    ),
    "third": Row(outages.switchover_beside_unreachable_member, (THIRD_MEMBER,)),
    "batch": Row(outages.switchover_after_batch, ("switchover after a batch job: write downtime",), (BUSY,)),
    "restart": Row(outages.restart, ("restart of the primary: write downtime",), (IDLE, BUSY)),
    "reboot": Row(outages.reboot, ("primary's host rebooted: write downtime",), (IDLE, BUSY)),
    "postmaster": Row(outages.kill_postmaster, ("primary's postmaster killed: write downtime",), (IDLE, BUSY)),
    "host": Row(
        outages.lose_host, ("primary's host lost: write downtime", "that host returns: until it streams"), (IDLE, BUSY)
    ),
    "files": Row(outages.lose_host_with_many_files, ("the same with ten times the files, and no dirty buffers",), (BUSY,)),
    "killed": Row(partial(outages.harm_agent, signal.SIGKILL), ("agent killed, no watchdog: two primaries",)),
    "frozen": Row(
        partial(outages.harm_agent, signal.SIGSTOP), ("agent frozen, no watchdog: two primaries",), is_default=False
    ),
}
"""These take a `Trial`."""

ROWS = {**COSTS, **OUTAGES}
LABELS = (
    *(label for row in OUTAGES.values() for label in row.labels),
    LOST,
    *(label for row in COSTS.values() for label in row.labels),
)
"""In the order in which they are printed."""
