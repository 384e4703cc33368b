"""Keeps what the collectors have observed, and merges it into one report.

An observation ends when it is too old, as while its collector hangs or fails. One of the server also ends with that
server's process or role. Its fields are then unknown.
"""

import math
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.server.server_state import Phase


class Part(NamedTuple):
    """Some fields of the report that were observed together."""

    fields: MemberReport
    adds_to: str | None = None
    """The part without which these fields would seem complete although they are not."""
    good_until: float = math.inf
    server: object = None
    """The `incarnation` of which the fields are true, or None if they do not depend on it."""


def incarnation(view: View) -> object:
    """Returns a value that changes with each start and promotion of the server, or None while that does not answer."""
    server = view.server
    if server.postmaster is None or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return None
    return server.postmaster.pid, server.postmaster.started, server.phase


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

    def report(self, view: View) -> MemberReport:
        """Returns the fields of the parts that are still good in that view."""
        servers = (None, incarnation(view))
        parts = {name: part for name, part in self._parts.items() if view.now < part.good_until and part.server in servers}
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
