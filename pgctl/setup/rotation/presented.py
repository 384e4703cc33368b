"""Asks running programs which certificate they present. Nothing is sent but a TLS handshake."""

import socket
import ssl
from typing import NamedTuple

from pgctl.config.layout import Layout

SSL_REQUEST = bytes.fromhex("00000008 04d2162f")
"""SSLRequest, which one byte answers."""
PROXY_HEADER = b"PROXY UNKNOWN\r\n"
_TIMEOUT = 3.0


class Listener(NamedTuple):
    """`opening` precedes the handshake."""

    name: str
    address: str
    port: int
    opening: bytes = b""


def read_certificate(listener: Listener, layout: Layout) -> str | None:
    """Its own certificate, unverified; None if it has no TLS. Raises OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(layout.certificate, layout.key)
    with socket.create_connection((listener.address, listener.port), _TIMEOUT) as plain:
        plain.sendall(listener.opening)
        if listener.opening == SSL_REQUEST and plain.recv(1) == b"N":
            return None
        with context.wrap_socket(plain) as secured:
            return ssl.DER_cert_to_PEM_cert(secured.getpeercert(binary_form=True) or b"")
