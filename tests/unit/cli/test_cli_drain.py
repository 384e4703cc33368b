"""What `pgctl drain` refuses, and how it finds members. tests/e2e has the drains themselves."""

import json
import socket

import pytest

from pgctl.cli import members_on_host
from pgctl.cli.operations.drain import drain_conditions
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.sync import SyncState
from pgctl.primitives import net, resolver
from pgctl.rest.client import MemberClient
from tests.unit.agent import site
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.verdict.readings import healthy, read


@pytest.mark.parametrize("words", [(), ("b", "c"), ("b", "--host", "b"), ("b", "--for", "0"), ("--host", "")])
def test_wrong_arguments(prod, words):
    assert prod.run("drain", *words).exit_code == 2


def test_patroni_does_not_know_drains(prod):
    prod.agent("b").answers["POST", "/drain"] = (501, "")
    result = prod.run("drain", "b")
    assert result.exit_code == 1 and "it runs Patroni" in result.stderr


def test_a_question_without_an_answer_leaves_no_outcome_open(prod):
    prod.agent("b").answers["GET", "/patroni"][1].update({"pgctl": {"version": "1.0.1"}})
    prod.withhold_answer("b", "/drain")
    result = prod.run("--timeout", "1", "drain", "b")
    assert result.exit_code == 1 and "--timeout has expired, and nothing was changed" in result.stderr, result.output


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


def on_host(host, names, **clusters):
    """Each cluster has one member, as name@server or name@server@agent. `names` are those that DNS knows."""

    def cluster(scope, name, server, agent=None):
        urls = {"conn_url": f"postgres://{server}:5432/postgres", "api_url": f"http://{agent or server}:8008/patroni"}
        return site.changed(site.cluster(name, leader=name), name, **urls)._replace(scope=scope)

    def aliases(name):
        return frozenset([name]) if name[0].isdigit() else names.get(name) and frozenset(names[name])

    clusters = [cluster(scope, *member.split("@")) for scope, member in clusters.items()]
    members, doubts, _ = members_on_host.select(clusters, host, aliases)
    return [each.scope for each in members], doubts


def test_a_host_is_also_known_by_the_address_of_an_agent_on_it():
    clusters = {"prod": "a@db1@10.0.0.1", "shop": "a@10.0.0.1", "blog": "a@10.0.0.2"}
    assert on_host("db1", {"db1": ["192.0.2.1"]}, **clusters) == (["prod", "shop"], ())


@pytest.mark.parametrize(
    ("names", "other", "doubt"),
    [
        ({}, "a@10.0.0.1", '"db1" could not be resolved'),
        ({"db1": ["192.0.2.1"]}, "a@pg.internal", '"pg.internal" could not be resolved'),
        ({"db1": ["192.0.2.1"]}, "db1@10.0.0.1", "db1 of shop has that name, and the other address 10.0.0.1"),
    ],
)
def test_a_member_that_may_be_on_the_host_is_a_doubt(names, other, doubt):
    assert on_host("db1", names, prod="a@db1", shop=other) == (["prod"], (doubt,))


def test_the_name_that_debian_gives_its_own_host_finds_a_member_by_its_address(prod, monkeypatch):
    monkeypatch.setattr(resolver, "addresses", lambda name, _within=None: ("127.0.1.1",) if name == "db1" else (name,))
    monkeypatch.setattr(net, "is_own_address", lambda address: address == "192.0.2.1")
    for number, name in enumerate("abc", 1):
        urls = {"conn_url": f"postgres://192.0.2.{number}:5432/postgres", "api_url": None}
        prod.put(f"members/{name}", {**prod.get(f"members/{name}"), **urls})
    assert [row["member"] for row in prod.rows("undrain", "--host", "db1", "--no-wait")] == ["a"]


@pytest.mark.parametrize("status", [501, 401, 503], ids=["Patroni", "Patroni with a password", "an agent without the DCS"])
def test_the_mark_is_removed_although_no_agent_can_do_that(prod, status):
    prod.put("drains", {"b": {"by": "alice", "until": 2**33, "complete": True}, "d": {"by": "bob"}})
    for agent in prod.agents.values():
        agent.answers["POST", "/drain"] = (status, "the DCS cannot be read" if status == 503 else "")
    assert "it runs Patroni" in prod.run("drain", "b").stderr
    assert "pgctl undrain prod b --no-wait" in prod.run("doctor", "prod").stdout
    assert prod.run("undrain", "prod", "b", "--no-wait").exit_code == 0
    assert list(prod.get("drains")) == ["d"]


def test_a_drain_shows_among_all_clusters_and_in_a_refusal(prod):
    prod.put("drains", {"b": {"by": "alice", "until": 2**33, "complete": True}})
    prod.member("b", tags={"nofailover": True, "nosync": True})
    prod.agent("b").answers["GET", "/patroni"][1].update(tags={"nofailover": True, "nosync": True})
    assert prod.rows("list", "--all")[0]["drained"] == ["b"]
    assert "Drained" in prod.run("list", "--all").stdout
    assert "Drained: b." in prod.run("status", "--all", "-f", "tsv").stdout
    refusal = prod.run("switchover", "--candidate", "b", "--dry-run")
    assert refusal.exit_code == 1 and "b is drained" in refusal.stdout + refusal.stderr


def test_a_leader_without_a_key_may_be_on_any_host():
    cluster = site.cluster("b", leader="a")
    assert members_on_host.select([cluster], "db1", lambda name: frozenset([name])).doubts == (
        f"the leader a of {cluster.scope} has no known address",
    )


def test_so_may_a_synchronous_standby_without_a_key():
    cluster = site.cluster("a", leader="a", settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",)))
    assert members_on_host.select([cluster], "db1", lambda name: frozenset([name])).doubts == (
        f"the synchronous standby b of {cluster.scope} has no known address",
    )


def test_a_lost_member_that_no_commit_needs_is_named_and_holds_up_no_host(prod):
    for number, name in enumerate("abc", 2):
        prod.member(name, conn_url=f"postgres://127.0.0.{number}:5432/postgres")
    prod.put("status", {"optime": 1, "retain_slots": ["d"]})
    result = prod.run("undrain", "--host", "127.0.0.3", "--no-wait")
    assert result.exit_code == 0, result.output
    assert "d of prod is left out: it has no known address, so it may be on 127.0.0.3 too" in result.stderr


def test_a_drained_member_is_not_missed_under_the_name_of_its_slot(prod):
    prod.put("drains", {"db-2": {"host": "127.0.0.9"}})
    prod.put("status", {"optime": 1, "retain_slots": ["db_2"]})
    result = prod.run("undrain", "--host", "127.0.0.9", "--no-wait")
    assert result.exit_code == 0 and "db-2" in result.output and "db_2" not in result.output, result.output


def test_an_undrain_that_has_sent_nothing_has_failed(prod, monkeypatch):
    monkeypatch.setattr(drain_conditions, "STEP_TIMEOUT", 0.0)
    prod.put("drains", {"b": {"until": 2**33}})
    prod.member("b", state="starting")
    result = prod.run("undrain", "b")
    assert result.exit_code == 1 and "b stays drained" in result.stderr and "b" in prod.get("drains")


def test_an_undrain_of_a_member_that_is_not_drained_and_does_not_serve_has_failed(prod, monkeypatch):
    monkeypatch.setattr(drain_conditions, "STEP_TIMEOUT", 0.0)
    prod.member("b", state="starting")
    result = prod.run("undrain", "b")
    assert result.exit_code == 1 and "b does not stream" in result.stderr, result.output


def test_undrain_does_not_wait_for_the_blocked_port_of_a_member_that_is_not_drained(prod, monkeypatch):
    monkeypatch.setattr(MemberClient, "listens", lambda *_: True)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        prod.member("b", api_url=f"http://127.0.0.1:{silent.getsockname()[1]}/patroni")
        prod.slow.add("b")
        result = prod.run("undrain", "b")
    assert result.exit_code == 1 and "its agent does not answer" in result.stderr and "is not drained" in result.stderr


def test_undrain_does_not_wait_for_a_problem_that_the_member_has_anyway():
    cluster = site.changed(healthy(), "b", problems=("the server did not start with huge_pages = on",))
    assert drain_conditions.why_still_absent("b", read(cluster)) is None
    assert drain_conditions.why_still_absent("b", read(cluster, lost="b")) == "b is unreachable"
