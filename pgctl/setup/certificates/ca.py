"""The cluster's certificate authority (CA), and the certificates that it signs. Reads and writes no file.

One certificate serves a host for etcd, for the REST API and for PostgreSQL, as server and client. The host's agent renews
it.

`ca.crt` has the certificates of the CAs that the host trusts, the cluster's own first. `ca.key` has the CA's key. After a
rotation of the CA it also has the *chain*: the certificates that link the new CA to the old one.

`x509` is imported only where it is needed, so that most commands do without the large library `cryptography`. An agent runs
the functions marked `offloaded` in a child process. That is slow, so the results that it needs repeatedly are cached.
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
from pgctl.setup.system.steps import Generate, Step

CA_DAYS = 36500
"""The days for which the CA is valid. It is meant to outlive the cluster."""
_HOST_DAYS = 800
"""The days for which a host's certificate is valid. Browsers refuse a server certificate valid for over 825 days."""
BACKDATED = 600
"""Seconds by which a replacement certificate is backdated, so that a peer whose clock is behind accepts it at once."""
_CACHE_SIZE = 16
_HOST_NAME = r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?"


def name_error(name: str) -> str | None:
    """Returns why a host cannot have this name, which appears in certificates, files and commands; None if it can."""
    if re.fullmatch(_HOST_NAME, name):
        return None
    return f'"{name}" is not the name of a host: use letters, digits, "-" and "."'


def create(layout: Layout) -> Step:
    """Returns the step that creates the CA."""

    def make(now: Wall) -> tuple[str, str]:
        from pgctl.setup.certificates import x509

        return x509.new_ca(now, CA_DAYS)

    return Generate((layout.ca_key, layout.ca_certificate), "a new key and certificate for the cluster's CA", make)


def request_certificate(layout: Layout, name: str) -> Step:
    """Returns the step that creates this host's key, which never leaves the host, and a certificate request for it."""
    description = f"a new key and a certificate request for {name}"
    return Generate((layout.key, layout.request), description, lambda _: new_request(name))


def new_request(name: str) -> tuple[str, str]:
    """Returns a new key, and a certificate request for it."""
    from pgctl.setup.certificates import x509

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
    """Returns the certificate for a host's `request`, followed by the CA's chain. Raises PgctlError.

    Every host's certificate is signed by this function. `also` are more addresses or names of the host: etcd refuses a peer
    that connects from an address that its certificate lacks. A witness has no agent to renew its certificate, so that is
    valid for as many days as a CA's.
    """
    from pgctl.setup.certificates import x509

    days = CA_DAYS if witness else _HOST_DAYS
    ca_chain = chain(ca_certificate, ca_key)
    certificate = x509.sign(request, ca_chain[-1], ca_key, name=name, addresses=(address, *also), now=now, days=days)
    return certificate + "".join(ca_chain)


def is_key_of(ca_key: str, ca_certificate: str) -> bool:
    """Returns whether the text of a `ca.key` belongs to a CA in the text of a `ca.crt`. Raises PgctlError."""
    from pgctl.setup.certificates import x509

    return any(x509.has_key(trusted, ca_key) for trusted in certificates.split(ca_certificate))


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def chain(ca_certificate: str, ca_key: str) -> tuple[str, ...]:
    """Returns the certificates that a host presents after its own. The last one is the CA's. Raises PgctlError.

    The arguments are the texts of `ca.crt` and `ca.key`. If `ca.key` has no chain, the result is the one certificate in
    `ca.crt` that belongs to the key.
    """
    from pgctl.setup.certificates import x509

    certificates_of_key = [trusted for trusted in certificates.split(ca_certificate) if x509.has_key(trusted, ca_key)]
    if stored_chain := certificates.split(ca_key):
        return stored_chain
    if certificates_of_key:
        return (certificates_of_key[0],)
    raise PgctlError("the CA's key does not match its certificate", hint="Copy ca.key and ca.crt from another member.")


@offloaded
def request_for(key: str, name: str) -> str:
    """Returns a certificate request for the key that a host already has. Raises PgctlError."""
    from pgctl.setup.certificates import x509

    return x509.request_for(key, name)


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def mark(certificate: str) -> str:
    """Returns the *mark* of the CA that has this certificate: a hash by which hosts compare their CAs.

    The CA's certificate has the same mark when another CA has cross-signed it. Raises PgctlError.
    """
    from pgctl.setup.certificates import x509

    return digest(x509.identity(certificate))


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def is_issued_by(certificate: str, issuer: str) -> bool:
    from pgctl.setup.certificates import x509

    return x509.is_issued_by(certificate, issuer)


def certify(layout: Layout, name: str, address: str, also: Sequence[str] = ()) -> tuple[Step, ...]:
    """Returns the steps that create the key and the certificate of the host that has the CA.

    `also` are more addresses or names of the host, for which the certificate is valid too.
    """

    def make(now: Wall, request: str, ca_certificate: str, ca_key: str) -> tuple[str]:
        return (sign(request, ca_certificate, ca_key, name=name, address=address, now=now, also=also),)

    description = f"a certificate for {name}, {address} and localhost, signed by the CA"
    input_files = (layout.request, layout.ca_certificate, layout.ca_key)
    return request_certificate(layout, name), Generate((layout.certificate,), description, make, input_files)


@lru_cache(maxsize=_CACHE_SIZE)
@offloaded
def names_in(certificate: str) -> tuple[str, ...]:
    """Returns the names and addresses for which a certificate is valid."""
    from pgctl.setup.certificates import x509

    return x509.names_in(certificate)


def fingerprint(certificate: str) -> str:
    """Returns the SHA-256 of the first certificate in a PEM text. Raises ValueError if the text has none."""
    first = next(iter(certificates.split(certificate)), "")
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(first)).hexdigest()


def digest(text: str) -> str:
    """Returns the SHA-256 of a text, in hexadecimal digits."""
    return hashlib.sha256(text.encode()).hexdigest()
