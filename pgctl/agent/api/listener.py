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

_TCP = ((socket.TCP_KEEPIDLE, 3), (socket.TCP_KEEPINTVL, 3), (socket.TCP_USER_TIMEOUT, 10_000), (socket.TCP_NODELAY, 1))


def open_sockets(section: RestSection) -> list[socket.socket]:
    """A listening socket for each address of `listen`. Raises ConfigError naming the address and what to do."""
    place = addresses.join(section.listen_host or "*", section.listen_port)
    opened: list[socket.socket] = []
    absent: OSError | None = None
    for family, address in _places(section, place):
        try:
            both = address[0] == "::"
            opened.append(socket.create_server(address, family=family, backlog=backlog(section), dualstack_ipv6=both))
        except OSError as error:
            if error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                absent = error
                continue
            close(opened)
            raise _refused(place, section.listen_port, error) from error
        if family == socket.AF_INET6 and section.listen_host in ("", "*"):
            break  # takes IPv4 as well
    if not opened:
        raise _refused(place, section.listen_port, absent)
    return opened


def resolve_names(section: RestSection) -> None:
    """Looks up the section's names, so that a reload, which runs in the loop, does not wait for DNS later.

    Raises ConfigError if DNS does not answer for a name that has no last address. Other errors are left to the name's user.
    """
    for name in map(str.strip, (section.listen_host, *section.allowlist)):
        if name in ("", "*") or "/" in name:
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


def _places(section: RestSection, place: str) -> list[tuple[int, tuple[str, int]]]:
    """(family, address) to listen on, in order."""
    port = section.listen_port
    host = section.listen_host
    if host in ("", "*"):
        wide = [(socket.AF_INET6, ("::", port))] if socket.has_dualstack_ipv6() else []
        return [*wide, (socket.AF_INET, ("0.0.0.0", port))]
    try:
        resolved = resolver.addresses(host)
    except (OSError, UnicodeError) as error:
        raise ConfigError(
            f"cannot listen on {place}", detail=str(error), hint="Set restapi.listen to an address of this host, or to *."
        ) from error
    return [(socket.AF_INET6 if ":" in address else socket.AF_INET, (address, port)) for address in resolved]


def close(opened: list[socket.socket]) -> None:
    """Stops listening at once, even if a child that is being started still has the sockets."""
    for each in opened:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
        each.close()


def _refused(place: str, port: int, error: OSError | None) -> ConfigError:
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
    return ConfigError(f"cannot listen on {place}", detail=detail, hint=hint)


def tune(accepted: socket.socket) -> None:
    """Makes the kernel notice within seconds that a client is gone."""
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in _TCP:
        accepted.setsockopt(socket.IPPROTO_TCP, option, value)


def context(section: RestSection) -> ssl.SSLContext:
    """The TLS context. Each handshake uses the files as they are then.

    Raises ConfigError when a file or the ciphers cannot be used.
    """
    renewed = RenewedContext((section.certfile, section.keyfile, section.cafile), partial(_load, section))

    def begin(connection: ssl.SSLObject, name: str, context: ssl.SSLContext) -> None:
        connection.context = renewed.current()

    found = renewed.current()
    found.sni_callback = begin  # which OpenSSL calls in each handshake, whether the client names a server or not
    return found


def _load(section: RestSection) -> ssl.SSLContext:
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
    # `access` refuses a client without a certificate. After a failed handshake the client could only guess what was done.
    context.verify_mode = ssl.CERT_OPTIONAL if section.asks_for_certificate else ssl.CERT_NONE
    return context
