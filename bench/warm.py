"""Read throughput after a switchover to a standby that has nothing cached, with and without prewarming.

Four clients read random rows of a table of 300 MB. `cold_disk.c` imitates a cloud volume. Each figure is relative to the
same server once it is warm. It needs a C compiler, and a TMPDIR that is on a disk.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from bench import lab
from pgctl.cli.demo.plan import SUPERUSER
from tests import report
from tests.e2e import cluster as clusters
from tests.e2e.cluster import Cluster

_PAGES = 300 * 128
_TABLE = f"""CREATE TABLE hot (id int PRIMARY KEY, pad text) WITH (fillfactor = 10);
INSERT INTO hot SELECT id, repeat('x', 500) FROM generate_series(1, {_PAGES}) id"""
_READ_ALL = "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT max(pad) FROM hot WHERE id > 0"
_SCRIPT = f"\\set id random(1, {_PAGES})\nSELECT length(pad) FROM hot WHERE id = :id;\n"


def _reads_by_second(cluster: Cluster, name: str, seconds: int) -> list[int]:
    plan = cluster.plan
    command = [f"{plan.bin_dir}/pgbench", "-n", "-f-", "-c4", "--log", f"-T{seconds}", "-h127.0.0.1", f"-U{SUPERUSER}"]
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(
            [*command, f"-p{plan.node(name).port}", "postgres"],
            input=_SCRIPT.encode(),
            env={"PGPASSWORD": plan.passwords["superuser"]},
            cwd=directory,
            stdout=subprocess.DEVNULL,
            check=True,
        )
        lines = map(str.split, next(Path(directory).iterdir()).read_text("ascii").splitlines())
    ends = [int(fields[4]) + int(fields[5]) / 1e6 for fields in lines]
    counts = Counter(int(end - ends[0]) for end in ends)
    return [counts[second] for second in range(seconds)]


def _run(cluster: Cluster, *arguments: str) -> None:
    done = cluster.pgctl(*arguments, "--force")
    if done.returncode:
        sys.exit(f"{arguments[0]} failed:\n{done.stdout}{done.stderr}")


def _empty_caches(cluster: Cluster, name: str) -> None:
    _run(cluster, "restart", cluster.plan.scope, name)
    cluster.wait_healthy()
    for path in Path(cluster.plan.data_dir(cluster.plan.node(name))).glob("base/*/[0-9]*"):
        with open(path, "rb") as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _measure(cluster: Cluster, prewarm_timeout: int, seconds: int) -> float:
    """Prints one switchover's figures, and returns the share of the warm throughput in its first two seconds."""
    leader = cluster.wait_leader()
    (candidate,) = cluster.replicas()
    _run(cluster, "edit-config", "-s", f"prewarm_timeout={prewarm_timeout}")
    cluster.query(leader, _READ_ALL)
    cluster.query(leader, "CHECKPOINT")
    cluster.wait_replayed(leader)
    _empty_caches(cluster, candidate)
    begun = time.monotonic()
    _run(cluster, "switchover", "--candidate", candidate)
    took = time.monotonic() - begun
    reads = _reads_by_second(cluster, candidate, seconds)
    cluster.query(candidate, _READ_ALL)
    warm = statistics.median(_reads_by_second(cluster, candidate, 5))
    back = next((f"{second} s" for second, count in enumerate(reads) if count >= 0.9 * warm), f"more than {seconds} s")
    print(f"\nprewarm_timeout {prewarm_timeout}")
    for line in cluster.log(leader).splitlines():
        if "hot pages" in line or "prewarming" in line:
            print(line)
    report.fact("the command took", f"{took:.1f} s")
    report.fact(f"% of {warm:.0f} reads a second, by second", " ".join(f"{100 * count / warm:.0f}" for count in reads))
    report.fact("mean latency: first second; warm", f"{4000 / reads[0]:.2f} ms; {4000 / warm:.2f} ms")
    report.fact("back at 90 % after", back)
    return statistics.mean(reads[:2]) / warm


def main() -> None:
    """Measures and prints."""
    argparse.ArgumentParser(description=__doc__).parse_args()
    if reason := clusters.why_not("sqlite") or ("" if shutil.which("cc") else "there is no C compiler"):
        print(f"not measured: {reason}")
        return
    settings = {**lab.timing(30), "postgresql": {"parameters": {"shared_buffers": "400MB"}}}
    with tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory:
        library = f"{directory}/cold_disk.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("cold_disk.c")], check=True)
        os.environ["LD_PRELOAD"] = library
        with Cluster(f"{directory}/cluster", nodes=2, settings=settings).running() as cluster:
            for statement in (_TABLE, "VACUUM (FREEZE, ANALYZE) hot"):
                cluster.query(cluster.wait_leader(), statement)
            cold = _measure(cluster, prewarm_timeout=0, seconds=20)
            prewarmed = _measure(cluster, prewarm_timeout=10, seconds=8)
    print()
    report.fact("reads in the first 2 s, prewarmed over cold", f"{prewarmed / cold:.1f} times")


if __name__ == "__main__":
    main()
