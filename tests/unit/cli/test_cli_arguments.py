"""Arguments and options that many commands share: a member in place of the cluster, `-y`, and durations."""

import json

import click
import pytest

from pgctl.cli.command_table import all_commands, load_command
from pgctl.cli.context import CommandContext
from pgctl.primitives.errors import StoreUnreachable
from tests.unit.cli.fake_cluster import BUDGET


@pytest.mark.parametrize("words", [("c",), ("prod", "c"), ("c", "--candidate", "c"), ("prod", "--candidate", "c")])
@pytest.mark.parametrize("command", ["switchover", "failover"])
def test_the_new_leader_may_follow_the_command(prod, command, words):
    prod.agent("a").answers["POST", f"/{command}"] = (200, "done")
    result = prod.run(command, *words, "-y", "--no-wait")
    assert result.exit_code == 0, result.stderr
    assert [body["candidate"] for _, _, body in prod.agent("a").changes()] == ["c"]


def test_other_commands_for_one_member_take_its_name_too(prod):
    assert prod.run("dsn", "b").stdout == prod.run("dsn", "prod", "b").stdout == "host=b.example port=5432\n"
    assert [row["Member"] for row in prod.rows("version", "b", "c")] == ["b", "c"]
    assert json.loads(prod.run("may-reboot", "b", "-f", "json").stdout)["member"] == "b"
    for command in (("psql",), ("query", "-c", "SELECT 1")):
        assert "a does not have the role replica" in prod.run(*command, "a", "-r", "replica").stderr


def test_a_cluster_that_is_named_like_a_member_stays_a_cluster(prod):
    prod.open("b").put("config", "{}", budget=BUDGET)
    assert "b has no leader with a known address" in prod.run("dsn", "b").stderr
    assert prod.run("dsn", "prod", "b").stdout == "host=b.example port=5432\n"


def test_an_unknown_word_and_two_different_members_are_refused(prod):
    unknown = prod.run("switchover", "d", "-y")
    assert unknown.exit_code == 1 and '"d" is neither a cluster nor a member of prod' in unknown.stderr
    assert "a, b, c" in unknown.stderr
    both = prod.run("switchover", "b", "--candidate", "c", "-y")
    assert both.exit_code == 2 and 'two members are named, "b" and "c"' in both.stderr
    assert prod.agent("a").changes() == []


def test_every_yes_has_its_short_name():
    commands = [load_command(name) for name in all_commands()]
    commands += [inner for group in commands if isinstance(group, click.Group) for inner in group.commands.values()]
    names = [parameter.opts for command in commands for parameter in command.params if "--yes" in parameter.opts]
    assert len(names) > 10 and all("-y" in each for each in names)


def test_an_option_in_seconds_takes_units(prod):
    assert prod.run("--timeout", "1m", "list").exit_code == 0
    refused = prod.run("--timeout", "soon", "list")
    assert refused.exit_code == 2 and '"soon" is not a duration' in refused.stderr
    assert prod.run("--timeout", "0m", "list").exit_code == 2


@pytest.mark.parametrize(("word", "is_denial", "code"), [("b", True, 0), ("shop", True, 4), ("b", False, 4)])
def test_a_login_that_may_read_only_its_own_cluster_can_name_a_member(prod, monkeypatch, word, is_denial, code):
    read_keys = CommandContext.read_keys
    error = StoreUnreachable("the DCS refused the request")
    error.is_denial = is_denial

    def read_own_keys(context, name=None, **options):
        if name not in (None, "prod"):
            raise error
        return read_keys(context, name, **options)

    monkeypatch.setattr(CommandContext, "read_keys", read_own_keys)
    assert prod.run("dsn", word).exit_code == code
