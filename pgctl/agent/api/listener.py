"""Opens the REST server's sockets and loads its TLS files, as configured. Accepts no connection."""

import errno
import os
import socket
import ssl
from contextlib import suppress
from functools import partial

from pgctl.config.sections import RestSection
from pgctl.model.values import addresses
from pgctl.primitives import resolver
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.tls_files import RenewedContext

_RESOLVE_WITHIN = 1.0
_BACKLOG = 128
"""At least so many connections may wait: a load balancer's checks arrive together, and a lost one waits a second."""

_TCP_OPTIONS = (
    (socket.TCP_KEEPIDLE, 3),
    (socket.TCP_KEEPINTVL, 3),
    (socket.TCP_USER_TIMEOUT, 10_000),
    (socket.TCP_NODELAY, 1),
)
"""Keepalives begin after 3 s and repeat every 3 s, and a client that acknowledges nothing for 10 s is dropped."""


def open_sockets(section: RestSection) -> list[socket.socket]:
    """Returns a listening socket for each address of `restapi.listen`. Raises ConfigError.

    An address or address family that this host lacks is skipped, as long as another one works.
    """
    listen_text = addresses.join(section.listen_host or "*", section.listen_port)
    opened: list[socket.socket] = []
    absent_address_error: OSError | None = None
    for family, address in _bind_addresses(section, listen_text):
        try:
            is_dual_stack = address[0] == "::"
            opened.append(
                socket.create_server(address, family=family, backlog=backlog(section), dualstack_ipv6=is_dual_stack)
            )
        except OSError as error:
            if error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                absent_address_error = error
                continue
            close(opened)
            raise _listen_error(listen_text, section.listen_port, error) from error
        if family == socket.AF_INET6 and section.listen_host in ("", "*"):
            break  # this socket accepts IPv4 as well
    if not opened:
        raise _listen_error(listen_text, section.listen_port, absent_address_error)
    return opened


def resolve_names(section: RestSection) -> None:
    """Resolves the section's host names in advance, so that a reload has known addresses to use if DNS is slow.

    Raises ConfigError if DNS does not answer for a name that was never resolved. Other errors show when the name is used.
    """
    for name in map(str.strip, (section.listen_host, *section.allowlist)):
        if name in ("", "*") or "/" in name:  # a wildcard or a CIDR needs no lookup
            continue
        try:
            resolver.addresses(name, _RESOLVE_WITHIN)
        except TimeoutError as error:
            raise ConfigError(f'DNS does not answer for "{name}" in restapi', hint="Reload again when it does.") from error
        except (OSError, UnicodeError):
            continue


def backlog(section: RestSection) -> int:
    """How many connections may wait to be accepted."""
    return max(_BACKLOG, section.request_queue_size)


def _bind_addresses(section: RestSection, listen_text: str) -> list[tuple[int, tuple[str, int]]]:
    """Returns the pairs of address family and socket address to listen on, in the order to try them."""
    port = section.listen_port
    host = section.listen_host
    if host in ("", "*"):
        dual_stack = [(socket.AF_INET6, ("::", port))] if socket.has_dualstack_ipv6() else []
        return [*dual_stack, (socket.AF_INET, ("0.0.0.0", port))]
    try:
        resolved = resolver.addresses(host)
    except (OSError, UnicodeError) as error:
        raise ConfigError(
            f"cannot listen on {listen_text}",
            detail=str(error),
            hint="Set restapi.listen to an address of this host, or to *.",
        ) from error
    return [(socket.AF_INET6 if ":" in address else socket.AF_INET, (address, port)) for address in resolved]


def close(opened: list[socket.socket]) -> None:
    """Stops listening at once, even if a child process that was just forked still has the sockets open."""
    for listening in opened:
        with suppress(OSError):
            listening.shutdown(socket.SHUT_RDWR)
        listening.close()


def _listen_error(listen_text: str, port: int, error: OSError | None) -> ConfigError:
    """The error for an address that cannot be used, with a hint."""
    detail = os.strerror(error.errno).lower() if error and error.errno else "no address found"
    hint = "Set restapi.listen to an address of this host, or to *."
    if error is not None and error.errno == errno.EADDRINUSE:
        hint = (
            f"Another program listens there: find it with `ss -ltnp 'sport = :{port}'`, and stop it or change "
            "restapi.listen."
        )
    elif error is not None and error.errno in (errno.EACCES, errno.EPERM):
        hint = "Ports below 1024 need a privilege: choose a higher one in restapi.listen."
    return ConfigError(f"cannot listen on {listen_text}", detail=detail, hint=hint)


def set_tcp_options(accepted: socket.socket) -> None:
    """Makes the kernel notice within seconds that a client is gone."""
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in _TCP_OPTIONS:
        accepted.setsockopt(socket.IPPROTO_TCP, option, value)


def tls_context(section: RestSection) -> ssl.SSLContext:
    """Returns the TLS context. Each handshake uses the files as they are then, so a renewed certificate needs no reload.

    Raises ConfigError when a file or the ciphers cannot be used.
    """
    tls_files = (section.certfile, section.keyfile, section.cafile)
    renewed = RenewedContext(tls_files, partial(_load_context, section))

    def use_current_files(connection: ssl.SSLObject, name: str, context: ssl.SSLContext) -> None:
        connection.context = renewed.current()

    first_context = renewed.current()
    # OpenSSL calls this in each handshake, whether the client names a server or not.
    first_context.sni_callback = use_current_files
    return first_context


def _load_context(section: RestSection) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=section.cafile or None)
        context.load_cert_chain(section.certfile, section.keyfile or None, lambda: section.keyfile_password)
        if section.ciphers:
            context.set_ciphers(section.ciphers)
    except (OSError, ValueError) as error:
        files = ", ".join(name for name in (section.certfile, section.keyfile, section.cafile) if name)
        raise ConfigError(
            "cannot set up TLS for the REST API",
            detail=f"{files}: {error}",
            hint="Check restapi.certfile, keyfile, keyfile_password, cafile and ciphers.",
        ) from error
    # A missing certificate does not fail the handshake, which would explain nothing. `access` refuses it with a message.
    context.verify_mode = ssl.CERT_OPTIONAL if section.asks_for_certificate else ssl.CERT_NONE
    return context
