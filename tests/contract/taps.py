"""Ways to each kind of DCS that record what is sent. Every request that is not known to only read counts as a write."""

import re
import sqlite3
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.contract import kubernetes_proxy, proxy
from tests.contract.launchers import LAUNCHERS, Server

_HTTP_REQUEST = r"(?s)([A-Z]+ /\S*) HTTP/1\.1\r\n.*?\r\n\r\n(.*?)(?=[A-Z]+ /\S* HTTP/1\.1\r\n|\Z)"
_HTTP_READ = (
    r"GET |POST /v1/internal/acl/authorize "
    r'|POST /v3\w*/(kv/range |watch |cluster/member/list |maintenance/alarm \{"action":"GET"\})'
)
_ZOOKEEPER_READS = {3, 4, 8, 9, 11, 12, -11}
"""exists, getData, getChildren, sync, ping, getChildren2 and closeSession."""
_EMPTY_TRANSACTION = (14, 17)
"""The operation and length of a `multi` without any step, by which a reader waits for earlier writes."""


class Tap(NamedTuple):
    """`options` lead a client through it, and `writes` returns those since the start."""

    options: Mapping[str, object]
    writes: Callable[[], list[str]]


@contextmanager
def before_server(kind: str, server: Server) -> Iterator[Tap]:
    options = LAUNCHERS[kind].options
    if kind == "kubernetes":
        with kubernetes_proxy.between(server) as api:
            yield Tap(options(server, api.port), lambda: [each for each in api.asked if not each.startswith("GET ")])
        return
    writes_in = _zookeeper_writes if kind == "zookeeper" else _http_writes
    with proxy.proxy(server.port) as wire:
        wire.sent = []
        yield Tap(options(server, wire.port), lambda: [each for sent in wire.sent for each in writes_in(bytes(sent))])


@contextmanager
def copy_of_file(path: str, copy: Path) -> Iterator[Tap]:
    """No agent writes to the copy, so each changed row is the client's."""
    with closing(sqlite3.connect(path)) as source, closing(sqlite3.connect(copy, isolation_level=None)) as target:
        source.backup(target)
        target.execute("UPDATE leases SET deadline = deadline + 3600")
        before = set(target.iterdump())
        yield Tap({"path": str(copy)}, lambda: sorted(before ^ set(target.iterdump())))


def _http_writes(sent: bytes) -> Iterator[str]:
    requests = map(" ".join, re.findall(_HTTP_REQUEST, sent.decode()))
    return (each for each in requests if not re.match(_HTTP_READ, each))


def _zookeeper_writes(sent: bytes) -> Iterator[str]:
    start = 4 + int.from_bytes(sent[:4])  # after the greeting
    while start + 12 <= len(sent):
        length, _, operation = struct.unpack_from(">iii", sent, start)
        if operation not in _ZOOKEEPER_READS and (operation, length) != _EMPTY_TRANSACTION:
            yield f"operation {operation}"
        start += 4 + length
