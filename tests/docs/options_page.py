"""`docs/reference/options.md`: what `--help` says of every command and option."""

import inspect
import re
from collections.abc import Iterator

import click

from pgctl.cli.program import cli
from tests.docs.rule_pages import GENERATED

_HEAD = """# Commands and their options

This page has what `pgctl COMMAND --help` and `man pgctl` say. [The command line](commands.md) adds examples, exit codes and
output formats. These options stand before the command:
"""


def page() -> str:
    root = click.Context(cli, info_name="pgctl", **cli.context_settings)
    return "\n".join([GENERATED, "", _HEAD, *_options(root), *_commands(cli, root)])


def _commands(group: click.Group, parent: click.Context) -> Iterator[str]:
    for name in group.list_commands(parent):
        command = group.get_command(parent, name)
        assert command is not None
        context = click.Context(command, parent=parent, info_name=name)
        usage = " ".join([context.command_path, *command.collect_usage_pieces(context)])
        yield from (f"## `{context.command_path.removeprefix('pgctl ')}`", "", f"    {usage}", "")
        yield from (_text(inspect.cleandoc(command.help or "")), "", *_options(context))
        if isinstance(command, click.Group):
            yield from _commands(command, context)


def _options(context: click.Context) -> list[str]:
    options = (each for each in context.command.params if isinstance(each, click.Option))
    records = filter(None, (each.get_help_record(context) for each in options))
    rows = [f"- `{name}`: {_text(' '.join(meaning.split()))}" for name, meaning in records]
    return [*rows, ""] if rows else []


def _text(words: str) -> str:
    """Escapes what Markdown would take for markup, except in backquotes."""
    return re.sub(r"`[^`]*`|(\*)", lambda found: f"\\{found[1]}" if found[1] else found[0], words)
