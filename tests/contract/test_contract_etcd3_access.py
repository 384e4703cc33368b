"""Who answers in etcd, and who does not: tokens that end, learners, addresses for gRPC alone, a gateway that is off."""

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Applied, Store
from pgctl.model.reports.dcs_servers import Health
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.net import Http, Tls, json_body
from pgctl.primitives.units import Seconds
from tests import web
from tests.contract import services
from tests.contract.certificates import Authority
from tests.contract.services import Etcd, settled, wait_for

pytestmark = [pytest.mark.contract, pytest.mark.store("etcd3")]

SOON, BRIEF = Seconds(30), Seconds(1)
TTL = Seconds(120)
ROOT = {"username": "root", "password": "pw"}

Open = Callable[..., Store]


@pytest.fixture
def opened() -> Iterator[Open]:
    with ExitStack() as stack:

        def open_store(**options: object) -> Store:
            section = StoreSection("etcd3", options, "access", "prod")
            return stack.enter_context(closing(factory.open_store(section, SystemClock())))

        yield open_store


def ask_for_passwords(node: Etcd, tls: Tls | None = None) -> None:
    http = Http(tls)
    for path, document in (
        ("user/add", {"name": "root", "password": "pw"}),
        ("role/add", {"name": "root"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("enable", {}),
    ):
        answer = http.request("POST", f"{node.url}/v3/auth/{path}", body=json_body(document), timeout=SOON)
        assert answer.status == 200, answer.body
    http.close()


def speaks(url: str) -> bool:
    try:
        web.urlopen(f"{url}/version", timeout=1).close()
    except OSError:
        return False
    return True


def test_with_a_password_the_others_are_learnt_and_take_over(tmp_path: Path, opened: Open) -> None:
    """Their list needs a token since 3.4.42, 3.5.28 and 3.6.9, and a token ends at each member for itself."""
    with services.etcd(tmp_path, 3, "--auth-token-ttl", "1", "--bcrypt-cost", "4") as three:
        ask_for_passwords(three[0])
        store = opened(host=three[0].url, **ROOT)
        assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
        time.sleep(2.5)
        three[0].kill()
        assert isinstance(settled(lambda: store.put("config", "1", budget=SOON)), Applied)
        assert store.snapshot(budget=SOON).items["leader"].mine
        assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)


def test_a_watch_whose_token_has_ended_asks_for_another(tmp_path: Path, opened: Open) -> None:
    with services.etcd(tmp_path, 1, "--auth-token-ttl", "1", "--bcrypt-cost", "4") as (node,):
        ask_for_passwords(node)
        store, other = opened(host=node.url, **ROOT), opened(host=node.url, **ROOT)
        since = store.snapshot(budget=SOON).revision
        time.sleep(2.5)
        heard: list[frozenset[str]] = []
        watching = threading.Thread(target=lambda: store.watch(since, heard.append, budget=SOON), daemon=True)
        watching.start()
        assert isinstance(other.put("config", "1", budget=SOON), Applied)
        wait_for(lambda: frozenset({"config"}) in heard, what="the change")
        store.close()
        watching.join()


def test_a_learner_that_is_named_first_costs_no_write(tmp_path: Path, opened: Open) -> None:
    with services.etcd(tmp_path) as (voter,), services.joined(voter, tmp_path, "learner", learner=True) as learner:
        wait_for(lambda: speaks(learner.url), what="the learner")
        store = opened(hosts=[learner.url, voter.url])
        assert isinstance(store.put("config", "1", budget=SOON), Applied)
        assert store.snapshot(budget=SOON).items["config"].value == "1"


def test_an_address_for_grpc_alone_is_not_learnt(tmp_path: Path, opened: Open, caplog: pytest.LogCaptureFixture) -> None:
    """With --listen-client-http-urls members advertise addresses that this client cannot use."""
    (port,) = services.free_ports(1)
    url = f"http://127.0.0.1:{port}"
    arguments = ("--listen-client-http-urls", url)
    with services.etcd(tmp_path, 1, *arguments, program=services.newer_etcd_program(), speaks_http=False) as (node,):
        wait_for(lambda: speaks(url), what="etcd")
        store = opened(host=url)
        with caplog.at_level(logging.WARNING):
            assert isinstance(store.put("config", "1", budget=SOON), Applied)
        (said,) = [record.getMessage() for record in caplog.records]
        assert node.url in said and "name all members in etcd3.hosts" in said


def test_a_gateway_that_is_off_is_said_with_what_to_do(tmp_path: Path, opened: Open) -> None:
    with services.etcd(tmp_path, 1, "--enable-grpc-gateway=false") as (node,):
        for ask in (opened(host=node.url).snapshot, lambda budget: opened(host=node.url).put("config", "1", budget=budget)):
            with pytest.raises(StoreUnreachable, match="404 page not found") as caught:
                ask(budget=BRIEF)
            assert "--enable-grpc-gateway" in caught.value.hint


def test_a_certificate_with_a_name_is_refused_in_etcds_own_words(tmp_path: Path, opened: Open) -> None:
    authority = Authority(tmp_path / "ca")
    cert, key = authority.issue("server", "/CN=etcd")
    files = ("--cert-file", cert, "--key-file", key, "--trusted-ca-file", authority.cacert, "--client-cert-auth")
    with services.etcd(tmp_path, 1, *files, "--bcrypt-cost", "4", scheme="https") as (node,):
        options = authority.client()
        unnamed = opened(url=node.url, **options, **ROOT)
        wait_for(lambda: answers(unnamed), what="etcd")
        ask_for_passwords(node, Tls(**options))
        unnamed.snapshot(budget=SOON)
        assert [server.health for server in unnamed.servers(budget=SOON).servers] == [Health.UP]
        client_cert, client_key = authority.issue("named", "/CN=somebody")
        named = opened(url=node.url, cacert=authority.cacert, cert=client_cert, key=client_key, **ROOT)
        with pytest.raises(StoreUnreachable, match="CommonName of client") as caught:
            named.snapshot(budget=BRIEF)
        assert "without a common name" in caught.value.hint


def answers(store: Store) -> bool:
    try:
        store.snapshot(budget=BRIEF)
    except StoreUnreachable:
        return False
    return True


@pytest.mark.parametrize("kind", ["etcd3", "etcd"])
def test_a_port_may_be_given_apart_from_the_host(kind: str, tmp_path: Path) -> None:
    with services.etcd(tmp_path, 1, "--enable-v2=true") as (node,):
        section = StoreSection(kind, {"host": "localhost", "port": node.port}, "access", "prod")
        with closing(factory.open_store(section, SystemClock())) as store:
            assert isinstance(store.put("config", "1", budget=SOON), Applied)
