"""The commands of a pair end truthfully under each trouble, and act only on what was announced."""

from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgctl.model.reports import partner
from pgctl.model.reports.partner import Lag, Link, Report
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address, Pair, Term
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.sync import SyncState
from pgctl.pair.agent import requests
from pgctl.pair.cli import roles
from pgctl.pair.operations import Promote
from pgctl.primitives.errors import RequestRefused
from tests.unit.cli import troubles
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.cli.troubles import Script, run_command

PROMOTED = Term(5, forced=True)


def show(prod, term, *, silent_for=0.0, leader="a", paused_leader="", **fields):
    """Makes prod and its partner dr, whose leader is x, show that term. Odd terms name prod."""
    members = {name: Address(prod.agent(name).url) for name in "abc"}
    pair = Pair("id", "dr", first=True, term=term, leader="x", members={"x": Address(prod.agent("x").url)}, **fields)
    config = {"ttl": 30, "pair": pair_setting.to_mapping(pair)}
    prod.put("config", config if pair.is_primary else config | {"standby_cluster": {"host": "x"}})
    prod.put("leader", leader)
    for name in "abc":
        prod.member(name, "replica" if name != leader else "primary" if pair.is_primary else "standby_leader")

    def report(scope, name, addresses, is_primary):
        state = {"accepts_writes": is_primary, "streams": not is_primary, "lag": Lag()}
        return Report("id", scope, name, term=term, members=addresses, reads_dcs=True, **state)

    own = report("prod", leader, members, pair.is_primary)
    link = Link(own, report("dr", "x", pair.members, not pair.is_primary)._replace(paused_leader=paused_leader), silent_for)
    prod.agent(leader).answers["GET", "/patroni"][1]["pgctl"] = {"version": "1.0.1", "pair": partner.write_link(link)}
    prod.agent("x").answers["GET", "/patroni"] = (200, {"state": "running", "patroni": {"scope": "dr", "name": "x"}})
    prod.term = term


def paired(term, next_term=None, remote="unknown", **fields):
    def prepare(prod):
        prod.done = []

        def change_roles(body):
            if body["action"] == "examine":
                return 200, {"remote": remote}
            prod.done.append(body["action"])
            show(prod, next_term or term)
            return 200, {"term": prod.term.number}

        show(prod, term, **fields)
        for name in "ax":
            prod.agent(name).answers["POST", "/pair-request"] = change_roles
            prod.agent(name).answers["PATCH", "/config"] = lambda _, name=name: prod.done.append(name) or (200, {})

    return prepare


def has_done(*words):
    return lambda prod: prod.done == list(words)


SWITCH = Script("switchover --to-cluster dr", paired(Term(1), Term(2)), has_done("switch"))
PROMOTE = Script("promote-cluster", paired(Term(2), PROMOTED, silent_for=20.0), has_done("promote"))
DECLARE_LOST = Script("promote-cluster prod", paired(Term(1), silent_for=20.0), has_done("promote"))
WITHDRAW = Script("demote-cluster", paired(PROMOTED, Term(6, forced=True), revocable=True), has_done("withdraw"))
UNPAIR = Script("unpair", paired(Term(1)), has_done("a", "x"))
SWITCH_AND_GO = SWITCH._replace(words=f"{SWITCH.words} --no-wait")


@pytest.fixture
def prod(tmp_path):
    with closing(FakeCluster(tmp_path)) as cluster:
        cluster.create()
        yield cluster


@pytest.mark.parametrize("trouble", [trouble for trouble in troubles.TROUBLES if trouble not in ("SIGINT", "SIGHUP")])
@pytest.mark.parametrize(
    "script", [SWITCH, SWITCH_AND_GO, PROMOTE, DECLARE_LOST, WITHDRAW, UNPAIR], ids=lambda script: script.words
)
@pytest.mark.exhaustive
def test_the_ending_is_true(tmp_path, script, trouble):
    troubles.play_at_each_request(tmp_path, script, trouble)


@pytest.mark.parametrize(
    ("script", "change", "code", "said"),
    [
        (SWITCH, lambda prod: show(prod, Term(1), leader="b"), 1, "the leader of prod has changed from a to b"),
        (SWITCH, lambda prod: show(prod, Term(1), silent_for=20.0), 1, "dr does not answer"),
        (SWITCH, lambda prod: show(prod, Term(2)), 0, "No switchover to dr is needed"),
        (PROMOTE, lambda prod: show(prod, Term(2)), 1, "the link to dr has changed from down to up"),
        (PROMOTE, lambda prod: show(prod, PROMOTED), 0, "No promotion of prod is needed"),
        (DECLARE_LOST, lambda prod: show(prod, Term(4, forced=True)), 1, "the primary cluster has changed from prod to dr"),
        (WITHDRAW, lambda prod: show(prod, PROMOTED), 1, "that dr has not learned of"),
        (UNPAIR, lambda prod: show(prod, Term(2)), 1, "the primary cluster has changed from prod to dr"),
    ],
)
def test_a_yes_does_not_cover_what_has_changed_since(prod, script, change, code, said):
    script.prepare(prod)
    run = run_command(prod, script.words, at_question=lambda: change(prod))
    assert (run.code, run.requests) == (code, []) and said in run.stdout + run.stderr, run


@pytest.mark.parametrize(
    ("words", "remote", "fields", "code", "said"),
    [
        ("--yes", "writable", {"paused_leader": "x"}, 1, "x still accepts writes, and cannot be stopped"),
        ("--yes", "writable", {"silent_for": 20.0}, 1, "x still accepts writes, and cannot be stopped"),
        ("--force", "writable", {}, 0, "warning: x still accepts writes"),
        ("--force", "writable", {"paused_leader": "x"}, 1, "--force with --allow-hazard promotes"),
        ("--yes --allow-hazard", "writable", {"paused_leader": "x"}, 1, "x still accepts writes, and cannot be stopped"),
        ("--force --allow-hazard", "writable", {"paused_leader": "x"}, 0, "warning: x still accepts writes"),
        ("--yes", "unknown", {"paused_leader": "x"}, 0, "warning: x may still accept writes"),
        ("--yes", "stopped", {"paused_leader": "x"}, 0, "dr answers, and will be stopped first"),
    ],
)
def test_a_promotion_beside_a_primary_whose_agent_does_not_answer(prod, words, remote, fields, code, said):
    paired(Term(2), PROMOTED, remote, **fields)(prod)
    prod.agent("x").answers["GET", "/patroni"] = (500, "no agent")
    run = run_command(prod, f"promote-cluster {words}")
    output = run.stdout + run.stderr
    assert (run.code, prod.done) == (code, [] if code else ["promote"]) and said in output, run
    assert ("stopped first" in output) == (remote == "stopped")


@pytest.mark.parametrize("has_primary", [True, False])
def test_a_promotion_suggests_a_switchover_only_if_the_partner_has_a_primary(prod, has_primary):
    paired(Term(2))(prod)
    status = prod.agent("a").answers["GET", "/patroni"][1]["pgctl"]
    link = partner.read_link(status["pair"])
    status["pair"] = partner.write_link(link._replace(partner=link.partner._replace(accepts_writes=has_primary)))
    run = run_command(prod, "promote-cluster --dry-run")
    assert run.code == 0 and ("switchover --to-cluster" in run.stdout + run.stderr) == has_primary, run


def test_a_switch_names_the_transactions_that_it_ends(prod):
    paired(Term(1))(prod)
    migration = {"pid": 42, "age_s": 65.0, "has_written": True, "application": "migrate", "user": "u", "database": "d"}
    prod.agent("a").answers["POST", "/transactions"] = (200, {"transactions": [migration]})
    assert "rolls back 1 long transaction on a: migrate" in run_command(prod, f"{SWITCH.words} --dry-run").stderr


def test_a_switch_that_is_declined_has_failed(prod):
    paired(Term(1))(prod)
    decline = Term(3, declined="dr had no leader")
    prod.agent("a").answers["POST", "/pair-request"] = lambda _: show(prod, decline) or (200, {"term": 2})
    run = run_command(prod, SWITCH.words)
    assert run.code == 1 and "dr has not taken over: dr had no leader" in run.stderr and "requested" not in run.stderr, run


@pytest.mark.parametrize(("stored", "heard"), [(Term(4, forced=True), None), (Term(1), Term(4, forced=True))])
def test_the_agent_does_not_turn_the_loss_of_the_partner_into_a_promotion(monkeypatch, stored, heard):
    pair = Pair("id", "dr", first=True, term=stored)
    view = SimpleNamespace(settings=Settings(pair=pair))
    monkeypatch.setattr(requests, "_read_as_leader", lambda *_, **__: (view, Cluster("prod"), pair))
    monkeypatch.setattr(requests.superseded, "partner_contact", lambda _: SimpleNamespace(highest=heard))
    with pytest.raises(RequestRefused, match="have changed meanwhile"):
        requests.promote(Mock(), Mock(body=Promote(term=1)))


@pytest.mark.parametrize("pause", [False, True])
def test_a_withdrawal_takes_a_missing_key_for_a_stopped_primary_only_outside_a_pause(pause):
    cluster = Cluster("prod", settings=Settings(pause=pause), sync=SyncState("a"))
    assert (roles._why_still_primary(cluster) is not None) == pause
