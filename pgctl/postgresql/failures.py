"""Keeps the failures of all that the agent runs. The agent publishes them in its report, and the verdict makes findings."""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.primitives import quoting
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError

PASSING = 60.0
"""Seconds for which repeated work may fail without a finding. A switchover or a failover is over sooner."""
_LASTING_TIMES = 3


class _Entry(NamedTuple):
    error: ErrorMessage
    began_at: float
    ends_at: float
    is_published: bool


class Failures:
    """Any thread may call the methods, and none does I/O. `secrets` returns the passwords to hide."""

    def __init__(self, clock: Clock, secrets: Callable[[], Sequence[str]] = tuple) -> None:
        self._clock = clock
        self._secrets = secrets
        self._entries: dict[tuple[str, str], _Entry] = {}

    def note(
        self,
        subject: Subject,
        work: str,
        error: PgctlError,
        *,
        tolerated: float = 0.0,
        stands_for: float = math.inf,
        covered_by: tuple[str, ...] = (),
    ) -> None:
        """Notes a failure. It stands until `clear`, or until it has not been repeated for `stands_for` seconds.

        One that is `tolerated` is published only after so many seconds, and after three attempts.
        """
        now = self._clock.now()
        wall = self._clock.wall()
        known = self._entries.get((subject, work))
        if known is None or known.ends_at <= now:
            known = _Entry(ErrorMessage(subject, work=work, first=wall, times=0), now, now, False)
        times = known.error.times + 1
        repeated = known.error._replace(
            message=self.clean(str(error)), hint=self.clean(error.hint), last=wall, times=times, covered_by=covered_by
        )
        has_lasted = times >= _LASTING_TIMES and now - known.began_at >= tolerated
        self._entries[subject, work] = _Entry(repeated, known.began_at, now + stands_for, has_lasted or not tolerated)

    def clear(self, subject: Subject, work: str | None = None) -> None:
        """Ends the failure of that work, or by default of all work of that kind."""
        for key in list(self._entries):
            if key[0] == subject and work in (None, key[1]):
                self._entries.pop(key, None)

    def move(self, subject: Subject, work: str, to: Subject) -> None:
        """Gives the failure of that work another subject, if there is one."""
        if entry := self._entries.pop((subject, work), None):
            self._entries[to, work] = entry._replace(error=entry.error._replace(subject=to))

    def standing(self) -> tuple[ErrorMessage, ...]:
        """Returns the failures to publish."""
        entries = list(self._entries.values())
        return tuple(entry.error for entry in entries if entry.is_published and self._clock.now() < entry.ends_at)

    def clean(self, text: str) -> str:
        """Returns the text as it may be published."""
        return quoting.clean(text, self._secrets())
