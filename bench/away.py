"""The store away for a minute, and a slow one, with the settings of new clusters: what a client notices under load.

Neither may cost a failover: the members promise the leader not to take over, and a late answer is an answer.
"""

import argparse
import signal
import sys
import tempfile

from tests import report
from tests.e2e import cluster as clusters
from tests.e2e.store_outage import harmed, running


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
