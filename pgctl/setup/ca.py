"""The OpenSSL commands that create the cluster's certificate authority and sign its certificates. Pure.

One certificate serves a host for etcd, for the REST API and for PostgreSQL, as server and client. Its agent renews it.
"""

import hashlib
import ipaddress
import re
import shlex
import ssl

from pgctl.setup.layout import Layout
from pgctl.setup.steps import Command, File, Step

_FOR_GOOD, _DAYS = 36500, 800
"""Days of validity. The authority outlives the cluster. Browsers refuse a server certificate valid for over 825 days."""
NOT_YET_VALID = "not yet valid"
"""Part of OpenSSL's error for a certificate that was signed while the clock was ahead."""
BEGIN_AGAIN = (
    "If the clock of the first host was ahead during `pgctl setup`, begin there again: "
    "systemctl stop pgctl-agent pgctl-etcd; rm /etc/pgctl/ca.* /etc/pgctl/host.*; pgctl setup"
)
"""The hint for a cluster of one member. Its server keeps its data."""
_NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


def name_error(name: str) -> str | None:
    """Why a host cannot have this name, which appears in certificates, files and commands; None if it can."""
    fits = re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?", name)
    return None if fits else f'"{name}" is not the name of a host: use letters, digits, "-" and "."'


def create(layout: Layout) -> Step:
    """Makes the authority."""
    names = (layout.ca_key, layout.ca_certificate)
    about = ("-subj", "/CN=pgctl", "-days", str(_FOR_GOOD), "-addext", "keyUsage=critical,keyCertSign,cRLSign")
    words = ("openssl", "req", "-x509", *_NEW_KEY, *about, "-keyout", names[0], "-out", names[1])
    return Command(words, makes=names)


def request_certificate(layout: Layout, name: str) -> Step:
    """Makes this host's key, which never leaves it, and its request for a certificate."""
    names = (layout.key, layout.request)
    words = ("openssl", "req", "-new", *_NEW_KEY, "-subj", f"/CN={name}", "-keyout", names[0], "-out", names[1])
    return Command(words, makes=names)


def extensions(name: str, address: str) -> str:
    """The extensions of a host's certificate. They also let local programs connect to `localhost`."""
    places = (f"DNS:{name}", f"IP:{ipaddress.ip_address(address)}", "DNS:localhost", "IP:127.0.0.1", "IP:::1")
    return (
        f"subjectAltName={','.join(places)}\nextendedKeyUsage=serverAuth,clientAuth\n"
        "basicConstraints=CA:FALSE\nauthorityKeyIdentifier=keyid\n"
    )


def sign(layout: Layout, request: str, extensions: str, *, renewed: bool = True) -> tuple[str, ...]:
    """The command that prints the certificate for the file `request`, followed by the authority's.

    A witness has no agent, so its certificate is not `renewed`, and lasts as long as the authority.
    """
    days = str(_DAYS if renewed else _FOR_GOOD)
    known = ("-CA", layout.ca_certificate, "-CAkey", layout.ca_key, "-days", days, "-extfile", extensions)
    words = ("openssl", "x509", "-req", "-in", request, *known)
    return ("sh", "-c", f"{shlex.join(words)} && cat {shlex.quote(layout.ca_certificate)}")


def certify(layout: Layout, name: str, address: str) -> tuple[Step, ...]:
    """The steps that create the key and the certificate of the host that has the authority."""
    words = sign(layout, layout.request, layout.extensions)
    return (
        request_certificate(layout, name),
        File(layout.extensions, extensions(name, address)),
        Command(words, makes=(layout.certificate,), output=layout.certificate),
    )


def fingerprint(certificate: str) -> str:
    """SHA-256 of a certificate in PEM. Raises ValueError for a text that is none."""
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate.strip())).hexdigest()


def digest(text: str) -> str:
    """SHA-256, in hexadecimal digits."""
    return hashlib.sha256(text.encode()).hexdigest()


def split(chain: str) -> tuple[str, ...]:
    """The certificates in a text. Anything between them is ignored."""
    found = re.findall(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", chain, re.DOTALL)
    return tuple(f"{each}\n" for each in found)
