"""Defines the base class of the collectors.

A collector observes something at intervals, and publishes it as a *part* of the member's report (`shared.observations`).
A client of the REST API can ask for fresh observations; the collector then runs in the thread of that request.
"""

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
"""This is the default interval in seconds. After a start or a promotion, the server is also left alone for this long."""
QUERY_WITHIN = Seconds(2.0)
_VALIDITY_MARGIN = 60.0
"""An observation is valid for two intervals plus this many seconds, so that one slow or failed run leaves no gap."""


class Trigger(Enum):
    """Why a collector runs."""

    SCHEDULE = auto()
    ROUTINE_REQUEST = auto()
    """A client has asked. Monitoring may do so every minute, so the cost must not grow with the number of databases."""
    FULL_REQUEST = auto()
    """A client has asked that every database be tested, as before a switchover."""


class Collector(ABC):
    """A collector is a task that fills some fields of the member's report. A request may also run it."""

    name: str
    every = SOON
    """Seconds from the end of one run to the next."""
    delay = SOON
    """Seconds from a change of `condition` to the run that it causes."""
    needs_server = False
    """If true, the collector runs only while `may_query_server`, and a restart or promotion discards its observations."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._run_lock = threading.Lock()

    @property
    def task(self) -> Task:
        return Task(self.name, self._run, every=self.every, condition=self.condition, delay=self.delay)

    def condition(self, view: View) -> object:
        """Returns a value that is true while the collector is to run. Each change of it causes a run (`Task.condition`)."""
        if not self.needs_server:
            return True
        return incarnation(view)  # this identifies the running server, and changes with each start and promotion

    @abstractmethod
    def collect(self, view: View, trigger: Trigger, /) -> float | None:
        """Observes and publishes, in one thread at a time. Returns the seconds until the next run, or None for `every`."""

    def run_for_request(self, trigger: Trigger = Trigger.ROUTINE_REQUEST) -> None:
        """Runs the collector in the caller's thread. If a run is under way, waits for its end first."""
        next_run_in = self._run(trigger)
        if next_run_in is not None:
            self.bring_forward(next_run_in)

    def bring_forward(self, pause: float = 0.0) -> None:
        """Makes the next scheduled run begin after `pause` seconds at the latest."""
        self._services.tasks.bring_forward(self.name, pause)

    def _run(self, trigger: Trigger = Trigger.SCHEDULE) -> float | None:
        """Calls `collect`, unless the server that it needs may not be queried. Returns the seconds until the next run."""
        with self._run_lock:
            view = self._services.published_state.last_view
            if self.needs_server and not may_query_server(view):
                return SOON
            return self.collect(view, trigger)

    def _publish(self, view: View, fields: MemberReport, part: str | None = None, *, adds_to: str | None = None) -> None:
        """Publishes fields of the report, which were observed on the server that `view` shows.

        Fields whose observation can fail separately get separate `part` names. With `adds_to`, the fields are reported only
        together with the part of that name.
        """
        good_until = self._services.clock.now() + 2 * self.every + _VALIDITY_MARGIN
        server_incarnation = incarnation(view) if self.needs_server else None
        observed = Part(fields, adds_to=adds_to, good_until=good_until, server=server_incarnation)
        self._services.published_state.collected.put(part or self.name, observed)

    def _query(self, read: Callable[[Connection, Instant], None], within: float = 2 * QUERY_WITHIN) -> None:
        """Calls `read` with a new session and a deadline. A ServerError is ignored: the cycles report a refused session."""
        instance = self._services.server.configured()
        deadline = instance.after(Seconds(within))
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=QUERY_WITHIN) as conn:
            read(conn, deadline)


def may_query_server(view: View) -> bool:
    """Returns whether a collector may open a session: the server is up, no job is working on it, and no probe is failing."""
    is_owned_by_job = view.running is not None and view.running.owns is not Owns.NOTHING
    has_probe_trouble = any(view.server.probe)  # its fields are a failed login, a failed write, and overload
    return not is_owned_by_job and view.server.phase in (Phase.PRIMARY, Phase.STANDBY) and not has_probe_trouble
