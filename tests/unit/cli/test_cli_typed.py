"""What is typed is what is meant: values, times, and the options that every command has."""

import json
from datetime import UTC, datetime

import pytest

from pgctl.cli.commands.control import edit_config
from pgctl.cli.commands.control.edit_config import apply_edits
from pgctl.cli.output import formats, times
from pgctl.config import build, load
from pgctl.config.reader import Reader
from pgctl.model import settings
from pgctl.model.values import postgresql_section
from pgctl.postgresql import options as pg_options
from pgctl.postgresql.config import parameters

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
    changed = apply_edits({}, ["postgresql.parameters={app.zip: 01234}"], (), None, None)
    assert changed == {"postgresql": {"parameters": {"app.zip": "01234"}}}


@pytest.mark.parametrize(
    ("typed", "for_server"),
    [
        ("[app, public]", "app,public"),
        ('["$user", public] ', "$user,public"),
        ("[no, 1.10]", "no,1.10"),
        ("[]", ""),
        ("'[1, 2]'", "[1, 2]"),
        ("[%p] [%u]", "[%p] [%u]"),
        ('[{"a": 1}]', '[{"a": 1}]'),
        ("NO", "NO"),
        ("0.00001", "0.00001"),
        ("3.14159265358979323846", "3.14159265358979323846"),
        ("123456789012345678901234567890", "123456789012345678901234567890"),
        ("---", "---"),
    ],
)
def test_what_reaches_the_server(typed, for_server):
    merged = pg_options.merge({}, {"parameters": {"app.x": parameter(typed)}})
    assert parameters.as_text(merged.parameters["app.x"]) == for_server


@pytest.mark.parametrize("option", ["--apply", "--replace"])
def test_a_file_is_stored_as_it_is_written(prod, option):
    texts = ["1.10", "01234", "2:30", "0x1F", "+5", "1.0e+3", "1_0", "NO", "2030-01-01", "2030-13-45", ".inf", "="]
    lines = "".join(f"    app.v{number}: {text}\n" for number, text in enumerate(texts))
    text = f"""\
ttl: 030
host_silence_timeout: 1.50
failsafe_mode: yes
slots: {{007: {{type: logical, database: 1.10, plugin: no}}}}
postgresql:
  parameters:
    jit: no
    seq_page_cost: 1.5
{lines}"""
    result = prod.run("edit-config", option, "-", "-y", input=text)
    assert result.exit_code == 0, result.stderr
    stored = prod.get("config")
    assert (stored["ttl"], stored["host_silence_timeout"], stored["failsafe_mode"]) == (30, 1.5, True)
    assert stored["slots"] == {"007": {"type": "logical", "database": "1.10", "plugin": "no"}}
    custom = {f"app.v{number}": text for number, text in enumerate(texts)}
    assert stored["postgresql"]["parameters"] == {"jit": False, "seq_page_cost": 1.5, **custom}


def test_the_editor_keeps_what_is_typed_and_what_is_stored(prod, monkeypatch):
    stored = {"app.a": 1e-05, "app.b": "1.10", "app.c": True, "app.d": "no", "app.e": 1.1}
    prod.put("config", {"postgresql": {"parameters": stored}})
    monkeypatch.setattr(edit_config, "_open_editor", lambda shown: formats.to_yaml(shown) + "    app.v: 1.10\n")
    assert prod.run("edit-config", "-y").exit_code == 0
    assert prod.get("config") == {"postgresql": {"parameters": {**stored, "app.v": "1.10"}}}


@pytest.mark.parametrize(
    "assignment",
    [
        *(f"postgresql.{key.name}=ture" for key in postgresql_section.TABLE if key.shape == "boolean"),
        "postgresql.use_pg_rewind=2",
        "postgresql.pg_ctl_timeout=soon",
        "postgresql.wal_g={command: wal-g, keep_data: ture}",
        "failsafe_mode=ture",
        "primary_start_timeout=30M",
    ],
)
def test_a_word_that_is_not_of_the_type_of_its_setting_is_refused(prod, assignment):
    before = prod.get("config")
    result = prod.run("edit-config", "-s", assignment, "-y")
    assert result.exit_code == 1 and assignment.partition("=")[0] in result.stderr
    assert prod.get("config") == before
    assert settings.unusable(edit_config.assign({}, assignment))  # so the REST API refuses it too


def test_such_a_word_in_an_agents_file_is_a_warning():
    reader = Reader({"postgresql": {"use_pg_rewind": "ture"}, "tags": {"nofailover": "flase", "sync_priority": "high"}})
    build.configuration(reader, source="", run_dir=lambda named, _: named, home="")
    warnings = {each.place: each.message for each in reader.problems if not each.error}
    assert warnings == {
        "postgresql.use_pg_rewind": 'must be true or false, not "ture"',
        "tags.nofailover": 'must be true or false, and "flase" counts as true',
        "tags.sync_priority": 'must be a number, and "high" counts as 1',
    }


def test_a_duration_is_stored_as_patroni_and_postgresql_read_it(prod):
    own = ("primary_start_timeout=30m", "ttl=1m", "backup_retention=2 weeks", "postgresql.pg_ctl_timeout=1m30s")
    remote = ("standby_cluster={host: a, recovery_min_apply_delay: 2 hours}",)
    server = ("checkpoint_timeout=30m", "statement_timeout=1h30m", "lock_timeout=90s", "work_mem=30m", "app.x=30m")
    words = [f"--set={each}" for each in (*own, *remote)] + [f"--pg={each}" for each in server]
    assert prod.run("edit-config", *words, "-y").exit_code == 0
    stored = prod.get("config")
    assert (stored["primary_start_timeout"], stored["ttl"], stored["backup_retention"]) == (1800, 60, 14 * 86400)
    assert stored["standby_cluster"]["recovery_min_apply_delay"] == "2h"
    assert stored["postgresql"]["pg_ctl_timeout"] == 90
    assert list(stored["postgresql"]["parameters"].values()) == ["30min", "90min", "90s", "30m", "30m"]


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
        ("030min", None, "01-07T11:30"),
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
