"""The CA that replaces the cluster's, as the text of its `ca.key`. Reads and writes no file.

    key · the organisation's certificates, if any · the topmost one, cross-signed by the old CA · the new anchor

Hosts present these certificates after their own. So whoever trusts the old CA accepts them from the first moment: a client,
a member that has not got the news, and etcd, which reads its CAs only when it starts.

The anchor is what `ca.crt` holds. For an intermediate it is a self-signed certificate of that key, and not the
organisation's root: etcd lets in every certificate below its anchor.
"""

import math
from datetime import UTC, datetime, timedelta
from itertools import pairwise

from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup import ca, x509

_MIN_VALIDITY = timedelta(days=30)
"""With less `doctor` would ask for the next change at once."""
_ORDER_HINT = "Name a file with the CA's certificate, followed by those above it, up to the root."


def new_ca(now: Wall) -> tuple[str, str]:
    """Key and certificate. Its name differs from the old CA's, as some clients find an issuer by name alone."""
    return x509.new_ca(Wall(now - ca.BACKDATED), ca.CA_DAYS, f"pgctl {datetime.fromtimestamp(now, UTC):%Y-%m-%d %H:%M:%S}")


def check(key: str, given: str, now: Wall) -> None:
    """Raises PgctlError unless this key and these certificates are those of a CA that can sign for the hosts."""
    found = certificates.split(given)
    moment = datetime.fromtimestamp(now, UTC)
    if not found:
        raise ConfigError("--cert has no certificate in PEM", hint="Convert one in DER by `openssl x509 -inform der`.")
    if "ENCRYPTED" in key or "PRIVATE KEY-----" not in key:
        raise ConfigError("--key has no unencrypted key in PEM", hint="Convert it: openssl pkey -in FILE -out plain.key")
    if not x509.has_key(found[0], key):
        raise ConfigError("--key is not the key of the first certificate in --cert", hint=_ORDER_HINT)
    for level, (each, issuer) in enumerate(pairwise((*found, found[-1])), start=1):
        name = x509.subject_of(each)
        if x509.allowed_depth(each) < level:
            raise ConfigError(f'"{name}" may not sign certificates', hint="Ask for one with CA:TRUE and keyCertSign.")
        if not x509.is_issued_by(each, issuer):
            raise ConfigError(f'the issuer of "{name}" does not follow it in --cert', hint=_ORDER_HINT)
        start = certificates.starts(each)[0]
        end = certificates.ends(each)[0]
        if not start <= moment < end - _MIN_VALIDITY:
            hint = f"It must be valid now, and for {_MIN_VALIDITY.days} more days."
            raise ConfigError(f'"{name}" is valid from {start:%Y-%m-%d %H:%M} to {end:%Y-%m-%d %H:%M} UTC', hint=hint)


def new_key_file(key: str, given: str, ca_certificate: str, ca_key: str, now: Wall) -> str:
    """The new `ca.key`, from a CA that has passed `check` and the present two files. Raises PgctlError."""
    found = certificates.split(given)
    start = Wall(now - ca.BACKDATED)
    crossed = x509.cross_sign(found[-1], ca.chain(ca_certificate, ca_key)[-1], ca_key, start)
    as_it_is = (
        len(found) == 1 and x509.allowed_depth(found[0]) == math.inf
    )  # a limit would keep it from signing its own successor
    anchor = found[0] if as_it_is else x509.cross_sign(found[0], found[0], key, start)
    return "".join((x509.plain_key(key), *found[:-1], crossed, anchor))
