"""What is typed is what is meant: values, times, and the options that every command has."""

import io
import json
import os
from datetime import UTC, datetime

import pytest

from pgctl.backup.cli import enable
from pgctl.cli.commands.control import edit_config
from pgctl.cli.commands.control.edit_config import apply_edits
from pgctl.cli.output import formats, prompt, times
from pgctl.config import build, load
from pgctl.config.reader import Reader
from pgctl.model.settings import postgresql_section, settings_document
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import parameters
from pgctl.primitives.errors import UsageError
from pgctl.setup.files import placement

MONDAY_NOON = datetime(2030, 1, 7, 12, tzinfo=UTC)


def parameter(typed, name="app.x"):
    changed = apply_edits({}, (), [f"{name}={typed}"], None, None)
    return changed.get("postgresql", {}).get("parameters", {}).get(name)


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
        ('["a","b"]', '["a","b"]'),
        ("[time=%m, pid=%p] ", "[time=%m, pid=%p] "),
        ("[]", "[]"),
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
    assert settings_document.unusable_value_errors(edit_config.assign({}, assignment))  # so the REST API refuses it too


def test_such_a_word_in_an_agents_file_is_a_warning():
    reader = Reader({"postgresql": {"use_pg_rewind": "ture"}, "tags": {"nofailover": "flase", "sync_priority": "high"}})
    build.configuration(reader, source="", run_dir=lambda named, _: named, home="")
    warnings = {each.key_path: each.message for each in reader.problems if not each.error}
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
    assert [(each.key_path, each.error) for each in problems] == [("postgresql.authentication.superuser.password", False)]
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
        ("02:00 (UTC-05:00)", "01-08T07:00", "01-07T07:00"),
        ("02:00 (Asia/Tokyo)", "01-07T17:00", "01-06T17:00"),
        ("02:00 UTC +1 (Sunday)", "01-13T01:00", "01-06T01:00"),
        ("02:00 CET (UTC+1)", "01-08T01:00", "01-07T01:00"),
        ("02:00 GMT+0100 (Central European Standard Time)", "01-08T01:00", "01-07T01:00"),
        ("in 1 month", "02-06T12:00", None),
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


@pytest.mark.parametrize(
    ("typed", "for_server"),
    [("[app, public]", "app,public"), ('["$user", public] ', "$user,public"), ("[no, 1.10]", "no,1.10"), ("[]", "")],
)
def test_a_parameter_that_is_a_list_may_have_brackets(typed, for_server):
    assert parameters.as_text(parameter(typed, "Search_Path")) == for_server


@pytest.mark.parametrize("text", ["02:00 (Berlin time)", "02:00+01:00 (UTC)", "02:00 UTC CET", "02:00 +01:00 tomorow"])
def test_no_word_of_a_time_is_dropped(text):
    with pytest.raises(UsageError, match="time zone"):
        times.parse(text, MONDAY_NOON)


@pytest.mark.parametrize(
    "words",
    [
        ("switchover", "--candidate", ""),
        ("switchover", "--scheduled", " "),
        ("switchover", "--leader", ""),
        ("switchover", ""),
        ("restart", ""),
        ("restart", "-c", ""),
        ("-d", "", "restart"),
        ("recover", "--to", "1h", "--member", ""),
    ],
)
def test_an_unset_shell_variable_is_not_the_default(prod, words):
    result = prod.run(*words, "--yes")
    assert result.exit_code == 2 and "is empty" in result.stderr
    assert not any(agent.changes() for agent in prod.agents.values())


def test_a_command_that_only_shows_takes_an_empty_value(prod):
    assert len(prod.rows("history", "", "--since", "")) == 2


def test_tags_and_a_delay_as_people_write_them():
    read = placement.read(None, ["nofailover,nosync", "racks=a,b, clonefrom=yes"])
    assert read.tags == {"nofailover": True, "nosync": True, "racks": "a,b", "clonefrom": True}
    assert placement.read(None, (), "1h30m").delay == "90min"


@pytest.mark.parametrize("text", ["nofailover: true", "nofailover nosync", "nosync,mine", "a,b", "nosync,nosync=no"])
def test_a_tag_that_would_do_nothing_is_refused(text):
    with pytest.raises(UsageError):
        placement.read(None, [text])


def test_a_retention_is_stored_in_seconds_and_a_short_one_is_explained():
    assert enable._retention_patch(enable.Ordinal.FIRST, "3 months") == {"backup_retention": 90 * 86400}
    with pytest.raises(UsageError, match="it means 30 s, and the least is 24 h"):
        enable._retention_patch(enable.Ordinal.FIRST, "30")


def test_history_says_that_there_are_earlier_changes(prod):
    assert "since 2031-01-01 00:00:00 UTC, but 2 earlier changes" in prod.run("history", "--since", "2031-01-01 UTC").stdout


@pytest.mark.parametrize("words", [("list", "-c"), ("query", "-f"), ("edit-config", "--apply")])
def test_a_huge_file_is_refused_with_the_limit(prod, tmp_path, words):
    file = tmp_path / "huge"
    file.touch()
    os.truncate(file, 2**40)
    assert "it is too large: the limit is" in prod.run(*words, str(file)).stderr


def test_a_dense_file_is_refused_with_the_limit(prod):
    result = prod.run("edit-config", "--apply", "-", input=f"a: [{'1,' * 1_900_000}]")
    assert result.exit_code == 1 and "more than 100000 names and values" in result.stderr


def test_a_question_waits_until_a_pipe_has_been_read(monkeypatch):
    reading, writing = os.pipe()
    with open(reading, "rb", buffering=0) as tee, open(writing, "w") as stdout:
        screen = io.StringIO()
        screen.isatty = lambda: True
        os.set_blocking(reading, False)
        monkeypatch.setattr("sys.stdout", stdout)
        monkeypatch.setattr("sys.stderr", screen)
        monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
        monkeypatch.setattr(prompt.SystemClock, "sleep", lambda *_: screen.write((tee.read(2) or b"").decode()))
        os.write(writing, b"table\n")
        prompt.confirm("Go?")
        monkeypatch.undo()
    assert screen.getvalue() == "table\nGo? [y/N]: "
