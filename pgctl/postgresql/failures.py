"""Remembers which of the agent's work has failed. The agent publishes the failures, and health checks report them.

A failure is identified by its *subject*, which is the kind of work (a script, say), and by the name of the *work* itself
(`on_start`).
"""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.primitives import quoting
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError

TOLERATED_S = 60.0
"""Seconds for which repeated work may fail without a finding. A switchover or a failover is over sooner."""
_MIN_ATTEMPTS = 3


class _Entry(NamedTuple):
    error: ErrorMessage
    began_at: float
    """When the work failed for the first time in this series."""
    expires_at: float
    """When the failure expires, unless the work fails again."""
    is_published: bool
    """This is False while the failure is still tolerated."""


class Failures:
    """This holds the current failures. Any thread may call the methods, and none does I/O.

    `secrets` returns the passwords to hide in messages.
    """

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
        expires_after: float = math.inf,
        covered_by: tuple[str, ...] = (),
    ) -> None:
        """Records a failure. It is reported until `clear`, or until it has not recurred for `expires_after` seconds.

        If `tolerated` is 0, the failure is published at once. Otherwise the work must have been failing for `tolerated`
        seconds, and have failed three times.

        `covered_by` names the health checks whose findings would explain this failure.
        """
        now = self._clock.now()
        wall = self._clock.wall()
        entry = self._entries.get((subject, work))
        if entry is None or entry.expires_at <= now:
            entry = _Entry(
                ErrorMessage(subject, work=work, first=wall, times=0), began_at=now, expires_at=now, is_published=False
            )
        times = entry.error.times + 1
        updated_error = entry.error._replace(
            message=self.clean(str(error)), hint=self.clean(error.hint), last=wall, times=times, covered_by=covered_by
        )
        has_lasted = times >= _MIN_ATTEMPTS and now - entry.began_at >= tolerated
        self._entries[subject, work] = _Entry(
            updated_error, entry.began_at, expires_at=now + expires_after, is_published=has_lasted or not tolerated
        )

    def clear(self, subject: Subject, work: str | None = None) -> None:
        """Forgets the failure of that work, or by default all failures with that subject."""
        for failed_subject, failed_work in list(self._entries):
            if failed_subject == subject and work in (None, failed_work):
                self._entries.pop((failed_subject, failed_work), None)

    def move(self, subject: Subject, work: str, to: Subject) -> None:
        """Gives the failure of that work another subject, if there is one."""
        if entry := self._entries.pop((subject, work), None):
            self._entries[to, work] = entry._replace(error=entry.error._replace(subject=to))

    def published(self) -> tuple[ErrorMessage, ...]:
        """Returns the failures to publish."""
        entries = list(self._entries.values())
        return tuple(entry.error for entry in entries if entry.is_published and self._clock.now() < entry.expires_at)

    def clean(self, text: str) -> str:
        """Returns the text as it may be published, with the passwords hidden."""
        return quoting.clean(text, self._secrets())
