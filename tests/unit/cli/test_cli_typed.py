"""What is typed is what is meant: values, times, and the options that every command has."""

import json
from datetime import UTC, datetime

import pytest

from pgctl.cli.commands.control.edit_config import apply_edits
from pgctl.cli.output import times
from pgctl.config import load
from pgctl.primitives.errors import ConfigError

MONDAY_NOON = datetime(2030, 1, 7, 12, tzinfo=UTC)


def parameter(typed):
    changed = apply_edits({}, (), [f"app.x={typed}"], None, None)
    return changed.get("postgresql", {}).get("parameters", {}).get("app.x")


@pytest.mark.parametrize(
    "typed",
    ["%m [%p] ", '"$user", public', '"a", "b"', "01234", "2:30", "1.10", "*", "a #b", "a: b", "[%p]", "2030-01-01", "0x1F"],
)
def test_a_parameter_is_text(typed):
    assert parameter(typed) == typed


@pytest.mark.parametrize(
    ("typed", "stored"),
    [("null", None), ("", None), ("'%m '", "%m "), ('"5"', "5"), ("''", ""), ("-1", -1), ("0.9", 0.9), ("on", True)],
)
def test_what_had_one_meaning_keeps_it(typed, stored):
    assert repr(parameter(typed)) == repr(stored)


def test_a_setting_is_not_read_to_the_base_60(prod):
    refused = prod.run("edit-config", "-s", "backup_offset=2:30", "--yes")
    assert refused.exit_code == 1 and "backup_offset" in refused.stderr  # and --yes overrides no check
    with pytest.raises(ConfigError, match="01234, which YAML reads as 668"):
        apply_edits({}, ["postgresql.parameters={app.zip: 01234}"], (), None, None)


def test_a_password_that_yaml_converts_is_kept_with_a_warning(tmp_path):
    file = tmp_path / "agent.yaml"
    file.write_text(
        "log: {mode: 0644}\nwatchdog: {mode: off}\npostgresql:\n  authentication:\n"
        "    superuser: {password: 0123456}\n    replication: {password: '0123456'}\n    rewind: {password: 123456}\n"
    )
    file.chmod(0o600)
    document, _, problems = load.document(str(file), {})
    assert document["postgresql"]["authentication"]["superuser"]["password"] == 42798
    assert [(each.place, each.error) for each in problems] == [("postgresql.authentication.superuser.password", False)]
    assert "line 5" in problems[0].message and "Quote" in problems[0].hint
    assert "0123456" not in str(problems) and "42798" not in str(problems)


@pytest.mark.parametrize(
    ("text", "coming", "past"),
    [
        ("02:00 utc", "01-08T02:00", "01-07T02:00"),
        ("13:00 UTC", "01-07T13:00", "01-06T13:00"),
        ("02:00 UTC+1", "01-08T01:00", "01-07T01:00"),
        ("02:00 gmt-3:30", "01-08T05:30", "01-07T05:30"),
        ("sunday 02:00 UTC", "01-13T02:00", "01-06T02:00"),
        ("Mon 11:00 UTC", "01-14T11:00", "01-07T11:00"),
        ("monday 1pm UTC", "01-07T13:00", None),
        ("today 02:00 UTC", "01-07T02:00", "01-07T02:00"),
        ("in 30 minutes", "01-07T12:30", None),
        ("in an hour", "01-07T13:00", None),
        ("+30m", "01-07T12:30", None),
        ("+1h30m", "01-07T13:30", None),
        ("30m", None, "01-07T11:30"),
    ],
)
def test_a_time_without_a_date_is_the_next_or_the_last_one(text, coming, past):
    for parse, wanted in ((times.parse, coming), (times.parse_past, past)):
        assert wanted is None or parse(text, MONDAY_NOON) == datetime.fromisoformat(f"2030-{wanted}Z")


def test_yes_answers_the_question(prod):
    assert prod.run("edit-config", "-s", "loop_wait=3").exit_code == 2
    assert json.loads(prod.run("edit-config", "-s", "loop_wait=3", "--yes", "-f", "json").stdout)["changed"]


def test_yes_removes_only_a_named_cluster_and_no_leader_unasked(prod):
    assert prod.run("remove", "--yes").exit_code == 2
    assert prod.run("remove", "prod", "--yes").exit_code == 1
    assert prod.run("remove", "prod", "--yes", "--confirm-leader", "a").exit_code == 0


def test_the_configuration_may_be_named_after_the_command(prod):
    for words in (("list", "-c"), ("backup", "list", "-c"), ("query", "-c", "SELECT 1", "--config-file")):
        assert "there is no configuration file /none.yaml" in prod.run(*words, "/none.yaml").stderr


def test_a_refusal_is_json_and_a_dry_run_refuses_alike(prod):
    for how in ("--yes", "--dry-run"):
        result = prod.run("switchover", "--scheduled", "2020-01-01 02:00", how, "-f", "json")
        assert (result.exit_code, json.loads(result.stdout)["result"]) == (1, "refused")
        assert "in the past" in result.stdout and "in the past" in result.stderr
    assert "--role" in json.loads(prod.run("restart", "--role", "boss", "-f", "json").stdout)["error"]
