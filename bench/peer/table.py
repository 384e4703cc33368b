"""Figures, and their table in Markdown. Pure."""

import statistics
from collections.abc import Mapping, Sequence
from typing import NamedTuple


class Figure(NamedTuple):
    """One measured value."""

    value: float
    unit: str = "s"
    is_capped: bool = False
    """The wait was given up, so the true value is larger."""
    remark: str = ""


Cell = Sequence[Figure | None]
"""A figure for each repetition; None for one that failed."""


def _number(value: float) -> str:
    return f"{value:.2g}" if value < 10 else f"{value:.0f}"


def show(cell: Cell) -> str:
    """Returns the median, and the range of several. It hides no repetition that failed or was capped."""
    figures = [each for each in cell if each is not None]
    if not figures:
        return "failed" if cell else ""
    values = [each.value for each in figures]
    median = statistics.median_high(values)
    capped = [each.value for each in figures if each.is_capped]
    text = f"{_number(median)} {figures[0].unit}".strip()
    if capped and min(capped) <= median:
        text = f"more than {text}"
    least, most = _number(min(values)), _number(max(values))
    if least != most:
        text += f" ({least} to {'more than ' if capped else ''}{most})"
    remarks = sorted({each.remark for each in figures} - {""})
    if len(figures) < len(cell):
        remarks.append(f"{len(cell) - len(figures)} of {len(cell)} failed")
    return ", ".join([text, *remarks])


def ratio(cell: Cell, other: Cell) -> float | None:
    """Returns how many times the median of one cell is that of the other, or None if that is unknown."""
    values, others = ([figure.value for figure in each if figure is not None] for each in (cell, other))
    if not values or not others or not statistics.median_high(others):
        return None
    return statistics.median_high(values) / statistics.median_high(others)


def markdown(labels: Sequence[str], columns: Mapping[str, Mapping[str, Cell]]) -> str:
    """Returns a line for each label that some column has."""
    lines = [f"| | {' | '.join(columns)} |", "|---" * (1 + len(columns)) + "|"]
    for label in labels:
        cells = [show(column.get(label, ())) for column in columns.values()]
        if any(cells):
            lines.append(f"| {label} | {' | '.join(cells)} |")
    return "\n".join(lines)
