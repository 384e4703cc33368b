"""Names for the shell: from the store, within half a second, and from tables; and the scripts in `completion/`."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from pgctl.cli.context import CommandContext
from pgctl.cli.program import cli
from tests.unit.cli.fake_cluster import FakeCluster

ROOT = Path(__file__).parents[3]
SCRIPTS = ROOT / "completion"


def offered(cluster: FakeCluster, *words: str) -> set[str]:
    *before, incomplete = words
    complete = ShellComplete(cli, {"obj": CommandContext()}, "pgctl", "_PGCTL_COMPLETE")
    return {item.value for item in complete.get_completions(["-c", str(cluster.config), *before], incomplete)}


@pytest.mark.parametrize(("shell", "file"), [("bash", "pgctl.bash"), ("zsh", "_pgctl"), ("fish", "pgctl.fish")])
def test_prints_the_script_with_the_name_of_the_program(shell: str, file: str) -> None:
    script, runner = (SCRIPTS / file).read_text(encoding="utf-8"), CliRunner()
    assert "_PGCTL_COMPLETE" in script and runner.invoke(cli, ["completion", shell], prog_name="pgctl").stdout == script
    other = runner.invoke(cli, ["completion", shell], prog_name="my-ctl").stdout
    assert "_MY_CTL_COMPLETE" in other and "_my_ctl_completion" in other and " my-ctl" in other and "pgctl" not in other


def test_a_shell_that_nobody_knows(cluster: FakeCluster) -> None:
    assert cluster.run("completion", "tcsh").exit_code == 2


@pytest.mark.parametrize(
    ("line", "last", "found"),
    [
        ("pgctl edit-config -s tt", "tt", ["ttl="]),
        ("pgctl edit-config -s synchronous_mode_strict=", "", [""]),
        ("pgctl restart prod no", "no", [r"no\ de"]),
        ("pgctl restart prod '$", "$", ["$(id)x"]),
        (r"pgctl restart prod \$", r"\$", [r"\$\(id\)x"]),
    ],
)
def test_bash_asks_the_program(prod: FakeCluster, tmp_path: Path, line: str, last: str, found: list[str]) -> None:
    """The script in a real shell, with the program of this very tree. No name is more than a word, or a command."""
    prod.member("$(id)x")
    prod.member("no de")
    program = tmp_path / "pgctl"
    program.write_text(f"#!{sys.executable}\nfrom pgctl.cli.main import main\nmain()\n", encoding="utf-8")
    program.chmod(0o755)
    words = [word for part in line.split(" ") for word in re.split("(=)", part) if word or not part]  # as bash does
    given = f"COMP_LINE={shlex.quote(line)} COMP_WORDS=({shlex.join(words)}) COMP_CWORD={len(words) - 1}"
    ask = f"compopt() {{ :; }}; source {SCRIPTS}/pgctl.bash; {given}; _pgctl_completion pgctl {shlex.quote(last)}"
    environment = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "PGCTL_CONFIG_FILE": str(prod.config),
    }
    told = subprocess.run(
        ["bash", "-c", f"{ask}; printf '%s\\n' \"${{COMPREPLY[@]}}\""],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    assert told.stdout.splitlines() == found


@pytest.mark.needs("zsh")
def test_zsh_completes_at_each_tab_if_it_autoloads_the_script(tmp_path: Path) -> None:
    program = tmp_path / "pgctl"
    program.write_text("#!/bin/sh\nprintf 'plain\\nswitchover\\n_\\n'\n", encoding="utf-8")
    program.chmod(0o755)
    in_completion = "typeset -A compstate; words=(pgctl sw); CURRENT=2; compadd() { print $completions }; compdef() { : }"
    script = f"path=({tmp_path} $path); fpath=({SCRIPTS}); autoload -U _pgctl; {in_completion}; _pgctl; _pgctl"
    told = subprocess.run(["zsh", "-fc", script], capture_output=True, text=True, check=True)
    assert told.stdout.split() == ["switchover"] * 2


def test_what_can_be_flushed(prod: FakeCluster) -> None:
    assert offered(prod, "flush", "prod", "") == {"a", "b", "c", "reinit", "restart", "switchover"}
    assert offered(prod, "flush", "") == {"prod", "a", "b", "c", "reinit", "restart", "switchover"}
    assert offered(prod, "flush", "prod", "b", "r") == {"reinit", "restart"}


def test_settings_and_parameters(prod: FakeCluster) -> None:
    settings = offered(prod, "edit-config", "-s", "")
    assert settings >= {"ttl=", "synchronous_mode=", "postgresql.use_pg_rewind="} and "postgresql.data_dir=" not in settings
    assert offered(prod, "edit-config", "-p", "work") == {"work_mem="}
    assert offered(prod, "edit-config", "--pg", "io_max_co") == {"io_max_combine_limit=", "io_max_concurrency="}


def test_commands_and_options(cluster: FakeCluster) -> None:
    assert offered(cluster, "sw") == {"switchover"}
    assert "--candidate" in offered(cluster, "switchover", "--c")


def test_clusters_and_members(prod: FakeCluster) -> None:
    assert offered(prod, "list", "") == {"prod"}
    assert offered(prod, "switchover", "--candidate", "") == {"a", "b", "c"}
    assert offered(prod, "restart", "") == {"prod", "a", "b", "c"}
    assert offered(prod, "restart", "prod", "b") == {"b"}


def test_nothing_and_soon_without_a_store(cluster: FakeCluster, budgets) -> None:
    cluster.config.write_text("scope: prod\netcd3:\n  host: 127.0.0.1:9\n", encoding="utf-8")
    assert offered(cluster, "restart", "") == set()
    assert max(budgets) <= 0.5
    cluster.config.write_text("{", encoding="utf-8")
    assert offered(cluster, "restart", "") == set()


@pytest.mark.parametrize("words", [["-c"], ["list", "-c"], ["edit-config", "--apply"], ["query", "-f"]])
def test_the_shell_completes_a_file_name(words: list[str]) -> None:
    complete = ShellComplete(cli, {"obj": CommandContext()}, "pgctl", "_PGCTL_COMPLETE")
    assert [item.type for item in complete.get_completions(words, "a")] == ["file"]
