"""Formats a command's output as a table, TSV, JSON or YAML.

A command returns a `CommandOutput`, which has the same facts for people and for programs. Warnings and errors go to stderr,
and so does progress in the structured formats. stdout is then always one document.
"""

import json
import re
import sys
import textwrap
from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Any, NamedTuple
from unicodedata import east_asian_width

from pgctl.cli.output import messages
from pgctl.config import load
from pgctl.model.values import json_values
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.escapes import escape, escape_json, escape_lines


class NarrowLayout(NamedTuple):
    """These are the ways in which a table may be made to fit a narrow terminal. Columns are given by index."""

    headings: tuple[str, ...] = ()
    """Shorter headings for all columns."""
    optional_columns: tuple[tuple[int, ...], ...] = ()
    """Groups of columns that may be left out, the least important first."""
    wrapped_column: int | None = None
    """The column whose text may be wrapped."""
    footnotes: tuple[tuple[int, str], ...] = ()
    """Pairs of a column and the line that is printed below the table if that column is left out."""


class Table(NamedTuple):
    """This is a table of text."""

    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    right: frozenset[int] = frozenset()
    """The indices of the right-aligned columns."""
    title: str = ""
    """The text in the top border."""
    narrow: NarrowLayout = NarrowLayout()
    footnotes: tuple[str, ...] = ()
    """The lines below the table that stand for the columns that `fit` has left out."""


def draw(table: Table) -> str:
    """Draws the table with ASCII borders."""
    columns, *rows = (tuple(map(escape_lines, row)) for row in (table.columns, *table.rows))
    table = Table(columns, tuple(rows), table.right, escape(table.title))
    return _draw_with_title(table) if table.title else _draw_without_title(table)


def _draw_with_title(table: Table) -> str:
    """Draws a table with the title in its top border, cut to fit. Rows are ruled if any cell has a line break."""
    from prettytable import HRuleStyle, PrettyTable

    has_line_breaks = any("\n" in cell for row in table.rows for cell in row)
    rules = HRuleStyle.ALL if has_line_breaks else HRuleStyle.FRAME
    # PrettyTable needs unique column names, and headings such as "Lag" repeat. So they are added as the first row.
    box = PrettyTable([str(index) for index in range(len(table.columns))], align="l", header=False, hrules=rules)
    for index in table.right:
        box.align[str(index)] = "r"
    box.add_row(list(table.columns), divider=not has_line_breaks)
    box.add_rows([list(row) for row in table.rows])
    top_border, _, body = str(box.get_string()).partition("\n")
    title = f"+{table.title}"[: len(top_border) - 1]
    return f"{title}{top_border[len(title) :]}\n{body}\n"


def _draw_without_title(table: Table) -> str:
    from tabulate import tabulate

    align = ["right" if index in table.right else "left" for index in range(len(table.columns))]
    drawn = tabulate(table.rows, headers=table.columns, tablefmt="pretty", colalign=align if table.rows else None)
    return f"{drawn}\n"


_FORMULA_START = r'[ "]*[=+@-]'
"""A spreadsheet computes a cell that begins like this, after it has taken quotes away."""
_SIGNED_VALUE = r"[+-]([\d.:]+(e[+-]?\d+)?( [\w :.+-]+)?|[Ii]nfinity)?"
"""This matches a signed number, offset or interval. It is not escaped: programs read it, and it can call no function."""


def to_tsv(table: Table, delimiter: str = "\t") -> str:
    r"""Returns a header and a line for each row. Backslashes and control characters are written as `\\`, `\t`, `\x1b`.

    A cell that a spreadsheet would take for a formula begins with a backslash.
    """
    lines = [delimiter.join(_tsv_cell(cell, delimiter) for cell in row) for row in (table.columns, *table.rows)]
    return "\n".join(lines) + "\n"


def _tsv_cell(cell: str, delimiter: str) -> str:
    text = escape(str(cell).replace("\\", "\\\\"), keep="" if delimiter == "\t" else "\t")
    is_formula = re.match(_FORMULA_START, text) and not re.fullmatch(_SIGNED_VALUE, text)
    return f"\\{text}" if is_formula else text


_MIN_WRAP_WIDTH = 12
"""The least width of a wrapped column. A narrower one is harder to read than a row that the terminal wraps."""

_LONGEST_WORD = 40
"""Words of up to this many characters are never broken."""


def fit(table: Table, width: int) -> Table:
    """Fits the table into a terminal of that width, as far as its `NarrowLayout` allows."""
    narrow = table.narrow
    if _table_width(table) <= width:
        return table
    table = table._replace(columns=narrow.headings or table.columns)
    left_out = _columns_to_leave_out(table, width)
    excess = _table_width(table, left_out) - width
    if narrow.wrapped_column is not None and excess > 0:
        wrap_width = _wrap_width(table, narrow.wrapped_column, excess)
        table = _wrap_column(table, narrow.wrapped_column, wrap_width)
    return _drop_columns(table, left_out)


def _columns_to_leave_out(table: Table, width: int) -> set[int]:
    """Leaves out groups of optional columns until the table fits, and then takes back those for which there is space."""
    left_out: set[int] = set()
    for group in table.narrow.optional_columns:
        if _table_width(table, left_out) > width:
            left_out.update(group)
    for group in reversed(table.narrow.optional_columns):
        if _table_width(table, left_out.difference(group)) <= width:
            left_out.difference_update(group)
    return left_out


def _wrap_width(table: Table, column: int, excess: int) -> int:
    """Returns the width of a column that has become narrower by `excess`, or as narrow as is still readable."""
    cells = [row[column] for row in table.rows]
    longest_word = max((len(word) for cell in cells for word in cell.split()), default=0)
    present_width = max(map(len, (table.columns[column], *cells)))
    return max(_MIN_WRAP_WIDTH, min(_LONGEST_WORD, longest_word), present_width - excess)


def _table_width(table: Table, left_out: Collection[int] = ()) -> int:
    """Returns the width of the drawn table. Each column has a bar and two blanks, and there is one closing bar."""
    columns = zip(table.columns, *table.rows, strict=True)
    return 1 + sum(3 + _column_width(cells) for index, cells in enumerate(columns) if index not in left_out)


def _column_width(cells: Collection[str]) -> int:
    return max(_display_width(line) for cell in cells for line in cell.split("\n"))


def _display_width(text: str) -> int:
    """Returns the display width of a line. Wide (W) and full-width (F) characters take two columns."""
    if text.isascii():
        return len(text)
    return sum(2 if east_asian_width(letter) in "WF" else 1 for letter in text)


def _wrap_column(table: Table, column: int, width: int) -> Table:
    rows = (
        (*row[:column], "\n".join(textwrap.wrap(row[column], width, break_on_hyphens=False)), *row[column + 1 :])
        for row in table.rows
    )
    return table._replace(rows=tuple(rows))


def _drop_columns(table: Table, left_out: Collection[int]) -> Table:
    kept_indices = [index for index in range(len(table.columns)) if index not in left_out]
    columns, *rows = (tuple(row[index] for index in kept_indices) for row in (table.columns, *table.rows))
    right = frozenset(new_index for new_index, old_index in enumerate(kept_indices) if old_index in table.right)
    footnotes = tuple(line for index, line in table.narrow.footnotes if index in left_out)
    return Table(columns, tuple(rows), right, table.title, footnotes=footnotes)


_COLOURS = (
    ("Leader|Standby Leader", "1;32"),
    ("silent|crashed|stopped|[a-z]+ failed", "1;31"),
    (r" *[\d.]+ (?:MB|GB|TB)", "33"),
)
"""The pattern of a cell, and its ANSI colour: bold green for the leader, bold red for a failure, yellow for lag."""


class Format(StrEnum):
    PRETTY = "pretty"
    TSV = "tsv"
    JSON = "json"
    YAML = "yaml"


class CommandOutput(NamedTuple):
    """A command's result: `pretty` for people, `rows` for TSV, `value` for JSON and YAML.

    `warnings` go to stderr in every format. `code` is the exit code of a command that changes nothing.
    """

    pretty: tuple[Table | str, ...] = ()
    rows: Table | None = None
    value: Any = None
    warnings: tuple[str, ...] = ()
    code: ExitCode = ExitCode.DONE


def single_result(line: str, value: Mapping[str, object], *, is_warning: bool = False) -> CommandOutput:
    """Returns a result of one line for people, and of the fields that are not None for programs."""
    value = {name: field for name, field in value.items() if field is not None}
    table = Table(tuple(value), (tuple(map(str, value.values())),))
    if is_warning:
        return CommandOutput(rows=table, value=value, warnings=(line,))
    return CommandOutput(pretty=(line,), rows=table, value=value)


def describe_change(subject: str, result: str, detail: str) -> str:
    """Returns the sentence for the result of a change, whose `subject` is like "promotion of prod".

    The sentence for an unknown result is in lower case, because it is printed after `warning:`.
    """
    sentences = {
        "done": f"The {subject} is complete: {detail}.",
        "already so": f"No {subject} is needed: {detail}.",
        "started": f"The {subject} has begun. {detail}.",
        "would be done": f"The {subject} is possible. Nothing was changed.",
        "unknown": f"the outcome of the {subject} is not known: {detail}",
    }
    return sentences[result]


def format_output(output: CommandOutput, output_format: Format, *, colours: bool = True) -> str:
    """Returns the text for stdout, which is empty or ends with a newline. Control characters in it are escaped."""
    if output_format is Format.TSV:
        return to_tsv(output.rows) if output.rows is not None else ""
    if output_format is Format.JSON:
        return escape_json(json.dumps(output.value, ensure_ascii=False, default=json_values.plain)) + "\n"
    if output_format is Format.YAML:
        return to_yaml(output.value)
    return "".join(_format_block(block, colours) for block in output.pretty)


def _format_block(block: Table | str, colours: bool) -> str:
    """Formats a table or a line to fit the terminal."""
    width = terminal_width()
    if isinstance(block, str):
        line = escape(block)
        return f"{messages.wrap_line(line, width) if width else line}\n"
    table = fit(block, width) if width else block
    is_coloured = colours and width and messages.can_redraw() and not load.environment().get("NO_COLOR")  # see no-color.org
    footnotes = "".join(_format_block(line, colours) for line in table.footnotes)
    return (highlight(draw(table)) if is_coloured else draw(table)) + footnotes


def highlight(table: str) -> str:
    """Adds colours to a drawn table: for the leader, for failures and for lag."""
    end_of_headings = table.find("\n+") + 1
    rows = table[end_of_headings:]
    for cell_pattern, colour in _COLOURS:
        whole_cell = rf"(?<=\| )(?:{cell_pattern})(?= *\|)"
        rows = re.sub(whole_cell, f"\x1b[{colour}m\\g<0>\x1b[0m", rows)
    return table[:end_of_headings] + rows


def terminal_width() -> int:
    """Returns the width of the terminal, or 0 if stdout is no terminal or the width is unknown."""
    return messages.terminal_size().columns if sys.stdout.isatty() else 0


def to_yaml(value: object, *, sort: bool = False) -> str:
    """Returns block YAML. Non-ASCII characters are escaped only if the text has one that could control a terminal."""
    import yaml

    # The way through JSON leaves only the plain types that `safe_dump` accepts.
    plain = json.loads(json_values.dump(value))

    def dump(*, allow_unicode: bool) -> str:
        return str(yaml.safe_dump(plain, sort_keys=sort, allow_unicode=allow_unicode, default_flow_style=False, width=1000))

    text = dump(allow_unicode=True)
    return text if escape_lines(text) == text else dump(allow_unicode=False)
