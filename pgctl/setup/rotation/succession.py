"""Builds the text of `ca.key` for a CA that replaces the cluster's. Reads and writes no file.

The new CA is made by pgctl, or is an intermediate CA of the user's organisation. The text has, in this order:

  1. the new CA's key
  2. the organisation's certificates, if any, except the topmost one
  3. the topmost certificate, cross-signed by the old CA
  4. the new *anchor*, which is the certificate that `ca.crt` will hold

Hosts present these certificates after their own. So whoever trusts the old CA accepts them from the first moment: a client,
a member that the rotation has not reached, and etcd, which reads its CAs only when it starts.

The anchor of an intermediate CA is a self-signed certificate for its key. It must not be the organisation's root, because
etcd admits every certificate below its anchor.
"""

import math
from datetime import UTC, datetime, timedelta

from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup.certificates import ca, x509

_MIN_VALIDITY = timedelta(days=30)
"""A new CA must be valid for this long. With less, `doctor` would ask for the next rotation at once."""
_ORDER_HINT = "Name a file with the CA's certificate, followed by those above it, up to the root."


def new_ca(now: Wall) -> tuple[str, str]:
    """Returns a new CA's key and certificate. Its name has the time, as some clients find an issuer by name alone."""
    return x509.new_ca(Wall(now - ca.BACKDATED), ca.CA_DAYS, f"pgctl {datetime.fromtimestamp(now, UTC):%Y-%m-%d %H:%M:%S}")


def check(key: str, chain_text: str, now: Wall) -> None:
    """Raises PgctlError unless this key and these certificates are those of a CA that can sign for the hosts."""
    chain = certificates.split(chain_text)
    moment = datetime.fromtimestamp(now, UTC)
    if not chain:
        raise ConfigError("--cert has no certificate in PEM", hint="Convert one in DER by `openssl x509 -inform der`.")
    if "ENCRYPTED" in key or "PRIVATE KEY-----" not in key:
        raise ConfigError("--key has no unencrypted key in PEM", hint="Convert it: openssl pkey -in FILE -out plain.key")
    if not x509.has_key(chain[0], key):
        raise ConfigError("--key is not the key of the first certificate in --cert", hint=_ORDER_HINT)
    issuers = (*chain[1:], chain[-1])  # the root is its own issuer
    for levels_below, (certificate, issuer) in enumerate(zip(chain, issuers, strict=True), start=1):
        name = x509.subject_of(certificate)
        # Below the first certificate are the hosts' certificates, and each one above it has one more level below it.
        if x509.allowed_depth(certificate) < levels_below:
            raise ConfigError(f'"{name}" may not sign certificates', hint="Ask for one with CA:TRUE and keyCertSign.")
        if not x509.is_issued_by(certificate, issuer):
            raise ConfigError(f'the issuer of "{name}" does not follow it in --cert', hint=_ORDER_HINT)
        start = certificates.start_times(certificate)[0]
        end = certificates.expiry_times(certificate)[0]
        if not start <= moment < end - _MIN_VALIDITY:
            hint = f"It must be valid now, and for {_MIN_VALIDITY.days} more days."
            raise ConfigError(f'"{name}" is valid from {start:%Y-%m-%d %H:%M} to {end:%Y-%m-%d %H:%M} UTC', hint=hint)


def abandoned_root(old_ca_key: str, chain_text: str) -> str | None:
    """Returns the name of the organisation's root if the old CA is below it, and the new one will not be.

    Cross-signing does not help clients that trust only that root. `chain_text` is empty for a CA that pgctl makes.
    """
    old_chain = certificates.split(old_ca_key)
    intermediates = old_chain[:-2]
    if not intermediates or any(x509.is_issued_by(intermediates[-1], new) for new in certificates.split(chain_text)):
        return None
    return x509.subject_of(old_chain[-2])


def new_key_file(key: str, chain_text: str, old_ca_certificate: str, old_ca_key: str, now: Wall) -> str:
    """Returns the text of the new `ca.key`. Raises PgctlError.

    `key` and `chain_text` are those of the new CA, and must have passed `check`.
    """
    chain = certificates.split(chain_text)
    start = Wall(now - ca.BACKDATED)
    old_anchor = ca.chain(old_ca_certificate, old_ca_key)[-1]
    cross_signed = x509.cross_sign(chain[-1], old_anchor, old_ca_key, start)
    # An anchor with a limit on its path length could not cross-sign its own successor in the next rotation.
    is_unlimited_root = len(chain) == 1 and x509.allowed_depth(chain[0]) == math.inf
    anchor = chain[0] if is_unlimited_root else x509.cross_sign(chain[0], chain[0], key, start)
    return "".join((x509.plain_key(key), *chain[:-1], cross_signed, anchor))
