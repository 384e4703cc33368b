"""Decides when each trial is due, and keeps its outcome. A trial whose outcome is unknown keeps the last one."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from pgctl.agent.inspection.log_watch import passwords
from pgctl.model import quotes
from pgctl.model.inspection import Inspection
from pgctl.model.server_config import Upstream
from pgctl.model.trials import Failure, Trial
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import trials
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_DATABASES_AT_ONCE = 50
_MOST_PUBLISHED = 20
_CLOSED_FOR = 3600.0


class TrialRunner:
    """One thread at a time may run trials. Any thread may read the outcomes, which are replaced as a whole."""

    def __init__(self) -> None:
        self.databases: Mapping[str, Inspection] = {}
        """What was read in each database."""
        self._of_databases: Mapping[str, tuple[Failure, ...]] = {}
        self._of_logins: Mapping[tuple[str, str], Failure] = {}
        self._turns: list[str] = []
        """The databases, beginning with the one that has waited longest."""
        self._closed_until: dict[str, float] = {}
        """The databases that do not let the agent in. Each attempt would leave a line in the server's log."""

    @property
    def failures(self) -> tuple[Failure, ...]:
        """Returns the failures. A library that several databases lack is there once."""
        local = {(failure.trial, failure.target): failure for each in self._of_databases.values() for failure in each}
        return (*self._of_logins.values(), *local.values())[:_MOST_PUBLISHED]

    @property
    def failed_logins(self) -> Mapping[tuple[str, str], Failure]:
        """Returns the failures by trial and member."""
        return self._of_logins

    def try_databases(
        self, instance: Instance, names: tuple[str, ...], deadline: Instant, session: Connection | None = None
    ) -> None:
        """Visits as many databases as is cheap: those that have failed, then new ones, then the others in turn.

        `session` has just been opened in the agent's own database, which then needs no other.
        """
        read = {name: self.databases[name] for name in names if name in self.databases}
        failures = {name: self._of_databases[name] for name in names if self._of_databases.get(name)}
        waited = {name: place for place, name in enumerate(self._turns)}
        self._closed_until = {name: until for name, until in self._closed_until.items() if until > instance.clock.now()}
        turns = sorted((name for name in names if name not in self._closed_until), key=lambda name: waited.get(name, -1))
        visited = []
        for name in dict.fromkeys((*list(failures)[:_MOST_PUBLISHED], *turns[:_DATABASES_AT_ONCE])):
            if instance.clock.now() >= deadline:
                break
            visited.append(name)
            with suppress(ServerError):
                inspection, failed = trials.try_database(
                    instance, name, deadline, session if name == instance.section.database else None
                )
                failures[name] = tuple(_cleaned(instance, failure) for failure in failed)
                if inspection is not None:
                    read[name] = inspection
                elif not failed:
                    self._closed_until[name] = instance.after(_CLOSED_FOR)
        self._turns = [*(name for name in turns if name not in visited), *visited]
        self.databases = read
        self._of_databases = failures

    def try_logins(self, instance: Instance, upstreams: list[Upstream], *, rewind: bool) -> None:
        """Connects to each of these members, as a standby would, and with `rewind` also as pg_rewind would."""
        kinds: dict[str, Callable[[Instance, Upstream], Failure | None]] = {Trial.REPLICATION: trials.try_replication}
        if rewind:
            kinds[Trial.REWIND] = trials.try_rewind
        failures = {}
        for upstream in upstreams:
            for trial, attempt in kinds.items():
                key = trial, upstream.name
                try:
                    failure = attempt(instance, upstream)
                except ServerError:
                    failure = self._of_logins.get(key)
                if failure is not None:
                    failures[key] = _cleaned(instance, failure)
                    if trial == Trial.REPLICATION and not failure.sqlstate:  # the server was not reached at all
                        break
        if refused := [failure.role for failure in failures.values() if failure.sqlstate]:
            with suppress(ServerError):
                expired = trials.expired_roles(instance, refused)
                failures = {key: failure._replace(expired=failure.role in expired) for key, failure in failures.items()}
        self._of_logins = failures


def _cleaned(instance: Instance, failure: Failure) -> Failure:
    return failure._replace(message=quotes.clean(failure.message, passwords(instance)))
