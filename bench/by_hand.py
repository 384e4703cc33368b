"""The floor of every switchover: what PostgreSQL itself takes to change its primary, without members that agree."""

import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from pgctl.primitives.units import Instant
from tests import process
from tests.e2e.cluster import Cluster
from tests.e2e.writer import Writer


def switchovers(
    cluster: Cluster, times: int, around_each: Callable[[], AbstractContextManager[object]] = nullcontext
) -> Sequence[float]:
    """Two servers take turns, and no agent runs: the longest time without an acknowledged write, each time.

    The cluster is of no use afterwards.
    """
    leader = cluster.wait_leader()
    standby = cluster.replicas()[0]
    cluster.pgctl("pause", "--wait")
    gaps = []
    with Writer(cluster) as writer:
        for name in cluster.names:
            cluster.kill_agent(name)
            cluster.kill_fence(name)
        for _ in range(times):
            with around_each():
                gaps.append(_switch(cluster, writer, leader, standby))
            _follow(cluster, leader, standby)
            leader, standby = standby, leader
    return gaps


def _switch(cluster: Cluster, writer: Writer, leader: str, standby: str) -> float:
    """A checkpoint before the stop, as pgctl does it, and the order to promote as soon as the server has ended."""
    old, new = cluster.server(leader), cluster.server(standby)
    assert old is not None and new is not None
    since = time.monotonic()
    writer.wait_more(10)
    cluster.query(leader, "CHECKPOINT")
    process.send(old, signal.SIGINT)
    process.wait([old], cluster.clock, Instant(cluster.clock.now() + 30))
    (Path(cluster.plan.data_dir(cluster.plan.node(standby))) / "promote").touch()
    process.send(new, signal.SIGUSR1)
    writer.wait_more(50, 60)
    return writer.gap(since)


def _follow(cluster: Cluster, name: str, leader: str) -> None:
    """Starts the former primary as a standby."""
    plan = cluster.plan
    data_dir = plan.data_dir(plan.node(name))
    (Path(data_dir) / "standby.signal").touch()
    login = f"host=127.0.0.1 port={plan.node(leader).port} user=replicator password={plan.passwords['replication']}"
    login += f" application_name={name}"
    options = f"-c primary_conninfo='{login}' -c primary_slot_name= -c synchronous_standby_names="
    start = [f"{plan.bin_dir}/pg_ctl", "-w", "-D", data_dir, "-l", f"{data_dir}/by-hand.log", "-o", options, "start"]
    subprocess.run(start, check=True, stdout=subprocess.DEVNULL)
    streaming = f"SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND application_name = '{name}'"
    cluster.wait(f"{name} streams", lambda: cluster.query(leader, streaming) == [(1,)])
