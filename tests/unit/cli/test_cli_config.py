"""show-config and edit-config: what is printed, what is stored, what is refused."""

import json
from pathlib import Path

import pytest
import yaml

from pgctl.cli.commands.control import edit_config
from pgctl.cli.context import CommandContext
from pgctl.dcs.store import Store
from pgctl.model.members.member import RejectedParameter
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster

STORED = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}


def test_shows_what_is_stored(prod: FakeCluster) -> None:
    assert prod.run("show-config").stdout == "loop_wait: 10\nretry_timeout: 10\nttl: 30\n"
    assert json.loads(prod.run("show-config", "-f", "json").stdout) == STORED
    assert yaml.safe_load(prod.run("show-config", "--effective").stdout)["maximum_lag_on_failover"] == 1048576


def test_nothing_there_says_so(cluster: FakeCluster) -> None:
    cluster.put("leader", "a")
    result = cluster.run("show-config")
    assert result.exit_code == 1 and result.stdout == ""
    assert "has no settings in the DCS" in result.stderr


@pytest.mark.parametrize(
    ("assignment", "wanted"),
    [
        ("ttl=20", {"ttl": 20}),
        ("a.b.c=x", {"ttl": 30, "a": {"b": {"c": "x"}}}),
        ("ttl=null", {}),
        (
            "postgresql.parameters.auto_explain.log_min_duration=10s",
            {"ttl": 30, "postgresql": {"parameters": {"auto_explain.log_min_duration": "10s"}}},
        ),
        ("a.b=null", {"ttl": 30}),
        ("x=[1, 2]", {"ttl": 30, "x": [1, 2]}),
    ],
)
def test_assignments(assignment: str, wanted: object) -> None:
    assert edit_config.assign({"ttl": 30}, assignment) == wanted


def test_a_null_removes_emptied_parents() -> None:
    assert edit_config.assign({"postgresql": {"parameters": {"work_mem": "4MB"}}}, "postgresql.parameters.work_mem=") == {}


@pytest.mark.parametrize("assignment", ["ttl", "=3", "ttl=[", "ttl={a"])
def test_bad_assignments(assignment: str) -> None:
    with pytest.raises(ConfigError):
        edit_config.assign({}, assignment)


def test_set_and_pg_are_stored(prod: FakeCluster) -> None:
    result = prod.run("edit-config", "-s", "ttl=60", "-p", "work_mem=8MB", "--force")
    assert result.exit_code == 0, result.stderr
    assert "-ttl: 30\n+ttl: 60\n" in result.stdout
    assert prod.get("config") == {**STORED, "ttl": 60, "postgresql": {"parameters": {"work_mem": "8MB"}}}


def test_a_file_that_no_store_would_take_is_not_even_parsed(prod, tmp_path):
    file = tmp_path / "large.yaml"
    file.write_text("- [" * 2_000_000)
    refused = prod.run("edit-config", "--replace", str(file), "--force")
    assert refused.exit_code == 1 and f"{file}: it is too large: the limit is 4 MB" in refused.stderr


def test_apply_merges_and_replace_replaces(prod: FakeCluster, tmp_path: Path) -> None:
    file = tmp_path / "patch.yaml"
    file.write_text("ttl: 40\nloop_wait: null\n", encoding="utf-8")
    assert prod.run("edit-config", "--apply", str(file), "--force", "-q").stdout.startswith("Stored")
    assert prod.get("config") == {"ttl": 40, "retry_timeout": 10}
    assert prod.run("edit-config", "--replace", "-", "--force", input="ttl: 45\n").exit_code == 0
    assert prod.get("config") == {"ttl": 45}


def test_a_few_aliases_that_mean_a_lot_are_refused_at_once(prod: FakeCluster) -> None:
    steps = [(name, ", ".join([f"*{last}"] * 10)) for last, name in zip("abcdefgh", "bcdefghi", strict=True)]
    laughs = "a: &a [x]\n" + "".join(f"{name}: &{name} [{ten}]\n" for name, ten in steps)
    merged = "a: &a {x: 1}\n" + "".join(f"{name}: &{name} {{<<: [{ten}]}}\n" for name, ten in steps)
    many = f"a: &a [{', '.join('x' * 1000)}]\nb: [{', '.join(['*a'] * 10_000)}]\n"
    one_long_text = f"a: &a {'x' * 90_000}\nb: [{'*a,' * 93_000}]\n"  # 370 kB that mean 8 GB
    for text in (laughs, many, merged, one_long_text):
        refused = prod.run("edit-config", "--apply", "-", "--force", input=text)
        assert refused.exit_code == 1 and "its aliases stand for more than" in refused.stderr
    fine = prod.run("edit-config", "--apply", "-", "--force", "-q", input="slots: {a: &s {type: physical}, b: *s}\n")
    assert fine.exit_code == 0, fine.stderr


def test_settings_that_no_store_takes_are_too_large_and_not_an_unreachable_store(prod: FakeCluster) -> None:
    large = json.dumps({"postgresql": {"parameters": {"a.b": "x" * 2**20}}})
    refused = prod.run("edit-config", "--apply", "-", "--force", input=large)
    assert refused.exit_code == 1 and "1000 kB" in refused.stderr
    assert prod.get("config") == STORED
    prod.put("config", large)
    shown = prod.run("show-config")
    assert shown.exit_code == 1 and "too much for YAML" in shown.stderr
    assert prod.run("show-config", "-f", "json").exit_code == 0


def test_half_an_emoji_is_refused_and_no_traceback(prod: FakeCluster) -> None:
    refused = prod.run("edit-config", "-p", r'work_mem="\ud83d"')
    assert refused.exit_code == 1 and "invalid Unicode" in refused.stderr, refused.output


def test_what_nobody_knows_is_refused_unless_forced(prod: FakeCluster) -> None:
    refused = prod.run("edit-config", "-s", "tll=60")
    assert refused.exit_code == 1
    assert 'unknown key "tll"' in refused.stderr
    assert prod.get("config") == STORED
    forced = prod.run("edit-config", "-s", "tll=60", "--force")
    assert forced.exit_code == 0 and "warning" in forced.stderr
    assert prod.get("config") == {**STORED, "tll": 60}
    assert prod.run("edit-config", "-s", "maximum_lag_on_failover=5", input="y\n").exit_code == 0


def test_a_ttl_that_the_dcs_does_not_keep_to_is_named_and_stored(prod: FakeCluster, monkeypatch) -> None:
    monkeypatch.setattr(Store, "why_ttl_differs", lambda self, ttl, budget: "it is too long")
    assert not prod.run("edit-config", "-s", "loop_wait=5", "-y").stderr
    result = prod.run("edit-config", "-s", "ttl=60", "-y")
    assert (result.exit_code, result.stderr) == (0, "warning: ttl = 60 does not take full effect: it is too long\n")


def test_out_of_range_is_refused(prod: FakeCluster) -> None:
    result = prod.run("edit-config", "-s", "loop_wait=0")
    assert result.exit_code == 1 and "loop_wait" in result.stderr
    assert prod.get("config") == STORED


def test_a_file_in_utf_16_is_applied(prod: FakeCluster, tmp_path: Path) -> None:
    file = tmp_path / "patch.yaml"
    file.write_bytes("postgresql: {parameters: {archive_command: cp %p /größe/%f}}\r\n".encode("utf-16"))
    assert prod.run("edit-config", "--apply", str(file), "--force").exit_code == 0
    assert prod.get("config") == {**STORED, "postgresql": {"parameters": {"archive_command": "cp %p /größe/%f"}}}
    file.write_bytes("postgresql: {parameters: {archive_command: cp %p /größe/%f}}\r\n".encode("cp1252"))
    assert "line 1 has the byte 0xf6" in prod.run("edit-config", "--apply", str(file), "--force").stderr


def test_a_size_with_its_unit_is_stored_as_a_number(prod: FakeCluster) -> None:
    """Members that run Patroni read no other."""
    assert prod.run("edit-config", "-s", "maximum_lag_on_failover=10MB", "-s", "ttl=1min", "--force").exit_code == 0
    assert prod.get("config") == {**STORED, "ttl": 60, "maximum_lag_on_failover": 10485760}


def test_same_data_is_not_stored(prod: FakeCluster) -> None:
    before = prod.store.snapshot(budget=BUDGET).items["config"].revision
    assert prod.run("edit-config", "-s", "ttl=30").stdout == "Not changed\n"
    assert prod.store.snapshot(budget=BUDGET).items["config"].revision == before


def test_a_conflict_is_clear(prod: FakeCluster) -> None:
    """Another user writes while the question is on the screen."""
    with prod.terminal("edit-config", "-s", "ttl=60") as terminal:
        terminal.until("[y/N]")
        prod.put("config", {"ttl": 99})
        terminal.type("y\n")
        terminal.until("-ttl: 99")
        terminal.type("n\n")
        assert terminal.end() == 1
    assert "another user's change of ttl" in " ".join(terminal.shown.split())
    assert prod.get("config") == {"ttl": 99}


def editor(directory: Path, text: str) -> str:
    """An editor with an argument, which replaces everything by `text`."""
    (directory / "text").write_text(text, encoding="utf-8")
    script = directory / "editor"
    script.write_text(f'#!/bin/sh\ntest "$1" = --wait && cat {directory}/text > "$2"\n', encoding="utf-8")
    script.chmod(0o755)
    return f"{script} --wait"


def test_the_editors_text_is_stored(prod: FakeCluster, tmp_path: Path) -> None:
    with prod.terminal("edit-config", EDITOR=editor(tmp_path, "ttl: 45\nloop_wait: 5\n")) as terminal:
        terminal.until("[y/N]")
        terminal.type("y\n")
        assert terminal.end() == 0
    assert prod.get("config") == {"ttl": 45, "loop_wait": 5}


def test_the_editors_text_is_kept_on_error(prod: FakeCluster, tmp_path: Path) -> None:
    with prod.terminal("edit-config", EDITOR=editor(tmp_path, "ttl: [60\n"), TMPDIR=str(tmp_path)) as terminal:
        assert terminal.end() == 1
    assert "line 2, column 1" in terminal.shown
    (kept,) = tmp_path.glob("pgctl-config-*.yaml")
    assert kept.read_text(encoding="utf-8") == "ttl: [60\n"
    assert str(kept) in terminal.shown
    assert prod.get("config") == STORED


def test_no_terminal_to_edit_on(prod: FakeCluster) -> None:
    result = prod.run("edit-config")
    assert result.exit_code == 2 and "Use --set" in result.stderr


def test_diff_is_empty_for_the_same() -> None:
    assert edit_config.diff(STORED, dict(STORED)) == ""


def test_only_new_faults_count() -> None:
    assert edit_config.new_errors({"tll": 1}, {"tll": 1, "ttl": 60}) == ()
    assert len(edit_config.new_errors({}, {"tll": 1})) == 1


def test_the_settings_in_force_show_what_members_override(prod: FakeCluster) -> None:
    prod.member("b", pgctl={"overrides": ["parameters.work_mem"]})
    found = yaml.safe_load(prod.run("show-config", "--effective").stdout)
    assert found["overridden_by_members"] == {"b": ["parameters.work_mem"]}


def test_what_a_server_cannot_take_is_refused_unless_forced(prod: FakeCluster) -> None:
    wrong = RejectedParameter("work_men", "8MB", "unknown")
    for name, rejected in {"a": [], "b": [wrong]}.items():
        prod.agent(name).answers["POST", "/config"] = (200, {"rejected": [each._asdict() for each in rejected]})
    refused = prod.run("edit-config", "-p", "work_men=8MB")
    assert refused.exit_code == 1 and 'work_men = "8MB": unknown (on b)' in refused.stderr
    assert prod.get("config") == STORED
    assert ("POST", "/config", {"postgresql": {"parameters": {"work_men": "8MB"}}}) in prod.agent("b").changes()
    forced = prod.run("edit-config", "-p", "work_men=8MB", "--force")
    assert forced.exit_code == 0 and "warning: work_men" in forced.stderr


def test_that_nobody_checked_the_parameters_is_said(prod: FakeCluster) -> None:
    for answer, why in (((501, "Unsupported method"), "they run Patroni"), ((401, "no auth"), "no auth (check ctl.authent")):
        for agent in prod.agents.values():
            agent.answers["POST", "/config"] = answer
        unchecked = prod.run("edit-config", "-p", f"work_mem={answer[0]}MB", "--force").stderr
        assert "did not check" in unchecked and why in unchecked
    assert "did not check" not in prod.run("edit-config", "-s", "ttl=60", "--force").stderr


@pytest.mark.parametrize("option", ["--apply", "--replace"])
def test_of_a_repeated_key_the_last_one_is_stored_with_a_warning(prod: FakeCluster, option: str) -> None:
    text = "postgresql:\n  parameters: {synchronous_commit: 'off'}\n  parameters: {work_mem: 8MB}\n"
    result = prod.run("edit-config", option, "-", "--force", input=text)
    assert result.exit_code == 0, result.stderr
    assert prod.get("config")["postgresql"] == {"parameters": {"work_mem": "8MB"}}
    assert "warning: postgresql.parameters occurs twice in stdin, in lines 2 and 3: the last one wins" in result.stderr


@pytest.mark.parametrize(
    ("answers", "said"),
    [
        (([], [], []), "No member needs a restart for this change."),
        ((["x"], ["x"], ["x"]), "a, b and c need a restart for x. Run `pgctl restart prod --pending` when it suits you."),
        ((["x", "y"], [], ["x"]), "a needs a restart for x and y. c needs a restart for x. Run"),
        (([], [], None), "No restart is needed on a and b. c did not say whether a restart is needed."),
    ],
)
def test_the_members_say_whether_the_change_needs_a_restart(prod: FakeCluster, answers, said) -> None:
    for name, answer in zip("abc", answers, strict=True):
        prod.put(f"members/{name}", {**prod.get(f"members/{name}"), "pending_restart": bool(answer)})
        prod.agent(name).answers["POST", "/config"] = (200, {"rejected": [], "needs_restart": answer})
    assert prod.run("edit-config", "-p", "x=1", "-qy").stdout.startswith(f"Stored. {said}")
    removed = json.loads(prod.run("edit-config", "-p", "x=null", "-y", "-f", "json").stdout)
    assert removed["needs_restart"] == {name: answer for name, answer in zip("abc", answers, strict=True) if answer != []}
    assert prod.agent("a").changes()[-1] == ("POST", "/config", {"postgresql": {"parameters": {"x": None}}})
    assert prod.run("edit-config", "-s", "ttl=60", "-qy").stdout.splitlines() == [
        "Stored. No member needs a restart for this change.",
        "Each running agent now applies the change; this command does not wait for that.",
    ]


@pytest.mark.parametrize(("reporting", "warning"), [("abc", ""), ("a", "warning: no pending restart shows for b and c yet")])
def test_it_returns_once_the_members_report_their_pending_restarts(prod, monkeypatch, reporting, warning):
    late = list(reporting)

    def report(name, parameter):
        key = f"members/{name}"
        prod.put(key, {**prod.get(key), "pending_restart": True, "pending_restart_reason": {parameter: {}}})

    def next_report(context, *_):
        if late:
            report(late.pop(), "shared_buffers")
        else:
            context.clock.now = lambda: SystemClock.now() + 60

    report("b", "of_an_earlier_change")
    monkeypatch.setattr(CommandContext, "wait_for_change", next_report)
    for agent in prod.agents.values():
        agent.answers["POST", "/config"] = (200, {"rejected": [], "needs_restart": ["shared_buffers"]})
    result = prod.run("edit-config", "-p", "shared_buffers=24MB", "-qy")
    assert (result.exit_code, late) == (0, [])
    assert result.stderr.partition(": check")[0] == warning


@pytest.mark.parametrize(
    ("parameter", "still_to_report", "needs_restart"),
    [("Max_Connections", "", ["Max_Connections"]), ("work_mem", "abc", None)],
)
def test_members_of_patroni_are_awaited_for_a_parameter_that_is_set_at_the_start(
    prod, monkeypatch, parameter, still_to_report, needs_restart
):
    late = list("abc")

    def next_report(*_):
        key = f"members/{late.pop()}"
        prod.put(key, {**prod.get(key), "pending_restart": True, "pending_restart_reason": {"max_connections": {}}})

    monkeypatch.setattr(CommandContext, "wait_for_change", next_report)
    for agent in prod.agents.values():
        agent.answers["POST", "/config"] = (501, "Unsupported method")
    unchanged_at_start = () if still_to_report else ("-p", "max_wal_senders=10")
    result = prod.run("edit-config", "-p", f"{parameter}=200", *unchanged_at_start, "-y", "-f", "json")
    assert (result.exit_code, "".join(late)) == (0, still_to_report)
    assert json.loads(result.stdout)["needs_restart"] == dict.fromkeys("abc", needs_restart)
    assert "no pending restart" not in result.stderr


def test_a_value_that_members_override_is_named_and_stored(prod):
    by_sql = {"name": "work_mem", "reason": 'ALTER SYSTEM sets it to "8MB"'}
    for name, overridden in zip("abc", ([by_sql], [], [by_sql]), strict=True):
        prod.agent(name).answers["POST", "/config"] = (200, {"rejected": [], "needs_restart": [], "overridden": overridden})
    result = prod.run("edit-config", "-p", "work_mem=9MB", "-y", "-f", "json")
    assert result.stderr == 'warning: work_mem is overridden on a and c: ALTER SYSTEM sets it to "8MB"\n'
    assert json.loads(result.stdout)["overridden"] == [{**by_sql, "members": ["a", "c"]}]
    prod.run("edit-config", "-s", "postgresql.use_pg_rewind=true", "-y")
    assert prod.agent("a").changes()[-1] == ("POST", "/config", {"postgresql": {"use_pg_rewind": True}})


@pytest.mark.parametrize(
    ("assignment", "why"),
    [
        ("parameters.Port=5433", "it follows from postgresql.listen"),
        ("parameters.data_directory=/srv", "it follows from postgresql.data_dir"),
        ("recovery_conf.primary_conninfo=password=hunter22", "the agent chooses what a standby follows"),
        ("recovery_conf.recovery_target_name=x", "a standby replays all WAL"),
        ("parameters_replica.max_connections=50", "it cannot depend on the role"),
    ],
)
def test_a_parameter_that_no_member_takes_is_refused(prod, assignment, why):
    result = prod.run("edit-config", "-s", f"postgresql.{assignment}", "-qy")
    assert result.exit_code == 1 and f"has no effect: {why}" in result.stderr and "hunter22" not in result.stderr
