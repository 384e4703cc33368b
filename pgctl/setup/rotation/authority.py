"""Changes the CA in one host's files. `succession` has their format. All functions raise PgctlError."""

import ssl
from contextlib import suppress
from pathlib import Path

from pgctl.config.layout import Layout
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup import ca, host, renewal
from pgctl.setup.rotation import progress
from pgctl.setup.rotation.progress import Progress
from pgctl.setup.steps import File

_CA_CHANGED = "ca\n"
"""In `etcd.changed`: the running etcd still trusts the old CA."""
_MAX_ROUND_TRIPS = 3
"""A TLS handshake has no more round trips."""


def read_anchor(layout: Layout) -> str:
    """The certificate of the CA with which this host signs."""
    return ca.chain(host.required_text(layout.ca_certificate), host.required_text(layout.ca_key))[-1]


def read_progress(layout: Layout) -> Progress:
    pending = bool(read_previous_anchors(layout)) or host.text_of(layout.etcd_changed) == _CA_CHANGED
    return Progress(ca.mark(read_anchor(layout)), pending)


def read_previous_anchors(layout: Layout) -> tuple[str, ...]:
    """The trusted CA that has cross-signed the present one. Others in `ca.crt` are the user's, and stay."""
    trusted = host.required_text(layout.ca_certificate)
    key = host.required_text(layout.ca_key)
    *links, anchor = ca.chain(trusted, key)
    others = (each for each in certificates.split(trusted) if each != anchor)
    return tuple(each for each in others if links and ca.is_issued_by(links[-1], each))


def take(layout: Layout, name: str, key: str, replaces: str | None, now: Wall) -> None:
    """Trusts the CA in `key` too, and gets a certificate from it. `ca.key` comes first, as it marks the change."""
    with host.locked(layout):
        trusted, anchor = host.required_text(layout.ca_certificate), ca.chain("", key)[-1]
        progress.check_take(read_progress(layout), ca.mark(anchor), replaces)
        certificate = host.required_text(layout.certificate)
        if certificates.split(certificate)[1:] != ca.chain("", key):  # each new one makes the proxies reload
            certificate = renewal.sign_certificate(layout, key, name, (), now)
        for each in (trusted, anchor):
            _check_accepted(layout, certificate, each)
        both = "".join(dict.fromkeys((anchor, *certificates.split(trusted))))
        host.Worker(layout).run(
            [
                File(layout.ca_key, key),
                File(layout.ca_certificate, both, 0o644),
                File(layout.certificate, certificate, 0o644),
            ]
        )


def drop_previous(layout: Layout) -> None:
    """etcd needs a restart after it."""
    with host.locked(layout):
        trusted = host.required_text(layout.ca_certificate)
        if old := read_previous_anchors(layout):
            kept = "".join(each for each in certificates.split(trusted) if each not in old)
            marks = [File(layout.etcd_changed, _CA_CHANGED)] if Path(layout.etcd).exists() else []
            host.Worker(layout).run([*marks, File(layout.ca_certificate, kept, 0o644)])


def _check_accepted(layout: Layout, certificate: str, trusted: str) -> None:
    """Raises RequestRefused unless two members that trust `trusted` would accept this certificate from each other."""
    trial = f"{layout.certificate}.trial"
    host.Worker(layout).run([File(trial, certificate)])
    try:
        there, back, ends = ssl.MemoryBIO(), ssl.MemoryBIO(), []
        for protocol, pipes in ((ssl.PROTOCOL_TLS_CLIENT, (back, there)), (ssl.PROTOCOL_TLS_SERVER, (there, back))):
            context = ssl.SSLContext(protocol)
            context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
            context.load_verify_locations(cadata="".join(certificates.split(trusted)))
            context.load_cert_chain(trial, layout.key)
            ends.append(context.wrap_bio(*pipes, server_side=protocol == ssl.PROTOCOL_TLS_SERVER))
        for end in ends * _MAX_ROUND_TRIPS:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        raise RequestRefused(
            "the members would refuse a certificate from this CA",
            detail=getattr(error, "verify_message", "") or str(error),
            hint="The CA must permit servers and clients with the hosts' names and addresses, localhost included.",
        ) from error
    finally:
        Path(trial).unlink(missing_ok=True)
