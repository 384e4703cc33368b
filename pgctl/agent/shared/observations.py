"""Keeps what the collectors have observed, and merges it into one `MemberReport`.

A *collector* is a task that regularly observes one subject, such as the databases, and stores its fields here as a *part*. A
part expires when it is too old, as while its collector hangs or fails. A part that describes the server also expires when
that server is restarted or promoted. The fields of an expired part are unknown.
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
    """This names another part. While that is missing, these fields are left out too, as they would wrongly seem complete."""
    good_until: float = math.inf
    """The part expires at this time."""
    server: object = None
    """The fields are true of this `incarnation` of the server. It is None if they do not depend on the server."""


def incarnation(view: View) -> object:
    """Returns a value that changes with each start and promotion of the server, or None while the server does not answer."""
    server = view.server
    if server.postmaster is None or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return None
    return server.postmaster.pid, server.postmaster.started, server.phase


class Observations:
    """Holds the latest parts by name. Any thread may call the methods, and readers never lock."""

    def __init__(self) -> None:
        self._parts: Mapping[str, Part] = {}
        self._write_lock = threading.Lock()
        self._last_merge: tuple[list[MemberReport], MemberReport] = ([], NO_REPORT)
        """These are the reports that were merged last, and the result, which is reused while they stay the same."""
        self.on_change: Callable[[], None] = lambda: None

    def put(self, name: str, part: Part) -> None:
        """Replaces the part of that name."""
        with self._write_lock:
            self._parts = {**self._parts, name: part}
        self.on_change()

    def report(self, view: View) -> MemberReport:
        """Returns one report with the fields of all parts that have not expired by that view."""
        valid_incarnations = (None, incarnation(view))
        valid_parts = {
            name: part
            for name, part in self._parts.items()
            if view.now < part.good_until and part.server in valid_incarnations
        }
        reports = [part.fields for part in valid_parts.values() if part.adds_to is None or part.adds_to in valid_parts]
        last_reports, merged = self._last_merge
        if reports != last_reports:
            merged = _merge(reports)
        self._last_merge = (reports, merged)
        return merged


def _merge(reports: Iterable[MemberReport]) -> MemberReport:
    """Merges the reports into one. If several have a value for the same field, their lists or mappings are joined."""
    fields: dict[str, Any] = {}
    for report in reports:
        for name, value in zip(MemberReport._fields, report, strict=True):
            if value is None:
                continue
            if name not in fields:
                fields[name] = value
            elif isinstance(value, Mapping):
                fields[name] = {**fields[name], **value}
            else:
                fields[name] = fields[name] + value
    return MemberReport(**fields)
