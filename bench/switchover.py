"""Switchovers under load: how long writes fail, and whether acknowledged rows are lost."""

import sys

from bench import by_hand, lab
from tests import report
from tests.e2e.cluster import Cluster


def _switch(cluster: Cluster) -> None:
    done = cluster.pgctl("switchover", "--candidate", cluster.replicas()[0], "--force")
    if done.returncode:
        sys.exit(f"switchover failed:\n{done.stdout}{done.stderr}")


def main() -> None:
    """Measures and prints."""
    options = lab.options(__doc__, count=20)
    with lab.running(options) as cluster:
        measured = [lab.outage(cluster, lambda: _switch(cluster)) for _ in range(options.count)]
        alone = by_hand.switchovers(cluster, min(options.count, 5))
    report.head(f"switchover, {options.nodes} members on {options.dcs}")
    report.row("without an acknowledged write", [gap for gap, _ in measured], 1.0)
    report.row("by hand, with PostgreSQL alone", alone)
    report.count("acknowledged writes lost", sum(lost for _, lost in measured))


if __name__ == "__main__":
    main()
