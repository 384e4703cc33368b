"""What many clients at once may cost an agent: the limits of `docs/reference/security.md`, on a server of its own."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.unit.agent.fakes import PATIENCE

CROWD = 240
MEGABYTE = 1024 * 1024
HEALTH = b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
PATCH = b"PATCH /config HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n"
SERVER = """
import sys
from pgctl.config.sections import Credentials
from dataclasses import replace
from tests.unit.agent import snapshots
from tests.unit.agent.api_server import LOCAL, Site

site = Site(replace(LOCAL, administrator=Credentials("admin", "secret") if "locked" in sys.argv else Credentials()))
settings = {"postgresql": {"parameters": {f"a.b{number}": "x" * 60 for number in range(11500)}}}
site.lead(snapshots.cluster("a")._replace(config=settings))
print(*site.server.ports, flush=True)
sys.stdin.read()
"""


class Alone:
    """A server in a process of its own, with 870 kB of settings."""

    def __init__(self, *arguments: str) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-c", SERVER, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self.process.stdout is not None
        self.port = int(self.process.stdout.readline())
        self.wires = ExitStack()

    def connect(self) -> socket.socket:
        wire = self.wires.enter_context(socket.socket())
        wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)  # the kernel takes nothing for a client that does not
        wire.settimeout(PATIENCE)
        wire.connect(("127.0.0.1", self.port))
        return wire

    def memory(self) -> float:
        """The most that it ever had, in MB."""
        with open(f"/proc/{self.process.pid}/status", encoding="ascii") as file:
            return next(int(line.split()[1]) for line in file if line.startswith("VmHWM")) / 1024

    def healthy(self) -> bool:
        """The server waits ten times as long for the other clients as this one waits for it."""
        with self.connect() as wire:
            wire.sendall(HEALTH)
            return wire.recv(100).startswith(b"HTTP/1.1 200 ")


@pytest.fixture
def alone(request: pytest.FixtureRequest) -> Iterator[Alone]:
    server = Alone(*getattr(request, "param", ()))
    with server.process, server.wires:
        assert server.healthy()
        yield server
        server.process.kill()


@pytest.mark.parametrize(("alone", "code"), [(["locked"], b"401"), ([], b"")], indirect=["alone"], ids=["locked", "open"])
def test_a_crowd_that_sends_a_megabyte_each(alone: Alone, code: bytes) -> None:
    """Without a password nothing of it is read; where none is set two at a time are."""
    before, wires = alone.memory(), [alone.connect() for _ in range(CROWD)]
    for wire in wires:
        wire.sendall(PATCH)
        wire.setblocking(False)
        wire.send(bytes(MEGABYTE))
    assert alone.healthy()
    for wire in wires[:20]:
        wire.settimeout(PATIENCE)
        assert not code or wire.recv(100).split()[1] == code
    assert alone.memory() - before < 60


def test_a_crowd_that_asks_for_large_settings_and_does_not_take_them(alone: Alone) -> None:
    before, wires = alone.memory(), [alone.connect() for _ in range(CROWD // 3)]
    for wire in wires:
        wire.sendall(b"GET /config HTTP/1.1\r\nHost: x\r\n\r\n")
    assert all(wire.recv(100).startswith(b"HTTP/1.1 200 ") for wire in wires)
    assert alone.healthy()
    assert alone.memory() - before < 40
