"""Runs the trials and the checks of soundness: each when it is due, or all at once for somebody who asks."""

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress

from pgctl.agent.inspection.log_watch import LogWatch
from pgctl.agent.inspection.soundness import Soundness
from pgctl.agent.inspection.subscriptions import SubscriptionWatch
from pgctl.agent.inspection.trial_runner import TrialRunner
from pgctl.agent.shared.services import SharedServices
from pgctl.ha import superseded
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import View
from pgctl.model.cluster import Cluster
from pgctl.model.error_messages import ErrorMessage
from pgctl.model.member import Member, State
from pgctl.model.member_report import MemberReport
from pgctl.model.server import Phase
from pgctl.model.trials import FailedTrial
from pgctl.postgresql.sql import connection, inspection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

_OWN_EVERY = 60.0
"""Seconds between two visits to the databases, and between two checks of the files."""
_BEFORE_SWITCHOVER = 120.0
"""Seconds before a scheduled switchover at which all databases are tried."""
_LOGINS_EVERY = 300.0
"""Seconds between two rounds of logins to the other members. Each costs both sides a TLS handshake and a password's hash."""
_REFUSED_EVERY, _UNREACHED_EVERY = 60.0, 15.0
"""The same while a login is refused, which the other server logs each time, and while a server is not reached."""
_DATABASES_WITHIN, _QUERY_WITHIN, _MEMBERS_WITHIN = Seconds(10.0), Seconds(2.0), Seconds(1.0)


def is_askable(view: View) -> bool:
    """Returns whether the server runs, and neither a job nor a failing probe speaks against another session."""
    owned = view.running is not None and view.running.owns is not Owns.NOTHING
    return not owned and view.server.phase in (Phase.PRIMARY, Phase.STANDBY) and not any(view.server.probe)


class _Schedule:
    """Says when something is due: after some time, or as soon as its circumstances have changed."""

    def __init__(self) -> None:
        self._circumstances: object = None
        self._due_at = 0.0

    def has_changed(self, circumstances: object) -> bool:
        return circumstances != self._circumstances

    def is_due(self, circumstances: object, now: float) -> bool:
        return self.has_changed(circumstances) or now >= self._due_at

    def done(self, circumstances: object, due_at: float) -> None:
        self._circumstances = circumstances
        self._due_at = due_at


class Examiner:
    """One thread at a time may call `examine`. Any thread may call the other methods."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._subscriptions = SubscriptionWatch(services.server.failures)
        self._log = LogWatch(services.server, self._subscriptions.note_logged)
        self._reading_log = threading.Lock()
        self._trials = TrialRunner()
        self._soundness = Soundness()
        self._quotes: tuple[ErrorMessage, ...] = ()
        self._catalogs = MemberReport()
        self._has_tried = False
        self._own_schedule = _Schedule()
        self._login_schedule = _Schedule()

    def findings(self) -> MemberReport:
        """Returns what the last examinations have found."""
        databases = tuple(self._trials.databases.values())
        catalogs = self._catalogs
        return self._soundness.report._replace(
            async_subscriptions=catalogs.async_subscriptions,
            collations={
                name: version for each in (*databases, catalogs) for name, version in (each.collations or {}).items()
            },
            unlogged_tables=tuple(name for each in databases for name in each.unlogged_tables or ())[:3],
            failed_trials=self._trials.failures if self._has_tried else None,
            trials_left=self._trials.left,
            untried_databases=len(self._trials.untried),
            errors=self._quotes,
        )

    def read_log(self, view: View) -> bool:
        """Reads what is new in the server's log, and returns whether that changes the findings."""
        with self._reading_log:
            before = self._quotes
            self._quotes = self._log.poll(view)
            return self._quotes != before

    def examine(self, view: View, cluster: Cluster | None, *, everything: bool = False) -> None:
        """Runs the trials and checks that are due."""
        if everything:
            self.read_log(view)
        if not is_askable(view):
            return
        self._soundness.check_edits(self._services.server, view)
        clock, postmaster = self._services.clock, view.server.postmaster
        has_new_suspects = not {*self._log.suspect_pages} <= {*(self._soundness.report.damaged_pages or ())}
        occasion = postmaster, _switchover_is_near(view, cluster)
        if everything or self._own_schedule.has_changed(occasion):
            self._trials.request_all(clock.now())
        is_due = everything or has_new_suspects or self._own_schedule.is_due(occasion, clock.now())
        if is_due:
            self._examine_own_server()
            self._own_schedule.done(occasion, clock.now() + _OWN_EVERY)
        elif self._subscriptions.is_due(clock.now()):
            self._query(self._sample_subscriptions)
        if self._soundness.check_start(self._services.server, view, insist=is_due):
            self._services.wakeup.set()
        if cluster is None:
            return
        others = _possible_upstreams(view, cluster)
        circumstances = postmaster, [(member.name, member.conn_url) for member in others if member.state == State.RUNNING]
        if everything or self._login_schedule.is_due(circumstances, clock.now()):
            before = self._trials.failed_logins
            self._try_others(view, others)
            self._login_schedule.done(circumstances, clock.now() + _pause(before, self._trials.failed_logins))

    def renew_catalogs(self) -> None:
        """Reads the subscriptions, and the collations of the databases, ahead of the next examination."""
        self._query(self._read_catalogs)

    def _query(self, read: Callable[[Connection, Instant], None]) -> None:
        instance = self._services.server.configured()
        deadline = instance.after(2 * _QUERY_WITHIN)
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=_QUERY_WITHIN) as conn:
            read(conn, deadline)

    def _sample_subscriptions(self, conn: Connection, deadline: Instant) -> None:
        self._subscriptions.compare(inspection.subscription_workers(conn, deadline), self._services.clock.now())

    def _read_catalogs(self, conn: Connection, deadline: Instant) -> None:
        """Keeps the last findings if that fails. The trial of its database reports a lasting error, such as of a locale."""
        with suppress(ServerError):
            self._catalogs = inspection.read(conn, deadline)

    def _examine_own_server(self) -> None:
        """Uses one session for all that it can, because a login costs more than the queries."""
        instance = self._services.server.configured()
        self._soundness.check_files(instance)
        deadline = instance.after(_DATABASES_WITHIN)
        # The cycles report a server that gives the agent no session.
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=_QUERY_WITHIN) as conn:
            self._read_catalogs(conn, deadline)
            names = inspection.databases(conn, deadline)
            with suppress(ServerError):
                self._soundness.read_statistics(conn, deadline)
                self._sample_subscriptions(conn, deadline)
            self._trials.try_databases(instance, names, conn)
            self._has_tried = True
        with self._reading_log:
            suspects = self._log.take_suspect_pages()
        self._soundness.check_own_pages(instance, suspects)

    def _try_others(self, view: View, others: list[Member]) -> None:
        """The DCS lags behind, so a member's agent says whether its server runs. Only for a silent one does the DCS."""
        instance = self._services.server.configured()
        answers = self._services.client.status(others, budget=_MEMBERS_WITHIN) if others else ()
        running = (
            member
            for member, answer in zip(others, answers, strict=True)
            if (answer.reachable if answer.answered else member.state == State.RUNNING)
        )
        targets = [target for member in running if (target := upstreams.upstream_of(view, member, slot=False))]
        self._trials.try_logins(instance, targets, rewind=view.server.can_rewind)
        self._soundness.check_others_pages(instance, (page for each in answers for page in each.report.damaged_pages or ()))


def _switchover_is_near(view: View, cluster: Cluster | None) -> bool:
    request = cluster.failover_request if cluster else None
    scheduled_at = request.scheduled_at if request else None
    return scheduled_at is not None and scheduled_at.timestamp() - view.wall < _BEFORE_SWITCHOVER


def _pause(before: Mapping[tuple[str, str], FailedTrial], failed: Mapping[tuple[str, str], FailedTrial]) -> float:
    """Returns the seconds until the next round of logins."""
    if failed.keys() - before.keys():  # a new failure may be that of a server that was just being restarted
        return 0.0
    return min((_REFUSED_EVERY if each.sqlstate else _UNREACHED_EVERY for each in failed.values()), default=_LOGINS_EVERY)


def _possible_upstreams(view: View, cluster: Cluster) -> list[Member]:
    """Returns the leader and the members that could replace it. One that an upgrade or a recovery sets apart has none."""
    if cluster.upgrade.apart(view.me) or view.server.restored_to:
        return []
    others = (member for member in cluster.members if member.name != view.me)
    members = [member for member in others if member.name == cluster.leader_name or not member.tags.nofailover]
    return members + _leader_of_standby_cluster(view, cluster)


def _leader_of_standby_cluster(view: View, cluster: Cluster) -> list[Member]:
    """Returns the member of the partner that this primary would follow after a switch, while that answers and streams."""
    contact = superseded.contact(view)
    if view.server.phase is not Phase.PRIMARY or contact.report is None or contact.failure or not contact.report.streams:
        return []
    leader = cluster.member_of_pair(contact.report.leader)
    return [] if leader is None else [leader._replace(state=State.RUNNING)]
