"""Permanent replication slots on real servers: what an agent's processor time is with few and with many.

Consumers move on all the time, so a standby has each of its slots to move in every cycle.
"""

import argparse
import sys
import tempfile
import time

from bench.footprint import processor_time
from tests import report
from tests.e2e import cluster as clusters
from tests.e2e.cluster import Cluster

LOOP_WAIT = 2
MOVE = (
    "SELECT count(pg_replication_slot_advance(slot_name, pg_current_wal_lsn())) FROM pg_replication_slots WHERE NOT active"
)
THERE = "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'feed%'"


def settings(slots: int) -> dict[str, object]:
    parameters = {"max_replication_slots": slots + 10, "shared_buffers": "16MB", "password_encryption": "scram-sha-256"}
    return {
        "ttl": 20,
        "loop_wait": LOOP_WAIT,
        "retry_timeout": 5,
        "slots": {f"feed{number:04}": {"type": "physical"} for number in range(slots)},
        "postgresql": {"use_pg_rewind": True, "parameters": parameters},
    }


def measure(slots: int, seconds: float) -> tuple[list[float], list[float]]:
    """Milliseconds of processor time in a cycle: of the leader's agent, and of the standby's."""
    with (
        tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory,
        Cluster(f"{directory}/cluster", nodes=2, settings=settings(slots)).running() as cluster,
    ):
        leader, (standby,) = cluster.wait_leader(), cluster.replicas()
        for name in (leader, standby):
            cluster.wait("the slots are there", lambda name=name: cluster.query(name, THERE) == [(slots,)], 180)
        pids = [cluster.agents[name].pid for name in (leader, standby)]
        before, begun = [processor_time(pid) for pid in pids], time.monotonic()
        while time.monotonic() < begun + seconds:
            cluster.query(leader, "SELECT pg_logical_emit_message(false, 'bench', 'x')")
            cluster.query(leader, MOVE)
            time.sleep(LOOP_WAIT / 2)
        cycles = (time.monotonic() - begun) / LOOP_WAIT
        first, second = ((processor_time(pid) - then) / cycles for pid, then in zip(pids, before, strict=True))
    return [first], [second]


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=30.0, help="how long is measured (%(default)s)")
    parser.add_argument("slots", type=int, nargs="*", default=[10, 1000], help="how many (%(default)s)")
    options = parser.parse_args()
    if reason := clusters.why_not("sqlite"):
        sys.exit(f"not measured: {reason}")
    report.head("processor time of an agent in a cycle")
    for slots in options.slots:
        leader, standby = measure(slots, options.seconds)
        report.row(f"{slots} permanent slots: leader", leader, unit="ms")
        report.row(f"{slots} permanent slots: standby", standby, unit="ms")


if __name__ == "__main__":
    main()
