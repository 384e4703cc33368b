"""Scripts and playbooks keep their command lines: both programs know every flag that the real Patroni's --help lists."""

import re
import subprocess
from pathlib import Path

import click
import pytest

from pgctl.agent import program
from pgctl.cli.program import cli
from tests.e2e import patroni_peer

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not patroni_peer.program(), reason="Patroni is not installed")]


def help_of(name, *words):
    path = Path(patroni_peer.program()).resolve().with_name(name)
    return subprocess.check_output([path, *words, "--help"], text=True, timeout=120)


def flags_in(text):
    """Returns the flags in the left column of a --help."""
    columns = re.findall(r"^  (-\S+(?: \S+)*)", text, re.MULTILINE)
    flags = set(re.findall(r"(?<!\S)--?\w[\w-]*", " ".join(columns)))
    assert "--help" in flags
    return flags


def test_both_programs_know_every_flag(capsys):
    with pytest.raises(SystemExit):
        program.parse_arguments(["--help"])
    unknown = {"patroni": flags_in(help_of("patroni")) - flags_in(capsys.readouterr().out)}

    context = click.Context(cli)
    names = re.findall(r"^  (\w\S*)", help_of("patronictl").partition("Commands:")[2], re.MULTILINE)
    assert "switchover" in names
    for name, command in {"": cli, **{name: cli.get_command(context, name) for name in names}}.items():
        known = {flag for option in command.get_params(context) for flag in (*option.opts, *option.secondary_opts)}
        unknown[f"patronictl {name}"] = flags_in(help_of("patronictl", *name.split())) - known
    assert {name: flags for name, flags in unknown.items() if flags} == {}
