"""The one place where a host replaces its own certificate. Each server can do that, because it has the CA's key.

etcd, the REST API and PostgreSQL all take the new certificate without an interruption; PostgreSQL needs a reload.
"""

import logging
import os
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from pgctl.config.layout import Layout
from pgctl.config.sections import Configuration
from pgctl.model.values import addresses
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup import admission, ca, host
from pgctl.setup.steps import File

log = logging.getLogger(__name__)

_RENEW_BEFORE_EXPIRY = timedelta(days=60)
"""Renewal begins this long before the expiry, a month before `doctor` warns."""


def has_ca(own: Configuration) -> bool:
    """Whether this host has the CA that signed its certificate, as after `pgctl setup` or `pgctl join`."""
    layout = admission.layout_of(own)
    return own.rest.certfile == layout.certificate and os.access(layout.ca_key, os.R_OK)


def renew(own: Configuration, now: Wall) -> bool:
    """Renews the certificate if it expires soon, or was signed while the clock was ahead. Returns whether it did.

    Raises PgctlError.
    """
    layout = admission.layout_of(own)
    place = addresses.host_port(own.rest.url)
    with host.locked(layout):
        if place is None or _is_valid(layout.certificate, now, _RENEW_BEFORE_EXPIRY):
            return False
        if not _is_valid(layout.ca_certificate, now, timedelta()):  # or a clock far behind would replace a good one
            raise PgctlError("the CA is not valid by the clock of this host", hint="Compare `date` with other hosts.")
        _check_issued_by_own_ca(layout)
        issue(layout, own.agent.name, (place[0], *host.own_addresses()), now)
    return True


def ensure_names(layout: Layout, name: str, names: Sequence[str], now: Wall) -> str:
    """Returns this host's certificate, which is issued again if it lacks one of these names. Raises PgctlError."""
    with host.locked(layout):
        if not set(names) <= set(ca.names_in(host.required_text(layout.certificate))):
            try:
                _check_issued_by_own_ca(layout)
            except PgctlError as error:
                log.warning("the certificate is not valid for all of %s: %s", ", ".join(names), error.with_hint)
            else:
                issue(layout, name, names, now)
        return host.required_text(layout.certificate)


def issue(layout: Layout, name: str, names: Sequence[str], now: Wall) -> None:
    """Replaces the certificate by one from the CA in `ca.key`. Call it under `host.locked`. Raises PgctlError."""
    fresh = sign_certificate(layout, host.required_text(layout.ca_key), name, names, now)
    host.Worker(layout).run([File(layout.certificate, fresh, 0o644)])


def sign_certificate(layout: Layout, ca_key: str, name: str, names: Sequence[str], now: Wall) -> str:
    """A certificate for the key that this host has now, with the names that it had, and these. Raises PgctlError."""
    request = ca.request_for(host.required_text(layout.key), name)
    trusted = host.required_text(layout.ca_certificate)
    first, *also = *ca.names_in(host.text_of(layout.certificate) or ""), *names, name
    return ca.sign(request, trusted, ca_key, name=name, address=first, now=Wall(now - ca.BACKDATED), also=also)


def _is_valid(path: str, now: Wall, longer: timedelta) -> bool:
    """Whether the first certificate of a file is valid now, and for that much longer."""
    text = host.text_of(path) or ""
    moment = datetime.fromtimestamp(now, UTC)
    try:
        starts, ends = certificates.starts(text), certificates.ends(text)
    except ValueError as error:
        raise PgctlError(f"{path} is not a certificate", detail=str(error)) from error
    return bool(ends) and starts[0] <= moment < ends[0] - longer


def _check_issued_by_own_ca(layout: Layout) -> None:
    """Raises PgctlError if somebody has put a certificate of another CA here: others may no longer trust this one."""
    own = ca.chain(host.required_text(layout.ca_certificate), host.required_text(layout.ca_key))[-1]
    present = host.text_of(layout.certificate) or ""
    if certificates.split(present) and not ca.is_issued_by(present, own):
        raise PgctlError(
            f"{layout.certificate} is not from the CA of {layout.ca_key}",
            hint="Get another one where it came from, or run `pgctl rotate ca`.",
        )
