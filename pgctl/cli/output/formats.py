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
    """A table of text. `right` holds the indices of right-aligned columns. A `title` is drawn in the top border.

    `below` are the lines that `fit` has put in the place of columns.
    """

    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    right: frozenset[int] = frozenset()
    title: str = ""
    narrow: NarrowLayout = NarrowLayout()
    below: tuple[str, ...] = ()


def draw(table: Table) -> str:
    """Draws the table with ASCII borders."""
    columns, *rows = (tuple(map(escape_lines, row)) for row in (table.columns, *table.rows))
    table = Table(columns, tuple(rows), table.right, escape(table.title))
    return _titled(table) if table.title else _simple(table)


def _titled(table: Table) -> str:
    """Draws a table with the title in its top border, cut to fit. Rows are ruled if any cell has a line break."""
    from prettytable import HRuleStyle, PrettyTable

    between = any("\n" in cell for row in table.rows for cell in row)
    rules = HRuleStyle.ALL if between else HRuleStyle.FRAME
    box = PrettyTable([str(index) for index in range(len(table.columns))], align="l", header=False, hrules=rules)
    for index in table.right:
        box.align[str(index)] = "r"
    box.add_row(list(table.columns), divider=not between)
    box.add_rows([list(row) for row in table.rows])
    border, _, rest = str(box.get_string()).partition("\n")
    first = f"+{table.title}"[: len(border) - 1]
    return f"{first}{border[len(first) :]}\n{rest}\n"


def _simple(table: Table) -> str:
    from tabulate import tabulate

    align = ["right" if index in table.right else "left" for index in range(len(table.columns))]
    drawn = tabulate(table.rows, headers=table.columns, tablefmt="pretty", colalign=align if table.rows else None)
    return f"{drawn}\n"


_FORMULA = r'[ "]*[=+@-]'
"""A spreadsheet computes a cell that begins like this, after it has taken quotes away."""
_SIGNED_VALUE = r"[+-]([\d.:]+(e[+-]?\d+)?( [\w :.+-]+)?|[Ii]nfinity)?"
"""A number, an offset or an interval. Programs read these, and they can call no function."""


def to_tsv(table: Table, delimiter: str = "\t") -> str:
    r"""A header and one line a row: backslashes and control characters are written as `\\`, `\t`, `\x1b`.

    A cell that a spreadsheet would take for a formula begins with a backslash.
    """
    lines = [delimiter.join(_tsv_cell(cell, delimiter) for cell in row) for row in (table.columns, *table.rows)]
    return "\n".join(lines) + "\n"


def _tsv_cell(cell: str, delimiter: str) -> str:
    text = escape(str(cell).replace("\\", "\\\\"), keep="" if delimiter == "\t" else "\t")
    is_formula = re.match(_FORMULA, text) and not re.fullmatch(_SIGNED_VALUE, text)
    return f"\\{text}" if is_formula else text


_NARROWEST = 12
"""The least width of a wrapped column. A narrower one is harder to read than a row that the terminal wraps."""

_LONGEST_WORD = 40
"""Words of up to this many characters are never broken."""


def fit(table: Table, width: int) -> Table:
    """Fits the table into `width` columns, as far as its `narrow` allows. A spare column stays if there is room for it."""
    narrow = table.narrow
    if _width(table) <= width:
        return table
    table = table._replace(columns=narrow.headings or table.columns)
    left_out: set[int] = set()
    for group in narrow.optional_columns:
        if _width(table, left_out) > width:
            left_out.update(group)
    for group in reversed(narrow.optional_columns):
        if _width(table, left_out.difference(group)) <= width:
            left_out.difference_update(group)
    if narrow.wrapped_column is not None and (excess := _width(table, left_out) - width) > 0:
        cells = [row[narrow.wrapped_column] for row in table.rows]
        longest = max((len(word) for cell in cells for word in cell.split()), default=0)
        room = max(map(len, (table.columns[narrow.wrapped_column], *cells))) - excess
        table = _wrapped(table, narrow.wrapped_column, max(_NARROWEST, min(_LONGEST_WORD, longest), room))
    return _without(table, left_out)


def _width(table: Table, left_out: Collection[int] = ()) -> int:
    """The width of a box: a bar and two blanks for each column, and the last bar."""
    columns = zip(table.columns, *table.rows, strict=True)
    shown = [cells for index, cells in enumerate(columns) if index not in left_out]
    return 1 + sum(3 + max(_letters(line) for cell in cells for line in cell.split("\n")) for cells in shown)


def _letters(text: str) -> int:
    """Returns the display width of a line. Wide characters take two columns."""
    return len(text) if text.isascii() else sum(2 if east_asian_width(letter) in "WF" else 1 for letter in text)


def _wrapped(table: Table, column: int, width: int) -> Table:
    rows = (
        (*row[:column], "\n".join(textwrap.wrap(row[column], width, break_on_hyphens=False)), *row[column + 1 :])
        for row in table.rows
    )
    return table._replace(rows=tuple(rows))


def _without(table: Table, left_out: Collection[int]) -> Table:
    kept = [index for index in range(len(table.columns)) if index not in left_out]
    columns, *rows = (tuple(row[index] for index in kept) for row in (table.columns, *table.rows))
    right = frozenset(new for new, old in enumerate(kept) if old in table.right)
    below = tuple(line for index, line in table.narrow.footnotes if index in left_out)
    return Table(columns, tuple(rows), right, table.title, below=below)


_COLOURS = (
    ("Leader|Standby Leader", "1;32"),
    ("silent|crashed|stopped|[a-z]+ failed", "1;31"),
    (r" *[\d.]+ (?:MB|GB|TB)", "33"),
)
"""The pattern of a cell, and its colour on a terminal."""


class Format(StrEnum):
    PRETTY = "pretty"
    TSV = "tsv"
    JSON = "json"
    YAML = "yaml"


class CommandOutput(NamedTuple):
    """A command's result: `pretty` for people, `rows` for TSV, `value` for JSON and YAML.

    `warnings` go to stderr in every format. `code` is the exit code.
    """

    pretty: tuple[Table | str, ...] = ()
    rows: Table | None = None
    value: Any = None
    warnings: tuple[str, ...] = ()
    code: ExitCode = ExitCode.DONE


def single_result(line: str, value: Mapping[str, object], code: ExitCode = ExitCode.DONE) -> CommandOutput:
    """Returns a result of one line for people, and of the fields that are not None for programs.

    Unless `code` is 0, the line is a warning.
    """
    value = {name: field for name, field in value.items() if field is not None}
    table = Table(tuple(value), (tuple(map(str, value.values())),))
    return CommandOutput((), table, value, (line,), code) if code else CommandOutput((line,), table, value)


def describe_change(subject: str, result: str, detail: str) -> str:
    """Returns the result of a change such as "promotion of prod" for people. An unknown one follows `warning:`."""
    sentences = {
        "done": f"The {subject} is complete: {detail}.",
        "already so": f"No {subject} is needed: {detail}.",
        "started": f"The {subject} has begun. {detail}.",
        "would be done": f"The {subject} is possible. Nothing was changed.",
        "unknown": f"the outcome of the {subject} is not known: {detail}",
    }
    return sentences[result]


def format_output(output: CommandOutput, output_format: Format, *, colours: bool = True) -> str:
    """Returns the text for stdout, which is empty or ends with a newline. Users' text in it is escaped already."""
    if output_format is Format.TSV:
        return to_tsv(output.rows) if output.rows is not None else ""
    if output_format is Format.JSON:
        return escape_json(json.dumps(output.value, ensure_ascii=False, default=json_values.plain)) + "\n"
    if output_format is Format.YAML:
        return to_yaml(output.value)
    return "".join(_block(block, colours) for block in output.pretty)


def _block(block: Table | str, colours: bool) -> str:
    """Formats a table or a line to fit the terminal."""
    block = escape(block) if isinstance(block, str) else block
    if width := terminal_width():
        block = messages.wrap_line(block, width) if isinstance(block, str) else fit(block, width)
    if isinstance(block, str):
        return f"{block}\n"
    coloured = colours and width and messages.can_redraw() and not load.environment().get("NO_COLOR")  # see no-color.org
    below = "".join(_block(line, colours) for line in block.below)
    return (highlight(draw(block)) if coloured else draw(block)) + below


def highlight(table: str) -> str:
    """Adds colours to a drawn table: for the leader, for failures and for lag."""
    headings = table.find("\n+") + 1
    rows = table[headings:]
    for cells, colour in _COLOURS:
        rows = re.sub(rf"(?<=\| )(?:{cells})(?= *\|)", f"\x1b[{colour}m\\g<0>\x1b[0m", rows)
    return table[:headings] + rows


def terminal_width() -> int:
    """Returns the width of the terminal, or 0 if stdout is no terminal or the width is unknown."""
    return messages.terminal_size().columns if sys.stdout.isatty() else 0


def to_yaml(value: object, *, sort: bool = False) -> str:
    """Returns block YAML. Non-ASCII characters are escaped only if the text has one that could control a terminal."""
    import yaml

    plain = json.loads(json_values.dump(value))

    def dump(*, allow_unicode: bool) -> str:
        return str(yaml.safe_dump(plain, sort_keys=sort, allow_unicode=allow_unicode, default_flow_style=False, width=1000))

    text = dump(allow_unicode=True)
    return text if escape_lines(text) == text else dump(allow_unicode=False)
