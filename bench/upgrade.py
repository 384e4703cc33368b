"""Upgrades to another major version under load, live and in place: how long writes fail, and what is lost.

A live upgrade and its rollback are also measured beside a dark standby, which stays connected and confirms no WAL.
With --rows it only compares the live upgrade with that of the last release, and with ten times the rows, on three members
and etcd. scripts/develop/last-release.sh installs that release.
"""

import argparse
import os
import signal
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from bench import lab
from pgctl.cli.demo import host
from pgctl.cli.demo import plan as plans
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.postgresql.process import os_processes
from tests import report
from tests.e2e import last_release
from tests.e2e.cluster import Cluster
from tests.e2e.upgrading import remove_column_marks
from tests.e2e.writer import Writer
from tests.signals import send_all
from tests.versions import beside_others, later_version

WAYS = {"live": ("--no-way-back",), "in place": ("--in-place",)}
DARK_RATIO = 2.0
"""Beside a dark standby, writes may fail for at most so many times as long as beside a sound one."""
RELEASE_RATIO = 1.2
"""Writes may fail for at most so many times as long as with the last release."""
_COMMAND_WITHIN = 600
_FILL = """CREATE TABLE filled AS SELECT n, md5(n::text) FROM generate_series(1, {}) n;
ALTER TABLE filled ADD PRIMARY KEY (n)"""


def _prepare(cluster: Cluster) -> None:
    """With the log that a live upgrade needs. `pgctl` logs in as psql would."""
    os.environ |= {"PGUSER": plans.SUPERUSER, "PGPASSFILE": cluster.plan.path("pgpass")}
    cluster.pgctl("edit-config", "--force", "-p", "wal_level=logical")
    cluster.wait("a restart is pending", lambda: all((m := cluster.member(n)) and m.pending_restart for n in cluster.names))
    cluster.pgctl("restart", "--force")
    cluster.wait_healthy()


def _later_version(cluster: Cluster) -> str:
    to = later_version(Path(cluster.plan.bin_dir))
    if not to:
        print("not measured: no later version of PostgreSQL is installed beside this one")
        sys.exit(0)
    return str(to)


def _upgrade(cluster: Cluster, *words: str) -> None:
    if "--in-place" in words:
        remove_column_marks(cluster)
    done = cluster.pgctl("upgrade", "--force", *words, timeout=_COMMAND_WITHIN)
    if done.returncode:
        sys.exit(f"the upgrade failed:\n{done.stdout}{done.stderr}")


def _upgrade_beside_dark_standby(cluster: Cluster, *words: str) -> None:
    """The WAL receiver of a standby that is not to take over is frozen, from the request until the new leader serves."""

    def plan() -> UpgradePlan:
        return found.upgrade if (found := cluster.read()) else UpgradePlan()

    with ThreadPoolExecutor() as pool:
        command = pool.submit(_upgrade, cluster, *words)
        cluster.wait("the plan is open", lambda: plan().open or command.done(), _COMMAND_WITHIN)
        if command.done():
            command.result()
            sys.exit("the upgrade has ended before a standby was frozen")
        name = next(name for name in cluster.names if name not in (plan().leader, plan().new_primary))
        server = cluster.server(name)
        assert server is not None
        (receiver,) = (pid for pid in os_processes.children(server.pid) if "walreceiver" in os_processes.title(pid))
        send_all([receiver], signal.SIGSTOP)
        try:
            cluster.wait("the plan is closed", lambda: not plan().open or command.done(), _COMMAND_WITHIN)
        finally:
            with suppress(ProcessLookupError):  # the standby has changed over to the other version
                os.kill(receiver, signal.SIGCONT)
        command.result()


def _measure(options: argparse.Namespace, words: tuple[str, ...]) -> tuple[float, int]:
    """On a cluster of its own."""
    with lab.running(options) as cluster:
        to = _later_version(cluster)
        _prepare(cluster)
        return lab.outage(cluster, lambda: _upgrade(cluster, "--to", to, *words))


def _measure_there_and_back(options: argparse.Namespace, *, is_dark: bool) -> tuple[float, float, int]:
    """The time without a write in a live upgrade and in its rollback, and the writes lost. On a cluster of its own."""
    with lab.running(options) as cluster:
        to = _later_version(cluster)
        _prepare(cluster)
        move = partial(_upgrade_beside_dark_standby if is_dark else _upgrade, cluster)
        gaps = []
        with Writer(cluster) as writer:
            for words in (("--to", to, "--way-back"), ("--back",)):
                writer.wait_more(50, 180)
                since = time.monotonic()
                move(*words)
                writer.wait_more(50, 180)
                gaps.append(writer.gap(since))
        return gaps[0], gaps[1], len(writer.lost())


def _compare_dark_with_sound(options: argparse.Namespace) -> None:
    sound = [_measure_there_and_back(options, is_dark=False) for _ in range(options.count)]
    dark = [_measure_there_and_back(options, is_dark=True) for _ in range(options.count)]
    report.head(f"without an acknowledged write beside a dark standby, {options.nodes} members on {options.dcs}")
    for index, move in enumerate(("live upgrade", "rollback")):
        sound_gaps = [measured[index] for measured in sound]
        dark_gaps = [measured[index] for measured in dark]
        report.row(f"{move}, sound", sound_gaps)
        report.row(f"{move}, dark", dark_gaps)
        report.row(f"{move}, dark to sound", [gap / statistics.median(sound_gaps) for gap in dark_gaps], DARK_RATIO, "times")
    report.count("acknowledged writes lost", sum(lost for *_, lost in (*sound, *dark)))


def _measure_filled(options: argparse.Namespace, released: Path, rows: int, *, is_released: bool) -> tuple[float, int]:
    """A live upgrade of a cluster with so many rows, by the agents and the command of one release."""
    settings = {**lab.timing(options.ttl), "postgresql": {"parameters": {"wal_level": "logical"}}}
    with tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory:
        bin_dir = beside_others(Path(host.find_postgres()))
        cluster = last_release.UpdatedCluster(Path(directory, "cluster"), released, bin_dir, settings)
        if is_released:
            cluster.pgctl = cluster.released_pgctl
        else:
            cluster.updated = set(cluster.names)
        os.environ |= {"PGUSER": plans.SUPERUSER, "PGPASSFILE": cluster.plan.path("pgpass")}
        with cluster.running():
            leader = cluster.wait_leader()
            cluster.query(leader, _FILL.format(rows))
            cluster.wait_replayed(leader)
            return lab.outage(cluster, lambda: _upgrade(cluster, "--to", _later_version(cluster), *WAYS["live"]))


def _compare_with_last_release(options: argparse.Namespace) -> None:
    released = last_release.programs() or sys.exit("the last release is not installed: run scripts/develop/last-release.sh")
    lab.compile_modules()
    variants = ((options.rows, True), (options.rows, False), (10 * options.rows, False))
    gaps: dict[tuple[int, bool], list[float]] = {variant: [] for variant in variants}
    all_lost = 0
    for rows, is_released in variants * options.count:  # in turn, so that a change of the machine's load hits all alike
        gap, lost = _measure_filled(options, released, rows, is_released=is_released)
        gaps[rows, is_released].append(gap)
        all_lost += lost
    report.head("without an acknowledged write in a live upgrade, 3 members on etcd3")
    for (rows, is_released), values in gaps.items():
        report.row(f"{last_release.COMMIT if is_released else 'this source'}, {rows} rows", values)
    former, present, tenfold = gaps.values()
    report.row("to the last release", [gap / statistics.median(former) for gap in present], RELEASE_RATIO, "times")
    report.row("with ten times the rows", [gap / statistics.median(present) for gap in tenfold], unit="times")
    report.count("acknowledged writes lost", all_lost)


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument("--rows", type=int, help="compare with the last release, with a table of so many rows")
    options = lab.options(__doc__, parser, count=1)
    if options.rows:
        _compare_with_last_release(options)
        return
    for way, words in WAYS.items():
        measured = [_measure(options, words) for _ in range(options.count)]
        report.head(f"upgrade to another major version, {way}, {options.nodes} members on {options.dcs}")
        report.row("without an acknowledged write", [gap for gap, _ in measured], 1.0 if way == "live" else 30.0)
        report.count("acknowledged writes lost", sum(lost for _, lost in measured))
    if options.nodes > 2:  # the dark standby is neither the old leader nor the new one
        _compare_dark_with_sound(options)


if __name__ == "__main__":
    main()
