"""What all collectors have in common."""

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto

from pgctl.agent.shared.observations import Part, incarnation
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.server_state import Phase
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

SOON = 3.0
"""Seconds between two runs of a cheap collector, and for which a server is left alone after a start or a promotion."""
QUERY_WITHIN = Seconds(2.0)
_LONGEST_RUN = 60.0
"""Seconds beyond two intervals for which an observation is good, so that one slow or failed run leaves no gap."""


class Trigger(Enum):
    """Why a collector runs."""

    SCHEDULE = auto()
    ROUTINE_REQUEST = auto()
    """Monitoring may repeat it every minute, so its cost must not grow with the number of databases."""
    FULL_REQUEST = auto()


class Collector(ABC):
    """A collector is a task that fills some fields of the member's report. A request may also run it."""

    name: str
    every = SOON
    delay = SOON
    needs_server = False
    """It waits until the server `is_askable`, and what it observes ends with that server's `incarnation`."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._running = threading.Lock()

    @property
    def task(self) -> Task:
        return Task(self.name, self._run, self.every, self.condition, self.delay)

    def condition(self, view: View) -> object:
        """Returns the value of `Task.condition`."""
        return not self.needs_server or incarnation(view)

    @abstractmethod
    def collect(self, view: View, trigger: Trigger, /) -> float | None:
        """Observes and publishes. It may return the seconds until its next run. One thread at a time runs it."""

    def run_for_request(self, trigger: Trigger = Trigger.ROUTINE_REQUEST) -> None:
        """Runs it in the caller's thread, after a run that is under way."""
        pause = self._run(trigger)
        if pause is not None:
            self.bring_forward(pause)

    def bring_forward(self, pause: float = 0.0) -> None:
        self._services.tasks.bring_forward(self.name, pause)

    def _run(self, trigger: Trigger = Trigger.SCHEDULE) -> float | None:
        with self._running:
            view = self._services.published_state.last_view
            return SOON if self.needs_server and not may_query_server(view) else self.collect(view, trigger)

    def _publish(self, view: View, fields: MemberReport, part: str | None = None, *, adds_to: str | None = None) -> None:
        """Publishes what was observed since that view. A collector names its parts if they can fail separately."""
        good_until = self._services.clock.now() + 2 * self.every + _LONGEST_RUN
        server = incarnation(view) if self.needs_server else None
        self._services.published_state.collected.put(part or self.name, Part(fields, adds_to, good_until, server))

    def _query(self, read: Callable[[Connection, Instant], None], within: float = 2 * QUERY_WITHIN) -> None:
        """Calls `read` with a new session and a deadline. The cycles report a server that gives the agent no session."""
        instance = self._services.server.configured()
        deadline = instance.after(Seconds(within))
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=QUERY_WITHIN) as conn:
            read(conn, deadline)


def may_query_server(view: View) -> bool:
    """Returns whether the server runs, and neither a job nor a failing probe speaks against another session."""
    owned = view.running is not None and view.running.owns is not Owns.NOTHING
    return not owned and view.server.phase in (Phase.PRIMARY, Phase.STANDBY) and not any(view.server.probe)
