"""The store away for a minute, and a slow one, with the settings of new clusters: what a client notices under load.

Neither may cost a failover: the members promise the leader not to take over, and a late answer is an answer.
"""

import argparse
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from bench import report
from pgctl.model.settings import NEW_CLUSTER
from tests.contract.proxy import Proxy, proxy
from tests.e2e import cluster as clusters
from tests.e2e.cluster import START, Cluster
from tests.e2e.editing import edit
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer


@contextmanager
def running(directory: str) -> Iterator[tuple[Cluster, Proxy]]:
    """A cluster whose members reach their etcd by way of a proxy, and know no other way."""
    cluster = Cluster(directory, dcs="etcd3", settings=NEW_CLUSTER)
    assert cluster.plan.server is not None
    try:
        cluster.start_store()
        with proxy(cluster.plan.server.ports[0]) as way:
            at = {"host": f"127.0.0.1:{way.port}", "use_proxies": True}
            for name in cluster.names:
                edit(cluster.plan, name, lambda document: document.update(etcd3=at))
                cluster.start_agent(name)
            cluster.wait_healthy(START)
            yield cluster, way
    finally:
        cluster.stop()


class Seen(NamedTuple):
    """The longest time without an acknowledged write, how often another server took over or the primary was started again,
    and how many acknowledged writes were lost.
    """

    gap: float
    others: int
    lost: int


def harmed(cluster: Cluster, harm: Callable[[], object], mend: Callable[[], object], seconds: float) -> Seen:
    """Returns what a client and the detector of split brain see while the DCS is harmed for so long."""
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        time.sleep(1)
        harm()
        time.sleep(seconds)
        mend()
        cluster.heal()
        writer.wait_more(50)
    return Seen(writer.gap(), len({(span.member, span.life) for span in detector.spans}) - 1, len(writer.lost()))


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0, help="how long the store is away, and slow (%(default)s)")
    parser.add_argument("--delay", type=float, default=0.2, help="seconds that a slow store takes to answer (%(default)s)")
    options = parser.parse_args()
    if reason := clusters.why_not("etcd3"):
        sys.exit(f"not measured: {reason}")
    with tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory, running(f"{directory}/cluster") as (cluster, way):
        store = cluster.store
        assert store is not None

        def slow(delay: float) -> None:
            way.delay = delay / 2  # each way

        report.head(f"settings of new clusters, {len(cluster.names)} members on etcd3")
        for what, harm, mend in (
            ("away", lambda: store.send_signal(signal.SIGSTOP), lambda: store.send_signal(signal.SIGCONT)),
            ("slow", lambda: slow(options.delay), lambda: slow(0)),
        ):
            seen = harmed(cluster, harm, mend, options.seconds)
            report.row(f"store {what} for {options.seconds:.0f} s: without a write", [seen.gap], 1.0)
            report.count(f"store {what}: failovers and restarts", seen.others)
            report.count(f"store {what}: acknowledged writes lost", seen.lost)


if __name__ == "__main__":
    main()
