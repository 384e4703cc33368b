"""Keeps what the collectors have observed, and merges it into one report."""

import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from pgctl.model.member_report import NO_REPORT, MemberReport


class Part(NamedTuple):
    """Some fields of the report that were observed together."""

    fields: MemberReport
    adds_to: str | None = None
    """The part without which these fields would seem complete although they are not."""


class Observations:
    """Any thread may call the methods. Readers never lock."""

    def __init__(self) -> None:
        self._parts: Mapping[str, Part] = {}
        self._writing = threading.Lock()
        self._merged: tuple[list[MemberReport], MemberReport] = ([], NO_REPORT)
        self.on_change: Callable[[], None] = lambda: None

    def put(self, name: str, part: Part) -> None:
        """Replaces the part of that name."""
        with self._writing:
            self._parts = {**self._parts, name: part}
        self.on_change()

    def report(self) -> MemberReport:
        """Returns the fields of all parts."""
        parts = self._parts
        reports = [part.fields for part in parts.values() if part.adds_to is None or part.adds_to in parts]
        sources, merged = self._merged
        if reports != sources:
            merged = _merge(reports)
        self._merged = (reports, merged)
        return merged


def _merge(reports: Iterable[MemberReport]) -> MemberReport:
    """Joins the lists and mappings of a field that several reports have."""
    fields: dict[str, Any] = {}
    for report in reports:
        for name, value in zip(MemberReport._fields, report, strict=True):
            if value is not None and name in fields:
                fields[name] = {**fields[name], **value} if isinstance(value, Mapping) else fields[name] + value
            elif value is not None:
                fields[name] = value
    return MemberReport(**fields)
