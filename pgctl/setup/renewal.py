"""Renews a host's certificate before it expires. Each server can do that, because it has the CA's key.

etcd, the REST API and PostgreSQL all take the new certificate without an interruption; PostgreSQL needs a reload.
"""

import os
from datetime import UTC, datetime, timedelta

from pgctl.config.sections import Configuration
from pgctl.model import addresses
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup import admission, ca, host
from pgctl.setup.steps import File

_BEFORE = timedelta(days=60)
"""Renewal begins this long before the expiry, a month before `doctor` warns."""


def has_ca(own: Configuration) -> bool:
    """Whether this host has the CA that signed its certificate, as after `pgctl setup` or `pgctl join`."""
    layout = admission.layout_of(own)
    return own.rest.certfile == layout.certificate and os.access(layout.ca_key, os.R_OK)


def renew(own: Configuration, now: Wall) -> bool:
    """Renews the certificate for the name and address in `own` if it expires soon. Returns whether it did.

    Raises PgctlError.
    """
    layout, place = admission.layout_of(own), addresses.host_port(own.rest.url)
    try:
        ends = certificates.ends(host.text_of(layout.certificate) or "")
    except ValueError as error:
        raise PgctlError(f"{layout.certificate} is not a certificate", detail=str(error)) from error
    if place is None or (ends and ends[0] - datetime.fromtimestamp(now, UTC) > _BEFORE):
        return False
    name, worker = own.agent.name, host.Worker(layout)
    worker.run([ca.request_certificate(layout, name)])
    texts = map(host.required_text, (layout.request, layout.ca_certificate, layout.ca_key))
    also = (*host.own_addresses(), *ca.names_in(host.text_of(layout.certificate) or ""))  # such as a virtual address
    fresh = ca.sign(*texts, name=name, address=place[0], now=now, also=also)
    worker.run([File(layout.certificate, fresh, 0o644)])
    return True
