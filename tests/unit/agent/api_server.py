"""The server of the REST API on the loopback, and its raw replies."""

import select
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from pgctl.agent.api.server import RestServer
from pgctl.agent.shared.command_queue import Command
from pgctl.config.sections import CLIENT_TIMEOUT_S, RestSection
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.units import Instant, Seconds
from tests.unit.agent import snapshots
from tests.unit.agent.all_handlers import HANDLERS
from tests.unit.agent.fakes import PATIENCE, FakeClock, rest_services

LOCAL = RestSection(listen_host="127.0.0.1", listen_port=0)
CLOCK = SystemClock()


class Site:
    """A server with the state it reads and the queue it fills, and ways to talk to it."""

    def __init__(self, section: RestSection = LOCAL, slowest: float = 10 * PATIENCE, clock: Clock = CLOCK) -> None:
        self.services = services = rest_services(snapshots.host(), clock)
        self.wakeup, self.command_queue = services.wakeup, services.command_queue
        self.published_state, self.lease, self.members = services.published_state, services.lease, services.client
        self.lead()
        section = replace(section, handshake_timeout=slowest, request_timeout=slowest)
        self.server = RestServer(section, services, handlers=HANDLERS)
        self.server.start()

    def lead(self, reading: Cluster | None = None, me: MemberConfig | None = None) -> None:
        now = self.services.clock.now()
        view = View(now, CLOCK.wall(), me or snapshots.host(), snapshots.primary(), reading or snapshots.cluster("a"))
        self.lease.hold(Instant(CLOCK.now() + 3600))
        self.published_state.set_view(view)  # last, because it wakes the held health checks

    def connect(self, host: str = "127.0.0.1") -> socket.socket:
        return socket.create_connection((host, self.server.ports[0]), timeout=PATIENCE)

    def send(self, raw: bytes) -> bytes:
        """Everything the server says to these bytes until it ends its half."""
        with self.connect() as wire:
            wire.sendall(raw)
            return drain(wire)

    def pass_time(self, seconds: float) -> None:
        """Moves a fake clock after the server has read what was sent, and returns when the server has seen the time."""
        self.send(CLOSE)
        self.services.clock.sleep(Seconds(seconds))
        self.send(CLOSE)

    def order(self, timeout: float = PATIENCE) -> Command:
        """The next command."""
        assert select.select([self.wakeup], [], [], timeout)[0], "no order came"
        self.wakeup.clear()
        return self.command_queue.take()


def drain(wire: socket.socket) -> bytes:
    received = b""
    while chunk := wire.recv(65536):
        received += chunk
    return received


def status(raw: bytes) -> int:
    return int(raw.split(b" ", 2)[1])


def reply(wire: socket.socket) -> tuple[int, dict[str, str], bytes]:
    """One reply of a connection that is kept."""
    raw = b""
    while b"\r\n\r\n" not in raw:
        chunk = wire.recv(65536)
        assert chunk, raw
        raw += chunk
    head, _, body = raw.partition(b"\r\n\r\n")
    lines = head.decode().split("\r\n")
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines[1:])}
    while len(body) < int(headers["content-length"]):
        body += wire.recv(65536)
    return int(lines[0].split()[1]), headers, body


@pytest.fixture
def timed() -> Iterator[Site]:
    """With the limits of a real agent, by a clock that stands still."""
    made = Site(slowest=CLIENT_TIMEOUT_S, clock=FakeClock(CLOCK.now()))
    yield made
    made.server.stop()
    made.wakeup.close()


CLOSE = b"GET /primary HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
