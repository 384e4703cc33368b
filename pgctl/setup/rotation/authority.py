"""Rotates the CA in the files of one host. All functions raise PgctlError.

A rotation has two steps here. `take` makes the host trust the new CA besides the old one, and sign with the new one. Once
all hosts have done that, `drop_previous` ends the trust in the old CA.

An *anchor* is the certificate of a CA that the host trusts, as `ca.crt` holds it. During a rotation that file has the new
anchor and the previous one.

The new `ca.key` has the CA's key and its *chain*: the certificates that a host presents after its own. The last is the new
anchor. The one before it is *cross-signed*, that is, issued by the old CA, so that whoever trusts only the old CA accepts
the new certificates too. A CA's *mark* is a hash that identifies it.
"""

import ssl
from contextlib import suppress
from pathlib import Path

from pgctl.config.layout import Layout
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import Wall
from pgctl.rest import certificates
from pgctl.setup.certificates import ca, renewal
from pgctl.setup.rotation import progress
from pgctl.setup.rotation.progress import Progress
from pgctl.setup.system import host
from pgctl.setup.system.steps import File

_CA_CHANGED = "ca\n"
"""The content of the file `etcd.changed` while the running etcd still trusts the old CA."""
_MAX_ROUND_TRIPS = 3
"""A TLS handshake needs at most this many round trips."""


def read_anchor(layout: Layout) -> str:
    """Returns the certificate of the CA with which this host signs."""
    return ca.chain(host.required_text(layout.ca_certificate), host.required_text(layout.ca_key))[-1]


def read_progress(layout: Layout) -> Progress:
    return Progress(ca.mark(read_anchor(layout)), is_pending(layout))


def is_pending(layout: Layout) -> bool:
    """Returns whether `ca.crt` or the running etcd still trusts the old CA."""
    has_rotated = bool(certificates.split(host.required_text(layout.ca_key)))  # the cluster's first CA has no chain
    return has_rotated and (bool(read_previous_anchors(layout)) or host.text_of(layout.etcd_changed) == _CA_CHANGED)


def read_previous_anchors(layout: Layout) -> tuple[str, ...]:
    """Returns the certificates in `ca.crt` of the CA that has cross-signed the present one.

    Any other certificates in that file were added by the user, and are not touched.
    """
    trusted_text = host.required_text(layout.ca_certificate)
    ca_key = host.required_text(layout.ca_key)
    *certificates_before_anchor, anchor = ca.chain(trusted_text, ca_key)
    other_anchors = [trusted for trusted in certificates.split(trusted_text) if trusted != anchor]
    if not certificates_before_anchor:  # the CA is the cluster's first, which nobody has cross-signed
        return ()
    cross_signed = certificates_before_anchor[-1]
    return tuple(other for other in other_anchors if ca.is_issued_by(cross_signed, other))


def take(layout: Layout, name: str, new_ca_key: str, replaces: str | None, now: Wall) -> None:
    """Makes this host trust the new CA besides the old one, and gives the host a certificate from the new one.

    `name` is this host's name, and `new_ca_key` the text of the new `ca.key`. `replaces` is the mark of the CA that the host
    must have so far, or None if any will do. The call is refused if the host has another CA than that, or is in the middle
    of another rotation. `ca.key` is written first, because it shows that the rotation has begun.
    """
    with host.locked(layout):
        old_trusted_text = host.required_text(layout.ca_certificate)
        new_chain = ca.chain("", new_ca_key)  # no text of `ca.crt` is needed, because the new `ca.key` has its chain
        new_anchor = new_chain[-1]
        progress.check_take(read_progress(layout), ca.mark(new_anchor), replaces)
        certificate = host.required_text(layout.certificate)
        is_from_new_ca = certificates.split(certificate)[1:] == new_chain  # the chain follows the host's own certificate
        if not is_from_new_ca:  # a repeated call must not sign again, since each new certificate makes the proxies reload
            certificate = renewal.sign_certificate(layout, new_ca_key, name, names=(), now=now)
        # Members must accept the certificate both before the rotation has reached them, and after it has finished.
        _check_accepted(layout, certificate, old_trusted_text)
        _check_accepted(layout, certificate, new_anchor)
        new_trusted_text = "".join(dict.fromkeys((new_anchor, *certificates.split(old_trusted_text))))  # no duplicates
        host.Worker(layout).run(
            [
                File(layout.ca_key, new_ca_key),
                File(layout.ca_certificate, new_trusted_text, 0o644),
                File(layout.certificate, certificate, 0o644),
            ]
        )


def drop_previous(layout: Layout) -> None:
    """Removes the previous CA from `ca.crt`, and notes that etcd needs a restart to stop trusting it."""
    with host.locked(layout):
        trusted_text = host.required_text(layout.ca_certificate)
        if previous_anchors := read_previous_anchors(layout):
            remaining_text = "".join(anchor for anchor in certificates.split(trusted_text) if anchor not in previous_anchors)
            restart_note = [File(layout.etcd_changed, _CA_CHANGED)] if Path(layout.etcd).exists() else []
            host.Worker(layout).run([*restart_note, File(layout.ca_certificate, remaining_text, 0o644)])


def _check_accepted(layout: Layout, certificate: str, trusted_text: str) -> None:
    """Raises RequestRefused unless two members that trust these CAs would accept this certificate from each other.

    The certificate is written to a temporary file for that, because `ssl` loads certificates with a key only from files.
    """
    trial_file = f"{layout.certificate}.trial"
    host.Worker(layout).run([File(trial_file, certificate)])

    def new_context(protocol: int) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata="".join(certificates.split(trusted_text)))
        context.load_cert_chain(trial_file, layout.key)
        return context

    try:
        # A client and a server make a real handshake, through two buffers in memory.
        to_server = ssl.MemoryBIO()
        to_client = ssl.MemoryBIO()
        client = new_context(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(incoming=to_client, outgoing=to_server, server_side=False)
        server = new_context(ssl.PROTOCOL_TLS_SERVER).wrap_bio(incoming=to_server, outgoing=to_client, server_side=True)
        for _ in range(_MAX_ROUND_TRIPS):
            for side in (client, server):
                with suppress(ssl.SSLWantReadError):
                    side.do_handshake()
    except ssl.SSLError as error:
        raise RequestRefused(
            "the members would refuse a certificate from this CA",
            detail=getattr(error, "verify_message", "") or str(error),
            hint="The CA must permit servers and clients with the hosts' names and addresses, localhost included.",
        ) from error
    finally:
        Path(trial_file).unlink(missing_ok=True)
