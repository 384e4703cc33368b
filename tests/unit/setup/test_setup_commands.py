"""The commands for hosts end truthfully under each trouble, and act only on what was announced. This host is b."""

from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.cli.context import CommandContext
from pgctl.primitives.errors import OutcomeUnknown, RequestRefused, StoreUnreachable
from pgctl.setup.cli import hosts
from pgctl.setup.cli.commands import leave
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.files import configuration
from pgctl.setup.membership import survey
from pgctl.setup.system.steps import Call
from tests.unit.cli import troubles
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster
from tests.unit.cli.troubles import run_command
from tests.unit.setup.examples import HOST
from tests.unit.setup.this_host import SCRIPTS, as_member_b, has_lost_quorum, has_proxies, nothing, rotates

TROUBLES = tuple(trouble for trouble in troubles.TROUBLES if trouble not in ("request lost", "SIGINT", "SIGHUP"))
"""These commands have many requests, and cannot tell those three from a late request and from SIGTERM."""


@pytest.fixture
def on_b(monkeypatch):
    return as_member_b(monkeypatch)


@pytest.fixture
def prod(tmp_path, on_b):
    with closing(FakeCluster(tmp_path)) as cluster:
        cluster.create()
        on_b(cluster)
        yield cluster


@pytest.mark.parametrize("trouble", TROUBLES)
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.words)
@pytest.mark.exhaustive
def test_the_ending_is_true(tmp_path, monkeypatch, on_b, script, trouble):
    def prepare(prod):
        on_b(prod)
        script.prepare(prod, monkeypatch)

    troubles.play_at_each_request(tmp_path, script._replace(prepare=prepare), trouble)


def test_the_file_of_etcd_is_restored_after_any_exception(prod, monkeypatch):
    """Ctrl-C during a wait for a thread can arrive as a RuntimeError."""
    has_lost_quorum(prod, monkeypatch)
    failing_wait = Call("wait for etcd", Mock(side_effect=RuntimeError("release unlocked lock")))
    monkeypatch.setattr(hosts, "etcd_wait_step", lambda *_: failing_wait)
    run = run_command(prod, "reset-votes")
    assert "release unlocked lock" in run.stderr, run
    assert "force-new-cluster" not in Path(prod.layout.etcd).read_text()


def leads(name):
    def change(prod):
        prod.put("leader", name)
        prod.member("a")
        prod.member(name, "primary")
        prod.agent(name).answers["POST", "/forget"] = (200, "forgotten")

    return change


def primary_is_lost(prod):
    prod.store.delete("leader", budget=BUDGET)


@pytest.mark.parametrize(
    ("words", "before", "change", "reason"),
    [
        ("leave", nothing, leads("b"), "also mean a switchover"),
        ("leave", nothing, primary_is_lost, "prod has no leader"),
        ("leave", nothing, lambda prod: Path(prod.layout.configuration).unlink(), "has changed meanwhile"),
        ("proxy remove", has_proxies, leads("b"), "that no proxy leads to the primary"),
        ("reset-votes", has_lost_quorum, lambda prod: setattr(prod, "has_quorum", True), "etcd has a quorum"),
        ("rotate passwords", rotates, lambda prod: setattr(prod, "mark", "new"), "has changed from old to new"),
        ("rotate passwords", rotates, primary_is_lost, "prod has no leader"),
    ],
)
def test_a_yes_does_not_cover_what_has_changed_since(prod, monkeypatch, words, before, change, reason):
    before(prod, monkeypatch)
    run = run_command(prod, words, at_question=lambda: change(prod))
    assert (run.code, run.requests) == (1, []) and reason in run.stderr, run


def test_a_host_may_leave_although_its_agent_has_updated_the_hosts_of_etcd(prod):
    """That happens when the hosts of a cluster leave one after the other."""
    file = Path(prod.layout.configuration)
    earlier = "name: b\netcd3:\n  hosts: [192.0.2.1:2379, 192.0.2.2:2379]\n"
    file.write_text(configuration.with_store_hosts(earlier, ("192.0.2.2:2379",)))
    hosts.require_unchanged(earlier, ignore_etcd_hosts=True)
    with pytest.raises(RequestRefused):
        hosts.require_unchanged(earlier)
    with pytest.raises(RequestRefused):
        hosts.require_unchanged(earlier.replace("name: b", "name: c"), ignore_etcd_hosts=True)


def test_another_leader_does_not_matter_to_a_standby_that_leaves(prod):
    run = run_command(prod, "leave", at_question=lambda: leads("c")(prod), is_terminal=True)
    assert (run.code, run.questions) == (0, 1), run
    (new_path,) = (command.split()[-1] for command in prod.done if command.startswith("mv "))
    assert new_path in run.stdout


def test_a_standby_stays_if_the_primary_is_lost_after_the_last_reading(prod, monkeypatch):
    monkeypatch.setattr(leave.proxies, "forget_hosts", lambda *_: primary_is_lost(prod))
    run = run_command(prod, "leave --yes")
    assert (run.code, prod.done) == (1, []) and "no other member is the leader" in run.stderr, run


@pytest.mark.parametrize(
    "words", ["rotate passwords --yes", "setup --network 192.0.2.0/24 --yes", "backup enable /new", "backup disable --force"]
)
def test_nothing_is_stored_for_a_leader_that_cannot_read_it(prod, monkeypatch, words):
    def without_lock(_context, cluster):
        return cluster._replace(leader=cluster.leader._replace(has_lock=False))

    prod.put("config", {"postgresql": {"backup_repository": "/backups"}})
    monkeypatch.setattr(CommandContext, "with_acting_leader", without_lock)
    monkeypatch.setattr(survey, "read", lambda *_: HOST._replace(is_configured=True, is_member=True))
    run = run_command(prod, words)
    assert (run.code, run.requests) == (1, []) and "a cannot reach the DCS" in run.stderr, run


def test_a_refusal_after_a_lost_answer_of_etcd_is_no_refusal(monkeypatch):
    errors = iter([OutcomeUnknown("no answer")])
    monkeypatch.setattr(
        EtcdMembers, "_call", Mock(side_effect=lambda *_, **__: throw(next(errors, StoreUnreachable("away"))))
    )
    with closing(EtcdMembers({"hosts": ["127.0.0.1:9"]}, troubles.Run().clock)) as etcd, pytest.raises(OutcomeUnknown):
        etcd.remove(etcd_members.EtcdMember("1", "b", (), (), learner=False), 1.0)


def throw(error):
    raise error
