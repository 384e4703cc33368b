"""Compares this member's observations with the leader's, and publishes this member's hazard.

A *hazard* is a reason why a standby that has all WAL would still be a bad primary, such as a library that it lacks. It must
be known in advance, because the leader can no longer be asked when an election needs it.

Most hazards show in *trials*, which test in each database what a change of primary needs (`database_trials`).

A standby cluster's readers need the answers of its remote primary. So its leader compares itself with that, and if they
differ, so do the members that agree with this leader. That is no hazard, because all candidates may share it.
"""

import math
from typing import NamedTuple

from pgctl.agent.collectors.collector import SOON, Collector, Trigger, may_query_server
from pgctl.agent.collectors.databases import Databases
from pgctl.agent.shared.observations import Part, incarnation
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from pgctl.model.documents import report_document
from pgctl.model.failover import hazards
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema

_SHORT_INTERVAL = 15.0
"""Seconds between two comparisons if there are proxies, behind a standby leader, or while either lacks its trials."""
_ANSWER_WITHIN = Seconds(2.0)
_REACHES_PARTNER_WITHIN = 30.0
"""Seconds in which both clusters of a pair have applied and reported a change of a parameter."""


class _Comparison(NamedTuple):
    hazard: str = ""
    answers_differ: bool = False
    """Only the first hazard is published, so this says whether any of them makes the member unfit for readers."""


class OwnHazard(Collector):
    """Publishes this member's hazard. It runs more often while there is one, or while that is unknown."""

    name = "hazard"
    every = 60.0

    def __init__(self, services: SharedServices, parameters: Collector) -> None:
        super().__init__(services)
        self._parameters = parameters
        self._published = _Comparison()
        self._were_trials_missing = False
        """At the last comparison, this member or the leader had not run its trials yet."""
        self._parameters_differ_since: Instant | None = None
        self._last_compared_fields = _compared_fields(NO_REPORT)

    def condition(self, view: View) -> object:
        """Returns the leader's name, so that the comparison runs while there is a leader, and at once for a new one."""
        return view.last_read.leader_name if view.last_read else None

    def follow_observations(self) -> None:
        """Plans a run if this member's observations have changed.

        No run is planned while a client's request repeats the trials, because that request ends by running this collector.
        """
        own_report = self._services.published_state.observations
        if _compared_fields(own_report) != self._last_compared_fields and not own_report.trials_under_way:
            self.bring_forward()

    def compare_new_standby(self) -> None:
        """Compares in the caller's thread. A difference counts at once, because this server has no readers to disturb."""
        self._parameters_differ_since = Instant(-math.inf)
        self.run_for_request(Trigger.SCHEDULE)

    def collect(self, view: View, trigger: Trigger) -> float | None:
        """Publishes the hazard if it has changed. While no leader answers, the last one stays: an election needs it."""
        self._last_compared_fields = _compared_fields(self._services.published_state.observations)
        comparison = self._compare_with_leader(view, view.last_read, trigger) if view.last_read else None
        if comparison is not None and comparison != self._published:
            self._published = comparison
            fields = MemberReport(hazard=comparison.hazard, answers_differ=comparison.answers_differ or None)
            self._services.published_state.collected.put(self.name, Part(fields))
            self._services.wakeup.set()
        is_known_to_be_safe = comparison == _Comparison()  # it is None if the comparison was not possible
        if not is_known_to_be_safe:
            return SOON
        follows_standby_leader = view.settings.standby_cluster is not None and not view.leads
        return _SHORT_INTERVAL if view.settings.proxy or follows_standby_leader or self._were_trials_missing else None

    def _compare_with_leader(self, view: View, cluster: Cluster, trigger: Trigger) -> _Comparison | None:
        """Returns what a comparison with the leader shows, or None if that is unknown."""
        leader = cluster.leader_member
        if leader is None or not leader.api_url:
            return None
        is_standby_cluster = view.settings.standby_cluster is not None
        if leader.name == self._services.name:
            return _Comparison(answers_differ=is_standby_cluster and self._differs_from_remote_primary(view))
        (leader_status,) = self._services.client.status([leader], budget=_ANSWER_WITHIN, path=_status_path(trigger))
        if not leader_status.reachable:
            return None
        if hazards.parameter_difference(self._own_status(), leader_status):
            self._parameters.run_for_request()  # both servers may have got a new value, which only the leader has observed
        own_status = self._own_status()
        # A server that has just started has had no trials yet. A leader that runs Patroni never has any.
        leader_lacks_trials = not leader_status.patroni and leader_status.report.failed_trials is None
        self._were_trials_missing = own_status.report.failed_trials is None or leader_lacks_trials
        # For a request the leader has observed its parameters anew.
        tolerated = self._parameters.every if trigger is Trigger.SCHEDULE else -math.inf
        is_confirmed = self._is_confirmed(hazards.parameter_difference(own_status, leader_status), tolerated)
        leader_differs = is_standby_cluster and bool(leader_status.report.answers_differ)
        if not (is_confirmed or hazards.collation_difference(own_status, leader_status)):
            return None
        if hazard := hazards.find(cluster, own_status, leader_status):
            still_differs = leader_differs or (self._were_trials_missing and self._published.answers_differ)
            return _Comparison(hazard, still_differs or hazards.answers_differ(own_status, leader_status))
        # No hazard was found. If trials were missing, that says nothing about an earlier hazard that only trials can show.
        needs_trials = self._published.answers_differ or self._published.hazard not in ("", hazards.Hazard.PROXY)
        return None if self._were_trials_missing and needs_trials else _Comparison(answers_differ=leader_differs)

    def _differs_from_remote_primary(self, view: View) -> bool:
        """Returns whether this standby leader would give other answers. While that is unknown, the last result stays."""
        own_status = self._own_status()
        # A remote primary that is no partner cannot be asked, but its catalogs record the versions of its collations.
        recorded = MemberReport(collations=own_status.report.recorded_collations)
        assumed_status = PeerStatus(remote_primary.NAME, reachable=True, report=recorded)
        remote = self._partner_status() if view.settings.pair else assumed_status
        if remote is None or own_status.report.collations is None:
            return self._published.answers_differ
        if hazards.collation_difference(own_status, remote):
            return True
        difference = hazards.parameter_difference(own_status, remote)
        is_confirmed = self._is_confirmed(difference, _REACHES_PARTNER_WITHIN)
        return difference is not None and (is_confirmed or self._published.answers_differ)

    def _partner_status(self) -> PeerStatus | None:
        """Returns what the primary of a pair has last reported."""
        report = self._services.published_state.contact.report
        if report is None or not report.accepts_writes:
            return None
        return PeerStatus(report.member, reachable=True, report=report_document.read_pgctl_fields(report.findings))

    def _own_status(self) -> PeerStatus:
        return PeerStatus(self._services.name, reachable=True, report=self._services.published_state.observations)

    def _is_confirmed(self, difference: str | None, tolerated: float) -> bool:
        """Returns False while a difference in parameters is so new that the leader may only not have observed a change yet.

        Otherwise each change of such a parameter for the whole cluster could end the sessions of readers.
        """
        now = self._services.clock.now()
        if difference is None:
            self._parameters_differ_since = None
            return True
        if self._parameters_differ_since is None:
            self._parameters_differ_since = now
        return now - self._parameters_differ_since > tolerated


class FirstComparison:
    """Compares a standby with the leader as soon as it has opened. Until then it gets no readers.

    One attempt ends the wait, whatever its result: without a leader the standbys are all that readers have.
    """

    def __init__(self, services: SharedServices, databases: Databases, parameters: Collector, hazard: OwnHazard) -> None:
        self._services = services
        self._databases = databases
        self._parameters = parameters
        self._hazard = hazard
        self._attempted_for: object = None
        """The `incarnation` of the server at the last attempt."""

    @property
    def task(self) -> Task:
        return Task("collations", self._run, condition=_open_standby)

    def is_awaited(self, view: View) -> bool:
        """Returns whether an attempt is due. None is made while the probe has trouble, as under overload."""
        is_new_standby = view.server.phase is Phase.STANDBY and incarnation(view) not in (None, self._attempted_for)
        return is_new_standby and not view.leads and not any(view.server.probe)

    def _run(self) -> None:
        view = self._services.published_state.last_view
        if _open_standby(view) and incarnation(view) != self._attempted_for:
            try:
                self._compare(view)
            finally:
                self._attempted_for = incarnation(view)
                self._services.published_state.note_comparison()

    def _compare(self, view: View) -> None:
        self._databases.read_collations(view)
        self._parameters.run_for_request()
        self._hazard.compare_new_standby()


def _open_standby(view: View) -> object:
    """Returns a value that changes with each start of a standby, and is true once a collector may query it."""
    return view.server.phase is Phase.STANDBY and may_query_server(view) and incarnation(view)


def _status_path(trigger: Trigger) -> str:
    """Returns the path at which the leader is asked for its observations.

    If a client has made this member repeat its trials, the leader repeats its own too, so that both are equally recent.
    """
    if trigger is Trigger.SCHEDULE:
        return schema.DETAILED_FOR_POLLS
    return schema.with_trials(_ANSWER_WITHIN / 2, is_routine=trigger is Trigger.ROUTINE_REQUEST)


def _compared_fields(report: MemberReport) -> object:
    """Returns those of a member's observations on which its hazard depends."""
    return report.proxy, report.failed_trials, report.collations, report.recorded_collations, report.result_parameters
