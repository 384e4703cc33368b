"""etcd as only etcd fails: compacted, begun again, one node of three lost; other people's keys; passwords and TLS."""

import base64
import shutil
import signal
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Applied, Rejected, Store
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.net import Http, Response
from pgctl.primitives.units import Seconds
from pgctl.setup.etcd.etcd_members import EtcdMembers
from tests.contract import services
from tests.contract.certificates import Authority
from tests.contract.services import Etcd, settled, text, wait_for

pytestmark = pytest.mark.contract

SOON = Seconds(30)
FOREVER = Seconds(3600)
"""A budget that no test outlasts."""
TTL = Seconds(120)
CLOCK = SystemClock()

Open = Callable[..., Store]


@pytest.fixture
def opened() -> Iterator[Open]:
    """Opens stores of one fresh cluster, and closes them."""
    stores: list[Store] = []
    namespace = uuid.uuid4().hex

    def open_store(nodes: Sequence[Etcd], **options: object) -> Store:
        section = StoreSection("etcd3", {"hosts": [node.url for node in nodes], **options}, namespace, "prod")
        stores.append(factory.open_store(section, CLOCK))
        return stores[-1]

    yield open_store
    for store in stores:
        store.close()


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Etcd]:
    """A node that the test may maltreat."""
    with services.etcd(tmp_path) as (node,):
        yield node


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Sequence[Etcd]]:
    with services.etcd(tmp_path, 3) as nodes:
        yield nodes


def fails(call: Callable[[], object], error: type[PgctlError]) -> str:
    with pytest.raises(error) as caught:
        call()
    return str(caught.value)


# --- one node ---


def test_a_lease_revoked_by_others_is_replaced(etcd_node: Etcd, opened: Open) -> None:
    store = opened([etcd_node])
    writes: list[Callable[[], Applied | Rejected]] = [
        lambda: store.put("members/a", "1", ttl=TTL, budget=SOON),
        lambda: store.hold("a", ttl=TTL, budget=SOON),
    ]
    for write in writes:
        assert isinstance(store.put("members/a", "0", ttl=TTL, budget=SOON), Applied)
        _revoke_all(etcd_node)
        assert isinstance(write(), Applied)
    _revoke_all(etcd_node)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Rejected)
    assert isinstance(store.renew(ttl=Seconds(20), budget=SOON), Rejected)


def test_a_new_lease_for_the_member_key_does_not_prolong_the_leader_lock(etcd_node: Etcd, opened: Open) -> None:
    store = opened([etcd_node])
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    _revoke_all(etcd_node)
    assert isinstance(store.put("members/a", "1", ttl=TTL, budget=SOON), Applied)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Rejected)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    assert set(store.snapshot(budget=SOON).items) == {"members/a"}


def test_when_the_lease_is_gone_a_changed_ttl_does_not_bring_it_back(etcd_node: Etcd, opened: Open) -> None:
    store = opened([etcd_node])
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    _revoke_all(etcd_node)
    assert isinstance(store.renew(ttl=Seconds(20), budget=SOON), Rejected)
    assert store.snapshot(budget=SOON).items == {}


def _revoke_all(node: Etcd) -> None:
    leases = node.post("/v3/lease/leases", {}).get("leases", [])
    assert isinstance(leases, list)
    for lease in leases:
        node.post("/v3/lease/revoke", {"ID": lease["ID"]})


def test_a_leader_of_another_kind_is_respected_and_seen(etcd_node: Etcd) -> None:
    """A Patroni member: one lease of its own on the leader and the member key, documents as Patroni writes them."""
    namespace = uuid.uuid4().hex
    section = StoreSection("etcd3", {"url": etcd_node.url}, f"/{namespace}/", "batman")
    store = factory.open_store(section, CLOCK)
    lease = etcd_node.post("/v3/lease/grant", {"TTL": 30})["ID"]
    member = '{"conn_url":"postgres://10.0.0.1:5432/postgres","state":"running","role":"primary","version":"4.1.0"}'
    for key, value in (("leader", "other"), ("members/other", member), ("history", "not json")):
        etcd_node.post("/v3/kv/put", {"key": text(f"/{namespace}/batman/{key}"), "value": text(value), "lease": lease})
    cluster = ClusterStore(store, "batman").read(budget=SOON)
    assert cluster.leader is not None and not cluster.leader.mine and cluster.leader_member is not None
    assert (cluster.leader_member.role, cluster.leader_member.state) == ("primary", "running")
    assert isinstance(store.hold("me", ttl=TTL, budget=SOON), Rejected)
    store.put("members/me", "{}", ttl=TTL, budget=SOON)
    read = etcd_node.post("/v3/kv/range", {"key": text(f"/{namespace}/batman/members/me")})["kvs"]
    assert isinstance(read, list) and base64.b64decode(read[0]["value"]) == b"{}" and read[0]["lease"] != lease
    store.close()


def test_bytes_that_are_no_text_stop_nobody(etcd_node: Etcd) -> None:
    namespace = uuid.uuid4().hex
    store = factory.open_store(StoreSection("etcd3", {"host": etcd_node.url}, namespace, "prod"), CLOCK)
    etcd_node.post("/v3/kv/put", {"key": text(f"/{namespace}/prod/config"), "value": base64.b64encode(b"\xff{").decode()})
    assert store.snapshot(budget=SOON).items["config"].value == "\ufffd{"
    store.close()


def test_a_compacted_history_is_told_as_anything_may_have_changed(alone: Etcd, opened: Open) -> None:
    store = opened([alone])
    since = store.snapshot(budget=SOON).revision
    done = [store.put("status", str(number), budget=SOON) for number in range(5)]
    last = done[-1]
    assert isinstance(last, Applied)
    alone.post("/v3/kv/compaction", {"revision": str(last.revision), "physical": True})
    heard: list[frozenset[str]] = []
    watching = threading.Thread(target=lambda: store.watch(since, heard.append, budget=FOREVER), daemon=True)
    watching.start()
    wait_for(lambda: frozenset() in heard, what="the empty set")
    time.sleep(0.5)
    heard.clear()
    store.put("config", "1", budget=SOON)
    wait_for(lambda: any("config" in keys for keys in heard), what="the next change")
    store.close()
    watching.join()


def test_a_store_emptied_and_begun_anew_is_noticed(tmp_path: Path, opened: Open) -> None:
    with services.etcd(tmp_path) as (node,):
        store = opened([node])
        for number in range(5):
            store.put("status", str(number), budget=SOON)
        since = store.snapshot(budget=SOON).revision
        heard: list[frozenset[str]] = []
        (tmp_path / "gone").mkdir()
        node.kill()
        (tmp_path / "n0").rename(tmp_path / "gone" / "n0")
        node.start()
        wait_for(node.healthy, what="etcd")
        assert store.snapshot(budget=SOON).items == {}
        watching = threading.Thread(target=lambda: store.watch(since, heard.append, budget=FOREVER), daemon=True)
        watching.start()
        wait_for(lambda: frozenset() in heard, what="the empty set")
        store.close()
        watching.join()


def test_space_that_ran_out_is_told_and_nothing_was_written(tmp_path: Path, opened: Open) -> None:
    with services.etcd(tmp_path, 1, "--quota-backend-bytes", "1000000") as (node,):
        store = opened([node])
        with suppress(StoreUnreachable, OutcomeUnknown):  # etcd may apply the write that fills it
            for number in range(200):
                store.put(f"filler{number}", "x" * 200_000, budget=SOON)
        wait_for(lambda: store.alarms(budget=SOON), what="the alarm")
        with pytest.raises(StoreUnreachable, match="database space exceeded") as caught:
            store.put("config", "1", budget=SOON)
        assert "defragment" in caught.value.hint
        with pytest.raises(StoreUnreachable, match="database space exceeded"):
            store.try_write(budget=SOON)
        refused, other = ClusterStore(store, "prod"), ClusterStore(opened([node]), "prod")
        (alarm,) = refused.read(budget=SOON).alarms
        unasked = other.read(budget=SOON)
        assert "NOSPACE" in alarm.problem and unasked.alarms == ()
        assert other.with_alarms(unasked, budget=SOON).alarms == (alarm,)
        (raised,) = node.post("/v3/maintenance/alarm", {"action": "GET"})["alarms"]
        node.post("/v3/maintenance/alarm", {**raised, "action": "DEACTIVATE"})
        assert store.alarms(budget=SOON) == () and not store.may_have_alarms


@pytest.mark.parametrize("value", ["new", None])
def test_a_write_that_fills_etcd_is_applied_despite_its_error_and_so_is_unknown(
    etcd_node: Etcd, opened: Open, monkeypatch: pytest.MonkeyPatch, value: str | None
) -> None:
    """etcd does that to the writes that are under way when it reaches its quota, which no test can time."""
    store = opened([etcd_node])
    revision = store.put("config", "old", budget=SOON).revision
    request = Http.request

    def request_and_run_out(http: Http, method: str, url: str, **arguments: Any) -> Response:
        response = request(http, method, url, **arguments)
        error = b'{"error":"etcdserver: mvcc: database space exceeded","code":8}'
        return Response(429, {}, error) if url.endswith("/kv/txn") else response

    def write(expect: int) -> object:
        if value is None:
            return store.delete("config", expect=expect, budget=SOON)
        return store.put("config", value, expect=expect, budget=SOON)

    monkeypatch.setattr(Http, "request", request_and_run_out)
    assert "space exceeded" in fails(lambda: write(revision + 1), StoreUnreachable)
    assert "space exceeded" in fails(lambda: write(revision), OutcomeUnknown)


# --- three nodes ---


def test_a_move_of_the_leader_that_works_is_no_error(three: Sequence[Etcd]) -> None:
    follower, _, leader = sorted(three, key=Etcd.leads)
    with closing(EtcdMembers({"hosts": [leader.url]}, SystemClock())) as members:
        members.hand_over(next(member for member in members.list() if follower.url in member.client_urls))
    wait_for(follower.leads, what="the follower to be the leader")


def test_one_dead_node_of_three_costs_nobody_anything(three: Sequence[Etcd], opened: Open) -> None:
    store, watcher = opened(three), opened(three)
    assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
    heard: list[frozenset[str]] = []
    since = store.snapshot(budget=SOON).revision
    watching = threading.Thread(target=lambda: watcher.watch(since, heard.append, budget=FOREVER), daemon=True)
    watching.start()
    for node in three:
        node.kill()
        assert isinstance(settled(lambda: store.put("status", "1", budget=SOON)), Applied)
        assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
        assert store.snapshot(budget=SOON).items["leader"].mine
        wait_for(lambda: any("status" in keys for keys in heard), what="the change")
        heard.clear()
        node.start()
        wait_for(node.healthy, what=f"{node.url} to be healthy")
    watcher.close()
    watching.join()


def test_a_new_cluster_is_used_although_one_node_has_never_started(three, opened):
    for node in three:
        node.kill()
        shutil.rmtree(node.data_dir)
    for node in three[:2]:
        node.start()
    wait_for(three[0].healthy, what="a quorum")
    store = opened(three)
    assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
    assert store.snapshot(budget=SOON).items["leader"].mine


def test_from_one_endpoint_the_others_are_learnt(three: Sequence[Etcd], opened: Open) -> None:
    store = opened(three[:1])
    assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
    three[0].kill()
    try:
        assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
        assert store.snapshot(budget=SOON).items["leader"].mine
    finally:
        three[0].start()
        wait_for(three[0].healthy, what="the node to be back")
    with_proxy = opened(three[:1], use_proxies=True)
    assert with_proxy.snapshot(budget=SOON).items
    three[0].signal(signal.SIGSTOP)
    try:
        fails(lambda: with_proxy.snapshot(budget=Seconds(1)), StoreUnreachable)
    finally:
        three[0].signal(signal.SIGCONT)


def test_what_was_learnt_must_be_of_the_same_cluster(tmp_path: Path, opened: Open) -> None:
    """An advertised address that leads to another etcd from here is never written to."""
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
    with services.etcd(tmp_path / "one") as (stranger,):
        with services.etcd(tmp_path / "two", 1, "--advertise-client-urls", stranger.url) as (node,):
            store = opened([node])
            store.put("config", "1", budget=SOON)
            node.kill()
            fails(lambda: store.put("config", "2", budget=Seconds(1)), StoreUnreachable)
        assert "kvs" not in stranger.post("/v3/kv/range", {"key": text("/"), "range_end": text("~")})


def test_one_frozen_node_of_three_delays_readings_once(three: Sequence[Etcd], opened: Open) -> None:
    store = opened(three)
    assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
    three[0].signal(signal.SIGSTOP)
    try:
        assert store.snapshot(budget=SOON).items["leader"].mine
        wait_for(three[1].healthy, what="the other two to agree")
        # A write that went to the frozen node first would stay unknown.
        assert isinstance(store.put("config", "1", budget=SOON), Applied)
        assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    finally:
        three[0].signal(signal.SIGCONT)


def test_without_a_quorum_nothing_is_taken_for_done(three: Sequence[Etcd], opened: Open) -> None:
    store = opened(three)
    assert isinstance(settled(lambda: store.put("config", "1", budget=SOON)), Applied)
    for node in three[1:]:
        node.signal(signal.SIGSTOP)
    try:
        with pytest.raises((OutcomeUnknown, StoreUnreachable)):
            store.put("config", "2", budget=Seconds(1))
        fails(lambda: store.snapshot(budget=Seconds(1)), StoreUnreachable)
    finally:
        for node in three[1:]:
            node.signal(signal.SIGCONT)
    wait_for(three[0].healthy, what="a quorum")
    assert isinstance(settled(lambda: store.put("config", "3", budget=SOON)), Applied)


# --- passwords and TLS ---


@pytest.fixture
def guarded(tmp_path: Path) -> Iterator[Etcd]:
    """A node that asks for a password, with tokens that end after two seconds."""
    with services.etcd(tmp_path, 1, "--auth-token-ttl", "2", "--bcrypt-cost", "4") as (node,):
        node.post("/v3/auth/user/add", {"name": "root", "password": "pw"})
        node.post("/v3/auth/role/add", {"name": "root"})
        node.post("/v3/auth/user/grant", {"user": "root", "role": "root"})
        node.post("/v3/auth/enable", {})
        yield node


def test_a_password_is_used_and_its_token_renewed(guarded: Etcd, opened: Open) -> None:
    store = opened([guarded], username="root", password="pw")
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    time.sleep(3.2)  # etcd looks for expired tokens once a second
    assert isinstance(store.put("config", "1", budget=SOON), Applied)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)


def test_a_password_in_the_url_is_used(guarded: Etcd) -> None:
    url = guarded.url.replace("://", "://root:pw@")
    store = factory.open_store(StoreSection("etcd3", {"url": url}, "x", "prod"), CLOCK)
    assert store.snapshot(budget=SOON).items == {}
    store.close()


def test_other_credentials_keep_the_lease(guarded: Etcd, opened: Open) -> None:
    """As a reload gives them to a leader's store; the wrong ones first, to see that they are used."""
    store = opened([guarded], username="root", password="pw")
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    section = StoreSection("etcd3", {"hosts": [guarded.url], "username": "root", "password": "wrong-one"})
    assert store.log_in_with(section)
    fails(lambda: store.snapshot(budget=SOON), StoreUnreachable)
    assert store.log_in_with(section._replace(options={**section.options, "password": "pw"}))
    assert store.snapshot(budget=SOON).items["leader"].mine


@pytest.mark.parametrize("options", [{}, {"username": "root", "password": "wrong-one"}], ids=["none", "wrong"])
def test_a_wrong_password_is_said_at_once_and_not_shown(guarded: Etcd, opened: Open, options: dict[str, str]) -> None:
    store = opened([guarded], **options)
    said = fails(lambda: store.snapshot(budget=FOREVER), StoreUnreachable)
    assert "etcd refused" in said and "wrong-one" not in said


def test_certificates_renewed_in_place_are_used(tmp_path: Path, opened: Open) -> None:
    """etcd begins again with new authorities; the store is told nothing, and its files change under it."""
    if shutil.which("openssl") is None:
        pytest.skip("needs the program openssl")
    server, client = tmp_path / "server", tmp_path / "client"
    server.mkdir()

    def renew(number: int) -> dict[str, object]:
        authority = Authority(tmp_path / f"ca{number}")
        mine, theirs = authority.client(), authority.issue("server", "/CN=etcd")
        client.mkdir(exist_ok=True)
        files = {client / name: str(path) for name, path in mine.items()}
        files |= {server / "cacert": authority.cacert, server / "cert": theirs[0], server / "key": theirs[1]}
        for place, issued in files.items():
            place.write_bytes(Path(issued).read_bytes())
        return {name: str(client / name) for name in mine}

    options = renew(1)
    names = {"--trusted-ca-file": "cacert", "--cert-file": "cert", "--key-file": "key"}
    arguments = [part for option, name in names.items() for part in (option, str(server / name))]
    with services.etcd(tmp_path, 1, "--client-cert-auth", *arguments, scheme="https") as (node,):
        store = opened([node], **options)
        assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
        renew(2)
        node.kill()
        node.start()
        assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
        assert store.snapshot(budget=SOON).items["leader"].mine
