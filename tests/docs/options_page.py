"""`docs/reference/options.md`: the summary and the options of every command, as `--help` has them."""

import inspect
import re
from collections import Counter
from collections.abc import Iterator

import click

from pgctl.cli.program import cli
from tests.docs.rule_pages import GENERATED

_HEAD = """# Commands and their options

`pgctl COMMAND --help` and `man pgctl` say more about each command, such as when it ends. Beyond
[the usual exit codes](commands.md#exit-codes), `status` exits with 1 if the cluster is degraded or down.

These options stand before the command:
"""
_SHARED = "Shared options"
_SHARED_FROM = 3
"""An option that so many commands describe in the same words is described at the end of the page."""
_RANGE = r" \[[\d<=]*x[<>=\d.]+\]|; [\d<=]*x[<>=\d.]+(?=\])"
"""The bounds of a number, as click writes them. A command names them when it refuses a value."""

Record = tuple[str, str]
"""An option as `--help` shows it: its names with its argument, and its meaning."""


def page() -> str:
    root = click.Context(cli, info_name="pgctl", **cli.context_settings)
    commands = list(_commands(cli, root))
    shared = _shared(commands)
    described_under = dict.fromkeys(shared, _SHARED)
    sections = [line for context in commands for line in _section(context, described_under)]
    return "\n".join([GENERATED, "", _HEAD, *_rows(_records(root)), *sections, f"## {_SHARED}", "", *_rows(shared)])


def _commands(group: click.Group, parent: click.Context) -> Iterator[click.Context]:
    for name in group.list_commands(parent):
        command = group.get_command(parent, name)
        assert command is not None
        context = click.Context(command, parent=parent, info_name=name)
        yield context
        if isinstance(command, click.Group):
            yield from _commands(command, context)


def _shared(commands: list[click.Context]) -> list[Record]:
    """Returns the options that are described only once, by name. Of several meanings, the most common one is taken."""
    counts = Counter(record for context in commands for record in _records(context))
    by_name = {_name(record): record for record, count in reversed(counts.most_common()) if count >= _SHARED_FROM}
    return [by_name[name] for name in sorted(by_name)]


def _section(context: click.Context, described_under: dict[Record, str]) -> Iterator[str]:
    """Links to the heading of each option that is described elsewhere, and adds the others to `described_under`."""
    heading = f"`{context.command_path.removeprefix('pgctl ')}`"
    arguments = [piece for piece in context.command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
    yield from (f"## {heading}", "", f"    {' '.join([context.command_path, *arguments])}", "")
    summary = inspect.cleandoc(context.command.help or "").partition("\n\n")[0]
    yield from (_text(summary), "")
    records = _records(context)
    new = [record for record in records if record not in described_under]
    yield from _rows(new)
    if links := [_link(record, described_under[record]) for record in records if record not in new]:
        yield from (f"Also: {', '.join(links)}", "")
    described_under |= dict.fromkeys(new, heading)


def _link(record: Record, heading: str) -> str:
    return f"[`{_name(record)}`](#{heading.strip('`').lower().replace(' ', '-')})"


def _records(context: click.Context) -> list[Record]:
    options = (each for each in context.command.params if isinstance(each, click.Option))
    return list(filter(None, (each.get_help_record(context) for each in options)))


def _name(record: Record) -> str:
    """Returns the option's long name, or else its only one."""
    long_name = re.search(r"--[\w-]+", record[0])
    return long_name[0] if long_name else record[0]


def _rows(records: list[Record]) -> list[str]:
    rows = [f"- `{name}`: {_text(re.sub(_RANGE, '', ' '.join(meaning.split())))}" for name, meaning in records]
    return [*rows, ""] if rows else []


def _text(words: str) -> str:
    """Escapes what Markdown would take for markup, except in backquotes."""
    return re.sub(r"`[^`]*`|(\*)", lambda found: f"\\{found[1]}" if found[1] else found[0], words)
