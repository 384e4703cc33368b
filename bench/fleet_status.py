"""How long `pgctl status --all` takes, and how much memory, while a tenth of the members hang. `bench.fleet` runs it.

One cluster is real. The others are copies of its keys in the same etcd, and stand-ins repeat its agents' answers. A member
that hangs accepts connections to both its ports, and never answers. No two are in one cluster, so that most clusters wait.
"""

import asyncio
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial

from pgctl.cli.demo import plan as plans
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.rest import schema
from tests import report
from tests.e2e.cluster import Cluster

SECONDS_FOR_200 = 5.0
MEGABYTES_FOR_200 = 150.0
_BUDGET = 30.0
_MEASURED_PGCTL = """
import resource, sys
from pgctl.cli.main import main
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
try:
    main()
finally:
    print(open("/proc/self/status").read().partition("VmHWM:")[2].split()[0], file=sys.stderr)
"""
"""It has a user's usual limit of open files, and prints its peak memory in kB. `ru_maxrss` would include its parent's."""


class StandIns:
    """These are the copies of the real cluster."""

    def __init__(self, real: Cluster, events: int, stack: ExitStack) -> None:
        self._real = real
        self._stack = stack
        section = StoreSection("etcd3", plans.store_section(real.plan)["etcd3"], "service", "")
        self._store = stack.enter_context(closing(factory.open_store(section, real.clock)))
        self._keys = {
            path.partition("/")[2]: item.value for path, item in self._store.snapshot(budget=_BUDGET).items.items()
        }
        history = json.loads(self._keys["events"])
        self._history = history | {"events": (history["events"] * events)[:events]}
        self._answers = {name: real.api_document(name, schema.with_trials(10)) for name in real.names}
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        self.clusters = 1
        self.hanging = 0

    def add_cluster(self) -> None:
        scope = f"c{self.clusters:04}"
        self.clusters += 1
        keys = self._keys | {"events": json.dumps(self._history | {"of": scope})}  # equal texts would be parsed only once
        for place, name in enumerate(self._real.names):
            listener = self._stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            address = f"127.0.0.1:{listener.getsockname()[1]}"
            urls = {"api_url": f"http://{address}/patroni", "conn_url": f"postgres://{address}/postgres"}
            keys[f"members/{name}"] = json.dumps(json.loads(keys[f"members/{name}"]) | urls)
            if (3 * self.clusters - place) % 10 == 0:
                self.hanging += 1
                continue
            answer = self._answers[name]
            body = json.dumps(answer | {"patroni": answer["patroni"] | {"scope": scope}}).encode()
            asyncio.run_coroutine_threadsafe(
                asyncio.start_server(partial(_answer, body), sock=listener), self._loop
            ).result()
        for key, value in keys.items():
            self._store.put(f"{scope}/{key}", value, budget=_BUDGET)


async def _answer(body: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.readuntil(b"\r\n\r\n")
    writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))
    writer.close()


def _run(real: Cluster) -> tuple[float, float, int]:
    """Returns the seconds, the MB, and the number of clusters that are called healthy."""
    began = time.monotonic()
    command = [sys.executable, "-c", _MEASURED_PGCTL, "-c", real.plan.ctl_file, "status", "--all"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    assert result.stdout, result.stderr
    return time.monotonic() - began, int(result.stderr.split()[-1]) * 1024 / 1e6, result.stdout.count("| healthy ")


def measure(sizes: Sequence[int], events: int, runs: int) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory,
        Cluster(directory, dcs="etcd3").running() as real,
        ExitStack() as stack,
    ):
        real.wait("the real cluster is healthy", lambda: real.pgctl("status").returncode == 0)
        stand_ins = StandIns(real, events, stack)
        for size in sorted(sizes):
            while stand_ins.clusters < size:
                stand_ins.add_cluster()
            seconds, megabytes, healthy = zip(*(_run(real) for _ in range(runs)), strict=True)
            report.head(
                f"status --all: {size} clusters of three, all but one of stand-ins; {stand_ins.hanging} members hang"
            )
            report.row("time", seconds, SECONDS_FOR_200 * max(1, size / 200))
            report.row("memory", megabytes, MEGABYTES_FOR_200 if size <= 200 else None, "MB")
            report.count("wrong verdicts", sum(abs(size - stand_ins.hanging - each) for each in healthy))
