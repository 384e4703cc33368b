"""The cluster's Endpoints beside Kubernetes' own controller: what it removes, overwrites, and must not."""

import logging

import pytest

from pgctl.dcs.store import Rejected, Store
from pgctl.primitives.units import Seconds
from tests.contract.kubernetes_controller import EndpointsController
from tests.contract.kubernetes_namespace import LABELS, SOON, TTL, Namespace, applied, values, watching, works
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.store("kubernetes")]

DOCUMENTS = {"config": "{}", "sync": '{"leader":"a"}', "failover": '{"leader":"a"}', "events": "[]"}


@pytest.fixture
def controller(namespace: Namespace) -> EndpointsController:
    return EndpointsController(namespace.server, namespace.name)


def leading(namespace: Namespace, name: str = "a") -> Store:
    """A store of a member that leads."""
    namespace.pod(name, "10.1.2.3")
    store = namespace.open(name, use_endpoints=True)
    applied(store.hold(name, ttl=TTL, budget=SOON))
    return store


def test_what_members_keep_is_there_after_the_controller_has_started(
    namespace: Namespace, controller: EndpointsController
) -> None:
    store = leading(namespace)
    for key, text in DOCUMENTS.items():
        applied(store.put(key, text, budget=SOON))
    applied(store.renew(ttl=TTL, budget=SOON))
    controller.start()
    assert values(namespace.open(use_endpoints=True)) == {"leader": "a", **DOCUMENTS}


def test_what_patroni_made_is_kept_too(namespace: Namespace, controller: EndpointsController) -> None:
    """It makes a Service for the settings alone."""
    sync = {"metadata": {"name": "prod-sync", "labels": LABELS, "annotations": {"leader": "a"}}}
    namespace.server.make(f"{namespace.path}/endpoints", sync)
    store = leading(namespace)
    store.snapshot(budget=SOON)
    applied(store.renew(ttl=TTL, budget=SOON))
    controller.start()
    assert values(store) == {"leader": "a", "sync": '{"leader":"a"}'}


def test_who_may_make_no_service_is_told_what_that_means(namespace: Namespace, caplog: pytest.LogCaptureFixture) -> None:
    rules = [{"apiGroups": [""], "resources": ["endpoints", "pods"], "verbs": ["*"]}]
    rights = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace.name}"
    namespace.server.make(f"{rights}/roles", {"metadata": {"name": "few"}, "rules": rules})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "few"}
    binding = {"metadata": {"name": "few"}, "roleRef": role, "subjects": [{"kind": "User", "name": "ha"}]}
    namespace.server.make(f"{rights}/rolebindings", binding)
    namespace.pod("a", "10.1.2.3")
    store = namespace.open("a", token="ha", use_endpoints=True)
    wait_for(lambda: works(store), within=60, what="the rights to be known")
    applied(store.hold("a", ttl=TTL, budget=SOON))
    for _ in range(2):
        applied(store.renew(ttl=TTL, budget=SOON))
    (line,) = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert 'the Service "prod" cannot be made' in line and 'cannot create resource "services"' in line


def test_a_service_with_a_selector_takes_no_lead_away_and_is_told(
    namespace: Namespace, controller: EndpointsController, caplog: pytest.LogCaptureFixture
) -> None:
    """The controller writes its labels and addresses; members still know who leads, and the leader puts them right."""
    spec = {"selector": {"application": "pgctl"}, "ports": [{"port": 5432}]}
    namespace.server.make(f"{namespace.path}/services", {"metadata": {"name": "prod"}, "spec": spec})
    namespace.pod("b", "10.9.9.9")
    store, other = leading(namespace), namespace.open("b", use_endpoints=True)
    assert values(other) == {"leader": "a"}
    for _ in range(2):
        applied(store.renew(ttl=TTL, budget=SOON))
        controller.sync("prod")
        assert values(other) == values(store) == {"leader": "a"}
        assert store.snapshot(budget=SOON).items["leader"].mine
    assert isinstance(other.hold("b", ttl=TTL, budget=SOON), Rejected)
    applied(store.renew(ttl=TTL, budget=SOON))
    applied(store.renew(ttl=TTL, budget=SOON))
    found = namespace.server.ask("GET", f"{namespace.path}/endpoints/prod")
    assert [each["ip"] for each in found["subsets"][0]["addresses"]] == ["10.1.2.3"]
    assert found["metadata"]["labels"].items() >= LABELS.items()
    assert "has a selector" in caplog.text


def test_a_lead_whose_object_is_removed_is_not_given_up(namespace: Namespace, controller: EndpointsController) -> None:
    """Somebody replaces the leader's Service, so the controller deletes the Endpoints."""
    store, other = leading(namespace), namespace.open("b", use_endpoints=True, pod_ip="10.9.9.9")
    applied(store.renew(ttl=TTL, budget=SOON))
    assert values(other) == {"leader": "a"}
    controller.delete_service("prod")
    assert values(other) == {"leader": "a"}
    assert isinstance(other.hold("b", ttl=TTL, budget=SOON), Rejected)
    assert store.snapshot(budget=SOON).items["leader"].mine
    applied(store.renew(ttl=TTL, budget=SOON))
    assert namespace.notes("prod", "endpoints")["leader"] == "a"
    controller.start()
    assert values(namespace.open(use_endpoints=True)) == {"leader": "a"}


def test_a_removed_lead_can_be_taken_when_its_ttl_is_over(namespace: Namespace, controller: EndpointsController) -> None:
    store, other = leading(namespace), namespace.open("b", use_endpoints=True, pod_ip="10.9.9.9")
    applied(store.renew(ttl=Seconds(1), budget=SOON))
    seen = other.snapshot(budget=SOON)
    assert set(seen.items) == {"leader"}
    controller.delete_service("prod")
    with watching(other, seen.revision) as heard:
        wait_for(lambda: frozenset({"leader"}) in heard, within=30, what="the watch to report the expiry")
    assert values(other) == {}
    applied(other.hold("b", ttl=TTL, budget=SOON))
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Rejected)


@pytest.mark.parametrize("was_free", [False, True])
def test_a_removed_lead_is_not_judged_by_an_old_reading(
    namespace: Namespace, controller: EndpointsController, was_free: bool
) -> None:
    store, other = leading(namespace), namespace.open("b", use_endpoints=True, pod_ip="10.9.9.9")
    applied(store.renew(ttl=TTL, budget=SOON))
    if was_free:
        applied(store.delete("leader", budget=SOON))
    assert values(other) == ({} if was_free else {"leader": "a"})
    applied(store.hold("a", ttl=TTL, budget=SOON))
    controller.delete_service("prod")
    observed = other._objects.observed
    for ref, seen in observed._objects.items():  # the reading becomes older than the ttl
        observed._objects[ref] = seen._replace(renewed_at=seen.renewed_at - 2 * TTL)
    assert isinstance(other.hold("b", ttl=TTL, budget=SOON), Rejected)


def test_the_leaders_address_says_where_it_is(namespace: Namespace) -> None:
    """Traffic that a Service keeps on its node finds no address without one."""
    spec = {
        "nodeName": "node-7",
        "hostname": "a",
        "subdomain": "prod",
        "containers": [{"name": "c", "image": "i"}],
    }
    pod = {"metadata": {"name": "a", "labels": LABELS}, "spec": spec}
    uid = namespace.server.ask("POST", f"{namespace.path}/pods", pod)["metadata"]["uid"]
    store = namespace.open("a", use_endpoints=True, pod_ip="10.1.2.3")
    applied(store.hold("a", ttl=TTL, budget=SOON))
    ((address,),) = [
        each["addresses"] for each in namespace.server.ask("GET", f"{namespace.path}/endpoints/prod")["subsets"]
    ]
    target = {"kind": "Pod", "namespace": namespace.name, "name": "a", "uid": uid}
    assert address == {"ip": "10.1.2.3", "nodeName": "node-7", "hostname": "a", "targetRef": target}
