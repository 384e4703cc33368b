"""Which paths of a namespace are clusters."""

import pytest

from pgctl.dcs import namespace
from pgctl.dcs.store import Item


def split(values):
    clusters = namespace.split({path: Item(value, 1) for path, value in values.items()})
    return {scope: set(items) for scope, items in clusters.items()}


@pytest.mark.parametrize("scope", ["shop", "team/shop", "members", "a/members/b"])
@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("initialize", "7725684778215393734"),
        ("initialize", ""),
        ("config", '{"ttl": 30, "postgresql": {}, "owner": "team"}'),
        ("members/db1", '{"conn_url": "postgres://db1:5432/postgres"}'),
        ("status", '{"optime": 1}'),
        ("optime/leader", "1"),
        ("sync", '{"leader": "db1", "sync_standby": null}'),
        ("history", '[[1, 16, "no recovery target specified"]]'),
        ("failsafe", '{"db1": "http://db1:8008/patroni"}'),
    ],
)
def test_one_key_of_a_cluster_is_enough(scope, key, value):
    assert split({f"{scope}/{key}": value, f"{scope}/leader": "db1"}) == {scope: {key, "leader"}}


def test_other_programs_use_the_same_names():
    of_others = {
        "leader": "web1",
        "initialize": "true",
        "config": '{"ttl": 30, "threads": 8}',
        "members/web1": '{"conn_url": "redis://web1", "state": "running"}',
        "status": '{"healthy": true}',
        "sync": "{}",
        "history": '["v1", "v2"]',
        "events": "[]",
    }
    assert split({f"billing/{key}": value for key, value in of_others.items()} | {"initialize": ""}) == {}


def test_a_key_belongs_to_the_cluster_with_the_longest_name():
    values = dict.fromkeys(("a/initialize", "a/members/x", "a/notes/x", "a/b/initialize", "a/b/members/x"), "")
    assert split(values) == {"a": {"initialize", "members/x", "notes/x"}, "a/b": {"initialize", "members/x"}}
