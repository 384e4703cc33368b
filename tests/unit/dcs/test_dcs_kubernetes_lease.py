"""The lease in Kubernetes when a write arrives after its sender has given up waiting, against objects in a dictionary."""

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs.kubernetes.client import KubernetesRefusal
from pgctl.dcs.kubernetes.store import KubernetesStore
from pgctl.dcs.store import ABSENT, COMPARISON_FAILED, Applied, Rejected
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import OutcomeUnknown
from pgctl.primitives.units import Seconds
from tests.unit.dcs.manual_clock import ManualClock

TTL = Seconds(30)
SOON = Seconds(5)


class Api:
    """ConfigMaps by name. After `delay_next` one write is answered by nobody and arrives with `deliver`."""

    namespace = "default"

    def __init__(self):
        self.version, self.maps = 1, {}
        self.delay_next, self.delayed = False, ("GET", "", None)

    def call(self, method, path, end, *, body=None, repeatable=True):
        if method != "GET" and self.delay_next:
            self.delay_next, self.delayed = False, (method, path, body)
            raise OutcomeUnknown("no answer")
        return self.serve(method, path, body)

    def deliver(self):
        self.serve(*self.delayed)

    def serve(self, method, path, body):
        resource, _, name = path.partition("?")[0].partition("/default/")[2].partition("/")
        if method == "GET" and not name:
            found = list(self.maps.values()) if resource == "configmaps" else []
            return {"metadata": {"resourceVersion": str(self.version)}, "items": found}
        name = name or body["metadata"]["name"]
        before = self.maps.get(name)
        if method == "POST" and before:
            raise KubernetesRefusal(409, "it exists")
        if method != "POST" and not before:
            raise KubernetesRefusal(404, "there is none")
        if method != "GET":
            metadata = body["metadata"]
            seen = metadata.get("resourceVersion")
            if seen not in (None, before and before["metadata"]["resourceVersion"]):
                raise KubernetesRefusal(409, "it has changed")
            self.version += 1
            notes = {**(before["metadata"]["annotations"] if before else {}), **metadata["annotations"]}
            notes = {key: value for key, value in notes.items() if value is not None}
            self.maps[name] = {"metadata": {"name": name, "resourceVersion": str(self.version), "annotations": notes}}
        return self.maps[name]


@pytest.fixture
def api():
    return Api()


@pytest.fixture
def opened(api):
    section = StoreSection("kubernetes", {"labels": {"a": "b"}}, scope="prod")
    clock = ManualClock()
    return lambda: KubernetesStore(section, clock, api)


REFUSED = {
    "put": lambda store: store.put("leader", "a", expect=Revision(99), ttl=TTL, budget=SOON),
    "hold": lambda store: store.hold("a", ttl=TTL, guard={"config": Revision(99)}, budget=SOON),
    "renew": lambda store: store.renew(ttl=TTL, budget=SOON),
}


@pytest.mark.parametrize("refused", REFUSED.values(), ids=REFUSED)
@pytest.mark.parametrize("made", [True, False], ids=["changed", "made"])
def test_a_lead_whose_taking_arrives_late_is_known_and_its_guards_are_still_compared(api, opened, refused, made):
    """Else it would be taken over as one from an earlier life, although what it was taken on has changed meanwhile."""
    store, other = opened(), opened()
    guard = {"sync": store.put("sync", "1", budget=SOON).revision}
    if made:
        store.put("status", "{}", budget=SOON)  # on the leader's object
    api.delay_next = True
    with pytest.raises(OutcomeUnknown):
        store.hold("a", ttl=TTL, guard=guard, budget=SOON)
    assert isinstance(refused(store), Rejected)
    assert isinstance(other.put("sync", "2", budget=SOON), Applied)
    api.deliver()
    item = store.snapshot(budget=SOON).items["leader"]
    assert item.mine
    again = store.put("leader", "a", expect=item.revision, ttl=TTL, budget=SOON)
    assert again == COMPARISON_FAILED
    assert "leader" not in other.snapshot(budget=SOON).items


def test_a_write_that_can_no_longer_arrive_is_forgotten(api, opened):
    """The server refuses it once its object has changed."""
    store, other = opened(), opened()
    store.put("status", "{}", budget=SOON)
    api.delay_next = True
    with pytest.raises(OutcomeUnknown):
        store.hold("a", ttl=TTL, budget=SOON)
    assert isinstance(other.hold("b", ttl=TTL, budget=SOON), Applied)
    assert isinstance(store.put("leader", "a", expect=ABSENT, ttl=TTL, budget=SOON), Rejected)
    with pytest.raises(KubernetesRefusal):
        api.deliver()
    assert store._lease.leader_name() is None


def test_a_refusal_does_not_forget_a_lead_that_is_held(api, opened):
    store = opened()
    held = store.hold("a", ttl=TTL, budget=SOON)
    assert isinstance(REFUSED["put"](store), Rejected)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    item = store.snapshot(budget=SOON).items["leader"]
    assert item.mine and item.revision == held.revision


def test_a_key_that_was_deleted_is_absent_for_a_guard(opened):
    """Else nobody would ever lead again after somebody has emptied the DCS."""
    store = opened()
    store.put("config", "{}", budget=SOON)
    store.delete("config", budget=SOON)
    assert isinstance(store.hold("a", ttl=TTL, guard={"config": ABSENT}, budget=SOON), Applied)
