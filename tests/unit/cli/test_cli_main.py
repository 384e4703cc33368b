"""Errors, exit codes and help: what everyone meets first."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

import pgctl
from pgctl import features
from pgctl.cli import command_table, main
from pgctl.cli.program import cli
from pgctl.config import load
from tests.unit.cli.fake_cluster import FakeCluster

ROOT = Path(__file__).parents[3]


def test_help_names_every_command() -> None:
    text = CliRunner().invoke(cli, ["--help"]).stdout
    assert all(f"  {name} " in text for name in command_table.all_commands())


@pytest.mark.parametrize("name", command_table.all_commands())
def test_the_table_says_what_the_command_says(name: str) -> None:
    assert isinstance(cli, click.Group)
    command = cli.get_command(click.Context(cli), name)
    assert command is not None and command.name == name
    assert name == "demo" or (command.help or "").split("\n")[0] == command_table.all_commands()[name][1]


def test_version() -> None:
    assert CliRunner().invoke(cli, ["--version"]).stdout == f"pgctl {pgctl.__version__}\n"
    assert CliRunner().invoke(cli, ["version"]).stdout == f"pgctl version {pgctl.__version__}\n"


@pytest.mark.parametrize("arguments", [["lst"], ["list", "--nope"], ["list", "-f", "xml"], ["--timeout", "0", "list"], []])
def test_wrong_usage_is_2(cluster: FakeCluster, arguments: list[str]) -> None:
    result = cluster.run(*arguments)
    assert result.exit_code == 2
    assert "Traceback" not in result.stderr and result.stdout == ""


def test_a_mistyped_command_is_suggested(cluster: FakeCluster) -> None:
    result = cluster.run("switchver")
    assert 'hint: Did you mean "switchover"?' in result.stderr


def test_missing_configuration(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["-c", str(tmp_path / "none.yaml"), "list"])
    assert result.exit_code == 1
    assert result.stderr.startswith("error: there is no configuration file")


def test_no_cluster_and_no_store(cluster: FakeCluster) -> None:
    cluster.config.write_text("namespace: x\n", encoding="utf-8")
    unnamed = cluster.run("list")
    assert unnamed.exit_code == 1 and "no cluster is named" in unnamed.stderr
    unstored = cluster.run("list", "prod")
    assert unstored.exit_code == 1 and "no DCS is configured" in unstored.stderr


def test_a_configuration_that_may_not_be_read_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As for an ordinary user on a member's host."""
    private = tmp_path / "pgctl.yaml"
    private.write_text("scope: prod\n", encoding="utf-8")
    monkeypatch.setattr(load, "CTL_DEFAULTS", (str(private),))
    monkeypatch.setattr(load.os, "access", lambda path, _: path != str(private))
    monkeypatch.delenv("PGCTL_CONFIG_FILE", raising=False)
    for words in (("list",), ("list", "prod")):
        result = CliRunner().invoke(cli, words)
        assert result.exit_code == 1 and f"you may not read {private}" in result.stderr


def test_ctrl_c_while_the_program_loads_is_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("builtins.__import__", interrupted)
        message = main.main()
    assert message == "error: interrupted, and nothing was changed"


INTERRUPTED_IN_AN_IMPORT = """
import signal, sys
from pgctl.cli import main

signal.signal(signal.SIGTERM, signal.SIG_DFL)
sys.addaudithook(lambda event, given: event == "import" and given[0] == "yaml.cyaml" and signal.raise_signal(signal.SIGTERM))
main.main()
"""


def test_a_signal_leaves_no_module_half_imported(prod):
    command = [sys.executable, "-c", INTERRUPTED_IN_AN_IMPORT, "-c", str(prod.config), "list"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, "error: interrupted by SIGTERM, and nothing was changed\n")


def test_a_fault_of_ours_is_one_line_and_debug_tells_all(prod: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(command_table.CORE, "list", ("inspect.list:no_such_command", ""))
    result = prod.run("list")
    assert result.exit_code == 1
    assert result.stderr.startswith("error: this is a bug in pgctl (AttributeError)") and "--debug" in result.stderr
    assert isinstance(prod.run("--debug", "list").exception, AttributeError)


def test_list_does_not_load_what_only_other_commands_need(prod: FakeCluster) -> None:
    code = "import atexit, sys; from pgctl.cli.main import main; atexit.register(lambda: print(*sys.modules)); main()"
    command = [sys.executable, "-c", code, "-c", str(prod.config), "list"]
    loaded = set(subprocess.run(command, capture_output=True, text=True, check=True, cwd=ROOT).stdout.split())
    assert "pgctl.cli.views.cluster_view" in loaded and "cryptography" not in loaded
    ours = {"cli.target", "cli.views.events", "cli.views.namespace", "cli.views.without_store", "rest.client"}
    assert not loaded & {"click.shell_completion", "psycopg2", "tabulate", *(f"pgctl.{name}" for name in ours)}
    assert not [name for name in loaded if name.startswith(features.PACKAGES)]


@pytest.mark.parametrize(
    ("words", "variables"),
    [(["--help"], {}), ([], {"_PGCTL_COMPLETE": "bash_complete", "COMP_WORDS": "pgctl ", "COMP_CWORD": "1"})],
    ids=["help", "tab"],
)
def test_naming_the_commands_imports_none(words: list[str], variables: dict[str, str]) -> None:
    code = "import atexit, sys; atexit.register(lambda: print(*sys.modules, file=sys.stderr)); sys.argv[0] = 'pgctl'"
    command = [sys.executable, "-c", f"{code}; from pgctl.cli.main import main; main()", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=True, cwd=ROOT, env=os.environ | variables)
    assert set(command_table.all_commands()) <= set(done.stdout.replace(",", " ").split())
    of_command_line = {name.partition(".cli.")[2] for name in done.stderr.split() if ".cli." in name}
    assert of_command_line == {"main", "program", "command_table", "parameter_types", "table"}
    assert not {"pgctl.model", "pgctl.dcs", "yaml"} & set(done.stderr.split())


def run_without_features(directory: Path, *arguments: str) -> str:
    """Runs Python on a copy of pgctl that lacks the features' packages, and returns its output."""
    shutil.copytree(ROOT / "pgctl", directory / "pgctl")
    for package in features.PACKAGES:
        shutil.rmtree(directory.joinpath(*package.split(".")))
    libraries = Path(click.__file__).parents[1]  # without `site`, so that no editable installation supplies the features
    command = [sys.executable, "-S", *arguments]
    environment = os.environ | {"PYTHONPATH": str(libraries)}
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=directory, env=environment)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_help_shows_the_core_where_the_features_are_missing(tmp_path: Path) -> None:
    shown = run_without_features(tmp_path, "-m", "pgctl.cli.main", "--help")
    assert {name for name in command_table.all_commands() if f"\n  {name} " in shown} == set(command_table.CORE)


def test_list_works_where_the_features_are_missing(prod: FakeCluster, tmp_path: Path) -> None:
    shown = run_without_features(tmp_path / "core", "-m", "pgctl.cli.main", "-c", str(prod.config), "list")
    assert all(f"| {name} " in shown for name in "abc")


def test_the_agent_is_imported_without_the_features_that_are_not_registered(tmp_path: Path) -> None:
    """An agent must not decide without the rules of a registered feature, so removing one includes its row."""
    code = "from pgctl import features; features._PARTS.clear(); import pgctl.agent.program, pgctl.agent.wiring; print('ok')"
    assert run_without_features(tmp_path, "-c", code) == "ok\n"


def test_closed_pipe_is_quiet(prod: FakeCluster) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), "list"]
    found = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, text=True, check=False, cwd=ROOT)
    os.close(writer)
    assert found.stderr == ""


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_output_without_room_is_one_clear_error(prod: FakeCluster) -> None:
    command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), "list"]
    with open("/dev/full", "wb") as full:
        found = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False, cwd=ROOT)
    assert found.returncode == 1
    assert found.stderr.startswith("error: the output could not be written: ") and "Exception" not in found.stderr


def test_a_frozen_store_does_not_hold_us(budgets) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        result = CliRunner().invoke(cli, ["-d", f"etcd3://{address}", "--timeout", "0.2", "list", "prod"])
        assert result.exit_code == 4, result.stderr
        assert max(budgets) <= 0.2


def test_no_traceback_and_no_output_for_a_malformed_store(cluster: FakeCluster) -> None:
    for key in ("leader", "config", "status", "sync", "history", "failover", "members/a", "initialize", "failsafe"):
        cluster.put(key, '{"a": [}')
    for command in ("list", "topology", "history", "dsn", "show-config", "explain", "doctor", "haproxy"):
        result = cluster.run(command)
        assert result.exit_code in (0, 1) and "bug in pgctl" not in result.stderr


def test_the_nearest_option_is_suggested(cluster: FakeCluster) -> None:
    result = cluster.run("restart", "--pendng")
    assert result.exit_code == 2 and "--pending" in result.stderr


INTERRUPTED_IN_A_FINALIZER = """
import os, signal, sys, time
from pgctl.cli import main, program

class Finalized:
    def __del__(self):
        os.kill(os.getpid(), signal.SIGINT)

def command():
    Finalized()
    time.sleep(30)

program.cli = command
sys.exit(main.main())
"""


def test_ctrl_c_is_not_lost_in_a_finalizer() -> None:
    done = subprocess.run([sys.executable, "-c", INTERRUPTED_IN_A_FINALIZER], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, "error: interrupted, and nothing was changed\n")


SIGNALLED_COMMAND = """
import signal, sys, threading
from contextlib import suppress
from pgctl.cli import invocation, main, program
from pgctl.primitives import signals

def send(number=signal.SIGTERM):
    signal.raise_signal(number)

def repeat_at_once(*_):
    assert signal.getitimer(signal.ITIMER_REAL)[0] > 0
    signal.setitimer(signal.ITIMER_REAL, 0.05, 600)

def holds_a_lock(context):
    lock = threading.Lock()
    try:
        lock.acquire()
        send()
    finally:
        repeat_at_once()
        lock.acquire()

def holds_a_lock_of_the_ending(context):
    lock = threading.Lock()
    context.close = lambda: (repeat_at_once(), lock.acquire())
    lock.acquire()
    context.outbox._lock.acquire()
    send()

def loses_it_and_waits(context):
    with suppress(KeyboardInterrupt):
        send()
    repeat_at_once()
    threading.Event().wait()

def loses_it_and_sends(context):
    with suppress(KeyboardInterrupt):
        send()
    with context.outbox.sending("a member"):
        print("sent")

def hides_it(context):
    event = threading.Event()
    event._cond._acquire_restore = lambda _: send()  # the moment at which the wait does not hold its lock
    event.wait(0)

def gets_it_twice(context):
    try:
        send()
    finally:
        send(signal.SIGINT)
        print("cleaned up")

command = globals()[sys.argv[1]]
signals._CLEANUP_TIMEOUT = signals._SAME_SIGNAL_WITHIN = 600
for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, signal.SIG_DFL)
program.click.Group.invoke = lambda _, ctx: command(ctx.obj.context())
main.main()
"""


@pytest.mark.parametrize(
    "command",
    ["holds_a_lock", "holds_a_lock_of_the_ending", "loses_it_and_waits", "loses_it_and_sends", "hides_it", "gets_it_twice"],
)
def test_a_signal_ends_the_command_wherever_it_is_raised(command):
    done = subprocess.run([sys.executable, "-c", SIGNALLED_COMMAND, command], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, "error: interrupted by SIGTERM, and nothing was changed\n")
    assert done.stdout == ("cleaned up\n" if command == "gets_it_twice" else "")


@pytest.mark.parametrize(("verb", "is_handled"), [("follow", False), ("remove", True)])
def test_the_service_of_the_proxies_leaves_sigterm_to_the_system(verb, is_handled):
    script = """
import signal
from pgctl.cli import main, program

signal.signal(signal.SIGTERM, signal.SIG_DFL)
program.cli = lambda: print(callable(signal.getsignal(signal.SIGTERM)))
main.main()
"""
    done = subprocess.run([sys.executable, "-c", script, "proxy", verb], capture_output=True, text=True, check=True)
    assert done.stdout == f"{is_handled}\n"
