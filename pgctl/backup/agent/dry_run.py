"""Checks a point-in-time recovery without doing it. That may take long, so it runs in a thread while the client polls."""

import threading
from dataclasses import replace
from functools import partial

from pgctl.agent.shared.services import SharedServices
from pgctl.backup.operations import ArchiveCheck
from pgctl.backup.postgresql import base_backup
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.rules.served import Goal
from pgctl.primitives.errors import ServerError

_ABANDONED_AFTER = 30.0
"""A dry run is cancelled after this many seconds without a poll."""
_ANSWER_WITHIN = 1.0
"""A poll waits this many seconds for the result, and then answers with the progress."""
_MAX_CHECKS = 3


class _Check:
    """This is one dry run. It is cancelled when its client stops polling."""

    def __init__(self, services: SharedServices, goal: Goal) -> None:
        self._services = services
        self._goal = goal
        self._polled_at = services.clock.now()
        self._ended = threading.Event()
        self._progress = "beginning"
        self._result = ArchiveCheck(error="internal error", hint="The member's log has the details.")
        """`run` replaces this, unless it ends with an unexpected exception."""

    def is_abandoned(self) -> bool:
        return self._services.tasks.stopped() or self._services.clock.now() - self._polled_at > _ABANDONED_AFTER

    def poll(self) -> ArchiveCheck:
        self._polled_at = self._services.clock.now()
        return self._result if self._ended.wait(_ANSWER_WITHIN) else ArchiveCheck(progress=self._progress)

    def run(self) -> None:
        instance = replace(self._services.server.configured(), progress=self._set_progress, cancelled=self.is_abandoned)
        try:
            check = partial(base_backup.prepare, instance, self._goal, dry_run=True)
            restore = sources.try_in_order(instance, sources.all_configured(instance), check)
            self._result = ArchiveCheck(
                archive=str(restore.source),
                backup=restore.backup,
                segments=restore.wal.segments,
                backup_verified=restore.source.can_verify,
            )
        except ServerError as error:
            self._result = ArchiveCheck(error=error.message, detail=error.detail, hint=error.hint)
        finally:
            self._ended.set()

    def _set_progress(self, line: str) -> None:
        self._progress = line


_checks: dict[str, _Check] = {}
"""The dry runs under way, by the name that the client chose. Requests are served one at a time, so it has no lock."""


def poll(services: SharedServices, name: str, goal: Goal) -> ArchiveCheck:
    """Begins the check of that name, or returns its progress or its result. Raises ServerError."""
    abandoned_names = [other_name for other_name, check in _checks.items() if check.is_abandoned()]
    for abandoned_name in abandoned_names:
        del _checks[abandoned_name]
    if name not in _checks:
        if len(_checks) >= _MAX_CHECKS:
            raise ServerError(
                "too many dry runs are under way", hint=f"One ends {_ABANDONED_AFTER:.0f} s after its command."
            )
        _checks[name] = _Check(services, goal)
        services.tasks.spawn("dry run", _checks[name].run)
    answer = _checks[name].poll()
    if answer.progress is None:
        del _checks[name]
    return answer
