"""What a member does and refuses when `pgctl rotate` asks, with its real file and a loop that reloads at once."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgctl.agent.shared.services import OwnConfiguration
from pgctl.config import build
from pgctl.config.reader import Reader
from pgctl.primitives.errors import RequestRefused
from pgctl.setup.files import yaml_edit
from pgctl.setup.system import host
from tests.unit.agent import all_handlers
from tests.unit.setup.first_host import FirstHost

NEW = {"role postgres": "a", "role replicator": "b", "api pgctl": "c", "api reader": "d"}


class Agent:
    def __init__(self, root):
        self.host = FirstHost(root)
        self.running, self.clock = self.host.own, self.host.clock
        self.own = OwnConfiguration(lambda: self.running, self._reload)
        self.tasks = Mock()

    def _reload(self):
        path = self.host.layout.configuration
        reader = Reader(yaml_edit.read(host.text_of(path)))
        self.running = build.configuration(reader, source=path, run_dir=lambda named, _: named, home="")

    def ask(self, step, **more):
        handler, request = all_handlers.read("POST", "/rotate", {"secret": "passwords", "step": step, **more})
        return handler.operation.write_answer(handler.beside_loop(self, SimpleNamespace(body=request)))

    @property
    def passwords(self):
        return self.running.postgres.superuser.password, self.running.postgres.superuser.previous_password


@pytest.fixture
def agent(tmp_path):
    return Agent(tmp_path)


def test_each_step_is_in_effect_when_it_is_answered(agent):
    before = agent.ask("report")
    taken = agent.ask("take", new=NEW, replaces=before["mark"])
    assert taken["pending"] and agent.passwords == ("a", "secret")
    agent.running = agent.host.own  # as if the run had stopped before the reload
    assert agent.ask("spread", to="db1", mark=taken["mark"]) == taken and agent.passwords == ("a", "secret")
    assert agent.ask("finish", mark=taken["mark"]) == {**taken, "pending": False} and agent.passwords == ("a", "")


def test_the_steps_of_another_change_are_refused(agent):
    before = agent.ask("report")
    agent.ask("take", new=NEW)
    for step, more in (("take", {"new": {"role postgres": "other"}}), ("finish", {"mark": before["mark"]})):
        with pytest.raises(RequestRefused, match="another change"):
            agent.ask(step, **more)
    assert agent.passwords == ("a", "secret")


@pytest.mark.parametrize("source", ["pgctl.yaml", "variable"])
def test_a_member_with_a_password_file_takes_no_step(agent, source):
    key_path = "postgresql.authentication.replication.password_file"
    file = Path(agent.host.layout.configuration)
    if source == "variable":
        agent.running = agent.running._replace(secret_files={key_path: "/run/secrets/r"})
    else:
        file.write_text(yaml_edit.put(file.read_text(), tuple(key_path.split(".")), "/run/secrets/r"))
    before = file.read_text()
    for step, more in (("report", {}), ("take", {"new": NEW})):
        with pytest.raises(RequestRefused, match=f"/run/secrets/r .{key_path}") as refusal:
            agent.ask(step, **more)
        assert "previous_password_file" in refusal.value.hint
    assert file.read_text() == before


def test_a_file_with_the_password_of_the_dcs_does_not_matter(agent):
    agent.running = agent.running._replace(secret_files={"etcd3.password_file": "/run/secrets/etcd"})
    assert agent.ask("take", new=NEW)["pending"]


def test_a_member_that_lets_anybody_in_takes_no_secret(agent):
    rest = agent.running.rest
    agent.running = agent.running._replace(rest=replace(rest, administrator=rest.administrator._replace(password="")))
    with pytest.raises(RequestRefused, match=r"no restapi\.authentication"):
        agent.ask("take", new=NEW)
