"""Observes the server's catalogs, statistics and data files, and runs the trials of its databases (`database_trials`).

A *trial* opens a session in a database, and checks that it could be used after a promotion. Each run of this collector is a
*round*, which usually tries only a few databases; a *full round* tries them all.

A page is *suspect* if the server's log has reported it as invalid, and *damaged* once the agent has verified that itself.
"""

from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from pgctl.agent.collectors import collector
from pgctl.agent.collectors.collector import Collector, Trigger
from pgctl.agent.collectors.database_trials import DatabaseTrials
from pgctl.agent.collectors.host import ConfigurationFiles
from pgctl.agent.collectors.subscriptions import Subscriptions
from pgctl.agent.shared.observations import Part
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import ChecksumFailures, Page
from pgctl.model.server.server_state import Phase
from pgctl.postgresql import data_check
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.messages import tail
from pgctl.postgresql.sql import observations
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_BEFORE_SWITCHOVER = 120.0
"""Seconds before a scheduled switchover at which all databases are tried."""
_CATALOGS_GOOD_FOR = 0.5
"""Seconds for which a primary's catalogs are not read again for a request."""
_QUERIES_WITHIN = 10.0
_HEALTHY_INTERVAL = 120.0
"""Seconds between two rounds while nothing is wrong or unknown, and so few databases exist that each still gets its turn."""
_MAX_VERIFIED_PAGES = 10
_MAX_PUBLISHED_TABLES = 3


class _RepairedFailures:
    """Remembers which checksum failures are repaired, because the server never lowers its counters of them."""

    def __init__(self) -> None:
        self._counters_at_repair: tuple[ChecksumFailures, ...] | None = ()
        """The server's counters at the last repair. They are None from the repair until the next reading."""

    def note_repair(self) -> None:
        """Notes that the last damaged page was repaired or dropped, so that all failures until now are repaired."""
        self._counters_at_repair = None

    def note_counters(self, counters: tuple[ChecksumFailures, ...]) -> None:
        """Keeps the counters, if this is their first reading after a repair."""
        if self._counters_at_repair is None:
            self._counters_at_repair = counters

    def unrepaired(self, counters: tuple[ChecksumFailures, ...]) -> tuple[ChecksumFailures, ...]:
        """Returns the counters that have changed since the last repair."""
        return tuple(counter for counter in counters if counter not in (self._counters_at_repair or ()))


class Databases(Collector):
    """Runs the rounds. Its session also takes the samples for `Subscriptions`, because a login costs more than queries."""

    name = "databases"
    every = 60.0
    needs_server = True

    def __init__(self, services: SharedServices, files: ConfigurationFiles, subscriptions: Subscriptions) -> None:
        super().__init__(services)
        self._files = files
        self._subscriptions = subscriptions
        self._trials = DatabaseTrials(self._publish_progress_and_changed_trials)
        self._published_failed_trials = self._trials.failures
        self._last_full_round_key: object = None
        """The value of `_full_round_key` at the last full round."""
        self._last_postmaster: object = None
        self._catalogs_read_at = -_CATALOGS_GOOD_FOR
        self._suspect_pages: deque[Page] = deque(maxlen=_MAX_VERIFIED_PAGES)
        self._damaged_pages: tuple[Page, ...] = ()
        self._has_server_answered = False
        """Whether this round could query the server, at least up to its `_checksum_counters`."""
        self._checksum_counters: tuple[ChecksumFailures, ...] = ()
        self._repaired_failures = _RepairedFailures()

    def condition(self, view: View) -> object:
        """Returns a value that changes with the server, and when a full round is due, so that each change causes a run."""
        server_condition = super().condition(view)
        return (server_condition, _full_round_key(view)) if server_condition else None

    def add_suspect_pages(self, pages: Iterable[Page]) -> None:
        """Plans a run that verifies these pages. Any thread may call this."""
        if new_pages := [page for page in pages if page not in self._damaged_pages]:
            self._suspect_pages.extend(new_pages)
            self.bring_forward()

    def renew_catalogs(self, view: View) -> None:
        """Reads a primary's subscriptions and collations, without waiting for the trials. Any thread may call it."""
        clock = self._services.clock
        is_due = clock.now() - self._catalogs_read_at >= _CATALOGS_GOOD_FOR
        if is_due and view.server.phase is Phase.PRIMARY and collector.may_query_server(view):
            self._query(partial(self._read_catalogs, view))
            self._catalogs_read_at = clock.now()

    def read_collations(self, view: View) -> None:
        """Reads the collations of the databases ahead of the first round. Any thread may call it."""
        self._query(partial(self._read_catalogs, view))

    def collect(self, view: View, trigger: Trigger) -> float | None:
        """Runs one round. Returns a longer interval until the next one if all is well, or else None for the usual one."""
        instance = self._services.server.configured()
        self._request_trials(view, trigger, instance)
        if view.server.start_error:  # the cause may be gone although no configuration file has changed
            self._files.needs_recheck = True
        volumes = data_check.volumes(instance, tail.files(instance))
        self._publish(view, MemberReport(obstacles=data_check.obstacles(instance.data_dir), volumes=volumes), "data files")
        self._has_server_answered = False
        self._query(partial(self._read_server, view), _QUERIES_WITHIN)
        self._verify_pages(view, instance)
        if self._has_server_answered:
            self._publish_checksum_failures(view)
        return _HEALTHY_INTERVAL if self._is_healthy(view) and self._trials.may_skip_a_round else None

    def _request_trials(self, view: View, trigger: Trigger, instance: Instance) -> None:
        """Widens this round if a client has asked for trials, the server has restarted, or a full round is due.

        What a restart changes, such as a library, shows in any database that uses it. A switchover often follows, and would
        have to wait for a full round.
        """
        has_restarted = view.server.postmaster != self._last_postmaster
        self._last_postmaster = view.server.postmaster
        if trigger is Trigger.FULL_REQUEST or _full_round_key(view) != self._last_full_round_key:
            self._last_full_round_key = _full_round_key(view)
            self._trials.request_all(instance.clock.now())
        elif trigger is Trigger.ROUTINE_REQUEST or has_restarted:
            self._trials.request_some()

    def _is_healthy(self, view: View) -> bool:
        """Returns whether the server has answered this round, has no damaged page, and could start again."""
        return self._has_server_answered and not self._damaged_pages and not view.server.start_error

    def _read_server(self, view: View, conn: Connection, deadline: Instant) -> None:
        """Reads and publishes all that needs a session, and then runs this round's trials."""
        self._read_catalogs(view, conn, deadline)
        names = observations.databases(conn, deadline)
        with suppress(ServerError):
            self._publish(view, MemberReport(limits=observations.limits(conn, deadline)), "limits")
            self._checksum_counters = observations.checksum_failures(conn, deadline)
            self._has_server_answered = True
            if observations.has_refused_setting(conn, deadline):
                self._files.needs_recheck = True
            self._subscriptions.sample(conn, deadline)
        self._trials.try_databases(self._services.server.configured(), names, conn)
        self._publish_trials(view)
        self._publish_progress_and_changed_trials()

    def _read_catalogs(self, view: View, conn: Connection, deadline: Instant) -> None:
        with suppress(ServerError):  # the trial of its database reports a lasting error, such as of a locale
            self._publish(view, observations.read(conn, deadline), "catalogs")

    def _publish_trials(self, view: View) -> None:
        """Publishes the failed trials, and what the trials have read in all databases."""
        self._published_failed_trials = self._trials.failures
        collations: dict[str, str] = {}
        recorded_collations: dict[str, str] = {}
        unlogged_tables: list[str] = []
        for report in self._trials.databases.values():
            collations.update(report.collations or {})
            recorded_collations.update(report.recorded_collations or {})
            unlogged_tables.extend(report.unlogged_tables or ())
        fields = MemberReport(
            collations=collations,
            recorded_collations=recorded_collations or None,
            unlogged_tables=tuple(unlogged_tables[:_MAX_PUBLISHED_TABLES]),
            failed_trials=self._trials.failures,
        )
        self._publish(view, fields)

    def _publish_progress_and_changed_trials(self) -> None:
        """Publishes how many trials remain, and their results too if those have changed, since a round may take long."""
        published = self._services.published_state
        have_results_changed = self._trials.failures != self._published_failed_trials
        # While `failed_trials` is None, no round has published its result for the running server yet.
        if have_results_changed and published.observations.failed_trials is not None:
            self._publish_trials(published.last_view)
        progress = MemberReport(trials_left=self._trials.remaining_in_round, untried_databases=len(self._trials.untried))
        published.collected.put("progress of trials", Part(progress))

    def _verify_pages(self, view: View, instance: Instance) -> None:
        """Verifies the suspect pages, and again those that were damaged, and publishes the result."""
        previously_damaged = self._damaged_pages
        suspects = [self._suspect_pages.popleft() for _ in range(len(self._suspect_pages))]
        pages = list(dict.fromkeys((*previously_damaged, *suspects)))[:_MAX_VERIFIED_PAGES]
        # `is_sound` returns None for a page that is empty or no longer exists, which is not damaged either.
        self._damaged_pages = tuple(page for page in pages if data_check.is_sound(instance.data_dir, page) is False)
        if previously_damaged and not self._damaged_pages:
            self._repaired_failures.note_repair()
        self._publish(view, MemberReport(damaged_pages=self._damaged_pages), "pages")

    def _publish_checksum_failures(self, view: View) -> None:
        """Publishes the server's counters. After a repair, a counter is left out until it rises or a page is damaged."""
        counters = self._checksum_counters
        self._repaired_failures.note_counters(counters)
        failures = counters if self._damaged_pages else self._repaired_failures.unrepaired(counters)
        self._publish(view, MemberReport(checksum_failures=failures), "checksum failures")


def _full_round_key(view: View) -> object:
    """Returns a value whose change calls for a trial of all databases: of other data, or before a scheduled switchover."""
    request = view.last_read.failover_request if view.last_read else None
    scheduled_at = request.scheduled_at if request else None
    is_switchover_near = scheduled_at is not None and scheduled_at.timestamp() - view.wall < _BEFORE_SWITCHOVER
    return view.server.system_identifier, is_switchover_near
