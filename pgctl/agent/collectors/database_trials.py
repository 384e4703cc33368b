"""Decides when the trial of each database is due, and keeps its outcome. A trial without one keeps the last one."""

import math
from collections.abc import Callable, Mapping

from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import trials
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

_BUDGET = 10
"""The most databases that a round opens a session in, unless all are requested."""
_ROUNDS_FOR_ALL = 50
"""Within the budget, so many rounds visit each database once. Each login may leave lines in the server's log."""
_GOOD_FOR = 3600.0
"""Seconds for which a result counts."""
_RECENT = 300.0
"""The same, once all databases have been requested."""
_MOST_UNKNOWN = 3
"""After so many trials without an outcome, the server is left alone until the next round."""
_MOST_PUBLISHED = 20


class DatabaseTrials:
    """One thread at a time may use it. It calls `on_progress` when `left` or `untried` may have changed."""

    def __init__(self, on_progress: Callable[[], None] = lambda: None) -> None:
        self._on_progress = on_progress
        self.databases: Mapping[str, MemberReport] = {}
        """What was read in each database."""
        self._of_databases: Mapping[str, tuple[FailedTrial, ...]] = {}
        self._tried_at: dict[str, float] = {}
        self._are_all_requested = False
        self._are_some_requested = False
        self.untried: frozenset[str] = frozenset()
        """The databases that have no result that counts."""
        self.left = 0
        """How many databases the present round has yet to visit."""

    @property
    def failures(self) -> tuple[FailedTrial, ...]:
        """Returns the failures. A library that several databases lack is there once."""
        local = {(failure.trial, failure.target): failure for each in self._of_databases.values() for failure in each}
        skipped_last = sorted(local.values(), key=lambda failure: failure.trial == Trial.SKIPPED)
        return tuple(skipped_last)[:_MOST_PUBLISHED]

    @property
    def may_skip_a_round(self) -> bool:
        """Returns whether all databases have passed, and half as many rounds would still visit each in time."""
        return not self.untried and not self._of_databases and len(self._tried_at) <= _ROUNDS_FOR_ALL // 2

    def request_all(self, now: float) -> None:
        """Has the next round visit every database."""
        self._are_all_requested = True
        self.untried |= self._tried_before(now - _RECENT)
        self._on_progress()

    def request_some(self) -> None:
        """Has the next round use its whole budget."""
        self._are_some_requested = True

    def _tried_before(self, moment: float) -> set[str]:
        return {name for name, tried_at in self._tried_at.items() if tried_at < moment}

    def try_databases(self, instance: Instance, names: tuple[str, ...], session: Connection) -> None:
        """Visits the databases that are due. `session` has just been opened in the agent's own database."""
        self.databases = {name: self.databases[name] for name in names if name in self.databases}
        self._of_databases = {name: self._of_databases[name] for name in names if self._of_databases.get(name)}
        self.untried = frozenset(name for name in names if name in self.untried or name not in self._tried_at)
        self._tried_at = {name: self._tried_at.get(name, -math.inf) for name in names}
        self.untried |= self._tried_before(instance.clock.now() - _GOOD_FOR)
        due = self._next_round(instance)
        unknown = 0
        while due and unknown < _MOST_UNKNOWN:
            self.left = len(due)
            self._on_progress()
            name = due.pop(0)
            self._tried_at[name] = instance.clock.now()
            try:
                self._try_database(instance, name, session if name == instance.section.database else None)
                self.untried -= {name}
            except ServerError:
                self.untried |= {name}
                unknown += 1
        self.untried |= set(due)
        self._are_all_requested = False
        self._are_some_requested = False
        self.left = 0

    def _next_round(self, instance: Instance) -> list[str]:
        """Returns all databases if they are requested, and else those that fit the budget. The longest wait comes first."""
        by_wait = sorted(self._tried_at, key=self._tried_at.__getitem__)
        if self._are_all_requested:
            return by_wait
        others = [name for name in by_wait if name != instance.section.database]
        # A skipped database leaves an error in the server's log, so it rests until its result no longer counts.
        skipped = {name for name, failed in self._of_databases.items() if failed[0].trial == Trial.SKIPPED}
        turns = [name for name in others if name not in skipped]
        failing = [name for name in turns if name in self._of_databases]
        untried = [name for name in others if name in self.untried]
        in_turn = others if self._are_some_requested else turns[: math.ceil(len(turns) / _ROUNDS_FOR_ALL)]
        # Failing databases come first, so that a fix is noticed soon, but they leave half of the budget to the others.
        by_urgency = list(dict.fromkeys((*failing[: _BUDGET // 2], *untried, *in_turn, *failing)))
        due = {*by_urgency[:_BUDGET], instance.section.database}
        return [name for name in by_wait if name in due]

    def _try_database(self, instance: Instance, name: str, session: Connection | None) -> None:
        observed, failed = trials.try_database(instance, name, session)
        if failed or name in self._of_databases:
            self._of_databases = {
                **self._of_databases,
                name: tuple(without_secrets(instance, failure) for failure in failed),
            }
        if observed is not None:
            self.databases = {**self.databases, name: observed}


def without_secrets(instance: Instance, failure: FailedTrial) -> FailedTrial:
    """Returns the failure without secrets."""
    return failure._replace(message=quoting.clean(failure.message, instance.passwords))
