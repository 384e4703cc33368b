"""`make bench PEER=patroni`. docs/reference/performance.md explains the method."""

import shlex
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click

from bench import lab
from bench.peer import install, machine, table
from bench.peer.cluster import RELEASE, Cluster
from bench.peer.column import Column, say
from bench.peer.rows import BUSY, IDLE, IDLE_SHARES, LABELS, ROWS, SWITCHOVER, THIRD_MEMBER, THIRD_MEMBER_TARGET
from tests.chaos import busy, hosts
from tests.chaos.busy import Size
from tests.e2e import cluster as clusters
from tests.e2e import last_release, patroni_peer
from tests.e2e.patroni_peer import PATRONI, PGCTL

_TOOLS = {PGCTL: "pgctl", PATRONI: "Patroni", RELEASE: last_release.COMMIT}
_POSITIVE = click.FloatRange(0, min_open=True)
_GIB_AT_FULL_SIZE = 16
"""Three hosts have their data, WAL and buffers in memory, and one of them may have a clone too."""


def _schedule(rows: Sequence[str], load: str, count: int) -> list[str]:
    """Returns the name of a row for each measurement under that load."""
    return [
        name
        for name, row in ROWS.items()
        if load in row.loads and (name in rows if rows else row.is_default)
        for _ in range(count)
    ]


def _check_machine(tools: Sequence[str], gib: float) -> None:
    if reason := clusters.why_not("etcd3") or (PATRONI in tools and patroni_peer.why_not()):
        sys.exit(f"not measured: {reason}")
    if RELEASE in tools and last_release.programs() is None:
        sys.exit("not measured: the last release is not installed. Run scripts/develop/last-release.sh.")
    if machine.read_memory("MemAvailable") < gib:
        sys.exit(
            f"not measured: the busy cluster needs {gib:.0f} GiB of free memory. Choose a smaller --scale, or --load idle."
        )
    if machine.is_busy():
        say("this machine is busy with other work: the figures will not be worth keeping")


@contextmanager
def _new_cluster(tool: str, size: Size | None, data: Path, logs: Path, patience: float) -> Iterator[Cluster]:
    if not data.exists():
        say(f"building the data of the {data.name} cluster")
        install.build_data(data, size)
    own_logs = logs / f"{time.strftime('%H%M%S')}-{tool}-{data.name}"
    own_logs.mkdir()
    say(f"starting a cluster, with its logs in {own_logs}")
    with Cluster(tool, size, data.parent, own_logs, patience).running(data) as cluster:
        yield cluster


def _print_ratios(own: Column, other: Column, tool: str) -> None:
    """Compares the idle costs before they are rounded for the table."""
    for label in IDLE_SHARES:
        if (ratio := table.ratio(own.cells[label], other.cells[label])) is not None:
            print(f"{label}: {ratio:.2f} times {_TOOLS[tool]}'s", flush=True)


def _print_cost_of_third_member(column: Column) -> None:
    if (ratio := table.ratio(column.cells[THIRD_MEMBER], column.cells[SWITCHOVER])) is not None:
        target = f"target: at most {THIRD_MEMBER_TARGET}, {'met' if ratio <= THIRD_MEMBER_TARGET else 'MISSED'}"
        print(f"{THIRD_MEMBER}: {ratio:.2f} times that of a sound cluster ({target})", flush=True)


@click.command(epilog=f"The rows are: {', '.join(ROWS)}.")
@click.argument("rows", nargs=-1, type=click.Choice(list(ROWS)), metavar="[ROW]...")
@click.option(
    "--tool",
    "tools",
    multiple=True,
    type=click.Choice(list(_TOOLS)),
    default=[PGCTL, PATRONI],
    help="Only this one; `release` is the last release of pgctl.",
)
@click.option("--load", "loads", multiple=True, type=click.Choice([IDLE, BUSY]), default=[IDLE, BUSY], help="Only this one.")
@click.option(
    "--scale", type=click.FloatRange(0.001, 1.5), default=1.0, show_default=True, help="The size of the busy cluster."
)
@click.option("--count", type=click.IntRange(1), default=3, show_default=True, help="Repetitions of each row.")
@click.option("--patience", type=click.IntRange(1), default=60, show_default=True, help="Seconds after which a wait ends.")
@click.option("--minutes", type=_POSITIVE, help="Stop after this time, and print what is known.")
def main(
    rows: Sequence[str],
    tools: Sequence[str],
    loads: Sequence[str],
    scale: float,
    count: int,
    patience: int,
    minutes: float | None,
) -> None:
    """Prints README's table as Markdown. Exits with status 1 if a row failed or was not reached."""
    schedules = {load: names for load in loads if (names := _schedule(rows, load, count))}
    if not schedules:
        raise click.UsageError("none of these rows is measured under that load")
    if not hosts.is_apart():
        _check_machine(tools, scale * _GIB_AT_FULL_SIZE if BUSY in schedules else 0)
    hosts.move_apart("bench.peer")
    hosts.lay_cables()
    lab.compile_modules()
    sizes = {IDLE: None, BUSY: busy.FULL.scaled(scale)}
    columns = {(load, tool): Column(f"{_TOOLS[tool]}, {load}") for load in schedules for tool in tools}
    logs = Path(tempfile.mkdtemp(prefix="pgctl-bench-", dir="/var/tmp"))  # scripts/run.sh removes TMPDIR
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.setitimer(signal.ITIMER_REAL, 60 * (minutes or 0))
    try:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
            for (load, tool), column in columns.items():
                column.measure(
                    schedules[load], partial(_new_cluster, tool, sizes[load], Path(directory, load), logs, patience)
                )
    except KeyboardInterrupt:
        sys.exit("The run was stopped early, so the table is incomplete.")
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        arguments = f' BENCH_ARGS="{shlex.join(sys.argv[1:])}"' if sys.argv[1:] else ""
        print(f"\n`make bench PEER=patroni{arguments}`, {time.strftime('%F')}: {machine.describe()}.")
        if BUSY in schedules:
            print(f"Busy: {sizes[BUSY]}; a checkpoint writes {busy.SLOW.writes} pages a second.")
        print(f"\n{table.markdown(LABELS, {each.title: each.cells for each in columns.values()})}\n", flush=True)
        if (IDLE, PGCTL) in columns:
            _print_cost_of_third_member(columns[IDLE, PGCTL])
            for tool in (tool for tool in tools if tool != PGCTL):
                _print_ratios(columns[IDLE, PGCTL], columns[IDLE, tool], tool)
    sys.exit(int(any(each.has_failed for each in columns.values())))


if __name__ == "__main__":
    main()
