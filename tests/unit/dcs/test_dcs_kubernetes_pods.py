"""Which Services lead to a cluster, and which pods were scaled away."""

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs.kubernetes import options, pods

OURS = {"application": "pg", "cluster-name": "prod"}


def services(selector, name="prod", ports=({"port": 5432},), **more):
    section = StoreSection("kubernetes", {"labels": {"application": "pg"}, **more}, "x", "prod", "")
    service = {"metadata": {"name": name, "namespace": "db"}, "spec": {"selector": selector, "ports": list(ports)}}
    return pods.services([service], options.read_options(section))


def test_a_service_is_known_by_what_it_selects():
    assert services({**OURS, "role": "primary"}, "writes") == {"primary": ("writes.db.svc", 5432)}
    ports = ({"name": "restapi", "port": 8008}, {"name": "postgresql", "port": 5000})
    assert services({**OURS, "role": "ro"}, ports=ports, follower_label_value="ro") == {"replica": ("prod.db.svc", 5000)}


@pytest.mark.parametrize(
    "selector", [None, OURS, {"role": "primary"}, {**OURS, "role": "primary", "zone": "a"}, {**OURS, "role": "other"}]
)
def test_one_that_may_miss_the_role_or_lead_elsewhere_is_not_named(selector):
    assert services(selector) == {}


@pytest.mark.parametrize("mode", ["use_endpoints", "use_leases"])
def test_the_service_that_the_leader_points_is_known_by_its_name(mode):
    assert services(None, **{mode: True}) == {"primary": ("prod.db.svc", 5432)}
    assert services(None, "prod-config", **{mode: True}) == {}


@pytest.mark.parametrize(
    ("spec", "gone"),
    [({"replicas": 3}, ""), ({"replicas": 1}, "12"), ({"replicas": 2, "ordinals": {"start": 1}}, "0"), ({}, "")],
)
def test_only_pods_beyond_the_own_stateful_set_were_scaled_away(spec, gone):
    names = ("prod-0", "prod-1", "prod-2", "prod-b-7", "other-9")
    assert pods.scaled_away({"metadata": {"name": "prod"}, "spec": spec}, names) == {f"prod-{each}" for each in gone}
