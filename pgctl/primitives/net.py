"""The HTTP client: urllib3, with one deadline for a whole request. Knows no path of any service.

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

from pgctl.primitives import linux, resolver, threads
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import CertificateRefused, ConfigError, NoReply, NotSent
from pgctl.primitives.http_connection import Exchange, new_pools
from pgctl.primitives.tls_files import RenewedContext
from pgctl.primitives.units import Seconds

_BODY_LIMIT = 64 * 1024**2
_AT_ONCE = 1024**2
_PORTS = {"http": 80, "https": 443}

# urllib3 logs whole URLs, which may hold a token.
logging.getLogger("urllib3").setLevel(logging.ERROR)


@dataclass(frozen=True, slots=True)
class Tls:
    """Certificates for both sides: paths of PEM files, or their texts. An empty one is not used.

    No `cacert`: the system's CAs are trusted. `cert_text` has certificate and key. `verify` False accepts any certificate,
    `check_host` False any name in a valid one.
    """

    cacert: str = ""
    cert: str = ""
    key: str = ""
    key_password: str = field(default="", repr=False)
    verify: bool = True
    check_host: bool = True
    cacert_text: str = ""
    cert_text: str = field(default="", repr=False)

    def context(self) -> ssl.SSLContext:
        """Raises ConfigError when a file cannot be used."""
        try:
            context = ssl.create_default_context(cafile=self.cacert or None, cadata=self.cacert_text or None)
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
            raise ConfigError(
                f"could not load TLS {f'files {files}' if files else 'texts'}", detail=_reason(error)
            ) from error
        return context


class Response(NamedTuple):
    """A complete answer. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")

    def json(self) -> object:
        """The body as JSON. Raises ValueError."""
        document: object = json.loads(self.body.decode())
        return document


class Stream:
    """A streamed answer, header names in lower case. `close`, from any thread, ends the reading at once."""

    def __init__(self, exchange: Exchange, response: BaseHTTPResponse, clock: Clock) -> None:
        self.status = response.status
        self.headers = _headers(response)
        self._exchange = exchange
        self._response = response
        self._clock = clock
        self._closed = self._reading = False

    def lines(self, timeout: Seconds) -> Iterator[bytes]:
        """Non-empty lines as they come; ends when `timeout` is over or on `close`, and cannot be read again after.

        Raises NoReply when the other side ended the answer or the connection broke.
        """
        self._reading = True
        try:
            yield from self._read_lines(timeout)
        finally:
            self._response.close()

    def _read_lines(self, timeout: Seconds) -> Iterator[bytes]:
        rest, deadline = b"", self._clock.now() + timeout
        while (left := deadline - self._clock.now()) > 0:
            try:
                assert self._exchange.wire is not None
                self._exchange.wire.settimeout(left)
                piece = self._response.read1(_AT_ONCE)
            except (HTTPError, OSError, ValueError, AttributeError) as error:  # the latter two: closed meanwhile
                if self._closed or isinstance(error, ReadTimeoutError):
                    return
                raise NoReply("the stream broke", detail=_reason(_cause(error))) from error
            if not piece and self._closed:
                return
            if not piece:
                raise NoReply("the stream was ended by the other side")
            *whole, rest = (rest + piece).split(b"\n")
            yield from (line for line in whole if line.strip())

    def close(self) -> None:
        """Ends the stream. Harmless twice.

        The thread that reads closes the socket: over TLS it would continue with the next file that gets the same number.
        """
        self._closed = True
        self._exchange.cancel()
        if not self._reading:
            self._response.close()


class _Server(NamedTuple):
    """The server that a URL names."""

    scheme: str
    host: str
    port: int

    @property
    def place(self) -> str:
        """host:port for messages, without credentials."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Http:
    """A client for any number of servers, which keeps connections; may be used from several threads at once."""

    def __init__(self, tls: Tls | None = None, *, clock: Clock | None = None, proxy: str = "") -> None:
        """`request` goes through the web `proxy`, if there is one. Raises ConfigError for it, and for unusable TLS files."""
        self._clock = clock or SystemClock()
        tls = tls or Tls()
        files = (tls.cacert, tls.cert, tls.key)
        renewed = threads.once(partial(RenewedContext[ssl.SSLContext], files, tls.context))
        if any(files):  # unusable files are reported now; without files the first https request makes the context
            renewed()
        self._context = lambda: renewed().current()
        self._check_host = tls.check_host
        self._new_pools = partial(new_pools, *_read_proxy(proxy)) if proxy else new_pools
        self._pools = self._new_pools()
        self._under_way: set[Exchange] = set()
        self._closed = self._aborted = False

    def with_own_connections(self) -> "Http":
        """Returns a client with the same settings that shares no connection with this one."""
        other = copy(self)
        other._pools = self._new_pools()
        other._under_way = set()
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
        """Sends, and reads the whole answer, within `timeout`. Raises NotSent; NoReply, also beyond `limit` bytes."""
        content = bytearray()

        def read(response: BaseHTTPResponse) -> None:
            while piece := response.read(_AT_ONCE):
                content.extend(piece)
                if len(content) > limit:
                    response.close()
                    raise ValueError(f"the answer is too large: more than {limit} bytes")

        _, response = self._exchange(self._pools, method, url, timeout, body, headers, read)
        return Response(response.status, _headers(response), bytes(content))

    def stream(
        self, method: str, url: str, *, timeout: Seconds, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> Stream:
        """Sends, and waits `timeout` for the head of the answer. Raises NotSent, NoReply."""
        pools = new_pools()  # its own: closing a stream that has ended must not interrupt another request
        return Stream(*self._exchange(pools, method, url, timeout, body, headers, lambda _: None), self._clock)

    def close(self) -> None:
        """Closes idle connections; those in use end with their request."""
        self._closed = True
        self._pools.clear()

    def abort(self) -> None:
        """Closes the client permanently: requests under way end with NoReply, later ones with NotSent."""
        self._aborted = True
        for exchange in tuple(self._under_way):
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
        """Sends the request, and calls `read` with the answer, both within `timeout`."""
        server, target = _split(url)
        if pools.proxy is not None and server.scheme == "http":  # https goes through a tunnel
            target = f"http://{server.place}{target}"
        given = {"user-agent": "pgctl", **(headers or {})}
        if any("\r" in text or "\n" in text for pair in given.items() for text in pair):
            raise NotSent(f"the request to {server.place} was not sent", detail="a header holds a line break")
        if timeout <= 0:
            raise NotSent(f"could not connect to {server.place}", detail="no time left")

        def talk() -> BaseHTTPResponse:
            if self._aborted:
                raise ConnectionError("closed meanwhile")
            pool = pools.connection_from_host(server.host, server.port, server.scheme)
            response = pool.urlopen(
                method,
                target,
                body,
                given,
                redirect=False,
                assert_same_host=False,
                timeout=timeout,
                preload_content=False,
                decode_content=False,
            )
            read(response)
            return response

        exchange = Exchange(talk, self._context, check_host=self._check_host)
        self._under_way.add(exchange)
        outcome = exchange.finish(timeout)
        self._under_way.discard(exchange)
        if self._closed:
            self.close()
        if not isinstance(outcome, Exception):
            return exchange, outcome
        cause = _cause(outcome)
        if refusal := _certificate_refusal(server, cause):
            raise refusal from cause
        kind, what = (NoReply, "no complete answer from") if exchange.wire else (NotSent, "could not connect to")
        raise kind(f"{what} {server.place}", detail=_reason(cause)) from cause


def _split(url: str) -> tuple[_Server, str]:
    """The server, and the target of the request. Raises NotSent."""
    try:
        parts = urlsplit(url)
        host = unquote(parts.hostname or "")
        host = host if host.isascii() else host.encode("idna").decode()
        server = _Server(parts.scheme, host, parts.port or _PORTS[parts.scheme])
    except (ValueError, KeyError) as error:
        raise NotSent("this is not the address of an HTTP server", detail=url.rpartition("@")[2]) from error
    return server, (parts.path or "/") + (f"?{parts.query}" if parts.query else "")


def web_proxy(url: str, environment: Mapping[str, str]) -> str:
    """The proxy for a URL by https_proxy, http_proxy and no_proxy, in either case; empty for none, as for loopback."""

    def variable(name: str) -> str:
        return environment.get(name, environment.get(name.upper(), "")).strip()

    server, _ = _split(url)
    exempt = [each.strip().lstrip(".").lower() for each in variable("no_proxy").split(",")]
    named = any(each in ("*", server.place) or f".{server.host}".endswith(f".{each}") for each in exempt if each)
    loopback = server.host in ("localhost", "::1") or server.host.startswith("127.")
    return "" if named or loopback else variable(f"{server.scheme}_proxy")


def _read_proxy(proxy: str) -> tuple[str, Mapping[str, str]]:
    """Its URL without the login, and the header with that. The error quotes nothing, as there may be a password."""
    url = proxy if "://" in proxy else f"http://{proxy}"
    try:
        server, _ = _split(url)
    except NotSent:
        server = None
    if server is None or server.scheme != "http" or not server.host:
        raise ConfigError("the web proxy is not http://[USER:PASSWORD@]HOST:PORT", hint="See https_proxy and http_proxy.")
    login = basic_auth_header(unquote(urlsplit(url).username or ""), unquote(urlsplit(url).password or ""))
    return f"http://{server.place}", {f"proxy-{name}": value for name, value in login.items()}


def _headers(response: BaseHTTPResponse) -> Mapping[str, str]:
    """Names in lower case; the values of a repeated header are joined."""
    return {name.lower(): value for name, value in response.headers.itermerged()}


def _connect(host: str, port: int, patience: float) -> socket.socket:
    """Connects to the first address that accepts. DNS and each address get `patience`. Raises OSError, UnicodeError."""
    *first, last = resolver.addresses(host, patience)
    for address in first:
        with suppress(OSError):
            return socket.create_connection((address, port), patience)
    return socket.create_connection((last, port), patience)


def answers_greeting(host: str, port: int, greeting: bytes, patience: Seconds) -> bool:
    """Whether the server answers this greeting. A connection proves nothing: the kernel accepts it for a hung program."""
    try:
        with _connect(host, port, patience) as wire:
            wire.sendall(greeting)
            return bool(wire.recv(1))
    except (OSError, UnicodeError):
        return False


def read_reply(host: str, port: int, question: bytes, tls: Tls | None, patience: Seconds) -> bytes:
    """Sends a question, and returns the first part of the reply. Raises NoReply, and ConfigError for TLS files."""
    try:
        plain = _connect(host, port, patience)
        with plain, tls.context().wrap_socket(plain, server_hostname=host) if tls else plain as wire:
            wire.sendall(question)
            return wire.recv(4096)
    except (OSError, UnicodeError) as error:
        raise NoReply(f"{host}:{port} gave no answer", detail=_reason(error)) from error


def accepts_connection(host: str, port: int, patience: Seconds) -> bool:
    """Returns whether a TCP connection can be made. Nothing is sent."""
    try:
        _connect(host, port, patience).close()
    except (OSError, UnicodeError):
        return False
    return True


def speaks_tls(url: str, patience: Seconds) -> bool:
    """Returns whether the URL's server presents a certificate. No CA is trusted, so the handshake ends there."""
    server, _ = _split(url)
    try:
        with _connect(server.host, server.port, patience / 2) as wire:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(wire, server_hostname=server.host).close()
    except (OSError, ValueError) as error:
        return isinstance(error, ssl.SSLCertVerificationError)
    return True


def is_own_address(address: str) -> bool:
    """Returns whether an IP address is on an interface of this host, for it is then its own source. Nothing is sent."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 1))
            return bool(probe.getsockname()[0] == address)
    except OSError:
        return False


def basic_auth_header(username: str, password: str) -> Mapping[str, str]:
    """The header of basic authentication; none without a user name."""
    token = base64.b64encode(f"{username}:{password}".encode()).decode()
    return {"authorization": f"Basic {token}"} if username else {}


def json_body(document: object) -> bytes:
    """Compact JSON. It is ASCII, so that any text can be sent."""
    return json.dumps(document, separators=(",", ":")).encode()


_MISSING = "none is configured"
_CERTIFICATE_ALERTS = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": _MISSING,
    "TLSV1_ALERT_UNKNOWN_CA": "its CA is not known there",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it has expired",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it is not accepted there",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it is not accepted there",
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "it was revoked",
}
"""OpenSSL's names. In TLS 1.3 they arrive after the request was sent, but it was not read: nothing was done."""


def _certificate_refusal(server: _Server, error: BaseException) -> CertificateRefused | None:
    """The server's refusal of our certificate, if that caused the error."""
    why = _CERTIFICATE_ALERTS.get(str(getattr(error, "reason", "")))
    asked = "asks for a" if why == _MISSING else "refused the"
    return CertificateRefused(f"{server.place} {asked} client certificate", detail=why) if why else None


def _cause(error: BaseException) -> BaseException:
    """The error that urllib3 has wrapped in its own."""
    while isinstance(error, HTTPError) and (inner := error.__cause__ or error.__context__):
        error = inner
    return error


def _reason(error: BaseException) -> str:
    """The error in a few words."""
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
