"""One choice of proxies for all hosts: the options, the members' answers, and how an agent wakes its host's follower."""

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from pgctl.cli.context import CommandContext, GlobalOptions
from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.setup.agent import proxies as agent
from pgctl.setup.cli import proxies, proxy_members
from pgctl.setup.proxy import standing
from pgctl.setup.proxy.standing import Standing
from tests.unit.cli.fake_cluster import FakeCluster

ALL = Proxy({"a": "192.0.2.1"}, "192.0.2.50", pooler=True)
LACKS = Standing("this host lacks keepalived", "apt install keepalived")


def take(**given):
    return proxies.pop_options(
        {"proxy": None, "virtual_address": None, "no_virtual_address": False, "pooler": None, **given}
    )


@pytest.mark.parametrize(
    ("given", "after"),
    [
        ({"proxy": True}, ALL),
        ({"pooler": False}, ALL._replace(pooler=False)),
        ({"no_virtual_address": True}, ALL._replace(virtual_address="")),
        ({"virtual_address": "192.0.2.51"}, ALL._replace(virtual_address="192.0.2.51")),
    ],
)
def test_an_option_changes_its_own_part_of_the_choice_alone(given, after):
    assert take(**given).applied_to(ALL) == after


@pytest.mark.parametrize(
    "given", [{"proxy": False, "pooler": True}, {"no_virtual_address": True, "virtual_address": "192.0.2.50"}]
)
def test_options_that_contradict_each_other_are_refused(given):
    with pytest.raises(UsageError, match="contradicts"):
        take(**given)


@pytest.fixture
def check(tmp_path):
    """Asks a cluster whose members answer as given, from the host of a. Returns the names of those to wait for."""
    prod, context = FakeCluster(tmp_path), CommandContext()
    prod.create()
    context.options = GlobalOptions(config_file=str(prod.config))

    def run(**answers):
        for name in "abc":
            answer = answers.get(name, Standing())
            prod.agent(name).answers["POST", "/proxy-check"] = (
                (200, answer._asdict()) if isinstance(answer, Standing) else answer
            )
        return [
            each.name for each in proxy_members.check_hosts(context, context.read_cluster(event_history=False), ALL, "a")
        ]

    yield run
    context.close()
    prod.close()


def test_all_hosts_that_lack_a_package_are_named_at_once(check):
    assert check() == ["b", "c"]
    with pytest.raises(ConfigError, match="b, c cannot run these proxies") as refused:
        check(b=LACKS, c=LACKS)
    assert refused.value.hint == "On b, c: apt install keepalived"


@pytest.mark.parametrize("answer", [(501, "Unsupported method"), Standing(abstains="had its proxies removed")])
def test_a_member_that_will_not_follow_is_named_and_not_waited_for(check, answer, capsys):
    assert check(c=answer) == ["b"]
    assert "is not waited for" in capsys.readouterr().err


def test_an_error_of_a_member_is_no_consent(check):
    with pytest.raises(ConfigError, match="c cannot run"):
        check(c=(503, "too busy"))


@pytest.mark.parametrize(
    ("config", "removed", "wakes", "stays_removed"),
    [
        ({"proxy": {"hosts": {"a": "192.0.2.1"}}}, False, True, False),
        ({"proxy": {"hosts": {"a": "192.0.2.1"}}}, True, False, True),
        ({}, True, False, False),
        (None, True, False, True),
    ],
)
def test_the_agent_wakes_the_follower_unless_its_host_is_an_exception(config, removed, wakes, stays_removed, tmp_path):
    layout, wanted = Layout(str(tmp_path)), tmp_path / "wanted"
    if removed:
        Path(standing.removed_file(layout)).touch()
    agent.wake_follower(SimpleNamespace(config=config), layout, wanted)
    assert (wanted.exists(), standing.is_removed(layout)) == (wakes, stays_removed)


def test_the_follower_is_woken_by_the_settings_and_not_by_a_switchover(tmp_path):
    with closing(FakeCluster(tmp_path)) as prod, closing(CommandContext()) as context:
        prod.create()
        context.options = GlobalOptions(config_file=str(prod.config))
        for changed, woken in (("failover", False), ("config", True)):
            cluster = context.read_cluster(event_history=False)
            prod.put(changed, {"candidate": "b"})
            assert context.wait_for_change(cluster, 0.3, key="config") is woken
