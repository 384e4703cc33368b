"""What urllib3 lacks: one deadline for a whole request, and the knowledge whether the request has left this host.

Each request is an `Exchange`, and runs in a helper thread (`threads`). urllib3's connections report to the exchange
that uses them.
"""

import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, cast

from urllib3 import BaseHTTPResponse, HTTPConnectionPool, HTTPSConnectionPool, PoolManager, ProxyManager
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import HTTPError

from pgctl.primitives import resolver
from pgctl.primitives.threads import Call

_MOST_SERVERS = 1000
_MOST_IDLE = 4
"""Connections that are kept for each server."""
_running = threading.local()
"""`exchange`: the one that this thread runs."""


class Exchange:
    """A request and its answer. The deadline also holds for an unresponsive name server, a host with several addresses, and
    an answer that arrives byte by byte.
    """

    def __init__(
        self, talk: Callable[[], BaseHTTPResponse], tls_context: Callable[[], ssl.SSLContext], *, check_host: bool
    ) -> None:
        self.tls_context = tls_context
        self.check_host = check_host
        """Not read from the context, where urllib3 switches it off if it compares the names itself."""
        self.wire: socket.socket | None = None
        """The socket on which the request was sent; None if it was not sent."""
        self.resolving = False
        self._talk = talk
        self._outcome: BaseHTTPResponse | Exception | None = None
        self._cancelled = False
        self._abandoned = False
        self._deciding = threading.Lock()

    def _run(self) -> None:
        _running.exchange = self
        try:
            self._keep(self._talk())
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._outcome = error
        finally:
            del _running.exchange

    def _keep(self, response: BaseHTTPResponse) -> None:
        """Keeps the answer for the caller, or closes it if the caller has stopped waiting."""
        with self._deciding:
            if self._abandoned:
                response.close()
            else:
                self._outcome = response

    def finish(self, timeout: float) -> BaseHTTPResponse | Exception:
        """Runs the exchange, and returns its answer or its error. After `timeout` nothing more is sent."""
        try:
            call = Call(self._run, "http")
        except RuntimeError as error:  # no more threads can be started
            return error
        call.ended.wait(timeout)
        with self._deciding:
            if self._outcome is not None:
                return self._outcome
            self._abandoned = True
        self.cancel()
        return socket.gaierror(socket.EAI_AGAIN, "timed out") if self.resolving else TimeoutError()

    def cancel(self) -> None:
        """Forbids sending, and wakes the thread that waits on the socket. Any thread may call it."""
        with self._deciding:
            self._cancelled = True
        if self.wire is not None:
            with suppress(OSError):  # closed already
                socket.socket.shutdown(self.wire, socket.SHUT_RDWR)  # TLS's own shutdown is for the thread that reads

    def begin_sending(self, wire: socket.socket) -> None:
        """Raises TimeoutError if the exchange was cancelled."""
        with self._deciding:
            if self._cancelled:
                raise TimeoutError
            self.wire = wire


def _exchange() -> Exchange:
    return cast(Exchange, _running.exchange)


class _Connection(HTTPConnection):
    def _new_conn(self) -> socket.socket:
        """Connects to the first address that accepts. TLS and the request keep the name."""
        name, exchange = self._dns_host, _exchange()
        exchange.resolving = True
        *first, last = resolver.addresses(name.strip("[]"))
        exchange.resolving = False
        try:
            for address in first:
                self._dns_host = address
                with suppress(HTTPError):
                    return super()._new_conn()
            self._dns_host = last
            return super()._new_conn()
        finally:
            self._dns_host = name

    def request(self, *args: Any, **options: Any) -> None:
        if self.sock is None:
            self.connect()
        _exchange().begin_sending(self.sock)
        with suppress(ssl.SSLEOFError):  # a server that refuses our certificate may still say why
            super().request(*args, **options)


class _TlsConnection(_Connection, HTTPSConnection):
    def connect(self) -> None:
        """Uses the certificates as they are now."""
        self.ssl_context = _exchange().tls_context()
        self.cert_reqs = self.ssl_context.verify_mode
        self.assert_hostname = None if _exchange().check_host else False
        super().connect()
        self.is_verified = True  # as far as the configuration asks: urllib3 would warn of each request


class _Pool(HTTPConnectionPool):
    ConnectionCls = _Connection


class _TlsPool(HTTPSConnectionPool):
    ConnectionCls = _TlsConnection


def new_pools(proxy: str = "", proxy_headers: Mapping[str, str] | None = None) -> PoolManager:
    """Pools whose requests must run in an `Exchange`. With the URL of a web `proxy` they connect through that."""
    options: dict[str, Any] = {"num_pools": _MOST_SERVERS, "maxsize": _MOST_IDLE, "retries": False}
    pools = ProxyManager(proxy, proxy_headers=proxy_headers, **options) if proxy else PoolManager(**options)
    pools.pool_classes_by_scheme = {"http": _Pool, "https": _TlsPool}
    return pools
