"""The commands for hosts end truthfully under each trouble, and act only on what was announced.

This host is b. Its files are real, in a directory of the test, and its programs are only recorded.
"""

import getpass
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import click
import pytest

from pgctl.cli.context import CommandContext
from pgctl.config import privileges
from pgctl.config.layout import Layout
from pgctl.primitives.errors import OutcomeUnknown, RequestRefused, StoreUnreachable
from pgctl.setup.certificates import ca
from pgctl.setup.cli import hosts, rotation
from pgctl.setup.cli.commands import leave, rotate
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.files import configuration
from pgctl.setup.membership import survey
from pgctl.setup.proxy import standing
from pgctl.setup.system import host, servers
from pgctl.setup.system.steps import Call, Command, show
from tests.unit.cli import troubles
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster
from tests.unit.cli.troubles import Script, run_command
from tests.unit.setup.examples import HOST


def lose_answer():
    raise OutcomeUnknown("there was no answer")


def send(name, deliver):
    """Lets the trouble of the present run befall a request that goes neither to an agent nor to the DCS."""
    return click.get_current_context().obj._run.send(name, deliver, lose_answer)


@pytest.fixture
def on_b(monkeypatch):
    """Returns the function that makes this host the member b of a fake cluster."""
    run_step = host.Worker._run_step

    def prepare(prod):
        layout = Layout(str(prod.directory / "etc"), str(prod.directory / "etcd"), getpass.getuser())
        prod.layout = layout
        prod.done = []
        for directory in ("etc", "data", "etcd/member/wal"):
            (prod.directory / directory).mkdir(parents=True)
        (prod.directory / "data/PG_VERSION").write_text("16")
        host.Worker(layout).run([ca.create(layout)])
        prod.configure(
            f"name: b\nctl:\n  cacert: {layout.ca_certificate}\nrestapi:\n  connect_address: 192.0.2.2:8008\n"
            f"postgresql:\n  data_dir: {prod.directory}/data\n  connect_address: 192.0.2.2:5432\n"
            "  authentication:\n    superuser:\n      username: postgres\n      password: old\n"
        )
        Path(layout.configuration).write_text(prod.config.read_text())

        def run_or_record(worker, step):
            if isinstance(step, Call) or click.get_current_context(silent=True) is None:
                return run_step(worker, step)
            if isinstance(step, Command):
                return send(show(step), lambda: record(step))
            is_undoing = worker._outlet.sending != click.get_current_context().obj.outbox.sending
            return run_step(worker, step) if is_undoing else send(step.path, lambda: run_step(worker, step))

        def record(command):
            prod.done.append(" ".join(command.words))
            if command.words[-2:] == ("--now", "pgctl-agent"):
                prod.store.delete("members/b", budget=BUDGET)

        monkeypatch.setattr(host.Worker, "_run_step", run_or_record)
        for module in (hosts, rotate):
            monkeypatch.setattr(module, "LAYOUT", layout)
        prod.agent("a").answers["POST", "/forget"] = (200, "forgotten")

    for name in ("act_as", "act_for"):
        monkeypatch.setattr(privileges, name, Mock())
    monkeypatch.setattr(privileges, "invoking_uid", lambda: 0)
    monkeypatch.setattr(host, "succeeds", lambda _: False)
    monkeypatch.setattr(standing, "has_follower", lambda: False)
    monkeypatch.setattr(servers, "read", lambda _: ())
    monkeypatch.setattr(servers, "hold_files", tuple)
    monkeypatch.setattr(leave, "_is_running", lambda _: False)
    return prepare


@pytest.fixture
def prod(tmp_path, on_b):
    with closing(FakeCluster(tmp_path)) as cluster:
        cluster.create()
        on_b(cluster)
        yield cluster


def has_run(*words):
    return lambda prod: all(any(word in command for command in prod.done) for word in words)


def has_proxies(prod, _):
    prod.put("config", {"ttl": 30, "proxy": {"hosts": {"b": "192.0.2.2"}}})


def has_access_file(prod, _):
    assert prod.run("access", "new", "alice").exit_code == 0


def rotates(prod, monkeypatch):
    def answer(name):
        def step(body):
            prod.done.append(f"{body['step']} {name}")
            return 200, {"mark": prod.mark}

        return step

    prod.mark = "old"
    prod.store.delete("members/c", budget=BUDGET)
    for name in "ab":
        prod.agent(name).answers["POST", "/rotate"] = answer(name)
    monkeypatch.setattr(rotation.Rotation, "_change_roles", lambda _: "ab")


def has_lost_quorum(prod, monkeypatch):
    def call(_etcd, path, _body, *, repeatable):
        if not (prod.has_quorum or has_run("restart pgctl-etcd")(prod)):
            raise StoreUnreachable("no leader")
        return {}

    prod.has_quorum = False
    etcd = f"etcd3:\n  hosts: ['192.0.2.1:2379', '192.0.2.2:2379']\n  cacert: {prod.layout.ca_certificate}\n"
    Path(prod.layout.configuration).write_text(f"scope: prod\nname: b\n{etcd}")  # a witness
    Path(prod.layout.etcd).write_text(configuration.etcd_file("b", "192.0.2.2", {}, prod.layout))
    monkeypatch.setattr(EtcdMembers, "_call", call)


def has_rebuilt_etcd(prod):
    assert "force-new-cluster" not in Path(prod.layout.etcd).read_text(), "each later start would drop all other members"
    return has_run("restart pgctl-etcd", "pgctl-agent")(prod)


def nothing(*_):
    pass


TROUBLES = tuple(trouble for trouble in troubles.TROUBLES if trouble not in ("request lost", "SIGINT", "SIGHUP"))
"""These commands have many requests, and cannot tell those three from a late request and from SIGTERM."""
SCRIPTS = (
    Script("leave", nothing, has_run("--now pgctl-agent", "mv ", "pgctl.yaml")),
    Script("proxy remove", has_proxies, lambda prod: "proxy" not in prod.get("config")),
    Script("reset-votes", has_lost_quorum, has_rebuilt_etcd),
    Script("rotate passwords", rotates, has_run("finish a", "finish b")),
    Script("token new", nothing, lambda prod: "join_tokens" in prod.stored()),
    Script("access new alice", nothing, lambda prod: bool(prod.rows("access"))),
    Script("access revoke alice", has_access_file, lambda prod: not prod.rows("access")),
)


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
