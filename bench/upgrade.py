"""Upgrades to another major version under load, live and in place: how long writes fail, and what is lost."""

import argparse
import os
import sys
from pathlib import Path

from bench import lab
from pgctl.cli.demo import plan as plans
from tests import report
from tests.e2e.cluster import Cluster
from tests.versions import later_version

WAYS = {"live": ("--no-way-back",), "in place": ("--in-place",)}


def _prepare(cluster: Cluster) -> None:
    """With the log that a live upgrade needs. `pgctl` logs in as psql would."""
    os.environ |= {"PGUSER": plans.SUPERUSER, "PGPASSFILE": cluster.plan.path("pgpass")}
    cluster.pgctl("edit-config", "--force", "-p", "wal_level=logical")
    cluster.wait("a restart is pending", lambda: all((m := cluster.member(n)) and m.pending_restart for n in cluster.names))
    cluster.pgctl("restart", "--force")
    cluster.wait_healthy()


def _upgrade(cluster: Cluster, to: int, words: tuple[str, ...]) -> None:
    done = cluster.pgctl("upgrade", "--to", str(to), "--force", *words, timeout=600)
    if done.returncode:
        sys.exit(f"the upgrade failed:\n{done.stdout}{done.stderr}")


def _measure(options: argparse.Namespace, words: tuple[str, ...]) -> tuple[float, int]:
    """On a cluster of its own."""
    with lab.running(options) as cluster:
        to = later_version(Path(cluster.plan.bin_dir))
        if not to:
            print("not measured: no later version of PostgreSQL is installed beside this one")
            sys.exit(0)
        _prepare(cluster)
        return lab.outage(cluster, lambda: _upgrade(cluster, to, words))


def main() -> None:
    """Measures and prints."""
    options = lab.options(__doc__, count=1)
    for way, words in WAYS.items():
        measured = [_measure(options, words) for _ in range(options.count)]
        report.head(f"upgrade to another major version, {way}, {options.nodes} members on {options.dcs}")
        report.row("without an acknowledged write", [gap for gap, _ in measured], 1.0 if way == "live" else 30.0)
        report.count("acknowledged writes lost", sum(lost for _, lost in measured))


if __name__ == "__main__":
    main()
