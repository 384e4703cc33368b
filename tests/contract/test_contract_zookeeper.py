"""What only ZooKeeper does to a store: sessions that outlive connections, rights, holders that are frozen."""

import signal
import subprocess
import sys
import threading
import time
import uuid

import pytest
from kazoo.security import make_digest_acl_credential

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import ABSENT, Rejected
from pgctl.dcs.zookeeper import tree
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract.conftest import Servers
from tests.contract.proxy import proxy
from tests.contract.services import wait_for
from tests.contract.zookeeper_stores import CLOCK, SOON, TTL, Open, applied, keys_of, opened, port

__all__ = ["opened", "port"]

pytestmark = [pytest.mark.contract, pytest.mark.store("zookeeper")]


# --- sessions ---


def test_a_lost_connection_is_not_a_lost_lease(port: int, opened: Open) -> None:
    with proxy(port) as between:
        store = opened(between.port)
        applied(store.hold("a", ttl=TTL, budget=SOON))
        for _ in range(3):
            between.cut()
            applied(store.renew(ttl=TTL, budget=SOON))
        assert store.snapshot(budget=SOON).items["leader"].mine
        store.close()


def test_a_server_that_takes_the_connection_and_never_greets_costs_no_lease(port: int, opened: Open) -> None:
    """As one does that is just being started; kazoo would wait for it for as long as the session lives."""
    with proxy(port) as between:
        store = opened(between.port)
        applied(store.hold("a", ttl=TTL, budget=SOON))
        between.deaf = True
        between.cut()
        CLOCK.sleep(Seconds(2.5))  # time enough to connect again, and to miss the greeting
        between.deaf = False
        applied(store.renew(ttl=TTL, budget=SOON))
        store.close()


def test_an_expired_session_is_a_lost_lease(port: int, opened: Open) -> None:
    with proxy(port) as between:
        store, other = opened(between.port), opened(port)
        held = applied(store.hold("a", ttl=Seconds(1), budget=SOON))
        between.deaf = True
        with pytest.raises(StoreUnreachable):
            store.renew(ttl=Seconds(1), budget=Seconds(0.3))
        wait_for(lambda: "leader" not in keys_of(other), what="the session to end")
        assert held.deadline is not None and CLOCK.now() >= held.deadline
        applied(other.hold("b", ttl=TTL, budget=SOON))
        between.deaf = False
        between.cut()
        assert isinstance(store.renew(ttl=Seconds(1), budget=SOON), Rejected)
        assert not store.snapshot(budget=SOON).items["leader"].mine
        store.close()


def test_a_write_whose_session_ends_before_it_is_sent_gets_a_new_lease(port: int, opened: Open, monkeypatch) -> None:
    """As in every other DCS. The leader lock has ended with the former lease, which the next renewal reports."""
    store, read_some = opened(port), tree.read_some
    applied(store.hold("a", ttl=TTL, budget=SOON))

    def end_first(session, *arguments):
        monkeypatch.undo()
        session.end()
        return read_some(session, *arguments)

    monkeypatch.setattr(tree, "read_some", end_first)
    applied(store.put("members/a", "1", ttl=TTL, budget=SOON))
    assert {key: item.mine for key, item in store.snapshot(budget=SOON).items.items()} == {"members/a": True}
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Rejected)


def test_the_session_lasts_a_ttl_from_a_ping_that_the_ensemble_knows_of(servers: Servers, opened: Open) -> None:
    """A renewal itself may reach the ensemble's leader only a second later, or never."""
    server = servers.get("zookeeper")
    store = opened(server.port)
    held = applied(store.hold("a", ttl=TTL, budget=SOON))
    (owner,) = store._lease.owners()
    (connection,) = [line for line in server.says("cons").splitlines() if f"sid=0x{owner:x}," in line]
    assert "to=30000," in connection

    def renew() -> float:
        return applied(store.renew(ttl=TTL, budget=SOON)).deadline

    wait_for(lambda: renew() > held.deadline + 1, what="a later deadline")
    assert renew() <= CLOCK.now() + TTL - 1


HOLDER = """
import sys, time
from pgctl.primitives.clock import SystemClock
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
store = factory.open_store(StoreSection("zookeeper", {"hosts": [sys.argv[1]]}, sys.argv[2], "prod"), SystemClock())
print(store.hold("a", ttl=2.0, budget=10).deadline, flush=True)
while True:
    print(store.renew(ttl=2.0, budget=10).deadline, flush=True)
    time.sleep(0.1)
"""


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_the_leader_lock_of_a_dead_or_frozen_process_ends_and_not_before_it_believes_so(
    port: int, number: signal.Signals
) -> None:
    namespace = uuid.uuid4().hex
    place = f"127.0.0.1:{port}"
    other = factory.open_store(StoreSection("zookeeper", {"hosts": [place]}, namespace, "prod"), CLOCK)
    with subprocess.Popen([sys.executable, "-c", HOLDER, place, namespace], stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout is not None
        believed = [float(holder.stdout.readline()) for _ in range(3)][-1]
        holder.send_signal(number)
        wait_for(lambda: "leader" not in keys_of(other), what="the leader lock to end")
        assert CLOCK.now() >= believed
        holder.kill()
    other.close()


def test_another_ttl_never_shows_the_leader_lock_free(port: int, opened: Open) -> None:
    store, other = opened(port), opened(port)
    applied(store.put("members/a", "1", ttl=Seconds(40), budget=SOON))
    applied(store.hold("a", ttl=Seconds(40), budget=SOON))
    done = threading.Event()
    free: list[float] = []

    def look() -> None:
        while not done.is_set():
            if keys_of(other) != {"leader", "members/a"}:
                free.append(time.monotonic())

    thread = threading.Thread(target=look)
    thread.start()
    for ttl in (60, 45, 90):
        before = CLOCK.now()
        answer = applied(store.renew(ttl=Seconds(ttl), budget=SOON))
        assert answer.deadline is not None and before + ttl <= answer.deadline <= CLOCK.now() + ttl
    done.set()
    thread.join(10)
    assert free == [] and all(item.mine for item in store.snapshot(budget=SOON).items.values())


def test_guards_and_the_key_are_one_transaction(port: int, opened: Open) -> None:
    store, other = opened(port), opened(port)
    seen = applied(other.put("sync", "1", budget=SOON)).revision
    applied(store.hold("a", ttl=TTL, guard={"sync": seen, "failover": ABSENT}, budget=SOON))
    assert keys_of(other) == {"leader", "sync"}
    applied(other.put("failover", "{}", expect=ABSENT, budget=SOON))
    applied(store.delete("leader", budget=SOON))
    assert isinstance(other.hold("b", ttl=TTL, guard={"failover": ABSENT}, budget=SOON), Rejected)
    assert keys_of(other) == {"sync", "failover"}


@pytest.mark.parametrize("write", ["put", "delete", "reclaim", "guard"])
def test_a_node_that_another_program_recreates_with_the_same_version_is_another_key(
    port: int, opened: Open, monkeypatch, write: str
) -> None:
    store, write_node = opened(port), tree.write_node
    seen = applied(store.put("sync", "old", budget=SOON)).revision
    path = f"{store._base}sync"

    def recreate_first(session, *arguments, **keywords):
        monkeypatch.undo()
        program = session._client
        version = program.exists(path).version
        program.delete(path)
        program.create(path, b"")
        assert program.set(path, b"new").version == version
        return write_node(session, *arguments, **keywords)

    monkeypatch.setattr(tree, "write_node", recreate_first)
    writes = {
        "put": lambda: store.put("sync", "late", expect=seen, budget=SOON),
        "delete": lambda: store.delete("sync", expect=seen, budget=SOON),
        "reclaim": lambda: store.put("sync", "late", expect=seen, ttl=TTL, budget=SOON),
        "guard": lambda: store.hold("a", ttl=TTL, guard={"sync": seen}, budget=SOON),
    }
    assert isinstance(writes[write](), Rejected)
    assert {key: item.value for key, item in store.snapshot(budget=SOON).items.items()} == {"sync": "new"}


def test_the_creation_of_another_key_does_not_reject_a_write(port: int, opened: Open, monkeypatch) -> None:
    store, other, write_node = opened(port), opened(port), tree.write_node
    seen = applied(store.put("sync", "1", budget=SOON)).revision

    def create_first(*arguments, **keywords):
        monkeypatch.undo()
        applied(other.put("status", "1", budget=SOON))
        return write_node(*arguments, **keywords)

    monkeypatch.setattr(tree, "write_node", create_first)
    applied(store.put("sync", "2", expect=seen, budget=SOON))
    assert keys_of(other) == {"sync", "status"}


def test_what_earlier_releases_wrote_beside_the_keys_is_none(port: int, opened: Open) -> None:
    store = opened(port)
    applied(store.put("config", "1", budget=SOON))
    applied(store.put(".leases/1a", "30.0", budget=SOON))
    assert keys_of(store) == {"config"}


# --- rights ---


def test_nodes_belong_to_those_whom_the_acls_name(port: int, opened: Open) -> None:
    credential = make_digest_acl_credential("pgctl", "secret")
    rights = {"set_acls": {f"digest:{credential}": ["ALL"]}, "auth_data": {"digest": "pgctl:secret"}}
    store, stranger, friend = opened(port, **rights), opened(port), opened(port, auth_data=rights["auth_data"])
    applied(store.put("config", "1", budget=SOON))
    applied(store.hold("a", ttl=TTL, guard={"failover": ABSENT}, budget=SOON))
    with pytest.raises(StoreUnreachable, match="refused") as caught:
        stranger.snapshot(budget=SOON)
    assert "auth_data" in caught.value.hint and "secret" not in str(caught.value)
    with pytest.raises(StoreUnreachable, match="refused"):
        stranger.put("config", "2", budget=SOON)
    assert keys_of(friend) == {"config", "leader"}


def test_a_login_that_may_only_overwrite_keys_can_compare_and_set(port: int, opened: Open) -> None:
    acls = {f"digest:{make_digest_acl_credential('pgctl', 'secret')}": ["ALL"], "world:anyone": ["READ", "WRITE"]}
    agent, operator = opened(port, set_acls=acls, auth_data={"digest": "pgctl:secret"}), opened(port)
    seen = applied(agent.put("config", "1", budget=SOON)).revision
    changed = applied(operator.put("config", "2", expect=seen, budget=SOON)).revision
    assert isinstance(operator.put("config", "3", expect=seen, budget=SOON), Rejected)
    with pytest.raises(StoreUnreachable, match="refused"):
        operator.delete("config", expect=changed, budget=SOON)


def test_a_server_without_tls_is_unreachable_by_tls(port: int, opened: Open) -> None:
    """A server that speaks no TLS, asked for it: no connection, no traceback."""
    store = opened(port, use_ssl=True, verify=False)
    with pytest.raises(StoreUnreachable, match="could not reach ZooKeeper"):
        store.snapshot(budget=Seconds(1))


def test_a_new_connection_is_made_while_dns_is_silent(port: int, opened: Open, fake_dns) -> None:
    hosts = [f"{fake_dns.name}:{port}"]
    applied(opened(hosts=hosts).put("config", "{}", budget=SOON))
    fake_dns.silent = True
    assert "config" in opened(hosts=hosts).snapshot(budget=SOON).items
