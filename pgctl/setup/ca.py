"""The cluster's certificate authority (CA), and the certificates that it signs. Reads and writes no file.

One certificate serves a host for etcd, for the REST API and for PostgreSQL, as server and client. Its agent renews it.

`ca.crt` has the CAs that the host trusts, its own first. After a change of the CA, `ca.key` ends with its `chain`.

`x509` is imported only to create or sign something, so that most commands do without `cryptography`. An agent offloads
those functions. That starts a process, so the answers that it polls for are cached.
"""

import hashlib
import re
import ssl
from collections.abc import Sequence
from functools import lru_cache

from pgctl.config.layout import Layout
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.offload import offloaded
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup.steps import Generate, Step

CA_DAYS, _HOST_DAYS = 36500, 800
"""Days of validity. The CA outlives the cluster. Browsers refuse a server certificate valid for over 825 days."""
BACKDATED = 600
"""Seconds. What replaces a certificate must be valid at once, also for a peer whose clock is a little behind."""
_CACHE_SIZE = 16


def name_error(name: str) -> str | None:
    """Why a host cannot have this name, which appears in certificates, files and commands; None if it can."""
    fits = re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?", name)
    return None if fits else f'"{name}" is not the name of a host: use letters, digits, "-" and "."'


def create(layout: Layout) -> Step:
    """The step that creates the CA."""

    def make(now: Wall) -> tuple[str, str]:
        from pgctl.setup import x509

        return x509.new_ca(now, CA_DAYS)

    return Generate((layout.ca_key, layout.ca_certificate), "a new key and certificate for the cluster's CA", make)


def request_certificate(layout: Layout, name: str) -> Step:
    """The step that creates this host's key, which never leaves it, and its request for a certificate."""
    what = f"a new key and a certificate request for {name}"
    return Generate((layout.key, layout.request), what, lambda _: new_request(name))


def new_request(name: str) -> tuple[str, str]:
    """Returns a new key, and a certificate request for it."""
    from pgctl.setup import x509

    return x509.new_request(name)


@offloaded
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
    """The certificate for `request`, followed by the CA's `chain`. All are signed here. Raises PgctlError.

    `also` are more addresses or names of the host. etcd refuses a peer that connects from one that its certificate lacks.
    A witness has no agent to renew its certificate, so that lasts as long as the CA's.
    """
    from pgctl.setup import x509

    days = CA_DAYS if witness else _HOST_DAYS
    above = chain(ca_certificate, ca_key)
    return x509.sign(request, above[-1], ca_key, name=name, addresses=(address, *also), now=now, days=days) + "".join(above)


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def chain(ca_certificate: str, ca_key: str) -> tuple[str, ...]:
    """What a host presents after its own certificate, from these two files. The last is the CA's. Raises PgctlError."""
    from pgctl.setup import x509

    own = [each for each in certificates.split(ca_certificate) if x509.has_key(each, ca_key)]
    if found := certificates.split(ca_key) or tuple(own[:1]):
        return found
    raise PgctlError("the CA's key does not match its certificate", hint="Copy ca.key and ca.crt from another member.")


@offloaded
def request_for(key: str, name: str) -> str:
    """A certificate request for the key that a host has. Raises PgctlError."""
    from pgctl.setup import x509

    return x509.request_for(key, name)


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def mark(certificate: str) -> str:
    """The same for a CA's certificate and for those that are cross-signed from it. Raises PgctlError."""
    from pgctl.setup import x509

    return digest(x509.identity(certificate))


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def is_issued_by(certificate: str, issuer: str) -> bool:
    from pgctl.setup import x509

    return x509.is_issued_by(certificate, issuer)


def certify(layout: Layout, name: str, address: str, also: Sequence[str] = ()) -> tuple[Step, ...]:
    """The steps that create the key and the certificate of the host that has the CA."""

    def make(now: Wall, request: str, ca_certificate: str, ca_key: str) -> tuple[str]:
        return (sign(request, ca_certificate, ca_key, name=name, address=address, now=now, also=also),)

    what = f"a certificate for {name}, {address} and localhost, signed by the CA"
    reads = (layout.request, layout.ca_certificate, layout.ca_key)
    return request_certificate(layout, name), Generate((layout.certificate,), what, make, reads)


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def names_in(certificate: str) -> tuple[str, ...]:
    """The names and addresses for which a certificate is valid."""
    from pgctl.setup import x509

    return x509.names_in(certificate)


def fingerprint(certificate: str) -> str:
    """SHA-256 of the first certificate in PEM. Raises ValueError for a text that has none."""
    first = next(iter(certificates.split(certificate)), "")
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(first)).hexdigest()


def digest(text: str) -> str:
    """SHA-256, in hexadecimal digits."""
    return hashlib.sha256(text.encode()).hexdigest()
