"""Makes this host the member b of a fake cluster, and has a script for each command that changes such a host.

Its files are real, in a directory of the test, and its programs are only recorded.
"""

import getpass
from pathlib import Path
from unittest.mock import Mock

import click

from pgctl.config import privileges
from pgctl.config.layout import Layout
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.setup.certificates import ca
from pgctl.setup.cli import hosts, rotation
from pgctl.setup.cli.commands import leave, rotate
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.files import configuration
from pgctl.setup.proxy import standing
from pgctl.setup.system import host, servers
from pgctl.setup.system.steps import Call, Command, show
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.troubles import Script


def lose_answer():
    raise OutcomeUnknown("there was no answer")


def send(name, deliver):
    """Lets the trouble of the present run befall a request that goes neither to an agent nor to the DCS."""
    return click.get_current_context().obj._run.send(name, deliver, lose_answer)


def as_member_b(monkeypatch):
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


SCRIPTS = (
    Script("leave", nothing, has_run("--now pgctl-agent", "mv ", "pgctl.yaml")),
    Script("proxy remove", has_proxies, lambda prod: "proxy" not in prod.get("config")),
    Script("reset-votes", has_lost_quorum, has_rebuilt_etcd),
    Script("rotate passwords", rotates, has_run("finish a", "finish b")),
    Script("token new", nothing, lambda prod: "join_tokens" in prod.stored()),
    Script("access new alice", nothing, lambda prod: bool(prod.rows("access"))),
    Script("access revoke alice", has_access_file, lambda prod: not prod.rows("access")),
)
