"""Asks running programs which certificate they present. Nothing is sent but a TLS handshake."""

import socket
import ssl
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.primitives.net import Tls

SSL_REQUEST = bytes.fromhex("00000008 04d2162f")
"""The message by which a client of PostgreSQL asks for TLS. The answer is one byte: S for yes, N for no."""
PROXY_HEADER = b"PROXY UNKNOWN\r\n"
"""The header of the PROXY protocol, which HAProxy expects first on its port for members."""
_TIMEOUT = 3.0


class Listener(NamedTuple):
    """A program that accepts TLS connections. `opening` is what a client must send before the handshake."""

    name: str
    address: str
    port: int
    opening: bytes = b""


def read_certificate(listener: Listener, layout: Layout) -> str | None:
    """Returns the certificate that the program presents, unverified; None if it has no TLS. Raises OSError."""
    context = Tls(verify=False).context()
    context.load_cert_chain(layout.certificate, layout.key)
    with socket.create_connection((listener.address, listener.port), _TIMEOUT) as connection:
        connection.sendall(listener.opening)
        if listener.opening == SSL_REQUEST and connection.recv(1) == b"N":
            return None
        with context.wrap_socket(connection) as tls_connection:
            return ssl.DER_cert_to_PEM_cert(tls_connection.getpeercert(binary_form=True) or b"")
