"""How much WAL a second a primary archives to a remote bucket: as pgctl configures pgBackRest, and one segment at a time.

The bucket is rclone on the loopback, behind a relay that delays each direction and limits the rate of each connection. The
WAL is that of inserts into an indexed table. It is written first, so that the writer does not compete for the processors.
"""

import argparse
import asyncio
import os
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

from pgctl.backup import repository
from tests import report
from tests.contract import services
from tests.e2e import cluster as clusters
from tests.e2e import storage
from tests.e2e.cluster import STEADY, Cluster

WANTED = 50
"""Megabytes of WAL a second."""
SEGMENT_MB = 16
LONG = 600
PARAMETERS = {"archive_mode": "on", "archive_command": "/bin/true", "max_wal_size": "8GB", "fsync": "off"}
ROWS = "INSERT INTO rows (token, note) SELECT md5(random()::text), repeat(n::text, 30) FROM generate_series(1, 40000) n"


def start_relay(target: int, round_trip: float, bytes_a_second: float) -> int:
    """Relays connections to this port of the loopback for as long as the process lives. Returns its own port."""
    loop = asyncio.new_event_loop()

    async def carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        sent = 0.0
        with suppress(OSError):
            while data := await source.read(1 << 20):
                sent = max(sent, loop.time()) + len(data) / bytes_a_second
                loop.call_at(sent + round_trip / 2, sink.write, data)
        await asyncio.sleep(max(0, sent - loop.time()) + round_trip)
        sink.close()

    async def connect(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        await asyncio.sleep(round_trip)  # the handshake of TCP
        from_server, to_server = await asyncio.open_connection("127.0.0.1", target)
        await asyncio.gather(carry(from_client, to_server), carry(from_server, to_client))

    server = loop.run_until_complete(asyncio.start_server(connect, "127.0.0.1", 0))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return server.sockets[0].getsockname()[1]


def measure(cluster: Cluster, segments: int, options: str) -> float:
    """Lets so many segments pile up, and returns the megabytes a second at which the server then archives them."""
    leader = cluster.wait_leader()
    data_dir = Path(cluster.plan.data_dir(cluster.plan.node(leader)))
    barrier = data_dir.with_name("barrier")

    def waiting() -> int:
        return len(list(data_dir.glob("pg_wal/archive_status/*.ready")))

    barrier.touch()
    command = f"while [ -e {barrier} ]; do sleep 0.05; done; {repository.ARCHIVE_COMMAND} {options}"
    cluster.query(leader, f"ALTER SYSTEM SET archive_command = '{command}'")
    cluster.query(leader, "SELECT pg_reload_conf()")
    cluster.query(leader, "DROP TABLE IF EXISTS rows; CREATE TABLE rows (id serial PRIMARY KEY, token text, note text)")
    while (backlog := waiting()) < segments:
        cluster.query(leader, ROWS)
    began = time.monotonic()
    barrier.unlink()
    cluster.wait("all is archived", lambda: not waiting(), LONG)
    return backlog * SEGMENT_MB / (time.monotonic() - began)


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=1, help="how often (%(default)s)")
    parser.add_argument("--segments", type=int, default=24, help="of 16 MB, each time (%(default)s)")
    parser.add_argument("--round-trip", type=float, default=30, help="milliseconds (%(default)s)")
    parser.add_argument("--rate", type=float, default=25, help="MB a second of one connection (%(default)s)")
    chosen = parser.parse_args()
    missing = [name for name in ("rclone", "pgbackrest") if not services.find(name)]
    if reason := f"needs {missing[0]}: make services" if missing else clusters.why_not("sqlite"):
        sys.exit(f"not measured: {reason}")
    settings = {**STEADY, "restore_test_interval": 0, "postgresql": {"parameters": PARAMETERS | {"autovacuum": "off"}}}
    with (
        tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory,
        storage.s3(Path(directory, "s3")) as bucket,
        Cluster(f"{directory}/cluster", nodes=1, settings=settings).running() as cluster,
    ):
        endpoint = bucket.options[bucket.options.index("--endpoint") + 1]
        port = start_relay(int(endpoint.partition(":")[2]), chosen.round_trip / 1000, chosen.rate * 2**20)
        words = [f"localhost:{port}" if word == endpoint else word for word in bucket.words]
        done = cluster.pgctl("backup", "enable", *words, timeout=LONG)
        assert done.returncode == 0, done
        report.head(f"WAL archived to a bucket that is {chosen.round_trip:g} ms away; at least {WANTED} MB/s are wanted")
        for what, options in (("as pgctl configures it", ""), ("one segment at a time", "--no-archive-async")):
            report.row(what, [measure(cluster, chosen.segments, options) for _ in range(chosen.count)], unit="MB/s")
        largest = max(path.stat().st_size for path in Path(directory, "s3").glob("**/archive/**/*.zst"))
        report.fact("a segment in the bucket", f"{largest / 2**20:.1f} MB")
        report.fact("load average", f"{os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
