"""Real services for the contract tests: started on free ports of the loopback, ended by their own process."""

import base64
import contextlib
import fcntl
import functools
import getpass
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from pgctl.cli.demo import host
from pgctl.dcs.store import Applied, Rejected
from pgctl.primitives.errors import OutcomeUnknown
from tests import web
from tests.signals import send

ETCD_HINT = "needs etcd: apt-get install etcd-server (or put the program in PATH)"
NEWER_ETCD_HINT = "needs etcd 3.5 beside: make services (or put the program in PATH as etcd-3.5)"
PATIENCE = 60.0
"""Seconds after which a test gives up on what it waits for. It is no bound on time: only what never comes takes so long."""


def find(name: str) -> str:
    """A program in PATH, or where `make services` keeps what no package manager installs; empty when there is none."""
    mine = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    caches = ("/var/cache/pgctl", f"{mine}/pgctl")
    return shutil.which(name, path=os.pathsep.join((os.environ.get("PATH", ""), *caches))) or ""


def etcd_program() -> str:
    """Skips the test, saying what brings etcd, where there is none. PGCTL_ETCD names another than the one in PATH."""
    program = shutil.which(os.environ.get("PGCTL_ETCD") or "etcd")
    if program is None:
        pytest.skip(ETCD_HINT)
    return program


def newer_etcd_program() -> str:
    """The same for the one that `make services` puts beside it."""
    program = find("etcd-3.5")
    if not program:
        pytest.skip(NEWER_ETCD_HINT)
    return program


def free_ports(count: int) -> list[int]:
    """Ports that no other process of the tests gets from here, also while their server is not started yet or is down."""
    found: list[int] = []
    reservations = _reservations()
    while len(found) < count:
        (port,) = host.free_ports(1)
        with contextlib.suppress(BlockingIOError, PermissionError):  # another process has it
            fcntl.lockf(reservations, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
            found.append(port)
    return found


@functools.cache
def _reservations() -> int:
    """An empty file whose locked bytes are ports; the locks end with the process. Not in TMPDIR: each run has its own.

    It goes by the user's name, for in a user namespace everybody has the id 0.
    """
    return os.open(f"/tmp/pgctl-test-ports-{getpass.getuser()}", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)


def wait_for(happened: Callable[[], object], *, what: str, within: float = PATIENCE) -> None:
    """Polls until `happened`. `within` can only lengthen the patience, so that no wait is a bound on time."""
    patience = max(within, PATIENCE)
    until = time.monotonic() + patience
    while not happened():
        if time.monotonic() > until:
            raise AssertionError(f"waited {patience} s for {what}")
        time.sleep(0.02)


@functools.cache
def _without_fsync(program: str) -> tuple[str, ...]:
    """The option for it, if this etcd has it. The help of 3.4 does not say so, but only a known option gets to --version."""
    option = "--unsafe-no-fsync"
    tried = subprocess.run([program, option, "--version"], capture_output=True, check=False)
    return () if tried.returncode else (option,)


class Etcd:
    """One node of an etcd cluster. `start` again after `kill` finds its data."""

    def __init__(
        self,
        directory: Path,
        name: str,
        client: int,
        peer: int,
        cluster: str,
        *arguments: str,
        scheme: str = "http",
        program: str = "",
        fsync: bool = False,
    ) -> None:
        program = program or etcd_program()
        self.port = client
        self.url = f"{scheme}://127.0.0.1:{client}"
        self.data_dir = directory / name
        self._log = directory / f"{name}.log"
        self._command = [
            program,
            "--name",
            name,
            "--data-dir",
            str(self.data_dir),
            "--listen-client-urls",
            self.url,
            "--advertise-client-urls",
            self.url,
            "--listen-peer-urls",
            f"http://127.0.0.1:{peer}",
            "--initial-advertise-peer-urls",
            f"http://127.0.0.1:{peer}",
            "--initial-cluster",
            cluster,
            "--heartbeat-interval",
            "50",
            "--election-timeout",
            "500",
            *(() if fsync else _without_fsync(program)),
            *arguments,
        ]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def leads(self) -> bool:
        """By its own words."""
        status: Mapping[str, Any] = self.post("/v3/maintenance/status", {})
        return bool(status["leader"] == status["header"]["member_id"])

    def signal(self, number: signal.Signals) -> None:
        if self._process is not None:
            send(self._process, number)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def healthy(self) -> bool:
        try:
            with web.urlopen(f"{self.url}/health", timeout=1) as answer:
                return bool(json.load(answer)["health"] == "true")
        except (OSError, ValueError):
            return False

    def post(self, path: str, document: Mapping[str, object]) -> Mapping[str, object]:
        """What another program asks of it."""
        request = urllib.request.Request(self.url + path, json.dumps(document).encode(), method="POST")
        with web.urlopen(request, timeout=PATIENCE) as answer:
            found: Mapping[str, object] = json.load(answer)
            return found

    def put(self, path: str, document: Mapping[str, object] | None, headers: Mapping[str, str] | None = None) -> None:
        """The same of its v2 API."""
        body = b"" if document is None else json.dumps(document).encode()
        asked = {"content-type": "application/json", **(headers or {})}
        with web.urlopen(urllib.request.Request(self.url + path, body, asked, method="PUT"), timeout=PATIENCE):
            pass


def text(value: str) -> str:
    """As etcd's gateway writes keys and values."""
    return base64.b64encode(value.encode()).decode()


def settled(write: Callable[[], Applied | Rejected]) -> Applied | Rejected:
    """A write that is harmless twice, repeated while its outcome is unknown: an election is under way."""
    for _ in range(3):
        with contextlib.suppress(OutcomeUnknown):
            return write()
    return write()


@contextlib.contextmanager
def etcd(
    directory: Path,
    nodes: int = 1,
    *arguments: str,
    scheme: str = "http",
    program: str = "",
    speaks_http: bool = True,
    fsync: bool = False,
) -> Iterator[Sequence[Etcd]]:
    """A running cluster of `nodes`, healthy at the start where plain HTTP tells; of that program, or the one in PATH."""
    program = program or etcd_program()
    ports = free_ports(2 * nodes)
    names = [f"n{number}" for number in range(nodes)]
    cluster = ",".join(f"{name}=http://127.0.0.1:{port}" for name, port in zip(names, ports[nodes:], strict=True))
    running = [
        Etcd(directory, name, client, peer, cluster, *arguments, scheme=scheme, program=program, fsync=fsync)
        for name, client, peer in zip(names, ports[:nodes], ports[nodes:], strict=True)
    ]
    try:
        for node in running:
            node.start()
        if scheme == "http" and speaks_http:
            for node in running:
                wait_for(node.healthy, what=f"{node.url} to be healthy")
        yield running
    finally:
        for node in running:
            node.kill()


@contextlib.contextmanager
def joined(member: Etcd, directory: Path, name: str, *, learner: bool = False) -> Iterator[Etcd]:
    """Another node, taken into the cluster of `member`; a learner has no vote, and is not waited for."""
    port, peer = free_ports(2)
    added = member.post("/v3/cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{peer}"], "isLearner": learner})
    there = [one for one in listed(added) if one.get("name")]
    cluster = ",".join([*(f"{one['name']}={one['peerURLs'][0]}" for one in there), f"{name}=http://127.0.0.1:{peer}"])
    node = Etcd(directory, name, port, peer, cluster, "--initial-cluster-state", "existing")
    try:
        node.start()
        if not learner:
            wait_for(node.healthy, what=f"{node.url} to be healthy")
            # A node publishes its name by a proposal of its own, which may be applied after it reports that it is healthy.
            wait_for(lambda: all(name in _names(each) for each in (member, node)), what=f"{name} to be listed")
        yield node
    finally:
        node.kill()


def _names(member: Etcd) -> list[str | None]:
    return [one.get("name") for one in listed(member.post("/v3/cluster/member/list", {}))]


def leave(member: Etcd, name: str) -> None:
    """Has a node of that name removed from the cluster of `member`; etcd refuses it while one has just joined."""
    (found,) = [one for one in listed(member.post("/v3/cluster/member/list", {})) if one.get("name") == name]

    def removed() -> bool:
        try:
            member.post("/v3/cluster/member/remove", {"ID": found["ID"]})
        except urllib.error.HTTPError:
            return False
        except OSError:
            return True  # it was to remove itself, and has ended before it answered
        return True

    wait_for(removed, what=f"{name} to be removed")


def listed(answer: Mapping[str, object]) -> list[dict[str, Any]]:
    found = answer.get("members")
    return found if isinstance(found, list) else []


def in_processes(programs: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """Runs each text as a Python program, all at the same time; what each wrote, in order."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}
    running = [
        subprocess.Popen([sys.executable, "-c", program, *arguments], stdout=subprocess.PIPE, text=True, env=environment)
        for program in programs
    ]
    with contextlib.ExitStack() as stack:  # what is left after a timeout would fail a later test with its warning
        for process in running:
            stack.callback(stack.enter_context(process).kill)
        return [process.communicate(timeout=60)[0] for process in running]
