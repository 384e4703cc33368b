"""The cluster's certificate authority (CA), and the certificates that it signs. Reads and writes no file.

One certificate serves a host for etcd, for the REST API and for PostgreSQL, as server and client. Its agent renews it.

`x509` is imported only to create or sign something, so that an idle agent and most commands do without `cryptography`.
"""

import hashlib
import re
import ssl
from collections.abc import Sequence

from pgctl.config.layout import Layout
from pgctl.primitives.units import Wall
from pgctl.setup.steps import Generate, Step

_CA_DAYS, _HOST_DAYS = 36500, 800
"""Days of validity. The CA outlives the cluster. Browsers refuse a server certificate valid for over 825 days."""


def name_error(name: str) -> str | None:
    """Why a host cannot have this name, which appears in certificates, files and commands; None if it can."""
    fits = re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?", name)
    return None if fits else f'"{name}" is not the name of a host: use letters, digits, "-" and "."'


def create(layout: Layout) -> Step:
    """The step that creates the CA."""

    def make(now: Wall) -> tuple[str, str]:
        from pgctl.setup import x509

        return x509.new_ca(now, _CA_DAYS)

    return Generate((layout.ca_key, layout.ca_certificate), "a new key and certificate for the cluster's CA", make)


def request_certificate(layout: Layout, name: str) -> Step:
    """The step that creates this host's key, which never leaves it, and its request for a certificate."""

    def make(_: Wall) -> tuple[str, str]:
        from pgctl.setup import x509

        return x509.new_request(name)

    return Generate((layout.key, layout.request), f"a new key and a certificate request for {name}", make)


def sign(
    request: str,
    ca_certificate: str,
    ca_key: str,
    *,
    name: str,
    address: str,
    now: Wall,
    witness: bool = False,
    also: Sequence[str] = (),
) -> str:
    """The certificate for `request`, followed by the CA's. Raises PgctlError.

    `also` are more addresses or names of the host. etcd refuses a peer that connects from one that its certificate lacks.
    A witness has no agent to renew its certificate, so that lasts as long as the CA's.
    """
    from pgctl.setup import x509

    days = _CA_DAYS if witness else _HOST_DAYS
    return (
        x509.sign(request, ca_certificate, ca_key, name=name, addresses=(address, *also), now=now, days=days)
        + ca_certificate
    )


def certify(layout: Layout, name: str, address: str, also: Sequence[str] = ()) -> tuple[Step, ...]:
    """The steps that create the key and the certificate of the host that has the CA."""

    def make(now: Wall, request: str, ca_certificate: str, ca_key: str) -> tuple[str]:
        return (sign(request, ca_certificate, ca_key, name=name, address=address, now=now, also=also),)

    what = f"a certificate for {name}, {address} and localhost, signed by the CA"
    reads = (layout.request, layout.ca_certificate, layout.ca_key)
    return request_certificate(layout, name), Generate((layout.certificate,), what, make, reads)


def names_in(certificate: str) -> tuple[str, ...]:
    """The names and addresses for which a certificate is valid."""
    from pgctl.setup import x509

    return x509.names_in(certificate)


def fingerprint(certificate: str) -> str:
    """SHA-256 of a certificate in PEM. Raises ValueError for a text that is none."""
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate.strip())).hexdigest()


def digest(text: str) -> str:
    """SHA-256, in hexadecimal digits."""
    return hashlib.sha256(text.encode()).hexdigest()
