"""A command keeps what others have changed since its reading, in the cluster's settings and in the host's file."""

from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.cli.context import CommandContext, GlobalOptions
from pgctl.primitives.errors import RequestRefused
from pgctl.setup.certificates import admission
from pgctl.setup.cli import applications, hosts
from pgctl.setup.cli.commands import join, setup
from pgctl.setup.cli.origin import Origin
from pgctl.setup.files import configuration, placement
from pgctl.setup.planning import plan
from pgctl.setup.rotation import passwords
from pgctl.setup.system import host
from pgctl.setup.system.steps import File
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster
from tests.unit.setup.examples import HOST, MEMBER, NEEDS
from tests.unit.setup.first_host import FirstHost


@pytest.fixture
def prod(tmp_path):
    with closing(FakeCluster(tmp_path)) as cluster:
        cluster.create()
        cluster.put("config", {"postgresql": {"pg_hba": ["local all all peer"]}})
        yield cluster


@pytest.fixture
def context(prod, monkeypatch):
    monkeypatch.setattr(applications, "_await_rules", Mock())
    with closing(CommandContext()) as context:
        context.options = GlobalOptions(config_file=str(prod.config))
        yield context


def test_two_applications_that_are_admitted_at_once_both_keep_their_rules(prod, context):
    earlier = context.read_cluster()
    applications.add_hba_rules(context, earlier, "shop", ["192.0.2.0/24"])
    applications.add_hba_rules(context, earlier, "blog", ["198.51.100.0/24"])
    rules = prod.get("config")["postgresql"]["pg_hba"]
    assert rules[0] == "local all all peer"
    assert [sum(network in rule for rule in rules) for network in ("192.0.2.0/24", "198.51.100.0/24")] == [1, 1]


def test_an_applications_rules_never_become_the_only_ones(prod, context):
    earlier = context.read_cluster()
    prod.put("config", {"ttl": 30})
    with pytest.raises(RequestRefused, match="removed the setting pg_hba"):
        applications.add_hba_rules(context, earlier, "shop", ["192.0.2.0/24"])
    assert prod.get("config") == {"ttl": 30}


def test_two_tokens_that_are_made_at_once_are_both_stored(tmp_path, monkeypatch):
    first = FirstHost(tmp_path)
    certificate = host.text_of(first.layout.ca_certificate)
    read_tokens = first.store.read_tokens
    earlier = [read_tokens(budget=BUDGET)]
    admission.new_token(first.store, certificate, "6" * 32, first.clock.wall())
    monkeypatch.setattr(first.store, "read_tokens", lambda budget: earlier.pop() if earlier else read_tokens(budget=budget))
    admission.new_token(first.store, certificate, "7" * 32, first.clock.wall())
    assert len(read_tokens(budget=BUDGET)[0]) == 3


def repeat_setup(text):
    request = Mock(origin=Origin(), host_placement=placement.read("north"))
    findings = Mock(this_host=HOST._replace(is_configured=True), needs=NEEDS)
    hosts.run_steps(None, setup._plan_host(request, findings, MEMBER, text, is_dry_run=False)[1])


def repeat_join(text):
    join._write_placement(None, text, placement.read("north"))


def reset_votes(text):
    hosts.run_steps(None, plan.reset_votes(text, "", "north:2379", hosts.LAYOUT, plan.START_ETCD))


@pytest.mark.parametrize("command", [repeat_setup, repeat_join, reset_votes])
def test_a_command_keeps_the_password_that_the_agent_has_written_meanwhile(tmp_path, monkeypatch, command):
    layout = FirstHost(tmp_path).layout
    worker = host.Worker(layout)
    monkeypatch.setattr(hosts, "LAYOUT", layout)
    monkeypatch.setattr(hosts, "run_steps", lambda _, steps: worker.run([step for step in steps if isinstance(step, File)]))
    file = Path(layout.configuration)
    earlier = file.read_text()
    admission.change_file(layout, lambda text: passwords.with_new(text, {"role postgres": "new"}))
    command(earlier)
    assert "north" in file.read_text()
    assert configuration.section(file.read_text(), "postgresql")["authentication"]["superuser"]["password"] == "new"
