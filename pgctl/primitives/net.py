"""Provides the HTTP client, which is urllib3 with one deadline for a whole request, and a few probes of TCP ports.

A caller that writes must know whether the other side can have read the request. So there are two failures. `NotSent`:
nothing left this host. `NoReply`: the request may have been carried out, and no complete answer came. A complete answer is a
`Response`, whatever its status.

The client repeats no request, follows no redirect, asks for no compression, and uses a web proxy only if it is given one.
"""

import base64
import json
import logging
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from http.client import IncompleteRead
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from urllib3 import BaseHTTPResponse, PoolManager
from urllib3.exceptions import HTTPError, ReadTimeoutError

from pgctl.primitives import linux, resolver, threads, tls_files
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import CertificateRefused, ConfigError, NoReply, NotSent
from pgctl.primitives.http_connection import Exchange, new_pools
from pgctl.primitives.tls_files import RenewedContext
from pgctl.primitives.units import Seconds

_BODY_LIMIT = 64 * 1024**2
_CHUNK_BYTES = 1024**2
_DEFAULT_PORTS = {"http": 80, "https": 443}

# urllib3 logs whole URLs, which may hold a token.
logging.getLogger("urllib3").setLevel(logging.ERROR)


@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS settings of a client. An empty field is not used.

    `cacert`, `cert` and `key` are paths of PEM files. Without a CA, the system's CAs are trusted.
    """

    cacert: str = ""
    cert: str = ""
    key: str = ""
    key_password: str = field(default="", repr=False)
    verify: bool = True
    """If False, any certificate of the server is accepted."""
    check_host: bool = True
    """If False, a valid certificate is accepted whatever host it names."""
    cacert_text: str = ""
    """The CA's certificate itself, in PEM."""
    cert_text: str = field(default="", repr=False)
    """The client's certificate and key themselves, in PEM."""

    def context(self) -> ssl.SSLContext:
        """Returns a new client context with these settings. Raises ConfigError if a file or a text cannot be used."""
        try:
            if self.verify or self.cacert or self.cacert_text:
                context = ssl.create_default_context(cafile=self.cacert or None, cadata=self.cacert_text or None)
            else:  # the system's CAs are slow to load, and would not be used
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = self.verify and self.check_host
            context.verify_mode = ssl.CERT_REQUIRED if self.verify else ssl.CERT_NONE
            if self.cert:
                context.load_cert_chain(self.cert, self.key or None, lambda: self.key_password)
            if self.cert_text:
                with open(linux.memfd_create("certificate"), "wb") as file:  # OpenSSL takes a key from a file only
                    file.write(self.cert_text.encode())
                    file.flush()
                    context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        except (OSError, ValueError) as error:
            files = ", ".join(name for name in (self.cacert, self.cert, self.key) if name)
            source = f"files {files}" if files else "texts"
            raise ConfigError(f"could not load TLS {source}", detail=_describe_error(error)) from error
        tls_files.adjust(context)
        return context


class Response(NamedTuple):
    """A complete answer. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    certificate: bytes = b""
    """The certificate that the server has presented, in DER; empty without TLS."""

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")

    def json(self) -> object:
        """The body as JSON. Raises ValueError."""
        document: object = json.loads(self.body.decode())
        return document


class Stream:
    """An answer that is read while it arrives. Header names are in lower case. Any thread may `close` it at any time."""

    def __init__(self, exchange: Exchange, response: BaseHTTPResponse, clock: Clock) -> None:
        self.status = response.status
        self.headers = _lower_case_headers(response)
        self._exchange = exchange
        self._response = response
        self._clock = clock
        self._closed = False
        self._has_reader = False

    def lines(self, timeout: Seconds) -> Iterator[bytes]:
        """Yields the non-empty lines as they arrive, until `timeout` has passed or `close` is called. It works only once.

        Raises NoReply if the other side ends the answer or the connection breaks.
        """
        self._has_reader = True
        try:
            yield from self._read_lines(timeout)
        finally:
            self._response.close()

    def _read_lines(self, timeout: Seconds) -> Iterator[bytes]:
        partial_line = b""
        deadline = self._clock.now() + timeout
        while (remaining_s := deadline - self._clock.now()) > 0:
            try:
                assert self._exchange.used_socket is not None
                self._exchange.used_socket.settimeout(remaining_s)
                chunk = self._response.read1(_CHUNK_BYTES)
            except (HTTPError, OSError, ValueError, AttributeError) as error:  # urllib3 raises the last two after `close`
                if self._closed or isinstance(error, ReadTimeoutError):
                    return
                raise NoReply("the stream broke", detail=_describe_error(_original_error(error))) from error
            if not chunk and self._closed:
                return
            if not chunk:
                raise NoReply("the stream was ended by the other side")
            *complete_lines, partial_line = (partial_line + chunk).split(b"\n")
            yield from (line for line in complete_lines if line.strip())

    def close(self) -> None:
        """Ends the stream. It may be called more than once.

        If a thread is reading, it is only woken, and closes the socket itself. Were the socket closed here, a new file could
        get the same descriptor, and OpenSSL in the reading thread would read from that file.
        """
        self._closed = True
        self._exchange.cancel()
        if not self._has_reader:
            self._response.close()


class _Server(NamedTuple):
    """The server that a URL names."""

    scheme: str
    host: str
    port: int

    @property
    def address(self) -> str:
        """The text `host:port`, without credentials, as messages show it."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Http:
    """An HTTP client for any number of servers. It keeps connections open, and several threads may use it at once."""

    def __init__(self, tls: Tls | None = None, *, clock: Clock | None = None, proxy: str = "") -> None:
        """Raises ConfigError for unusable TLS files or an invalid `proxy`. Only `request` uses that web proxy."""
        self._clock = clock or SystemClock()
        tls = tls or Tls()
        files = (tls.cacert, tls.cert, tls.key)
        # The TLS context is built at its first use. With files that is now, so that an unusable one is reported at once.
        get_renewed_context = threads.once(partial(RenewedContext[ssl.SSLContext], files, tls.context))
        if any(files):
            get_renewed_context()
        self._context = lambda: get_renewed_context().current()
        self._check_host = tls.check_host
        proxy_url, proxy_headers = _parse_proxy(proxy) if proxy else ("", None)
        self._new_pools = partial(new_pools, proxy_url, proxy_headers)
        self._pools = self._new_pools()
        self._running_exchanges: set[Exchange] = set()
        self._closed = False
        """Whether `close` was called. Requests still work, but their connections are not kept."""
        self._aborted = False
        """Whether `abort` was called. No request is sent any more."""

    def with_own_connections(self) -> "Http":
        """Returns a client with the same settings that shares no connection with this one."""
        other = copy(self)
        other._pools = self._new_pools()
        other._running_exchanges = set()
        return other

    def request(
        self,
        method: str,
        url: str,
        *,
        timeout: Seconds,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        limit: int = _BODY_LIMIT,
    ) -> Response:
        """Sends a request and reads the whole answer, within `timeout`.

        Raises NotSent or NoReply. An answer of more than `limit` bytes is NoReply too.
        """
        content = bytearray()

        def read_body(response: BaseHTTPResponse) -> None:
            while chunk := response.read(_CHUNK_BYTES):
                content.extend(chunk)
                if len(content) > limit:
                    response.close()
                    raise ValueError(f"the answer is too large: more than {limit} bytes")

        exchange, response = self._exchange(self._pools, method, url, timeout, body, headers, read=read_body)
        return Response(response.status, _lower_case_headers(response), bytes(content), exchange.certificate)

    def stream(
        self, method: str, url: str, *, timeout: Seconds, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> Stream:
        """Sends a request, and waits up to `timeout` for the headers of the answer. Raises NotSent or NoReply."""
        # `Stream.close` shuts the socket down. In a shared pool, another request could be using that socket by then.
        pools = new_pools()
        exchange, response = self._exchange(pools, method, url, timeout, body, headers, read=_leave_body_unread)
        return Stream(exchange, response, self._clock)

    def close(self) -> None:
        """Closes idle connections; those in use end with their request."""
        self._closed = True
        self.drop_idle_connections()

    def drop_idle_connections(self) -> None:
        """Makes the next request open a new connection."""
        self._pools.clear()

    def abort(self) -> None:
        """Closes the client permanently: requests under way end with NoReply, later ones with NotSent."""
        self._aborted = True
        for exchange in tuple(self._running_exchanges):
            exchange.cancel()
        self.close()

    def _exchange(
        self,
        pools: PoolManager,
        method: str,
        url: str,
        timeout: Seconds,
        body: bytes | None,
        headers: Mapping[str, str] | None,
        read: Callable[[BaseHTTPResponse], None],
    ) -> tuple[Exchange, BaseHTTPResponse]:
        """Sends the request, and calls `read` with the answer, both within `timeout`. Raises NotSent or NoReply.

        An `Exchange` is one request with its answer, which another thread can cancel.
        """
        server, target = _split_url(url)
        # A web proxy needs the whole URL in the request. For https it only provides a tunnel, and the path is enough.
        if pools.proxy is not None and server.scheme == "http":
            target = f"http://{server.address}{target}"
        all_headers = {"user-agent": "pgctl", **(headers or {})}
        if any(map(_has_line_break, (*all_headers, *all_headers.values()))):
            raise NotSent(f"the request to {server.address} was not sent", detail="a header holds a line break")
        if timeout <= 0:
            raise NotSent(f"could not connect to {server.address}", detail="no time left")

        def send_and_read() -> BaseHTTPResponse:
            if self._aborted:
                raise ConnectionError("closed meanwhile")
            pool = pools.connection_from_host(server.host, server.port, server.scheme)
            response = pool.urlopen(
                method,
                target,
                body,
                all_headers,
                redirect=False,
                assert_same_host=False,
                timeout=timeout,
                preload_content=False,
                decode_content=False,
            )
            read(response)
            return response

        exchange = Exchange(send_and_read, self._context, check_host=self._check_host)
        outcome = self._run_exchange(exchange, timeout)
        if isinstance(outcome, Exception):
            cause = _original_error(outcome)
            raise _request_error(server, cause, was_sent=exchange.used_socket is not None) from cause
        return exchange, outcome

    def _run_exchange(self, exchange: Exchange, timeout: Seconds) -> BaseHTTPResponse | Exception:
        """Runs the exchange so that `abort` can cancel it, and returns its answer or its error."""
        self._running_exchanges.add(exchange)
        outcome = exchange.finish(timeout)
        self._running_exchanges.discard(exchange)
        if self._closed:  # the request has returned its connection to the pool after `close` had emptied that
            self.close()
        return outcome


def _leave_body_unread(_response: BaseHTTPResponse) -> None:
    """Reads nothing, because `Stream.lines` reads the body later."""


def _has_line_break(text: str) -> bool:
    return "\r" in text or "\n" in text


def _request_error(server: _Server, cause: BaseException, *, was_sent: bool) -> NotSent | NoReply:
    """Returns the error for a failed request, whose class says whether the server can have read the request."""
    if refusal := _certificate_refusal(server, cause):
        return refusal
    if was_sent:
        return NoReply(f"no complete answer from {server.address}", detail=_describe_error(cause))
    return NotSent(f"could not connect to {server.address}", detail=_describe_error(cause))


def _split_url(url: str) -> tuple[_Server, str]:
    """Returns the URL's server, and its path with the query. Raises NotSent for an invalid URL."""
    try:
        parts = urlsplit(url)
        host = unquote(parts.hostname or "")
        host = host if host.isascii() else host.encode("idna").decode()
        server = _Server(parts.scheme, host, parts.port or _DEFAULT_PORTS[parts.scheme])
    except (ValueError, KeyError) as error:
        raise NotSent("this is not the address of an HTTP server", detail=url.rpartition("@")[2]) from error
    return server, (parts.path or "/") + (f"?{parts.query}" if parts.query else "")


def web_proxy(url: str, environment: Mapping[str, str]) -> str:
    """Returns the web proxy for a URL, or an empty text if it needs none, as a loopback address never does.

    It follows the variables https_proxy, http_proxy and no_proxy, in lower or upper case.
    """

    def variable(name: str) -> str:
        return environment.get(name, environment.get(name.upper(), "")).strip()

    server, _ = _split_url(url)
    domains = [item.strip().lstrip(".").lower() for item in variable("no_proxy").split(",")]
    is_exempt = any(
        domain in ("*", server.address) or f".{server.host}".endswith(f".{domain}") for domain in domains if domain
    )
    is_loopback = server.host in ("localhost", "::1") or server.host.startswith("127.")
    return "" if is_exempt or is_loopback else variable(f"{server.scheme}_proxy")


def _parse_proxy(proxy: str) -> tuple[str, Mapping[str, str]]:
    """Returns the proxy's URL without the login, and the header for that login.

    Raises ConfigError, which does not quote the URL, because that may hold a password.
    """
    url = proxy if "://" in proxy else f"http://{proxy}"
    try:
        server, _ = _split_url(url)
    except NotSent:
        server = None
    if server is None or server.scheme != "http" or not server.host:
        raise ConfigError("the web proxy is not http://[USER:PASSWORD@]HOST:PORT", hint="See https_proxy and http_proxy.")
    login = basic_auth_header(unquote(urlsplit(url).username or ""), unquote(urlsplit(url).password or ""))
    return f"http://{server.address}", {f"proxy-{name}": value for name, value in login.items()}


def _lower_case_headers(response: BaseHTTPResponse) -> Mapping[str, str]:
    """Returns the headers with their names in lower case. The values of a repeated header are joined."""
    return {name.lower(): value for name, value in response.headers.itermerged()}


def _connect(host: str, port: int, timeout: float) -> socket.socket:
    """Connects to the first address that accepts. DNS and each address get `timeout`. Raises OSError or UnicodeError."""
    if timeout <= 0:
        raise TimeoutError("timed out")  # `create_connection` would raise ValueError, and leave its socket open
    *other_addresses, last_address = resolver.addresses(host, timeout)
    for address in other_addresses:
        with suppress(OSError):
            return socket.create_connection((address, port), timeout)
    return socket.create_connection((last_address, port), timeout)


def answers_greeting(host: str, port: int, greeting: bytes, timeout: Seconds) -> bool:
    """Returns whether the server answers these bytes.

    A connection alone would prove nothing, because the kernel accepts it even for a hung program.
    """
    try:
        with _connect(host, port, timeout) as connection:
            connection.sendall(greeting)
            return bool(connection.recv(1))
    except (OSError, UnicodeError):
        return False


def read_reply(
    host: str, port: int, question: bytes, tls: Tls | None, timeout: Seconds, *, connect_timeout: Seconds | None = None
) -> bytes:
    """Sends a question, and returns the first part of the reply.

    Raises NotSent if there is no TCP connection, NoReply after that, and ConfigError for TLS files.
    """
    clock = SystemClock()
    deadline = clock.now() + timeout
    try:
        tcp_socket = _connect(host, port, connect_timeout or timeout)
    except (OSError, UnicodeError) as error:
        raise NotSent(f"could not connect to {host}:{port}", detail=_describe_error(error)) from error

    def limited(connection: socket.socket) -> socket.socket:
        connection.settimeout(max(deadline - clock.now(), 0.001))  # 0 would not wait at all
        return connection

    try:
        with tcp_socket:
            connection = tls.context().wrap_socket(limited(tcp_socket), server_hostname=host) if tls else tcp_socket
            with connection:
                limited(connection).sendall(question)
                return connection.recv(4096)
    except (OSError, UnicodeError) as error:
        raise NoReply(f"{host}:{port} gave no answer", detail=_describe_error(error)) from error


def accepts_connection(host: str, port: int, timeout: Seconds) -> bool:
    """Returns whether a TCP connection can be made. Nothing is sent."""
    try:
        _connect(host, port, timeout).close()
    except (OSError, UnicodeError):
        return False
    return True


def speaks_tls(url: str, timeout: Seconds) -> bool:
    """Returns whether the URL's server speaks TLS.

    The probe trusts no CA, so a failed verification is the expected proof: the server has presented a certificate.
    """
    server, _ = _split_url(url)
    context = Tls(verify=False).context()
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        with _connect(server.host, server.port, timeout / 2) as connection:
            context.wrap_socket(connection, server_hostname=server.host).close()
    except (OSError, ValueError) as error:
        return isinstance(error, ssl.SSLCertVerificationError)
    return True


def is_own_address(address: str) -> bool:
    """Returns whether an IP address is on an interface of this host. Nothing is sent.

    For a local destination, the kernel chooses that same address as the source.
    """
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 1))  # for UDP this only chooses the route, so any port will do
            return bool(probe.getsockname()[0] == address)
    except OSError:
        return False


def basic_auth_header(username: str, password: str) -> Mapping[str, str]:
    """Returns the header for HTTP basic authentication, or no header if there is no user name."""
    token = base64.b64encode(f"{username}:{password}".encode()).decode()
    return {"authorization": f"Basic {token}"} if username else {}


def json_body(document: object) -> bytes:
    """Returns the document as compact JSON. It is ASCII, so that any text can be sent."""
    return json.dumps(document, separators=(",", ":")).encode()


_NO_CERTIFICATE = "none is configured"
_CERTIFICATE_ALERTS = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": _NO_CERTIFICATE,
    "TLSV1_ALERT_UNKNOWN_CA": "its CA is not known there",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it has expired",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it is not accepted there",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it is not accepted there",
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "it was revoked",
}
"""OpenSSL's names of the alerts with which a server refuses a client certificate, each with its explanation.

In TLS 1.3 an alert arrives after the request was sent. But the server has not read the request, so it counts as not sent.
"""


def _certificate_refusal(server: _Server, error: BaseException) -> CertificateRefused | None:
    """Returns the server's refusal of our certificate, if that caused the error."""
    reason = _CERTIFICATE_ALERTS.get(str(getattr(error, "reason", "")))
    if not reason:
        return None
    verb = "asks for a" if reason == _NO_CERTIFICATE else "refused the"
    return CertificateRefused(f"{server.address} {verb} client certificate", detail=reason)


def _original_error(error: BaseException) -> BaseException:
    """Returns the original error that urllib3 has wrapped in its own."""
    while isinstance(error, HTTPError) and (inner := error.__cause__ or error.__context__):
        error = inner
    return error


def _describe_error(error: BaseException) -> str:
    """Describes a network error in a few words."""
    if isinstance(error, socket.gaierror):
        return "DNS does not answer" if error.errno == socket.EAI_AGAIN else "host name not found"
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, IncompleteRead):
        return "the other side closed the connection"
    if getattr(error, "reason", None) == "WRONG_VERSION_NUMBER":
        return "it does not speak TLS"
    if refusal := getattr(error, "verify_message", ""):  # an ssl.SSLCertVerificationError
        return f"certificate not accepted ({refusal})"
    return error.strerror.lower() if isinstance(error, OSError) and error.strerror else str(error)
