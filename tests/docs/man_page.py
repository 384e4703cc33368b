"""`docs/pgctl.1`: the manual page, made of what `pgctl --help` and each command's `--help` say."""

import inspect
import re

import click

from pgctl.cli.program import cli
from pgctl.config import load

FILES = "The first of these that is there, unless \\fB\\-c\\fR or PGCTL_CONFIG_FILE names another:"


def page() -> str:
    """The page as roff, with the man macros."""
    root = click.Context(cli, info_name="pgctl", **cli.context_settings)
    lines = [
        '.\\" made by `make docs`; do not edit',
        ".TH PGCTL 1",
        ".SH NAME",
        "pgctl \\- show and control highly available PostgreSQL clusters",
        ".SH SYNOPSIS",
        *_synopsis(root),
        ".SH DESCRIPTION",
        *_paragraphs(cli),
        ".SH OPTIONS",
        *_options(root),
        ".SH COMMANDS",
    ]
    lines += _commands(cli, root)
    lines += [".SH FILES", FILES, *(f".br\n{_text(name)}" for name in load.CTL_DEFAULTS)]
    return "\n".join(lines) + "\n"


def _commands(group: click.Group, parent: click.Context) -> list[str]:
    lines = []
    for name in group.list_commands(parent):
        command = group.get_command(parent, name)
        assert command is not None
        context = click.Context(command, parent=parent, info_name=name)
        title = context.command_path.removeprefix("pgctl ")
        lines += [f".SS {title}", *_synopsis(context), ".PP", *_paragraphs(command), *_options(context)]
        lines += _commands(command, context) if isinstance(command, click.Group) else []
    return lines


def _synopsis(context: click.Context) -> list[str]:
    return [f"\\fB{_text(context.command_path)}\\fR {_text(' '.join(context.command.collect_usage_pieces(context)))}"]


def _paragraphs(command: click.Command) -> list[str]:
    paragraphs = inspect.cleandoc(command.help or "").split("\n\n")
    return "\n.PP\n".join(_text(" ".join(each.split())) for each in paragraphs).split("\n")


def _options(context: click.Context) -> list[str]:
    """Each with its meaning; `--help` is the same everywhere, and stands with the program's own."""
    parameters = context.command.get_params(context) if context.parent is None else context.command.params
    records = [parameter.get_help_record(context) for parameter in parameters if isinstance(parameter, click.Option)]
    return [line for name, text in filter(None, records) for line in (".TP", f"\\fB{_text(name)}\\fR", _text(text))]


def _text(words: str) -> str:
    """Without meaning to roff; what stands in backquotes is bold."""
    escaped = re.sub(r"`([^`]+)`", r"\\fB\1\\fR", words.replace("\\", "\\e").replace("-", "\\-"))
    return f"\\&{escaped}" if escaped.startswith((".", "'")) else escaped
