"""Consul as only Consul is: bounds of a session's ttl, tokens, health checks and lock delay, services, other programs."""

import base64
import contextlib
import json
import logging
import shutil
import signal
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Applied, Rejected, Store
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract import services_consul
from tests.contract.conftest import Servers
from tests.contract.services import wait_for
from tests.contract.services_consul import ACL, MASTER, Consul, token

pytestmark = pytest.mark.contract

SOON = Seconds(10)
TTL = Seconds(30)
CLOCK = SystemClock()

Open = Callable[..., Store]


@pytest.fixture
def opened() -> Iterator[Open]:
    """Opens stores of one fresh cluster, and closes them."""
    stores: list[Store] = []
    namespace = uuid.uuid4().hex

    def open_store(server: Consul, member: str = "a", **options: object) -> Store:
        section = StoreSection("consul", {"url": server.url, **options}, namespace, "prod", member)
        stores.append(factory.open_store(section, CLOCK))
        return stores[-1]

    yield open_store
    for store in stores:
        store.close()


@pytest.fixture
def server(servers: Servers) -> Consul:
    found = servers.get("consul")
    assert isinstance(found, Consul)
    return found


def sessions(server: Consul) -> list[dict[str, Any]]:
    found = server.ask("GET", "/v1/session/list")
    assert isinstance(found, list)
    return found


def rows(server: Consul, key: str) -> list[dict[str, Any]]:
    """Keys that end so."""
    found = server.ask("GET", "/v1/kv/?recurse")
    assert isinstance(found, list)
    return [row for row in found if row["Key"].endswith(key)]


def test_a_session_shorter_than_the_agent_allows_is_made_as_long_as_it_must(
    tmp_path: Path, opened: Open, caplog: pytest.LogCaptureFixture
) -> None:
    with services_consul.deployed(tmp_path, least_ttl="30s") as strict:
        store = opened(strict)
        with caplog.at_level(logging.WARNING, "pgctl"):
            held = store.hold("a", ttl=Seconds(40), budget=SOON)
            answered = CLOCK.now()
            renewed = store.renew(ttl=Seconds(40), budget=SOON)
            store.renew(ttl=Seconds(50), budget=SOON)
        assert isinstance(held, Applied) and held.deadline is not None and held.deadline <= answered + 40
        assert isinstance(renewed, Applied)
        assert [session["TTL"] for session in sessions(strict)] == ["30.0s"]
        said = [record.getMessage() for record in caplog.records if record.name.startswith("pgctl")]
        assert said == ["Consul allows no session of 20 s: 30 s is used, so a lost leader is replaced after up to 60 s"]


def test_what_others_see_of_a_session(server: Consul, opened: Open) -> None:
    """As Patroni members make theirs: half the ttl, no check of the node's health, keys deleted at the end."""
    store = opened(server, "n1")
    assert isinstance(store.hold("n1", ttl=TTL, budget=SOON), Applied)
    (found,) = (each for each in sessions(server) if each["Name"] == "prod-n1")
    assert (found["TTL"], found["Behavior"], found["NodeChecks"], found["LockDelay"]) == ("15.0s", "delete", [], 1_000_000)


def test_a_leader_of_another_kind_is_respected_and_seen(server: Consul) -> None:
    """A Patroni member: a session of its own on the leader and the member key, documents as Patroni writes them."""
    namespace = uuid.uuid4().hex
    store = factory.open_store(StoreSection("consul", {"url": server.url}, f"/{namespace}/", "batman"), CLOCK)
    body = {"Name": "batman-other", "TTL": "15.0s", "LockDelay": "0.001s", "Behavior": "delete", "Checks": []}
    made = server.ask("PUT", "/v1/session/create", json.dumps(body).encode())
    member = '{"conn_url":"postgres://10.0.0.1:5432/postgres","state":"running","role":"primary","version":"4.1.0"}'
    for key, value in (("leader", "other"), ("members/other", member)):
        assert server.ask("PUT", f"/v1/kv/{namespace}/batman/{key}?acquire={made['ID']}", value.encode()) is True
    server.ask("PUT", f"/v1/kv/{namespace}/batman/history", b"\xff{")
    cluster = ClusterStore(store, "batman").read(budget=SOON)
    assert cluster.leader is not None and not cluster.leader.mine and cluster.leader_member is not None
    assert (cluster.leader_member.role, cluster.leader_member.state) == ("primary", "running")
    assert isinstance(store.hold("me", ttl=TTL, budget=SOON), Rejected)
    store.put("members/me", "{}", ttl=TTL, budget=SOON)
    (row,) = rows(server, f"{namespace}/batman/members/me")
    assert base64.b64decode(row["Value"]) == b"{}" and row["Session"] not in ("", made["ID"])
    store.close()


def test_a_session_destroyed_by_others_is_replaced_for_a_write_and_not_for_a_renewal(server: Consul, opened: Open) -> None:
    store = opened(server, "n2")

    def destroy() -> None:
        for session in sessions(server):
            if session["Name"] == "prod-n2":
                server.ask("PUT", f"/v1/session/destroy/{session['ID']}")

    writes: list[Callable[[], Applied | Rejected]] = [
        lambda: store.put("members/n2", "1", ttl=TTL, budget=SOON),
        lambda: store.hold("n2", ttl=TTL, budget=SOON),
    ]
    for write in writes:
        assert isinstance(store.put("members/n2", "0", ttl=TTL, budget=SOON), Applied)
        destroy()
        time.sleep(0.05)  # the lock delay: a millisecond
        assert isinstance(write(), Applied)
    destroy()
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Rejected)
    assert isinstance(store.renew(ttl=Seconds(20), budget=SOON), Rejected)
    server.ask("PUT", "/v1/catalog/deregister", json.dumps({"Node": "pgctl-sessions"}).encode())
    assert isinstance(store.hold("n2", ttl=TTL, budget=SOON), Applied)


def test_a_value_that_is_too_large_is_refused_and_nothing_was_written(server: Consul, opened: Open) -> None:
    store = opened(server)
    with pytest.raises(StoreUnreachable, match="too large"):
        store.put("history", "x" * 600_000, budget=SOON)
    assert store.snapshot(budget=SOON).items == {}


def test_an_answer_of_something_else_is_not_the_loss_of_the_lease() -> None:
    """A gateway that answers 404 for everything: the store is down, and nobody said no."""
    with services_consul.other_program() as port:
        section = StoreSection("consul", {"host": f"127.0.0.1:{port}"}, "x", "prod")
        store = factory.open_store(section, CLOCK)
        calls: list[Callable[[], object]] = [
            lambda: store.snapshot(budget=Seconds(0.5)),
            lambda: store.hold("a", ttl=TTL, budget=Seconds(0.5)),
            lambda: store.put("config", "1", budget=Seconds(0.5)),
        ]
        for call in calls:
            with pytest.raises((StoreUnreachable, OutcomeUnknown)):  # who knows what is behind a gateway
                call()
        store.close()


# --- health checks ---


def test_a_check_that_fails_ends_the_session_and_begins_the_lock_delay(server: Consul, opened: Open) -> None:
    check = f"alive-{uuid.uuid4().hex}"
    server.ask("PUT", "/v1/agent/check/register", json.dumps({"ID": check, "Name": check, "TTL": "600s"}).encode())
    server.ask("PUT", f"/v1/agent/check/pass/{check}")
    holder, other = opened(server, "a", checks=[check]), opened(server, "b")
    wait_for(lambda: _held(holder, Seconds(60)), within=60, what="the check to reach the catalog")
    server.ask("PUT", f"/v1/agent/check/fail/{check}")
    wait_for(lambda: "leader" not in other.snapshot(budget=SOON).items, within=30, what="the session to end")
    refused = other.hold("b", ttl=TTL, budget=SOON)
    assert isinstance(refused, Rejected) and "lock delay" in refused.reason


def test_a_lock_delay_begins_neither_with_another_ttl_nor_when_the_leader_lock_is_released(
    server: Consul, opened: Open
) -> None:
    holder, other = opened(server, "a", checks=["serfHealth"]), opened(server, "b", checks=["serfHealth"])
    assert isinstance(holder.put("members/a", "1", ttl=TTL, budget=SOON), Applied)
    assert isinstance(holder.hold("a", ttl=TTL, budget=SOON), Applied)
    assert isinstance(holder.renew(ttl=Seconds(20), budget=SOON), Applied)
    assert all(item.mine for item in holder.snapshot(budget=SOON).items.values())
    assert isinstance(other.hold("b", ttl=TTL, budget=SOON), Rejected)
    assert isinstance(holder.delete("leader", budget=SOON), Applied)
    assert isinstance(other.hold("b", ttl=TTL, budget=SOON), Applied)


def _held(store: Store, ttl: Seconds, name: str = "a") -> bool:
    with contextlib.suppress(StoreUnreachable):
        return isinstance(store.hold(name, ttl=ttl, budget=SOON), Applied)
    return False


# --- tokens ---


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Consul]:
    """A Consul that denies what no token allows; `master` allows everything."""
    with services_consul.deployed(tmp_path_factory.mktemp("acl"), settings=ACL, token=MASTER) as one:
        yield one


def test_a_token_is_used_and_a_wrong_one_is_said_and_not_shown(guarded: Consul, opened: Open) -> None:
    store = opened(guarded, token=MASTER)
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    wrong = opened(guarded, token="no-such-token")
    with pytest.raises(StoreUnreachable) as caught:
        wrong.snapshot(budget=SOON)
    assert "ACL not found" in str(caught.value) and "consul.token" in caught.value.hint
    assert "no-such-token" not in f"{caught.value} {caught.value.hint}"


def test_what_may_not_be_read_is_not_taken_for_an_empty_cluster(guarded: Consul, opened: Open) -> None:
    assert isinstance(opened(guarded, token=MASTER).put("initialize", "1", budget=SOON), Applied)
    nobody = opened(guarded)
    for call in (lambda: nobody.snapshot(budget=SOON), lambda: nobody.put("config", "1", budget=SOON)):
        with pytest.raises(StoreUnreachable, match="[Pp]ermission denied"):
            call()


# --- several servers ---


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[Consul]]:
    with services_consul.ensemble(tmp_path_factory.mktemp("three"), 3) as servers:
        yield servers


def leads(server: Consul) -> bool:
    found = server.ask("GET", "/v1/agent/self")
    assert isinstance(found, dict)
    return bool(found["Stats"]["consul"]["leader"] == "true")


def renewed(store: Store) -> bool:
    """Never a no: it is Consul that has nobody to write."""
    try:
        return isinstance(store.renew(ttl=TTL, budget=Seconds(1)), Applied)
    except (StoreUnreachable, OutcomeUnknown):
        return False


@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=pytest.mark.slow)])
def test_a_lease_outlives_the_leader_of_consul(three: Sequence[Consul], opened: Open, number: signal.Signals) -> None:
    """Ours is asked of one server that goes on; the one that leads is killed or stands still."""
    leader = next(server for server in three if leads(server))
    ours = next(server for server in three if server is not leader)
    store = opened(ours)
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    since = store.snapshot(budget=SOON).revision
    heard: list[frozenset[str]] = []
    watching = threading.Thread(target=lambda: _watched(store, since, heard))
    watching.start()
    leader.signal(number)
    try:
        wait_for(lambda: renewed(store), within=60, what="a renewal by way of the others")
        assert store.snapshot(budget=SOON).items["leader"].mine
        assert isinstance(store.put("config", str(number), budget=SOON), Applied)
        wait_for(lambda: bool(heard), within=60, what="the change")
        assert heard[-1] <= {"config"}  # empty: it cannot be told what
    finally:
        if number is signal.SIGKILL:
            leader.kill()
            leader.start()
        leader.signal(signal.SIGCONT)
        wait_for(leader.healthy, within=60, what="the server")
        store.close()
        watching.join()


def _watched(store: Store, since: Revision, heard: list[frozenset[str]]) -> None:
    """As an agent's watcher does: begun again a moment after it failed."""
    end = CLOCK.now() + 40
    while CLOCK.now() < end and not heard:
        try:
            store.watch(since, heard.append, budget=Seconds(2))
        except StoreUnreachable:
            time.sleep(0.2)


def test_without_a_majority_nothing_is_known(three: Sequence[Consul], opened: Open) -> None:
    store = opened(three[0])
    assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
    for server in three[1:]:
        server.kill()
    wait_for(lambda: not renewed(store), within=60, what="renewals to fail")
    with pytest.raises(StoreUnreachable):
        store.snapshot(budget=Seconds(1))
    for server in three[1:]:
        server.start()
    wait_for(lambda: renewed(store), within=60, what="renewals")
    assert store.snapshot(budget=SOON).items["leader"].mine


# --- the agent beside the holder ---

ALIVE = 1
"""What Consul calls the state of a member that it hears of."""

Lose = Callable[[Consul, Consul], object]
"""Takes an agent away; the other one is a server that stays."""


def ended_in_order(agent: Consul, server: Consul) -> None:
    """As systemd stops a client, or `consul leave`: its node is gone from the catalogue before the process is."""
    agent.ask("PUT", "/v1/agent/leave", timeout=30)


def killed(agent: Consul, server: Consul) -> None:
    """And taken from the catalogue once it is missed: by autopilot where it was a server, or by `consul force-leave`."""
    agent.kill()
    wait_for(lambda: _state(server, agent) != ALIVE, within=30, what="the agent to be missed")
    server.ask("PUT", f"/v1/agent/force-leave/{agent.name}")


def _state(server: Consul, agent: Consul) -> int:
    members = server.ask("GET", "/v1/agent/members")
    assert isinstance(members, list)
    return next((int(member["Status"]) for member in members if member["Name"] == agent.name), 0)


def believed_and_taken(holder: Store, other: Store, ttl: Seconds, lose: Callable[[], object]) -> tuple[float, float]:
    """Until when the holder believed in its lead, and when another got it that asked all the time."""
    wait_for(lambda: _held(holder, ttl), within=60, what="the leader lock")
    renewed = holder.renew(ttl=ttl, budget=SOON)
    assert isinstance(renewed, Applied) and renewed.deadline is not None
    with ThreadPoolExecutor(1) as pool:
        losing = pool.submit(lose)
        wait_for(lambda: _held(other, TTL, "b"), within=3 * ttl + 60, what="another leader")
        taken = CLOCK.now()
        losing.result()
    return renewed.deadline, taken


@pytest.mark.parametrize("checks", [(), pytest.param(("serfHealth",), marks=pytest.mark.slow)], ids=["", "with checks"])
@pytest.mark.parametrize(("lose", "ttl"), [(ended_in_order, 5), pytest.param(killed, 30, marks=pytest.mark.slow)])
def test_nobody_else_leads_before_a_holder_without_its_agent_has_given_up(
    three: Sequence[Consul], opened: Open, tmp_path: Path, lose: Lose, ttl: float, checks: Sequence[str]
) -> None:
    with services_consul.client_agent(tmp_path, three) as agent:
        holder, other = opened(agent, "a", checks=checks), opened(three[0], "b")
        believed, taken = believed_and_taken(holder, other, Seconds(ttl), lambda: lose(agent, three[0]))
    assert taken >= believed


@pytest.mark.slow
@pytest.mark.parametrize("lose", [ended_in_order, killed])
def test_nobody_else_leads_before_a_holder_without_its_server_has_given_up(tmp_path: Path, opened: Open, lose: Lose) -> None:
    with services_consul.ensemble(tmp_path, 3) as servers:
        stays = next(server for server in servers if leads(server))
        beside = next(server for server in servers if server is not stays)
        holder, other = opened(beside, "a"), opened(stays, "b")
        believed, taken = believed_and_taken(holder, other, TTL, lambda: lose(beside, stays))
    assert taken >= believed


def test_a_lease_outlives_a_new_start_of_the_agent_beside_its_holder(
    three: Sequence[Consul], opened: Open, tmp_path: Path
) -> None:
    with services_consul.client_agent(tmp_path, three) as agent:
        store = opened(agent)
        store.put("members/a", "{}", ttl=TTL, budget=SOON)
        assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)
        since = opened(three[0]).snapshot(budget=SOON).items
        ended_in_order(agent, three[0])
        agent.kill()
        agent.start()
        wait_for(lambda: renewed(store), within=60, what="a renewal")
        assert store.snapshot(budget=SOON).items == {key: item._replace(mine=True) for key, item in since.items()}


def test_without_the_right_to_a_node_of_their_own_sessions_end_with_the_agent_and_the_leader_lock_is_protected(
    guarded: Consul, opened: Open, caplog: pytest.LogCaptureFixture
) -> None:
    """The member's own key is back at once."""
    rules = 'key_prefix "" { policy = "write" } session "client" { policy = "write" }'
    holder, other = opened(guarded, "a", token=token(guarded, rules)), opened(guarded, "b", token=MASTER)
    with caplog.at_level(logging.WARNING, "pgctl"):
        for _ in range(2):
            assert isinstance(holder.put("members/a", "1", ttl=Seconds(6), budget=SOON), Applied)

    def deregister() -> None:
        leader = max(rows(guarded, "prod/leader"), key=lambda row: int(row["ModifyIndex"]))
        for path in ("deregister", "register"):
            guarded.ask("PUT", f"/v1/catalog/{path}", json.dumps({"Node": guarded.name, "Address": "127.0.0.1"}).encode())
        assert "members/a" not in other.snapshot(budget=SOON).items
        made = guarded.ask("PUT", "/v1/session/create", b'{"Checks": []}')
        assert isinstance(made, dict) and not guarded.ask("PUT", f"/v1/kv/{leader['Key']}?acquire={made['ID']}", b"patroni")
        assert isinstance(holder.renew(ttl=Seconds(6), budget=SOON), Rejected)
        assert isinstance(holder.put("members/a", "2", ttl=Seconds(6), budget=SOON), Applied)

    believed, taken = believed_and_taken(holder, other, Seconds(6), deregister)
    assert taken >= believed
    (said,) = [record.getMessage() for record in caplog.records if record.name.startswith("pgctl")]
    assert "(Permission denied)" in said and "after up to 10 s" in said and 'node "pgctl-sessions"' in said


@pytest.mark.parametrize("consistency", ["default", "consistent", "stale"])
def test_each_consistency_of_watches_tells_of_a_change(server: Consul, opened: Open, consistency: str) -> None:
    store = opened(server, consistency=consistency)
    since = store.snapshot(budget=SOON).revision
    heard: list[frozenset[str]] = []
    watching = threading.Thread(target=lambda: store.watch(since, heard.append, budget=Seconds(60)))
    watching.start()
    assert isinstance(opened(server).put("config", "1", budget=SOON), Applied)
    wait_for(lambda: any("config" in keys for keys in heard), within=60, what="the change")
    store.close()
    watching.join()


# --- services ---


def document(role: str, state: str = "running") -> str:
    return json.dumps(
        {
            "conn_url": "postgres://10.0.0.1:5433/postgres",
            "api_url": "http://10.0.0.1:8008/patroni",
            "role": role,
            "state": state,
            "version": "4.1.0",
        }
    )


def service(server: Consul, name: str) -> Mapping[str, Any] | None:
    found = server.ask("GET", "/v1/agent/services")
    assert isinstance(found, dict)
    return found.get(name)


def test_a_member_is_registered_as_a_service_with_its_role_and_taken_away_when_it_stops(
    server: Consul, opened: Open
) -> None:
    store = opened(server, "Node.1", register_service=True, service_tags=["blue"], service_check_interval="7s")

    def write(text: str) -> Mapping[str, Any] | None:
        assert isinstance(store.put("members/Node.1", text, ttl=TTL, budget=SOON), Applied)
        return service(server, "prod/Node.1")

    assert write(document("replica", "starting")) is None
    replica, primary = write(document("replica")), write(document("primary"))
    assert replica is not None and primary is not None
    assert (replica["Service"], replica["Address"], replica["Port"]) == ("prod", "10.0.0.1", 5433)
    assert (replica["Tags"], primary["Tags"]) == (["blue", "replica"], ["blue", "primary", "master"])
    assert primary["EnableTagOverride"] is False
    checks = server.ask("GET", "/v1/agent/checks")
    assert isinstance(checks, dict) and any(check["ServiceID"] == "prod/Node.1" for check in checks.values())
    assert write(document("primary", "stopped")) is None


def test_a_service_is_registered_again_with_an_agent_that_has_lost_its_data(
    server: Consul, opened: Open, tmp_path: Path
) -> None:
    """As in a container without a volume."""
    with services_consul.client_agent(tmp_path, [server]) as agent:
        store = opened(agent, register_service=True)
        store.put("members/a", document("replica"), ttl=TTL, budget=SOON)
        assert service(agent, "prod/a") is not None
        agent.kill()
        with pytest.raises(StoreUnreachable):
            store.watch(Revision(1), lambda keys: None, budget=Seconds(1))
        shutil.rmtree(tmp_path / agent.name)
        agent.start()
        wait_for(agent.healthy, within=30, what="the agent")
        assert service(agent, "prod/a") is None
        store.snapshot(budget=SOON)
        assert service(agent, "prod/a") is not None


def test_an_agent_that_starts_leaves_the_service_of_a_running_server(server: Consul, opened: Open) -> None:
    opened(server, "n8", register_service=True).put("members/n8", document("primary"), ttl=TTL, budget=SOON)
    starting = opened(server, "n8", register_service=True)
    starting.snapshot(budget=SOON)
    starting.put("members/n8", document("primary", "starting"), ttl=TTL, budget=SOON)
    assert service(server, "prod/n8") is not None
    starting.put("members/n8", document("primary", "stopped"), ttl=TTL, budget=SOON)
    assert service(server, "prod/n8") is None


def test_a_service_whose_option_was_turned_off_is_taken_away(server: Consul, opened: Open) -> None:
    on, off = opened(server, "n9", register_service=True), opened(server, "n9", register_service=False)
    on.put("members/n9", document("replica"), ttl=TTL, budget=SOON)
    assert service(server, "prod/n9") is not None
    off.put("members/n9", document("replica"), ttl=TTL, budget=SOON)
    assert service(server, "prod/n9") is None


def test_a_service_that_may_not_be_registered_stops_nobody(
    guarded: Consul, opened: Open, caplog: pytest.LogCaptureFixture
) -> None:
    rules = 'key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }'
    store = opened(guarded, "a", token=token(guarded, rules), register_service=True)
    with caplog.at_level(logging.WARNING, "pgctl"):
        for role in ("replica", "primary"):
            assert isinstance(store.put("members/a", document(role), ttl=TTL, budget=SOON), Applied)
        assert store.snapshot(budget=SOON).items["members/a"].mine
    assert len([record for record in caplog.records if "service prod/a" in record.getMessage()]) == 1
