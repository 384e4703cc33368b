"""Switchovers while clients send 1000 transactions a second through PgBouncer: errors, and the longest transaction.

Also what the reset of a session after each transaction costs.
"""

import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from bench import lab
from pgctl.cli.demo import plan as plans
from tests import report
from tests.balancer import HAPROXY, PGBOUNCER
from tests.e2e import front
from tests.e2e.cluster import Cluster
from tests.e2e.front import Pooler

RATE, CLIENTS = 1000, 20
BEFORE, SECONDS = 4, 10
"""Seconds of load before the switchover, of which the first two, with new connections, do not count; and in all."""


def _measure(cluster: Cluster, pooler: Pooler, directory: Path) -> tuple[float, int]:
    """The longest transaction in seconds, from when it was due; and how many clients or transactions failed."""
    script, log = directory / "insert.sql", directory / f"log{time.monotonic_ns()}"
    script.write_text("INSERT INTO pooled DEFAULT VALUES;\n")
    options = f"-n -c {CLIENTS} -j 2 -R {RATE} -T {SECONDS} -l --log-prefix={log} -f {script} -U {plans.SUPERUSER}"
    command = ["pgbench", "-h", "127.0.0.1", "-p", str(pooler.port), *options.split(), "app"]
    environment = {"PGPASSWORD": pooler.password, "PATH": "/usr/bin"}
    load = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    time.sleep(BEFORE)
    moved = cluster.pgctl("switchover", "--force")
    _, errors = load.communicate(timeout=60)
    if moved.returncode:
        sys.exit(f"switchover failed:\n{moved.stdout}{moved.stderr}")
    rows = [line.split() for file in directory.glob(f"{log.name}.*") for line in file.read_text().splitlines()]
    done = [(int(row[4]) + int(row[5]) / 1e6, int(row[2]) / 1e6) for row in rows]
    begun = min(at for at, _ in done)
    return max(took for at, took in done if at > begun + 2), errors.count(b"error:") + errors.count(b"aborted")


def _reset_cost(pooler: Pooler, count: int) -> list[float]:
    """Returns ratios of the machine's processor time for the same short reads, with the reset and without it."""

    def pgbench(options: str) -> None:
        command = ["pgbench", "-h", "127.0.0.1", "-p", str(pooler.port), "-U", plans.SUPERUSER, *options.split(), "app"]
        subprocess.run(command, env={"PGPASSWORD": pooler.password, "PATH": "/usr/bin"}, capture_output=True, check=True)

    def ticks_for_reads(*, reset: bool) -> int:
        with closing(pooler.connect("pgbouncer")) as console:
            console.cursor().execute(f"SET server_reset_query_always = {reset:d}")
        before = _busy_ticks()
        pgbench("-n -S -c 4 -t 4000")
        return _busy_ticks() - before

    pgbench("-i")
    return [ticks_for_reads(reset=True) / ticks_for_reads(reset=False) for _ in range(count)]


def _busy_ticks() -> int:
    user, nice, system, _idle, _waiting, hard, soft = map(int, Path("/proc/stat").read_text().split()[1:8])
    return user + nice + system + hard + soft


def main() -> None:
    """Measures and prints."""
    options = lab.options(__doc__, count=5)
    if not (shutil.which(HAPROXY) and shutil.which(PGBOUNCER)):
        print("not measured: apt-get install haproxy pgbouncer")
        return
    with lab.running(options) as cluster, tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory:
        cluster.query(cluster.wait_leader(), "CREATE TABLE pooled (at timestamptz DEFAULT now())")
        with front.pooler(cluster, Path(directory)) as pooler:
            time.sleep(options.ttl)  # so long an agent that is new on its host takes no lead (race.25)
            measured = [_measure(cluster, pooler, Path(directory)) for _ in range(options.count)]
            ratios = _reset_cost(pooler, options.count)
    report.head(f"switchover with {RATE} transactions a second through PgBouncer")
    report.row("longest transaction", [longest for longest, _ in measured], 1.0)
    report.count("errors that clients saw", sum(errors for _, errors in measured))
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"processor time of pgbench -S with the reset, over that without: {statistics.median(ratios):.2f} ({spread})")


if __name__ == "__main__":
    main()
