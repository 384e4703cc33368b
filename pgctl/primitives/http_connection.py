"""Adds two things to urllib3: one deadline for a whole request, and a record of whether the request was sent.

Each request is an `Exchange`, and runs in a thread of its own (`threads`), so that the caller can stop waiting. The
subclasses of urllib3's connections report their progress to the exchange that uses them. They find it in a thread-local
variable, because urllib3 cannot pass it to them.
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

_MAX_SERVERS = 1000
_MAX_IDLE_CONNECTIONS = 4
"""The number of idle connections that are kept for each server."""
_this_thread = threading.local()
"""Its attribute `exchange` is the exchange that the current thread runs."""


class Exchange:
    """One request and its answer. `finish` runs the function `send_and_read`, and waits for it until a deadline.

    The deadline also holds for an unresponsive name server, a host with several addresses, and an answer that arrives byte
    by byte.
    """

    def __init__(
        self, send_and_read: Callable[[], BaseHTTPResponse], tls_context: Callable[[], ssl.SSLContext], *, check_host: bool
    ) -> None:
        self.tls_context = tls_context
        self.check_host = check_host
        """Whether to verify the server's host name.

        The TLS context's `check_hostname` cannot be used for this, because urllib3 clears it when it compares names itself.
        """
        self.used_socket: socket.socket | None = None
        """The socket on which the request was sent; None if it was not sent."""
        self.certificate = b""
        """The certificate that the server has presented, in DER; empty without TLS."""
        self.resolving = False
        """Whether the request is waiting for DNS, so that a timeout can name that as its cause."""
        self._send_and_read = send_and_read
        self._outcome: BaseHTTPResponse | Exception | None = None
        self._is_sending_forbidden = False
        self._has_caller_given_up = False
        self._lock = threading.Lock()

    def _run(self) -> None:
        _this_thread.exchange = self
        try:
            self._deliver(self._send_and_read())
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._outcome = error
        finally:
            del _this_thread.exchange

    def _deliver(self, response: BaseHTTPResponse) -> None:
        """Keeps the answer for the caller, or closes it if the caller has stopped waiting."""
        with self._lock:
            if self._has_caller_given_up:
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
        with self._lock:
            if self._outcome is not None:
                return self._outcome
            self._has_caller_given_up = True
        self.cancel()
        return socket.gaierror(socket.EAI_AGAIN, "timed out") if self.resolving else TimeoutError()

    def cancel(self) -> None:
        """Forbids sending, and wakes the thread that waits on the socket. Any thread may call it."""
        with self._lock:
            self._is_sending_forbidden = True
        if self.used_socket is not None:
            with suppress(OSError):  # closed already
                socket.socket.shutdown(self.used_socket, socket.SHUT_RDWR)  # only the reading thread may shut TLS down

    def begin_sending(self, used_socket: socket.socket) -> None:
        """Records that the request is about to be sent on this socket. Raises TimeoutError if the exchange was cancelled."""
        with self._lock:
            if self._is_sending_forbidden:
                raise TimeoutError
            self.used_socket = used_socket


def _current_exchange() -> Exchange:
    return cast(Exchange, _this_thread.exchange)


class _Connection(HTTPConnection):
    _certificate = b""

    def _new_conn(self) -> socket.socket:
        """Connects to the first of the host's addresses that accepts. TLS and the request still use the host's name."""
        host_name = self._dns_host  # urllib3 connects to this attribute, so it is set to each address in turn
        exchange = _current_exchange()
        exchange.resolving = True
        *other_addresses, last_address = resolver.addresses(host_name.strip("[]"))
        exchange.resolving = False
        try:
            for address in other_addresses:
                self._dns_host = address
                with suppress(HTTPError):
                    return super()._new_conn()
            self._dns_host = last_address
            return super()._new_conn()
        finally:
            self._dns_host = host_name

    def request(self, *args: Any, **options: Any) -> None:
        """Connects before it records the request as sent, so that a failure to connect counts as not sent."""
        if self.sock is None:
            self.connect()
        exchange = _current_exchange()
        exchange.certificate = self._certificate
        exchange.begin_sending(self.sock)
        with suppress(ssl.SSLEOFError):  # a server that refuses our certificate may still say why
            super().request(*args, **options)


class _TlsConnection(_Connection, HTTPSConnection):
    def connect(self) -> None:
        """Connects with the current TLS context, so that renewed certificates take effect."""
        self.ssl_context = _current_exchange().tls_context()
        self.cert_reqs = self.ssl_context.verify_mode
        # For urllib3, None means to verify the URL's host name, and False to verify no name.
        self.assert_hostname = None if _current_exchange().check_host else False
        super().connect()
        self._certificate = cast(ssl.SSLSocket, self.sock).getpeercert(binary_form=True) or b""
        self.is_verified = True  # or urllib3 warns of each request if the configuration turns verification off


class _Pool(HTTPConnectionPool):
    ConnectionCls = _Connection


class _TlsPool(HTTPSConnectionPool):
    ConnectionCls = _TlsConnection


def new_pools(proxy: str = "", proxy_headers: Mapping[str, str] | None = None) -> PoolManager:
    """Returns connection pools whose requests must run in an `Exchange`. They connect through the web `proxy`, if any."""
    options: dict[str, Any] = {"num_pools": _MAX_SERVERS, "maxsize": _MAX_IDLE_CONNECTIONS, "retries": False}
    pools = ProxyManager(proxy, proxy_headers=proxy_headers, **options) if proxy else PoolManager(**options)
    pools.pool_classes_by_scheme = {"http": _Pool, "https": _TlsPool}
    return pools
