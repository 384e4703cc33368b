"""A command says beforehand which work it ends, and stores no settings whose check has not ended."""

import pytest

from tests.unit.cli.scripts import drains, given, paused, runs_pgctl
from tests.unit.cli.troubles import run_command

MIGRATION = {"pid": 42, "age_s": 65.0, "has_written": True, "application": "migrate", "user": "shop", "database": "shop"}


def has_transactions(prod, name, *transactions):
    runs_pgctl(prod, name)
    prod.agent(name).answers["POST", "/transactions"] = (200, {"transactions": transactions})


@pytest.mark.parametrize(
    ("words", "name"),
    [
        ("switchover b --dry-run", "a"),
        ("switchover b --force", "a"),
        ("failover b --dry-run", "a"),
        ("restart --dry-run", "a"),
        ("restart b --yes", "b"),
        ("drain b --dry-run", "b"),
        ("reinit b --dry-run", "b"),
        ("stop --force", "a"),
    ],
)
def test_a_long_transaction_is_named(prod, words, name):
    given(drains)(prod)
    has_transactions(prod, name, MIGRATION)
    assert f"rolls back 1 long transaction on {name}: migrate (pid 42" in run_command(prod, words).stderr


@pytest.mark.parametrize("option", ["--dry-run", "--yes", ""])
def test_a_restart_of_many_clusters_names_it_with_its_cluster(prod, option):
    given(lambda prod: prod.member("b", pending_restart=True))(prod)
    has_transactions(prod, "b", MIGRATION)
    warning = "rolls back 1 long transaction on b of prod: migrate (pid 42"
    assert run_command(prod, f"restart --pending --all {option}").stderr.count(warning) == (1 if option else 2)


@pytest.mark.parametrize("words", ["restart", "restart --pending --all"])
def test_a_member_that_cannot_list_them_is_not_taken_to_have_none(prod, words):
    given(lambda prod: [prod.member(name, pending_restart=True) for name in "bc"])(prod)
    runs_pgctl(prod, "b")  # an agent without that request
    run = run_command(prod, f"{words} --dry-run")
    assert run.code == 0 and "not known whether this ends long transactions on b" in run.stderr, run
    assert "Patroni does not say whether this ends long transactions on c" in run.stdout, run


@pytest.mark.parametrize("words", ["restart b --dry-run", "switchover b --scheduled +2h --dry-run"])
def test_a_transaction_that_is_not_ended_now_is_not_named(prod, words):
    has_transactions(prod, "a", MIGRATION)
    has_transactions(prod, "b")
    assert "transaction" not in run_command(prod, words).stderr


def test_a_list_that_fails_is_not_taken_for_an_empty_one_and_stops_nothing(prod):
    given(runs_pgctl)(prod)
    prod.agent("a").answers["POST", "/transactions"] = (503, "too many clients")
    run = run_command(prod, "switchover b --yes")
    assert run.code == 0 and "not known whether this ends long transactions on a" in run.stderr, run


def test_a_yes_does_not_cover_a_migration_that_has_begun_since(prod):
    given(lambda prod: has_transactions(prod, "a"))(prod)
    run = run_command(prod, "switchover b", at_question=lambda: has_transactions(prod, "a", MIGRATION))
    assert (run.code, run.requests) == (1, []) and "the end of long transactions on a" in run.stderr, run


def test_cron_says_what_it_restarts_in_maintenance_mode(prod):
    given(paused)(prod)
    assert run_command(prod, "restart --pending --force").stderr == ""
    prod.member("b", pause=True, pending_restart=True)
    run = run_command(prod, "restart --pending --force")
    assert (run.code, prod.done) == (0, ["restart b"]) and "maintenance mode" in run.stderr and "restarts b" in run.stderr


@pytest.mark.parametrize(
    ("answering", "option", "is_stored"), [("", "--yes", False), ("", "--force", True), ("c", "--yes", True)]
)
def test_a_check_that_has_timed_out_is_no_consent(prod, answering, option, is_stored):
    for name in "abc":
        if name in answering:
            prod.agent(name).answers["POST", "/config"] = (200, {"rejected": [], "needs_restart": []})
        else:
            prod.withhold_answer(name, "/config")
    result = prod.run("edit-config", "-p", "work_mem=1GB", option)
    assert ("postgresql" in prod.get("config"), result.exit_code == 0) == (is_stored, is_stored), result.stderr
    assert "these parameters (a: " in result.stderr


ODD_SETTINGS = {
    "deep lists": "x: " + "[" * 400 + "]" * 400,
    "deep mappings": "postgresql: " + "{a: " * 400 + "}" * 400,
    "deep pairs": "x: !!pairs [a: " + "[" * 400 + "]" * 400 + "]",
    "deep by aliases": "x0: &x0 1\n" + "".join(f"x{n + 1}: &x{n + 1} {'[' * 90}*x{n}{']' * 90}\n" for n in range(5)),
    "hexadecimal": "ttl: 0x" + "f" * 5000,
    "binary": "postgresql: {parameters: {work_mem: 0b" + "1" * 20000 + "}}",
    "beyond a float": "ttl: " + "9" * 400,
    "beyond a float, with a unit": "ttl: " + "9" * 400 + "s",
    "beyond a number, with a unit": "maximum_lag_on_failover: " + "9" * 5000 + "MB",
    "duration of a parameter": "postgresql: {parameters: {checkpoint_timeout: " + "9" * 5000 + "m}}",
    "infinity": "ttl: .inf",
    "no number": "loop_wait: .nan",
}


@pytest.mark.parametrize("text", ODD_SETTINGS.values(), ids=list(ODD_SETTINGS))
@pytest.mark.parametrize("option", ["--yes", "--force"])
def test_odd_settings_are_no_bug(prod, text, option):
    result = prod.run("edit-config", option, "--apply", "-", input=text)
    assert "bug" not in result.stderr, result.stderr[-300:]


def test_a_deep_path_is_refused(prod):
    result = prod.run("edit-config", "--force", "-s", "a." * 2000 + "a=1")
    assert result.exit_code == 1 and "more than 100 levels deep" in result.stderr


def test_a_schedule_that_fails_on_one_member_ends_with_all_that_will_restart(prod):
    given(lambda prod: prod.member("c", reachable=False))(prod)
    run = run_command(prod, "restart --scheduled +2h")
    assert run.code == 1 and run.stderr.endswith("scheduled: the scheduled restart of b, the scheduled restart of a\n"), run
