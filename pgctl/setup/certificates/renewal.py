"""Issues a new certificate for this host. Every host with a server can do that itself, because it has the CA's key.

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
from pgctl.setup.certificates import admission, ca
from pgctl.setup.system import host
from pgctl.setup.system.steps import File

log = logging.getLogger(__name__)

_RENEW_BEFORE_EXPIRY = timedelta(days=60)
"""Renewal begins this long before the expiry, a month before `doctor` warns."""


def has_ca(config: Configuration) -> bool:
    """Returns whether this host has the CA that signed its certificate, as after `pgctl setup` or `pgctl join`."""
    layout = admission.layout_of(config)
    return config.rest.certfile == layout.certificate and os.access(layout.ca_key, os.R_OK)


def renew(config: Configuration, now: Wall) -> bool:
    """Renews the certificate if it expires soon, or was signed while the clock was ahead. Returns whether it did.

    Raises PgctlError.
    """
    layout = admission.layout_of(config)
    rest_address = addresses.host_port(config.rest.url)
    with host.locked(layout):
        if rest_address is None or _is_valid(layout.certificate, now, _RENEW_BEFORE_EXPIRY):
            return False
        # Without this check, a clock that is far behind would have a good certificate replaced.
        if not _is_valid(layout.ca_certificate, now, margin=timedelta()):
            raise PgctlError("the CA is not valid by the clock of this host", hint="Compare `date` with other hosts.")
        _check_issued_by_own_ca(layout)
        issue(layout, config.agent.name, (rest_address[0], *host.own_addresses()), now)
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
    """Replaces the certificate by one from the CA in `ca.key`. The caller must hold `host.locked`. Raises PgctlError."""
    certificate = sign_certificate(layout, host.required_text(layout.ca_key), name, names, now)
    host.Worker(layout).run([File(layout.certificate, certificate, 0o644)])


def sign_certificate(layout: Layout, ca_key: str, name: str, names: Sequence[str], now: Wall) -> str:
    """Returns a new certificate for this host's present key, with its present names and these. Raises PgctlError."""
    request = ca.request_for(host.required_text(layout.key), name)
    ca_certificate = host.required_text(layout.ca_certificate)
    present_names = ca.names_in(host.text_of(layout.certificate) or "")
    all_names = [*present_names, *names, name]
    # `ca.sign` treats `address` and `also` alike: the certificate is valid for all of them.
    return ca.sign(
        request, ca_certificate, ca_key, name=name, address=all_names[0], now=Wall(now - ca.BACKDATED), also=all_names[1:]
    )


def _is_valid(path: str, now: Wall, margin: timedelta) -> bool:
    """Returns whether the first certificate in a file is valid now, and stays valid for longer than `margin`."""
    text = host.text_of(path) or ""
    moment = datetime.fromtimestamp(now, UTC)
    try:
        starts = certificates.start_times(text)
        ends = certificates.expiry_times(text)
    except ValueError as error:
        raise PgctlError(f"{path} is not a certificate", detail=str(error)) from error
    return bool(ends) and starts[0] <= moment < ends[0] - margin


def _check_issued_by_own_ca(layout: Layout) -> None:
    """Raises PgctlError if somebody has given this host a certificate from another CA.

    Such a certificate must not be replaced, because the other hosts may no longer trust the CA in `ca.key`.
    """
    ca_certificate = ca.chain(host.required_text(layout.ca_certificate), host.required_text(layout.ca_key))[-1]
    host_certificate = host.text_of(layout.certificate) or ""
    if certificates.split(host_certificate) and not ca.is_issued_by(host_certificate, ca_certificate):
        raise PgctlError(
            f"{layout.certificate} is not from the CA of {layout.ca_key}",
            hint="Get another one where it came from, or run `pgctl rotate ca`.",
        )
