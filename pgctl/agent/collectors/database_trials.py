"""Decides when the trial of each database is due, and keeps the results.

A *trial* opens a session in a database, and checks that it could be used after a promotion. A server may have thousands of
databases, so each *round* tries only a few of them, and a *rotation* of many rounds visits them all.

What changes on a host, such as a library or a collation, concerns every database that uses it. So a round for a request also
tries one database for each of those, and a switchover need not wait for all.

A trial is *inconclusive* if it meets a transient error; the database's last result then stays. It is *skipped* if it fails
for a reason that concerns only the agent's own session.
"""

import math
from collections.abc import Callable, Mapping

from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import trials
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

_DATABASES_PER_ROUND = 10
"""A round tries at most this many databases besides the agent's own, unless a request or the rotation needs more."""
_ROUNDS_PER_ROTATION = 50
"""The trials of all databases are spread over up to this many rounds, as each login may leave lines in the server's log."""
_RESULT_LIFETIME = 3600.0
"""After this many seconds without a trial, a database counts as untried again."""
_RESULT_LIFETIME_ON_REQUEST = 300.0
"""When all databases are requested, those with a result older than this many seconds count as untried."""
_MAX_INCONCLUSIVE_TRIALS = 3
"""After this many inconclusive trials, the server is left alone until the next round."""
_MAX_PUBLISHED_FAILURES = 20


class DatabaseTrials:
    """Runs the rounds, in one thread at a time. It calls `on_progress` when `remaining_in_round` or `untried` may change."""

    def __init__(self, on_progress: Callable[[], None] = lambda: None) -> None:
        self._on_progress = on_progress
        self.databases: Mapping[str, MemberReport] = {}
        """What was read in each database, the latest reading last."""
        self._needs: dict[str, frozenset[str]] = {}
        """The libraries and collations that each database needed at its last trial."""
        self._failures_by_database: Mapping[str, tuple[FailedTrial, ...]] = {}
        self._tried_at: dict[str, float] = {}
        """When each database was last tried. It is minus infinity for one that never was, so that it sorts first."""
        self._is_full_round_requested = False
        self._is_routine_round_requested = False
        self.untried: frozenset[str] = frozenset()
        """The databases that have no result, or only an outdated one."""
        self.remaining_in_round = 0
        """How many databases the present round has yet to visit."""

    @property
    def failures(self) -> tuple[FailedTrial, ...]:
        """Returns the failures to publish, with skipped trials last. A library that several databases lack appears once."""
        distinct = {}
        for failures in self._failures_by_database.values():
            for failure in failures:
                distinct[failure.trial, failure.target] = failure
        skipped_last = sorted(distinct.values(), key=lambda failure: failure.trial == Trial.SKIPPED)
        return tuple(skipped_last)[:_MAX_PUBLISHED_FAILURES]

    @property
    def may_skip_a_round(self) -> bool:
        """Returns whether rounds may come half as often: all databases have passed, and a rotation needs few rounds."""
        have_all_passed = not self.untried and not self._failures_by_database
        return have_all_passed and len(self._tried_at) <= _ROUNDS_PER_ROTATION // 2

    def request_all(self, now: float) -> None:
        """Makes the next round try every database."""
        self._is_full_round_requested = True
        self.untried |= self._tried_before(now - _RESULT_LIFETIME_ON_REQUEST)
        self._on_progress()

    def request_some(self) -> None:
        """Makes the next round try as many databases as one round may, and one for each library and collation."""
        self._is_routine_round_requested = True

    def _tried_before(self, moment: float) -> set[str]:
        return {name for name, tried_at in self._tried_at.items() if tried_at < moment}

    def try_databases(self, instance: Instance, names: tuple[str, ...], session: Connection) -> None:
        """Visits the databases that are due. `session` has just been opened in the agent's own database."""
        self._track_databases(names)
        self.untried |= self._tried_before(instance.clock.now() - _RESULT_LIFETIME)
        due = self._next_round(instance)
        inconclusive_count = 0
        while due and inconclusive_count < _MAX_INCONCLUSIVE_TRIALS:
            self.remaining_in_round = len(due)
            self._on_progress()
            name = due.pop(0)
            self._tried_at[name] = instance.clock.now()
            try:
                self._try_database(instance, name, session if name == instance.section.database else None)
                self.untried -= {name}
            except ServerError:
                self.untried |= {name}
                inconclusive_count += 1
        self.untried |= set(due)  # any that are left after too many inconclusive trials
        self._is_full_round_requested = False
        self._is_routine_round_requested = False
        self.remaining_in_round = 0

    def _track_databases(self, names: tuple[str, ...]) -> None:
        """Forgets the databases that were dropped, and notes new ones as untried."""
        existing = set(names)
        self.databases = {name: report for name, report in self.databases.items() if name in existing}
        self._needs = {name: needs for name, needs in self._needs.items() if name in existing}
        failures = self._failures_by_database
        self._failures_by_database = {name: failures[name] for name in names if failures.get(name)}
        self.untried = frozenset(name for name in names if name in self.untried or name not in self._tried_at)
        self._tried_at = {name: self._tried_at.get(name, -math.inf) for name in names}

    def _next_round(self, instance: Instance) -> list[str]:
        """Returns the databases to try in this round, always with the agent's own. The oldest trial is repeated first."""
        oldest_first = sorted(self._tried_at, key=lambda name: self._tried_at[name])
        if self._is_full_round_requested:
            return oldest_first
        agent_database = instance.section.database
        others = [name for name in oldest_first if name != agent_database]
        count = max(_DATABASES_PER_ROUND, math.ceil(len(others) / _ROUNDS_PER_ROTATION))
        due = {*self._by_urgency(others)[:count], agent_database}
        if self._is_routine_round_requested:
            # A database that is due anyway comes last, so that it stands for all that it needs.
            by_preference = sorted(self._needs, key=lambda name: name in due)
            due.update({need: name for name in by_preference for need in self._needs[name]}.values())
        return [name for name in oldest_first if name in due]

    def _by_urgency(self, oldest_first: list[str]) -> list[str]:
        """Returns the databases that need a trial: failing ones, then untried ones, then the next ones in the rotation."""
        # A skipped trial leaves an error in the server's log, so it is repeated only when its result is outdated.
        skipped = {name for name, failures in self._failures_by_database.items() if failures[0].trial == Trial.SKIPPED}
        rotation = [name for name in oldest_first if name not in skipped]
        failing = [name for name in rotation if name in self._failures_by_database]
        untried = [name for name in oldest_first if name in self.untried]
        share_of_rotation = math.ceil(len(rotation) / _ROUNDS_PER_ROTATION)
        in_turn = oldest_first if self._is_routine_round_requested else rotation[:share_of_rotation]
        # Failing databases come first, so that a fix is noticed soon, but they leave half of the round to the others.
        first_failing = failing[: _DATABASES_PER_ROUND // 2]
        with_duplicates = (*first_failing, *untried, *in_turn, *failing)
        return list(dict.fromkeys(with_duplicates))

    def _try_database(self, instance: Instance, name: str, session: Connection | None) -> None:
        """Runs one trial, and keeps its failures and what it has read. Raises ServerError if it is inconclusive."""
        report, raw_failures, libraries = trials.try_database(instance, name, session)
        if raw_failures or name in self._failures_by_database:
            failures = tuple(without_secrets(instance, failure) for failure in raw_failures)
            self._failures_by_database = {**self._failures_by_database, name: failures}
        if report is not None:
            self.databases = {other: read for other, read in self.databases.items() if other != name} | {name: report}
            self._needs[name] = frozenset((*libraries, *(report.collations or ())))


def without_secrets(instance: Instance, failure: FailedTrial) -> FailedTrial:
    """Returns the failure with the passwords removed from its message."""
    return failure._replace(message=quoting.clean(failure.message, instance.passwords))
