"""What shows that the cluster of a repository still runs, and what does not."""

import json
import socket
import ssl
import threading
from contextlib import contextmanager, suppress

import pytest

from pgctl.backup import service, signs_of_life
from pgctl.backup.contents import Archive
from pgctl.backup.service import Service
from pgctl.backup.signs_of_life import ArchiveWatch
from pgctl.config.layout import Layout
from pgctl.model.settings.pair_setting import Address
from pgctl.primitives.clock import SystemClock
from pgctl.setup.certificates import ca
from pgctl.setup.system import host
from tests.unit.backup.fake_archive import FakeArchive, segment
from tests.unit.dcs.manual_clock import ManualClock

READER = {"restapi.reader": {"username": "reader", "password": "hush"}}


@contextmanager
def serving(answer):
    """Yields the address of a server that calls `answer` with one connection."""

    def serve():
        with suppress(OSError), server.accept()[0] as connection:
            answer(connection)

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}"


def agent(requests, tls=None, scope="prod", identifier="7", role="primary"):
    body = json.dumps({"role": role, "database_system_identifier": identifier, "patroni": {"scope": scope}})

    def answer(plain):
        with tls.wrap_socket(plain, server_side=True) if tls else plain as connection:
            requests.append(connection.recv(4096).decode().lower())
            connection.sendall(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    return serving(answer)


def new_ca(directory):
    """Returns its certificate, and the TLS context of a member."""
    directory.mkdir()
    layout = Layout(str(directory))
    host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "db1", "127.0.0.1")])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(layout.certificate, layout.key)
    return host.text_of(layout.ca_certificate), tls


@pytest.fixture
def closed_url():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"https://127.0.0.1:{reserved.getsockname()[1]}/patroni"


def ask(address, certificate="", **options):
    stored = Service({}, READER, certificate, scope="prod", members={"db1": address})
    return signs_of_life.find_running_member(service.unseal(service.seal(stored, "x"), "x"), ["7"], SystemClock(), **options)


@pytest.mark.parametrize(
    ("answer", "runs"),
    [
        ({}, True),
        ({"role": "replica"}, True),
        ({"identifier": "8"}, False),
        ({"identifier": None}, False),
        ({"scope": "test"}, False),
    ],
)
def test_only_an_agent_of_that_cluster_counts(answer, runs):
    requests = []
    with agent(requests, **answer) as place:
        sign = ask(Address(f"http://{place}/patroni"))
    assert f"db1 answers at http://{place} " in sign if runs else sign is None
    assert "authorization" not in requests[0]


@pytest.mark.parametrize("is_own_ca", [True, False])
def test_a_copy_at_the_old_address_does_not_count_and_gets_no_password(tmp_path, closed_url, is_own_ca):
    certificate, tls = new_ca(tmp_path / "own")
    if not is_own_ca:
        _, tls = new_ca(tmp_path / "other")
    requests = []
    with agent(requests, tls) as place:
        assert bool(ask(Address(f"https://{place}/patroni"), certificate)) == is_own_ca
    assert ("authorization" in "".join(requests)) == is_own_ca

    def postgres(connection):
        connection.recv(8)
        connection.sendall(b"S")
        tls.wrap_socket(connection, server_side=True).close()

    with serving(postgres) as place:
        sign = ask(Address(closed_url, f"postgres://{place}/postgres"), certificate)
    assert sign == (f"the server of db1 answers at {place}" if is_own_ca else None)


@pytest.mark.parametrize("role", ["primary", "standby_leader"])
def test_the_partner_counts_once_it_is_promoted(role):
    with agent([], scope="dr", role=role) as place:
        pair = {"id": "p", "partner": "dr", "term": {"number": 1}, "members": {"dr1": {"api_url": f"http://{place}"}}}
        sign = signs_of_life.find_running_member(Service({"pair": pair}), ["7"], SystemClock())
    assert bool(sign) == (role == "primary")


def test_a_cluster_does_not_take_itself_for_another():
    with agent([]) as place:
        url = f"http://{place}/patroni"
        assert ask(Address(url), excluded_urls=[url]) is None
        assert ask(Address(url))


@pytest.mark.parametrize(("age", "waited"), [(1, 16), (57, 8), (70, 0), (-3600, 16)])
def test_a_quiet_archive_is_watched_briefly_and_only_after_recent_wal(age, waited):
    clock = ManualClock()
    began = clock.now()
    archive = FakeArchive({segment(1): int(clock.wall()) - age})
    watch = ArchiveWatch(archive, Archive("15-1", "7", ()), clock)
    announced = []
    assert watch.await_sign(archive, announced.append) is None
    assert clock.now() - began == sum(announced) == waited


@pytest.mark.parametrize("new", [segment(2), segment(256), segment(2, timeline=2)])
def test_an_archive_that_grows_is_a_sign(new):
    archive = FakeArchive({segment(1): 99})
    watch = ArchiveWatch(archive, Archive("15-1", "7", ()), ManualClock())
    assert new in watch.await_sign(archive, lambda _: archive.times.update({new: 100}))


def test_the_proxies_hosts_are_asked_if_an_earlier_release_has_stored_no_members(monkeypatch):
    earlier = {"accounts": {}, "ca_certificate": "", "ca_key": "", "settings": {"proxy": {"hosts": {"db1": "127.0.0.1"}}}}
    monkeypatch.setattr(service, "dump", lambda _: json.dumps(earlier))
    stored = service.unseal(service.seal(None, "x"), "x")
    assert stored == Service(earlier["settings"], {})
    assert [each.address.api_url for each in signs_of_life._stored_members(stored)] == ["https://127.0.0.1:8008"]
