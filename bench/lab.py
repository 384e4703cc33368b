"""A throw-away cluster for one benchmark, and the options that all of them share."""

import argparse
import compileall
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pgctl
from pgctl.cli.demo import host
from tests.e2e import cluster as clusters
from tests.e2e.cluster import Cluster
from tests.e2e.writer import Writer
from tests.versions import beside_others


def options(purpose: str | None, *more: argparse.ArgumentParser, count: int, ttl: int = 10) -> argparse.Namespace:
    """`--count`, `--dcs`, `--nodes`, `--ttl` and `more`; ends with the reason when such a cluster cannot run here."""
    parser = argparse.ArgumentParser(description=purpose, parents=more)
    parser.add_argument("--count", type=int, default=count, help="how often (%(default)s)")
    parser.add_argument("--dcs", choices=["sqlite", "etcd3", "consul"], default="sqlite")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--ttl", type=int, default=ttl, help="seconds of lease (%(default)s)")
    chosen = parser.parse_args()
    reason = clusters.why_not(chosen.dcs)
    if reason:
        print(f"not measured: {reason}")
        sys.exit(0)
    return chosen


def timing(ttl: int) -> Mapping[str, object]:
    """Settings with this lease that keep loop_wait + 2 * retry_timeout + margin <= ttl."""
    retry = max(1, (ttl - 3) // 2 - 1)
    return {"ttl": ttl, "loop_wait": 1 if ttl < 10 else 2, "retry_timeout": retry}


def compile_modules() -> None:
    """As an installation does: an agent that compiles its modules itself keeps 2 MB of what that takes."""
    compileall.compile_dir(Path(pgctl.__file__).parent, quiet=2)


@contextmanager
def running(chosen: argparse.Namespace) -> Iterator[Cluster]:
    """A cluster as asked for, streaming; stopped and removed afterwards."""
    compile_modules()
    bin_dir, settings = str(beside_others(Path(host.find_postgres()))), timing(chosen.ttl)
    with tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory:
        cluster = Cluster(f"{directory}/cluster", nodes=chosen.nodes, dcs=chosen.dcs, settings=settings, bin_dir=bin_dir)
        with cluster.running():
            yield cluster


def outage(cluster: Cluster, action: Callable[[], object], *, settle: float = 0.5) -> tuple[float, int]:
    """The longest time without an acknowledged write around `action`, in seconds, and how many of them were lost.

    The cluster is whole again when this returns.
    """
    writer = writing_through(cluster, action, settle=settle)
    return writer.gap(), len(writer.lost())


def writing_through(cluster: Cluster, action: Callable[[], object], *, settle: float = 0.5) -> Writer:
    """Returns a client that has written from before `action` until the cluster was whole again."""
    with Writer(cluster) as writer:
        time.sleep(settle)
        action()
        writer.wait_more(50, 180)
        cluster.heal(180)
    return writer
