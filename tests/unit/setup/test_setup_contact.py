"""What a host that joins is told about the way to a member."""

import socket
import ssl
import threading
from contextlib import contextmanager, suppress

import pytest

from pgctl.config.layout import Layout
from pgctl.primitives.errors import PeerError
from pgctl.setup.certificates import ca
from pgctl.setup.membership import contact
from pgctl.setup.system import host


def test_a_firewall_before_postgresql_is_named_and_a_server_that_is_down_is_not():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        port = server.getsockname()[1]
        contact.check_server("127.0.0.1", port)
        server.listen(0)
        # The queue is full: more packets are dropped, as by a firewall.
        with (
            socket.create_connection(("127.0.0.1", port)),
            pytest.raises(PeerError, match=f"127.0.0.1 cannot be reached at port {port}") as refused,
        ):
            contact.check_server("127.0.0.1", port, within=0.3)
    assert "firewall" in refused.value.hint


@contextmanager
def serving(answer):
    """Yields the address of a server that calls `answer` with one connection."""

    def serve():
        with server.accept()[0] as connection, suppress(OSError):
            answer(connection)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        thread.join()


@pytest.mark.parametrize("clients", [ssl.CERT_NONE, ssl.CERT_REQUIRED])
def test_the_ca_is_taken_from_the_members_chain_only_if_the_token_names_it(tmp_path, clients):
    layout = Layout(str(tmp_path))
    host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "db1", "127.0.0.1")])
    context, certificate = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), host.text_of(layout.ca_certificate)
    context.load_cert_chain(layout.certificate, layout.key)
    context.verify_mode = clients

    def shake_hands(connection):
        context.wrap_socket(connection, server_side=True).close()

    with serving(shake_hands) as member:
        assert contact.find_ca(member, ca.fingerprint(certificate)[:32]) == certificate
    with serving(shake_hands) as member, pytest.raises(PeerError, match="does not belong to the cluster"):
        contact.find_ca(member, "0" * 32)
    with serving(shake_hands) as member:
        assert contact.has_other_ca(member, ca.fingerprint(certificate)[:32], trusted_text="")
    with serving(shake_hands) as member:
        assert not contact.has_other_ca(member, "0" * 32, certificate), "the token is from before a rotation"
    assert not contact.has_other_ca(member, ca.fingerprint(certificate)[:32], certificate)


def test_a_member_without_tls_is_named():
    with (
        serving(lambda connection: connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")) as member,
        pytest.raises(PeerError, match="does not speak TLS"),
    ):
        contact.find_ca(member, "0" * 32)
