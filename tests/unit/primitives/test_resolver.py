"""What is known of a name outlives a DNS that is silent, and nothing else."""

import socket
import threading
import uuid
from collections.abc import Iterator

import pytest

from pgctl.primitives import resolver
from pgctl.primitives.errors import NotSent
from pgctl.primitives.net import Http
from pgctl.primitives.units import Seconds
from tests.unit.agent.fakes import PATIENCE, eventually
from tests.unit.primitives.test_net import OK, answering, listening


class Dns:
    """Gives every name `addresses`, or says that there is no such name; while `silent` it answers only `gives_up`."""

    def __init__(self) -> None:
        self.name = f"{uuid.uuid4().hex}.test"
        self.addresses, self.silent, self.gives_up, self.asked = ["127.0.0.1"], False, threading.Event(), 0
        self._real = socket.getaddrinfo

    def __call__(self, host, port, *more, **options):
        if host != self.name:
            return self._real(host, port, *more, **options)
        self.asked += 1
        if self.silent:
            self.gives_up.wait(PATIENCE)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [place for each in self.addresses for place in self._real(each, port, *more, **options)]


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[Dns]:
    monkeypatch.setattr(socket, "getaddrinfo", made := Dns())
    yield made
    made.gives_up.set()


def test_new_connections_are_made_while_dns_is_silent_and_the_log_says_so(dns: Dns, caplog) -> None:
    dns.addresses = ["127.0.0.2", "127.0.0.1"]  # nothing listens at the first
    with listening(answering(OK)) as place:
        url = f"http://{dns.name}:{place.partition(':')[2]}/"
        assert Http().request("GET", url, timeout=PATIENCE).text == "ok"
        dns.silent = True
        assert [Http().request("GET", url, timeout=PATIENCE).text for _ in range(3)] == ["ok"] * 3
        assert eventually(lambda: dns.asked == 2)
        dns.gives_up.set()
        assert eventually(lambda: f'DNS does not answer for "{dns.name}"' in caplog.text)
        assert Http().request("GET", url, timeout=PATIENCE).text == "ok"


def test_without_a_last_address_the_error_names_dns(dns: Dns) -> None:
    dns.silent = True
    with pytest.raises(NotSent, match="DNS does not answer"):
        Http().request("GET", f"http://{dns.name}:1/", timeout=Seconds(1))


def test_an_answer_replaces_what_was_known(dns: Dns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resolver, "_PATIENCE", PATIENCE)
    assert resolver.addresses(dns.name) == ("127.0.0.1",)
    dns.addresses = ["127.0.0.3"]
    assert resolver.addresses(dns.name) == ("127.0.0.3",)
    dns.addresses = []
    with pytest.raises(socket.gaierror):
        resolver.addresses(dns.name)
