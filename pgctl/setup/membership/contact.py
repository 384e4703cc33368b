"""The joining host's side of a join: it verifies the member that it asks, presents its token, and receives its files.

`admission` is the member's side. A parameter `member` is that member as the user has named it: a host, and perhaps a port.
A *token* has two parts: the beginning of the fingerprint of the cluster's CA, and a secret.
"""

import socket
import ssl
import sys
import tempfile
from collections.abc import Sequence
from contextlib import AbstractContextManager, closing, suppress

from pgctl.config.layout import Layout
from pgctl.model.reports import api_answers
from pgctl.model.values import addresses
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import (
    NoReply,
    NotSent,
    OutcomeUnknown,
    PeerError,
    PgctlError,
    RequestRefused,
    explained,
)
from pgctl.primitives.net import Http, Tls, json_body
from pgctl.primitives.units import Seconds
from pgctl.rest import certificates
from pgctl.rest.calls import failure_in
from pgctl.rest.operation import A, Operation, Q
from pgctl.setup import operations
from pgctl.setup.certificates import admission, ca
from pgctl.setup.certificates.admission import Answer, Inquiry, Request
from pgctl.setup.files.configuration import CLIENT_PORT, PEER_PORT, REST_PORT
from pgctl.setup.system import host
from pgctl.setup.system.facts import Needs
from pgctl.setup.system.outlet import Outlet

_CONNECT_TIMEOUT = 5.0
_ANSWER_TIMEOUT = Seconds(40.0)
PORTS = f"{CLIENT_PORT}, {PEER_PORT}, {REST_PORT}"
_VALIDITY_ERRORS = (certificates.NOT_YET_VALID, "has expired")
"""The words of a TLS error that point to a wrong clock."""


def rest_address(member: str) -> tuple[str, int]:
    """Returns the host and the port of a member's REST API. Raises PgctlError."""
    host_and_port = addresses.split(member, REST_PORT)
    if host_and_port is None:
        raise PgctlError(f'"{member}" is not a host', hint="Name a host of the cluster, such as db1 or 192.0.2.1.")
    return host_and_port


def own_address(member: str) -> str:
    """Returns this host's address on the route to the member. Raises PeerError, with the cause, if it cannot connect."""
    name, port = rest_address(member)
    with _explain_unreachable(member, port):
        try:
            with socket.create_connection((name, port), _CONNECT_TIMEOUT) as connection:
                return str(connection.getsockname()[0]).partition("%")[0]  # without the zone of an IPv6 address
        except socket.gaierror as error:
            raise PeerError(f'this host does not know the name "{name}"', hint="Use the address of that host.") from error
        except ConnectionRefusedError as error:
            hint = "Is pgctl-agent running there? See `systemctl status pgctl-agent`."
            raise PeerError(f"{member} refuses connections to port {port}", hint=hint) from error


def check_server(member: str, port: int, within: float = _CONNECT_TIMEOUT) -> None:
    """Raises PeerError if packets do not reach that member's PostgreSQL port. The server need not be running."""
    with _explain_unreachable(member, port), suppress(ConnectionRefusedError):
        socket.create_connection((rest_address(member)[0], port), within).close()


def _explain_unreachable(member: str, port: int) -> AbstractContextManager[None]:
    return explained(
        f"{member} cannot be reached at port {port}",
        kind=PeerError,
        hint=f"If a firewall is in between, open the ports {PORTS} and that of PostgreSQL among the hosts. Then run the "
        "same command again.",
    )


def find_ca(member: str, fingerprint: str) -> str:
    """Returns the certificate of the member's CA, if it has the token's fingerprint. Raises PeerError.

    No secret is sent to the member before this has succeeded.
    """
    name, port = rest_address(member)
    with _explain_unreachable(member, port):
        chain = _presented_chain(name, port)
    if not chain:
        raise PeerError(
            f"{member} does not speak TLS at port {port}",
            hint="Hosts join a cluster that `pgctl setup` has made; to others add them by hand: docs/how-to/own-dcs.md.",
        )
    for certificate in chain:
        if ca.fingerprint(certificate).startswith(fingerprint):
            return certificate
    raise PeerError(
        f"{member} does not belong to the cluster that this token is for",
        hint="Copy the whole line that `pgctl setup` or `pgctl token new` printed there.",
    )


def has_other_ca(member: str, fingerprint: str, trusted_text: str) -> bool:
    """Returns whether the member has the token's CA, and this host does not trust that one. Raises PeerError.

    The token alone does not show it: that of a repeated command may be from before a rotation of the CA.
    """

    def has_ca_of_token(chain: Sequence[str]) -> bool:
        return any(ca.fingerprint(certificate).startswith(fingerprint) for certificate in chain)

    if has_ca_of_token(certificates.split(trusted_text)):
        return False
    name, port = rest_address(member)
    with _explain_unreachable(member, port):
        return has_ca_of_token(_presented_chain(name, port))


def _presented_chain(name: str, port: int) -> list[str]:
    """Returns the certificates that a server presents, unverified, in PEM; none if it has no TLS. Raises OSError."""
    context = Tls(verify=False).context()  # the CA is not known yet; the caller compares it with the token
    with socket.create_connection((name, port), _CONNECT_TIMEOUT * 2) as connection:
        try:
            with context.wrap_socket(connection, server_hostname=name) as tls_connection:
                if sys.version_info >= (3, 13):
                    return [ssl.DER_cert_to_PEM_cert(certificate) for certificate in tls_connection.get_unverified_chain()]
                # Earlier versions have the same method, but only on the private object.
                chain = tls_connection._sslobj.get_unverified_chain()  # type: ignore[attr-defined]
                return [certificate.public_bytes() for certificate in chain]
        except (ssl.SSLError, ConnectionError):
            return []


def request_admission(member: str, request: Request, cacert: str, clock: Clock, outlet: Outlet) -> Answer:
    """Sends the request with its token, and returns the member's answer. Raises PgctlError with a hint."""
    with outlet.sending(member):
        return _post(member, operations.JOIN, request, cacert, clock, outlet.limit(_ANSWER_TIMEOUT))


def ask_needs(member: str, token: tuple[str, str], layout: Layout, clock: Clock, *, witness: bool = False) -> Needs:
    """Asks what this host needs to join, and changes nothing on either host. Raises PgctlError with a hint."""
    fingerprint, secret = token
    ca_certificate = find_ca(member, fingerprint)
    inquiry = Inquiry(secret, witness, certificate=host.text_of(layout.request) or "")
    with explained("cannot write a temporary file"), tempfile.NamedTemporaryFile("w", encoding="ascii") as cacert:
        cacert.write(ca_certificate)
        cacert.flush()
        needs = admission.read_needs(_post(member, operations.TELL_NEEDS, inquiry, cacert.name, clock))
    if needs is None:
        raise PeerError(f"the answer of {member} cannot be read", hint="Install the release of pgctl that it runs.")
    return needs


def _post(
    member: str, operation: Operation[Q, A], request: Q, cacert: str, clock: Clock, timeout: Seconds = _ANSWER_TIMEOUT
) -> A:
    """Sends the request over TLS, trusting only the CA in the file `cacert`, and returns the answer. Raises PgctlError."""
    name, port = rest_address(member)
    url = f"https://{addresses.join(name, port)}{operation.path}"
    try:
        with closing(Http(Tls(cacert=cacert, check_host=False), clock=clock)) as http:
            reply = http.request("POST", url, body=json_body(operation.write_request(request)), timeout=timeout)
    except NotSent as error:
        if any(words in error.detail for words in _VALIDITY_ERRORS):
            raise PeerError(
                f"the certificate of {member} is not valid by the clock of this host",
                detail=error.detail,
                hint="Compare `date` on both hosts. Set the clock that is wrong, for example by `timedatectl set-ntp true`, "
                f"and run the same command again. {certificates.SET_UP_AGAIN_HINT}",
            ) from error
        raise
    except NoReply as error:
        raise OutcomeUnknown(error.message, detail=error.detail, hint="Run the same command again.") from error
    answer = operation.read_answer(reply.text) if reply.status == 200 else None
    if answer is not None:
        return answer
    failure = failure_in(reply)
    if reply.status in (400, 403):
        raise RequestRefused(failure.message, detail=failure.detail, hint=failure.hint)
    if operation.may_change_something(request) and api_answers.leaves_outcome_open(reply.status, reply.text):
        raise OutcomeUnknown(f"{member} has not confirmed the request", detail=str(failure)[:500])
    raise PeerError(
        f"{member} could not let this host in", detail=str(failure)[:500] or f"status {reply.status}", hint=failure.hint
    )


def is_loopback(member: str) -> bool:
    """Returns whether the name resolves only to loopback addresses, as a host's own name does in Debian's /etc/hosts."""
    try:
        entries = socket.getaddrinfo(rest_address(member)[0], None, type=socket.SOCK_STREAM)
    except OSError:
        return False
    resolved_addresses = [str(socket_address[0]) for *_, socket_address in entries]
    return all(address.startswith("127.") or address == "::1" for address in resolved_addresses)
