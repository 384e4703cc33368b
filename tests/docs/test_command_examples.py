"""Each example in the reference of commands is one that the command line accepts."""

import re
import shlex
from types import SimpleNamespace

import click
import pytest

from pgctl.cli.program import cli
from tests.docs.pages import DOCS

EXAMPLES = re.findall(r"\[`pgctl ([^`]+)`\]\(options\.md#", (DOCS / "reference/commands.md").read_text())


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_is_parsed(example: str) -> None:
    command, words = cli, shlex.split(example)
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    command.make_context("pgctl", words, obj=SimpleNamespace())
