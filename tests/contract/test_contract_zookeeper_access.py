"""How ZooKeeper is reached and logged in to: below a path, over TLS, and with other credentials while the lease stays."""

import shutil
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from kazoo.security import make_digest_acl_credential

from pgctl.config import dcs_url
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Store
from pgctl.primitives import net
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.net import Tls
from pgctl.primitives.units import Seconds
from tests.contract import services_zookeeper
from tests.contract.certificates import Authority
from tests.contract.services import free_ports, wait_for
from tests.contract.zookeeper_stores import CLOCK, SOON, TTL, applied, keys_of, opened, port

pytestmark = [pytest.mark.contract, pytest.mark.store("zookeeper")]
__all__ = ["opened", "port"]

Open = Callable[..., Store]


def test_a_path_after_the_hosts_holds_everything(port: int) -> None:
    """It need not be there before; and the command line finds the same cluster by the same string."""
    text = f"127.0.0.1:{port},localhost:{port}/some/where"
    document = {"scope": "prod", "zookeeper": {"hosts": text}}
    below = factory.open_store(StoreSection("zookeeper", {"hosts": text}, "service", "prod"), CLOCK)
    whole = factory.open_store(
        StoreSection("zookeeper", {"hosts": f"127.0.0.1:{port}"}, "some/where/service", "prod"), CLOCK
    )
    named = factory.open_store(dcs_url.section(f"zookeeper://{text}", document), CLOCK)
    applied(below.hold("a", ttl=TTL, budget=SOON))
    assert keys_of(below) == keys_of(whole) == keys_of(named) == {"leader"}
    applied(below.delete("leader", budget=SOON))
    for store in (below, whole, named):
        store.close()


def test_a_trial_write_shows_that_a_login_may_only_read(port: int, opened: Open) -> None:
    acls = {f"digest:{make_digest_acl_credential('pgctl', 'secret')}": ["ALL"], "world:anyone": ["READ"]}
    owner = opened(port, set_acls=acls, auth_data={"digest": "pgctl:secret"})
    applied(owner.put("config", "1", budget=SOON))
    owner.try_write(budget=SOON)
    assert owner.log_in_with(StoreSection("zookeeper", {"hosts": [f"127.0.0.1:{port}"]}))
    assert keys_of(owner) == {"config"}
    with pytest.raises(StoreUnreachable, match="refused"):
        owner.try_write(budget=SOON)


def test_other_credentials_keep_the_lease(port: int, opened: Open) -> None:
    """As a reload gives them to a leader's store; the wrong ones first, to see that they are used."""
    rights = {"set_acls": {f"digest:{make_digest_acl_credential('pgctl', 'secret')}": ["ALL"]}}
    store = opened(port, **rights, auth_data={"digest": "pgctl:secret"})
    applied(store.put("config", "1", budget=SOON))
    held = applied(store.hold("a", ttl=TTL, budget=SOON))
    hosts = {"hosts": [f"127.0.0.1:{port}"]}
    assert store.log_in_with(StoreSection("zookeeper", {**hosts, "auth_data": {"digest": "pgctl:wrong-one"}}))
    with pytest.raises(StoreUnreachable, match="refused"):
        store.snapshot(budget=SOON)
    assert store.log_in_with(StoreSection("zookeeper", {**hosts, "auth_data": {"digest": "pgctl:secret"}}))
    applied(store.renew(ttl=TTL, budget=SOON))
    leader = store.snapshot(budget=SOON).items["leader"]
    assert leader.mine and leader.revision == held.revision


# --- TLS ---


class Secured(NamedTuple):
    """A server at `port` whose certificate is good for 127.0.0.1 and for no name."""

    port: int
    authority: Authority


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    directory = tmp_path_factory.mktemp("secured")
    authority = Authority(directory / "authority", is_plain=True)
    authority.issue("server", "/CN=zookeeper")
    (secure,) = free_ports(1)
    settings = (
        f"secureClientPort={secure}",
        "secureClientPortAddress=127.0.0.1",
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        f"ssl.keyStore.location={authority.joined('server')}",
        f"ssl.trustStore.location={authority.cacert}",
        "ssl.hostnameVerification=false",
    )
    with services_zookeeper.ensemble(directory, 1, *settings):
        yield Secured(secure, authority)


@pytest.fixture
def tls_store(secured: Secured) -> Iterator[Open]:
    """Closes its stores also after a failure: kazoo would go on connecting."""
    with ExitStack() as stack:

        def open_store(host: str, **options: object) -> Store:
            given = {"hosts": f"{host}:{secured.port}", "use_ssl": True, **secured.authority.client(), **options}
            return stack.enter_context(closing(factory.open_store(StoreSection("zookeeper", given, "lab", "prod"), CLOCK)))

        yield open_store


def test_a_server_says_its_mode_with_tls_too(secured: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    """That holds with the strict verification that Python 3.13 turns on, which refuses a plain CA."""
    create = ssl.create_default_context

    def create_strict(**arguments: Any) -> ssl.SSLContext:
        context = create(**arguments)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", create_strict)
    assert b"Mode: standalone" in net.read_reply(
        "127.0.0.1", secured.port, b"srvr", Tls(**secured.authority.client()), Seconds(60)
    )


def test_a_certificate_for_another_name_is_not_accepted(tls_store: Open) -> None:
    """The accepted ones come first, as the server's first handshake takes seconds."""
    assert keys_of(tls_store("127.0.0.1")) == keys_of(tls_store("localhost", verify=False)) == set()
    with pytest.raises(StoreUnreachable, match="(?i)hostname mismatch|not valid for"):
        tls_store("localhost").snapshot(budget=Seconds(3))


def test_renewed_certificates_are_used_by_the_next_connection(secured: Secured, tls_store: Open, tmp_path: Path) -> None:
    """The files are those of another authority at first."""
    here = {name: str(tmp_path / name) for name in ("cacert", "cert", "key")}

    def put_there(authority: Authority) -> None:
        for name, path in authority.client().items():
            shutil.copy(str(path), here[name])

    put_there(Authority(tmp_path / "other"))
    store = tls_store("127.0.0.1", **here)
    with pytest.raises(StoreUnreachable):
        store.snapshot(budget=Seconds(1))
    put_there(secured.authority)

    def works() -> bool:
        try:
            return keys_of(store) == set()
        except StoreUnreachable:
            return False

    wait_for(works, what="a connection with the new files")
