"""What `pgctl drain` refuses, and how it finds members. tests/e2e has the drains themselves."""

import json
from contextlib import closing

import pytest

from pgctl.cli.relayed_store import RelayedStore
from pgctl.config.sections import CtlSection
from pgctl.primitives.clock import SystemClock
from pgctl.rest.client import MemberClient
from tests.unit.cli.fake_cluster import BUDGET


@pytest.mark.parametrize("words", [(), ("b", "c"), ("b", "--host", "b"), ("b", "--for", "0"), ("--host", "")])
def test_wrong_arguments(prod, words):
    assert prod.run("drain", *words).exit_code == 2


@pytest.mark.parametrize(("own", "program"), [({}, "Patroni"), ({"pgctl": {"version": "1.0.0"}}, "an older release")])
def test_an_agent_that_does_not_know_drains_is_refused(prod, own, program):
    prod.agent("b").answers["GET", "/patroni"][1].update(own)
    prod.agent("b").answers["POST", "/drain"] = (501, "")
    result = prod.run("drain", "b")
    assert result.exit_code == 1 and f"it runs {program}" in result.stderr


def test_a_host_is_found_in_all_clusters_although_it_is_down(prod):
    for number, name in enumerate("abc", 2):
        prod.member(name, conn_url=f"postgres://127.0.0.{number}:5432/postgres")
    prod.put("drains", {"d": {"host": "127.0.0.1"}})
    prod.agent("c").answers["POST", "/drain"] = (200, "")  # the others do not know drains
    other = prod.open("shop")
    other.put("members/e", json.dumps({"conn_url": "postgres://localhost:5433/postgres"}), budget=BUDGET)
    rows = prod.rows("undrain", "--host", "127.0.0.1", "--no-wait")
    assert [(row["cluster"], row["member"]) for row in rows] == [("prod", "d"), ("shop", "e")]
    assert prod.agent("c").changes() == [("POST", "/drain", {"step": "end", "member": "d"})]


def test_an_access_file_prefers_an_agent_that_passes_on_the_drains(prod, monkeypatch):
    monkeypatch.setattr("pgctl.cli.relayed_store._NEWER_WITHIN", 30)
    marks = {"drains": {"value": "{}", "revision": 1}}
    prod.agent("a").answers["GET", "/dcs"] = (200, {"scope": "prod", "keys": {}})
    prod.agent("b").answers["GET", "/dcs"] = (200, {"scope": "prod", "keys": marks, "has_drains": True})
    with closing(MemberClient(CtlSection())) as client:
        store = RelayedStore([prod.agent(name).url for name in "ab"], "prod", client, SystemClock())
        assert "drains" in store.snapshot(budget=30).items
