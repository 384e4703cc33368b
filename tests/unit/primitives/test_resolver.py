"""What is known of a name outlives every error of DNS, but no new answer."""

import socket

import pytest

from pgctl.primitives import net, resolver
from pgctl.primitives.errors import NotSent
from pgctl.primitives.net import Http
from pgctl.primitives.units import Seconds
from tests.fake_dns import Dns
from tests.unit.agent.fakes import PATIENCE, eventually
from tests.unit.primitives.servers import OK, answering, listening


def test_new_connections_are_made_while_dns_is_silent_and_the_log_says_so(fake_dns: Dns, caplog) -> None:
    fake_dns.addresses = ["127.0.0.2", "127.0.0.1"]  # nothing listens at the first
    with listening(answering(OK)) as place:
        url = f"http://{fake_dns.name}:{place.partition(':')[2]}/"
        assert Http().request("GET", url, timeout=PATIENCE).text == "ok"
        fake_dns.silent = True
        assert [Http().request("GET", url, timeout=PATIENCE).text for _ in range(3)] == ["ok"] * 3
        assert eventually(lambda: fake_dns.asked == 2)
        fake_dns.gives_up.set()
        assert eventually(lambda: f'DNS gives no address for "{fake_dns.name}"' in caplog.text)
        assert Http().request("GET", url, timeout=PATIENCE).text == "ok"


def test_without_a_last_address_the_error_names_dns(fake_dns: Dns) -> None:
    fake_dns.silent = True
    with pytest.raises(NotSent, match="DNS does not answer"):
        Http().request("GET", f"http://{fake_dns.name}:1/", timeout=Seconds(1))


def test_an_answer_replaces_what_was_known(fake_dns: Dns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resolver, "_MAX_WAIT_IF_KNOWN_S", PATIENCE)
    assert resolver.addresses(fake_dns.name) == ("127.0.0.1",)
    fake_dns.addresses = ["127.0.0.3"]
    assert resolver.addresses(fake_dns.name) == ("127.0.0.3",)


def test_the_last_address_outlives_the_error_that_there_is_no_such_name(fake_dns: Dns, monkeypatch) -> None:
    """That is how glibc reports a timeout if another source follows `dns` in nsswitch.conf."""
    monkeypatch.setattr(resolver, "_MAX_WAIT_IF_KNOWN_S", PATIENCE)
    fake_dns.addresses = []
    with pytest.raises(socket.gaierror):
        resolver.addresses(fake_dns.name)
    fake_dns.addresses = ["127.0.0.3"]
    assert resolver.addresses(fake_dns.name) == ("127.0.0.3",)
    fake_dns.addresses = []
    assert [resolver.addresses(fake_dns.name) for _ in range(2)] == [("127.0.0.3",)] * 2


def test_a_port_is_probed_at_the_last_address(fake_dns: Dns) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        assert net.accepts_connection(fake_dns.name, port, PATIENCE)
        fake_dns.silent = True
        assert net.accepts_connection(fake_dns.name, port, PATIENCE)


def test_callers_that_stop_waiting_share_one_lookup(fake_dns: Dns) -> None:
    fake_dns.silent = True
    for _ in range(3):
        with pytest.raises(TimeoutError, match="DNS does not answer"):
            resolver.addresses(fake_dns.name, 0.01)
    assert eventually(lambda: fake_dns.asked == 1)
