"""What a host that joins is told about the way to a member."""

import socket

import pytest

from pgctl.primitives.errors import PeerError
from pgctl.setup import contact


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
