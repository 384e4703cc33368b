"""Sessions with servers that are no ordinary PostgreSQL; `tests/contract/test_contract_sessions.py` has a real one."""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

import pytest

from pgctl.postgresql.sql.connection import Connection, NoAnswer
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

CLOCK = SystemClock()
READY = b"R\0\0\0\x08\0\0\0\0S\0\0\0\x19client_encoding\0UTF8\0S\0\0\0\x17DateStyle\0ISO, MDY\0Z\0\0\0\x05I"


@pytest.fixture
def serve() -> Iterator[Callable[..., int]]:
    """The port of a server that says these things, each when it has heard something, and then nothing."""
    with ExitStack() as stack:

        def begin(*answers: bytes) -> int:
            listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))

            def run() -> None:
                with suppress(OSError):
                    client = stack.enter_context(listening.accept()[0])
                    for answer in answers:
                        client.recv(4096)
                        client.sendall(answer)

            thread = threading.Thread(target=run, daemon=True)
            thread.start()
            stack.callback(thread.join, 5)
            return int(listening.getsockname()[1])

        yield begin


def connect(port: int, seconds: float = 5.0, host: str = "127.0.0.1") -> Connection:
    login = {"host": host, "port": str(port), "user": "joe", "password": "secret"}
    return Connection(login, CLOCK, Instant(CLOCK.now() + seconds))


def test_silence_ends_with_the_deadline_and_a_closed_port_at_once(serve: Callable[..., int]) -> None:
    with pytest.raises(NoAnswer):
        connect(serve(b"N"), 0.2)
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    with pytest.raises(ServerError) as raised:
        connect(port)
    assert f"port {port} failed: Connection refused" in raised.value.detail
    with pytest.raises(ServerError) as raised:
        connect(1, host="/nowhere")
    assert '.s.PGSQL.1" failed: No such file' in raised.value.detail


def test_every_address_of_a_name_is_tried(serve: Callable[..., int]) -> None:
    """Here ::1 refuses, where a host has it."""
    connect(serve(b"N", READY), host="localhost").close()
    connect(serve(b"N", READY), host="/nowhere,127.0.0.1").close()
