"""The leader lock on a Lease: what others see of it, how clients find the leader, and how a cluster gets there."""

from typing import Any

import pytest

from pgctl.dcs.kubernetes import service
from pgctl.dcs.kubernetes.service import LeaderSlice
from pgctl.dcs.store import Applied, Rejected, Store
from pgctl.primitives.units import Instant, Seconds
from tests.contract.kubernetes_namespace import CLOCK, RUNNING, SOON, TTL, Namespace, applied, values, watching
from tests.contract.kubernetes_proxy import KubernetesProxy
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.store("kubernetes")]


def member(namespace: Namespace, name: str, **options: object) -> Store:
    return namespace.open(name, **{"use_leases": True, "pod_ip": f"10.0.0.{ord(name)}", **options})


def addresses(namespace: Namespace) -> list[str]:
    """Where the leader's Service sends its clients."""
    path = f"/apis/discovery.k8s.io/v1/namespaces/{namespace.name}/endpointslices"
    found = namespace.server.ask("GET", f"{path}?labelSelector=kubernetes.io/service-name=prod")["items"]
    return [address for each in found for endpoint in each["endpoints"] or () for address in endpoint["addresses"]]


def test_a_lease_says_who_leads(namespace: Namespace) -> None:
    """As any program that knows Leases writes it; the documents are where they are without."""
    store = member(namespace, "a")
    applied(store.hold("a", ttl=TTL, budget=SOON))
    applied(store.put("status", '{"optime":5}', budget=SOON))
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace.name}/leases/prod"
    spec: dict[str, Any] = namespace.server.ask("GET", path)["spec"]
    assert (spec["holderIdentity"], spec["leaseDurationSeconds"], spec["leaseTransitions"]) == ("a", 30, 0)
    applied(store.renew(ttl=Seconds(20), budget=SOON))
    renewed = namespace.server.ask("GET", path)["spec"]
    assert renewed["renewTime"] > spec["renewTime"] and renewed["acquireTime"] == spec["acquireTime"]
    assert renewed["leaseDurationSeconds"] == 20
    assert namespace.notes("prod-leader")["optime"] == "5"


# --- the leader's Service ---


def test_the_service_follows_the_leader_lock(namespace: Namespace) -> None:
    a, b = member(namespace, "a"), member(namespace, "b", ports=[{"name": "pg", "port": 5433}])
    held = applied(a.hold("a", ttl=TTL, budget=SOON))
    assert addresses(namespace) == ["10.0.0.97"]
    applied(a.delete("leader", expect=held.revision, budget=SOON))
    assert addresses(namespace) == []
    applied(b.hold("b", ttl=TTL, budget=SOON))
    assert addresses(namespace) == ["10.0.0.98"]


def test_slices_that_a_selector_left_are_emptied(namespace: Namespace, monkeypatch: pytest.MonkeyPatch) -> None:
    """Kubernetes forgets them when a Service loses its selector, and they would go on leading to a former leader."""
    monkeypatch.setattr(service, "_CHECK_SLICE_EVERY", Seconds(0.0))
    path = f"/apis/discovery.k8s.io/v1/namespaces/{namespace.name}/endpointslices"
    left = {
        "metadata": {"name": "prod-x7", "labels": {"kubernetes.io/service-name": "prod"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.0.0.1"]}],
    }
    namespace.server.make(path, left)
    store = member(namespace, "a")
    applied(store.hold("a", ttl=TTL, budget=SOON))
    assert addresses(namespace) == ["10.0.0.97"]
    namespace.server.ask("DELETE", f"{path}/prod-ipv4")
    for _ in range(2):
        applied(store.renew(ttl=TTL, budget=SOON))
    assert addresses(namespace) == ["10.0.0.97"]


def test_a_former_leader_that_stood_still_takes_no_client_away(namespace: Namespace) -> None:
    """It finds that it leads, stops right before it writes its address, and goes on when another one leads."""
    a, b = member(namespace, "a"), member(namespace, "b")
    held = applied(a.hold("a", ttl=TTL, budget=SOON))
    answers = [True, False]

    def leads() -> bool:
        if len(answers) == 2:
            applied(a.delete("leader", expect=held.revision, budget=SOON))
            applied(b.hold("b", ttl=TTL, budget=SOON))
        return answers.pop(0)

    stalled = LeaderSlice(a._client, a._layout, [{"port": 5432}], CLOCK)
    stalled.point({"ip": "10.0.0.97"}, leads, Instant(CLOCK.now() + SOON))
    assert addresses(namespace) == ["10.0.0.98"] and not answers


# --- from one way to another ---


def test_members_that_share_nothing_do_not_both_lead(namespace: Namespace, caplog: pytest.LogCaptureFixture) -> None:
    """Somebody changed use_endpoints and restarts one pod after the other."""
    for name in "ab":
        namespace.pod(name)
    old, new = namespace.open("a", use_endpoints=True, pod_ip="10.0.0.1"), member(namespace, "b")
    applied(old.put("members/a", RUNNING, ttl=TTL, budget=SOON))
    applied(old.hold("a", ttl=TTL, budget=SOON))
    assert set(values(new)) == {"members/a"}
    for _ in range(2):
        assert isinstance(new.hold("b", ttl=TTL, budget=SOON), Rejected)
    (line,) = [record.getMessage() for record in caplog.records if record.levelname == "ERROR"]
    assert "on endpoints for a, and on configmaps for this member; stop all members" in line
    namespace.server.ask("DELETE", f"{namespace.path}/pods/a")
    assert values(new) == {}
    applied(new.hold("b", ttl=TTL, budget=SOON))


def test_members_of_both_ways_never_lead_together(namespace: Namespace) -> None:
    old, new = namespace.open("o"), member(namespace, "n")
    held = applied(old.hold("o", ttl=TTL, budget=SOON))
    assert values(new) == {"leader": "o"}
    assert new.hold("n", ttl=TTL, budget=SOON) == Rejected("leader is held by o, on a ConfigMap")
    assert isinstance(new.put("leader", "n", ttl=TTL, budget=SOON), Rejected)
    since = new.snapshot(budget=SOON).revision
    applied(old.delete("leader", expect=held.revision, budget=SOON))
    with watching(new, since) as heard:
        wait_for(lambda: frozenset({"leader"}) in heard, within=30, what="the watch to report it")

    held = applied(new.hold("n", ttl=TTL, budget=SOON))
    assert values(old) == values(new) == {"leader": "n"}
    assert isinstance(old.hold("o", ttl=TTL, budget=SOON), Rejected)
    applied(new.renew(ttl=TTL, budget=SOON))
    applied(new.delete("leader", expect=held.revision, budget=SOON))
    assert values(new) == values(old) == {}
    applied(old.hold("o", ttl=TTL, budget=SOON))
    assert isinstance(new.hold("n", ttl=TTL, budget=SOON), Rejected)


def test_a_lost_lead_of_either_way_is_over_after_its_ttl(namespace: Namespace) -> None:
    old, new, other = namespace.open("o"), member(namespace, "n"), member(namespace, "m")
    applied(old.hold("o", ttl=TTL, budget=SOON))
    applied(old.renew(ttl=Seconds(1), budget=SOON))
    assert values(new) == {"leader": "o"}
    wait_for(lambda: values(new) == {}, within=30, what="the leader lock on the ConfigMap to be over")
    applied(new.hold("n", ttl=TTL, budget=SOON))
    applied(new.renew(ttl=Seconds(1), budget=SOON))
    assert isinstance(old.renew(ttl=TTL, budget=SOON), Rejected)
    assert values(other) == {"leader": "n"}
    wait_for(lambda: values(other) == {}, within=30, what="the leader lock on the Lease to be over")
    assert values(old) == {"leader": "n"}  # has no end there
    applied(other.hold("m", ttl=TTL, budget=SOON))
    assert values(old) == {"leader": "m"}


def test_who_claimed_the_leader_lock_and_stood_still_does_not_take_it_later(
    namespace: Namespace, middle: KubernetesProxy
) -> None:
    """Meanwhile another one has led by the Lease and gone, and then one by the ConfigMap."""
    old, a, b = namespace.open(), member(namespace, "a"), member(namespace, "b", port=middle.port)

    def go_on(method: str, path: str) -> None:
        if method != "GET" and "leases" in path:  # written after the claim
            middle.before = lambda method, path: None
            held = applied(a.hold("a", ttl=TTL, budget=SOON))
            applied(a.delete("leader", expect=held.revision, budget=SOON))
            applied(old.hold("o", ttl=TTL, budget=SOON))

    middle.before = go_on
    assert isinstance(b.hold("b", ttl=TTL, budget=SOON), Rejected)
    assert values(a) == values(b) == values(old) == {"leader": "o"}
    assert isinstance(b.renew(ttl=TTL, budget=SOON), Applied)  # the lease is there, and nothing hangs on it


def test_a_leader_whose_claim_was_taken_away_by_hand_gives_way(namespace: Namespace) -> None:
    old, a = namespace.open(), member(namespace, "a")
    applied(a.hold("a", ttl=TTL, budget=SOON))
    namespace.server.patch(f"{namespace.path}/configmaps/prod-leader", {"metadata": {"annotations": {"leader": None}}})
    applied(old.hold("o", ttl=TTL, budget=SOON))
    a.snapshot(budget=SOON)
    assert a.renew(ttl=TTL, budget=SOON) == Rejected("leader is held by o, on a ConfigMap")
    assert not a.snapshot(budget=SOON).items["leader"].mine


def test_who_only_tried_to_lead_is_not_named_for_long(namespace: Namespace, middle: KubernetesProxy) -> None:
    """Both saw that there is no leader. The slower one has put its name on the ConfigMap, where the leader puts it right."""
    old, a, b = namespace.open(), member(namespace, "a"), member(namespace, "b", port=middle.port)

    def overtake(method: str, path: str) -> None:
        if method != "GET" and "configmaps" in path:
            middle.before = lambda method, path: None
            applied(a.hold("a", ttl=TTL, budget=SOON))

    middle.before = overtake
    assert isinstance(b.hold("b", ttl=TTL, budget=SOON), Rejected)
    assert values(old) == {"leader": "b"} and values(a) == {"leader": "a"}
    applied(a.renew(ttl=TTL, budget=SOON))
    assert values(old) == values(a) == values(b) == {"leader": "a"}
