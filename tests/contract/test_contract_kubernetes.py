"""What only Kubernetes does to a store: old news, throttling, lost versions, pods, labels, Endpoints."""

import contextlib
import json
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest

from pgctl.dcs.store import ABSENT, Applied, Rejected
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract.kubernetes_namespace import CLOCK, LABELS, RUNNING, SOON, TTL, Namespace, applied, values
from tests.contract.kubernetes_proxy import KubernetesProxy
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.store("kubernetes")]


# --- together with Patroni members ---


def patroni_record(name: str, renewed: int, ttl: int = 2) -> dict[str, Any]:
    return {
        "metadata": {
            "labels": LABELS,
            "annotations": {
                "leader": name,
                "ttl": str(ttl),
                "acquireTime": "2026-01-01T00:00:00.000000+00:00",
                "transitions": "3",
                "renewTime": f"2026-01-01T00:00:{renewed:02}.000000+00:00",
                "optime": "50331648",
            },
        }
    }


def test_a_trial_write_changes_no_object_whose_version_patroni_compares(namespace: Namespace) -> None:
    store = namespace.open()
    for key in ("status", "config", "sync", "failover", "events"):
        applied(store.put(key, "{}", budget=SOON))

    def versions() -> dict[str, str]:
        objects = namespace.server.ask("GET", f"{namespace.path}/configmaps")["items"]
        return {each["metadata"]["name"]: each["metadata"]["resourceVersion"] for each in objects}

    before = versions()
    store.try_write(budget=SOON)
    assert [name for name, version in versions().items() if version != before[name]] == ["prod-events"]


def test_a_lead_that_patroni_keeps_is_seen_and_taken_when_it_stands_still(namespace: Namespace) -> None:
    store = namespace.open()
    document = patroni_record("p", 0)
    namespace.server.make(
        f"{namespace.path}/configmaps", {**document, "metadata": {**document["metadata"], "name": "prod-leader"}}
    )
    for renewed in range(1, 4):  # kept for longer than its ttl
        assert values(store) == {"leader": "p", "status": '{"optime":50331648}'}
        assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Rejected)
        time.sleep(0.9)
        namespace.server.patch(f"{namespace.path}/configmaps/prod-leader", patroni_record("p", renewed))
    seen = CLOCK.now()
    assert "leader" in values(store)
    wait_for(lambda: "leader" not in values(store), within=30, what="the leader lock to be over")
    assert CLOCK.now() - seen >= 2
    applied(store.hold("a", ttl=TTL, budget=SOON))
    found = namespace.notes("prod-leader")
    assert (found["leader"], found["ttl"], found["transitions"]) == ("a", "30", "4")
    assert found["acquireTime"] == found["renewTime"] > "2026-01-02" and found["optime"] == "50331648"


def test_a_lead_taken_over_by_patroni_is_not_ours_and_cannot_be_renewed(namespace: Namespace) -> None:
    store = namespace.open()
    applied(store.hold("a", ttl=TTL, budget=SOON))
    namespace.server.patch(f"{namespace.path}/configmaps/prod-leader", patroni_record("p", 1))
    item = store.snapshot(budget=SOON).items["leader"]
    assert item.value == "p" and not item.mine
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Rejected)
    assert namespace.notes("prod-leader")["renewTime"] == "2026-01-01T00:00:01.000000+00:00"


def test_a_member_has_the_name_of_its_pod(namespace: Namespace) -> None:
    with pytest.raises(StoreUnreachable, match='no pod "a" in namespace') as caught:
        namespace.open().put("members/a", "{}", ttl=TTL, budget=SOON)
    assert "the name of its pod" in caught.value.hint


# --- labels and Endpoints ---

LEADING = json.dumps({"state": "running", "role": "primary"})


def test_the_pod_says_what_it_is(namespace: Namespace) -> None:
    namespace.pod("a")
    store = namespace.open("a", tmp_role_label="tmp")
    applied(store.put("members/a", RUNNING, ttl=TTL, budget=SOON))
    assert namespace.labels("a") == {"role": "replica", "tmp": "replica"}
    held = applied(store.hold("a", ttl=TTL, budget=SOON))
    applied(store.put("members/a", LEADING, ttl=TTL, budget=SOON))
    assert namespace.labels("a") == {"role": "primary", "tmp": "primary"}
    namespace.server.patch(f"{namespace.path}/pods/a", {"metadata": {"labels": {"role": "nonsense"}}})
    store.snapshot(budget=SOON)
    applied(store.renew(ttl=TTL, budget=SOON))
    assert namespace.labels("a")["role"] == "primary"  # put right
    applied(store.delete("leader", expect=held.revision, budget=SOON))
    applied(store.renew(ttl=TTL, budget=SOON))
    assert namespace.labels("a") == {}


def test_the_leaders_endpoints_point_at_its_pod(namespace: Namespace) -> None:
    namespace.pod("a", "10.1.2.3")
    ports = [{"name": "postgresql", "port": 5433}]
    store, other = (
        namespace.open("a", use_endpoints=True, ports=ports),
        namespace.open("b", use_endpoints=True, pod_ip="10.9.9.9"),
    )
    applied(store.put("initialize", "", expect=ABSENT, budget=SOON))
    held = applied(store.hold("a", ttl=TTL, guard={"sync": ABSENT}, budget=SOON))
    path = f"{namespace.path}/endpoints/prod"

    def subsets() -> Any:
        return namespace.server.ask("GET", path).get("subsets")

    expected = subsets()
    assert expected[0]["addresses"][0]["ip"] == "10.1.2.3"
    assert expected[0]["ports"] == [{"name": "postgresql", "port": 5433, "protocol": "TCP"}]
    namespace.server.patch(path, {"subsets": []})
    applied(store.renew(ttl=TTL, budget=SOON))
    assert subsets() == expected
    applied(store.delete("leader", expect=held.revision, budget=SOON))
    assert not subsets()
    applied(other.hold("b", ttl=TTL, budget=SOON))
    assert subsets() == [{"addresses": [{"ip": "10.9.9.9"}], "ports": [{"port": 5432, "protocol": "TCP"}]}]
    applied(other.renew(ttl=TTL, budget=SOON))
    services = [namespace.server.ask("GET", f"{namespace.path}/services/{name}")["spec"] for name in ("prod", "prod-config")]
    assert services[0]["ports"][0]["port"] == 5433 and services[1]["clusterIP"] == "None"
    assert values(other) == {"initialize": "", "leader": "b"}


# --- guards ---


def test_a_guard_that_changes_while_the_leader_lock_is_acquired_gives_it_back(
    namespace: Namespace, middle: KubernetesProxy
) -> None:
    """The first look finds it well, then it changes, then the leader's object is written: a second look tells."""
    other = namespace.open()
    store = namespace.open(port=middle.port)
    seen = applied(other.put("sync", '{"leader":"x"}', budget=SOON)).revision

    def change(method: str, path: str) -> None:
        if method == "POST":
            middle.before = lambda method, path: None
            applied(other.put("sync", '{"leader":"y"}', budget=SOON))

    middle.before = change
    assert isinstance(store.hold("a", ttl=TTL, guard={"sync": seen}, budget=SOON), Rejected)
    assert "leader" not in values(other)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)  # the lease is there, and nothing hangs on it
    applied(other.hold("b", ttl=TTL, budget=SOON))


def test_a_lead_taken_in_doubt_is_not_used_before_its_guards_were_looked_at(
    namespace: Namespace, middle: KubernetesProxy
) -> None:
    other, store = namespace.open(), namespace.open(port=middle.port)
    seen = applied(other.put("sync", '{"leader":"x"}', budget=SOON)).revision
    middle.lost.append(504)
    with pytest.raises(OutcomeUnknown):
        store.hold("a", ttl=TTL, guard={"sync": seen}, budget=SOON)
    assert values(other)["leader"] == "a"
    applied(other.put("sync", '{"leader":"y"}', budget=SOON))
    at = store.snapshot(budget=SOON).items["leader"].revision
    assert isinstance(store.put("leader", "a", expect=at, ttl=TTL, budget=SOON), Rejected)
    assert "leader" not in values(other)


# --- old news ---


def test_old_news_never_give_a_lead_that_was_renewed(namespace: Namespace, middle: KubernetesProxy) -> None:
    """A server that shows the past, for longer than the ttl: whoever believes it writes on a version that is gone."""
    misled, record = namespace.open(port=middle.port), patroni_record("a", 0, ttl=1)
    namespace.server.make(f"{namespace.path}/configmaps", {"metadata": {**record["metadata"], "name": "prod-leader"}})
    assert "leader" in values(misled)
    assert isinstance(misled.delete("leader", expect=Revision(1), budget=SOON), Rejected)  # by that object alone
    middle.stale = True
    namespace.server.patch(f"{namespace.path}/configmaps/prod-leader", patroni_record("a", 1, ttl=30))
    wait_for(lambda: "leader" not in values(misled), within=30, what="it to believe that the leader lock has expired")
    with contextlib.suppress(StoreUnreachable):  # "it shows a prod-leader of the past"
        assert not isinstance(misled.hold("b", ttl=TTL, budget=SOON), Applied)
    assert f"PATCH {namespace.path}/configmaps/prod-leader" in middle.asked
    assert namespace.notes("prod-leader")["leader"] == "a"


def test_a_watch_whose_place_was_compacted_reports_what_it_missed_and_continues(alone: Namespace) -> None:
    store, other, server = alone.open(), alone.open(), alone.server
    applied(other.put("sync", '{"leader": "a"}', budget=SOON))
    since = store.snapshot(budget=SOON).revision
    applied(other.put("config", "{}", budget=SOON))
    server.ask("DELETE", f"{alone.path}/configmaps/prod-sync")
    server.etcd.post("/v3/kv/compaction", {"revision": str(other.snapshot(budget=SOON).revision), "physical": True})
    server.kill_api()
    server.start_api()
    wait_for(server.healthy, within=60, what="the server")
    server.namespace("unrelated")  # etcd is now ahead of the server's cache of ConfigMaps
    heard: set[str] = set()
    thread = threading.Thread(target=lambda: store.watch(since, heard.update, budget=Seconds(120)))
    thread.start()
    wait_for(lambda: heard == {"config", "sync"}, what="the missed changes")
    applied(alone.open().put("failover", "{}", budget=SOON))
    wait_for(lambda: "failover" in heard, what="a later change")
    store.close()
    thread.join()


def test_who_lost_the_race_for_the_leader_lock_is_not_labelled_as_the_primary(
    namespace: Namespace, middle: KubernetesProxy
) -> None:
    """Both saw that there is no leader; the other was faster by a moment."""
    namespace.pod("a")
    namespace.pod("b")
    a, b = namespace.open("a"), namespace.open("b", port=middle.port)
    answers: list[object] = []

    def overtake(method: str, path: str) -> None:
        if method != "GET" and not answers:
            answers.append(a.hold("a", ttl=TTL, budget=SOON))

    middle.before = overtake
    assert isinstance(b.hold("b", ttl=TTL, budget=SOON), Rejected)
    assert isinstance(answers[0], Applied)
    applied(b.put("members/b", RUNNING, ttl=TTL, budget=SOON))
    assert namespace.labels("b") == {"role": "replica"}
    assert isinstance(b.renew(ttl=TTL, budget=SOON), Applied)


def test_a_new_leader_takes_the_label_off_a_former_one_that_cannot(namespace: Namespace) -> None:
    for name in "abc":
        namespace.pod(name)
    for name, role in (("a", "primary"), ("c", "replica")):
        namespace.server.patch(f"{namespace.path}/pods/{name}", {"metadata": {"labels": {"role": role}}})
    store = namespace.open("b")
    applied(store.put("members/b", RUNNING, ttl=TTL, budget=SOON))
    store.snapshot(budget=SOON)
    applied(store.renew(ttl=TTL, budget=SOON))
    assert namespace.labels("a") == {"role": "primary"}
    applied(store.hold("b", ttl=TTL, budget=SOON))
    applied(store.renew(ttl=TTL, budget=SOON))
    assert [namespace.labels(name) for name in "abc"] == [{}, {"role": "primary"}, {"role": "replica"}]


# --- answers that are none ---


def test_throttling_is_obeyed_and_costs_no_write(
    namespace: Namespace, middle: KubernetesProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    slept: list[float] = []
    monkeypatch.setattr(type(CLOCK), "sleep", lambda self, seconds: slept.append(seconds))
    store = namespace.open(port=middle.port)
    middle.refusals += [(429, {"retry-after": "1"})]
    applied(store.put("config", "1", expect=ABSENT, budget=SOON))
    assert sum(slept) >= 1 and values(store) == {"config": "1"}
    middle.refusals += [(429, {"retry-after": "30"})]
    slept.clear()
    with pytest.raises(StoreUnreachable, match="asks to wait"):
        store.put("config", "2", budget=SOON)
    assert not slept  # certainly not applied, and no use waiting
    assert values(store) == {"config": "1"}


def test_a_watch_that_is_throttled_waits_and_goes_on(namespace: Namespace, middle: KubernetesProxy) -> None:
    store = namespace.open(port=middle.port)
    since = namespace.open().snapshot(budget=SOON).revision
    middle.refusals += [(429, {"retry-after": "1"})] * 2
    began = CLOCK.now()
    thread = threading.Thread(target=lambda: store.watch(since, lambda keys: None, budget=Seconds(60)))
    thread.start()
    wait_for(lambda: len(middle.asked) >= 4, within=60, what="both streams to be opened again")
    assert CLOCK.now() - began >= 1
    store.close()
    thread.join()
    assert sorted(middle.asked) == sorted([f"GET {namespace.path}/{name}" for name in ("configmaps", "pods")] * 2)


@pytest.mark.parametrize("status", [500, 503, 504, 418])
def test_what_a_server_gave_up_on_is_unknown_to_a_writer_and_repeated_for_a_reader(
    namespace: Namespace, middle: KubernetesProxy, status: int
) -> None:
    store = namespace.open(port=middle.port, scheme="http", retriable_http_codes=[418])
    held = applied(store.hold("a", ttl=TTL, budget=SOON))
    middle.refusals += [(status, {})]
    assert set(values(store)) == {"leader"}
    middle.refusals += [(status, {})]
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    middle.lost += [status]
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)  # applied at first, and seen to be so
    applied(store.put("config", "0", budget=SOON))
    middle.refusals += [(status, {})]
    with pytest.raises(OutcomeUnknown):
        store.put("config", "1", budget=SOON)
    middle.lost += [status]
    with pytest.raises(OutcomeUnknown):
        store.delete("leader", expect=held.revision, budget=SOON)
    assert values(store) == {"config": "0"}


def test_a_refusal_is_the_stores_fault_and_never_a_lost_lock(namespace: Namespace, middle: KubernetesProxy) -> None:
    store = namespace.open(port=middle.port)
    applied(store.hold("a", ttl=TTL, budget=SOON))
    calls: list[Callable[[], object]] = [
        lambda: store.renew(ttl=TTL, budget=SOON),
        lambda: store.put("config", "1", budget=SOON),
        lambda: store.snapshot(budget=SOON),
    ]
    for status in (400, 403, 422):
        for call in calls:
            middle.refusals += [(status, {})]
            with pytest.raises(StoreUnreachable):
                call()
    assert store.snapshot(budget=SOON).items["leader"].mine


def test_an_idle_cluster_asks_little(namespace: Namespace, middle: KubernetesProxy) -> None:
    """A cycle is two lists; a renewal one write; a follower's renewal nothing."""
    namespace.pod("b")
    leader, follower = (namespace.open(name, port=middle.port) for name in "ab")
    applied(leader.hold("a", ttl=TTL, budget=SOON))
    applied(follower.put("members/b", RUNNING, ttl=TTL, budget=SOON))
    for store, asked in ((leader, ["PATCH"]), (follower, [])):
        store.snapshot(budget=SOON)
        middle.asked.clear()
        applied(store.renew(ttl=TTL, budget=SOON))
        assert [line.split()[0] for line in middle.asked] == asked
        store.snapshot(budget=SOON)
        assert len(middle.asked) == len(asked) + 2
