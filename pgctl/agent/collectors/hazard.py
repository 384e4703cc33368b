"""Compares this member's observations with the leader's, and publishes this member's hazard.

A *hazard* is a reason why a standby that has all WAL would still be a bad primary, such as a library that it lacks. It must
be known in advance, because the leader can no longer be asked when an election needs it.

Most hazards show in *trials*, which test in each database what a change of primary needs (`database_trials`).
"""

from pgctl.agent.collectors.collector import SOON, Collector, Trigger
from pgctl.agent.shared.observations import Part
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.view import View
from pgctl.model.failover import hazards
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Seconds
from pgctl.rest import schema

_SHORT_INTERVAL = 15.0
"""Seconds between two comparisons if there are proxies, or if this member or the leader has not run its trials."""
_ANSWER_WITHIN = Seconds(2.0)


class OwnHazard(Collector):
    """Publishes this member's hazard. It runs more often while there is one, or while that is unknown."""

    name = "hazard"
    every = 60.0

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._published_hazard = ""
        """The hazard that was last published, or "" for none."""
        self._were_trials_missing = False
        """At the last comparison, this member or the leader had not run its trials yet."""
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

    def collect(self, view: View, trigger: Trigger) -> float | None:
        """Publishes the hazard if it has changed. While no leader answers, the last one stays: an election needs it."""
        own_report = self._services.published_state.observations
        self._last_compared_fields = _compared_fields(own_report)
        hazard = self._compare_with_leader(view.last_read, own_report, trigger) if view.last_read else None
        if hazard is not None and hazard != self._published_hazard:
            self._published_hazard = hazard
            self._services.published_state.collected.put(self.name, Part(MemberReport(hazard=hazard)))
            self._services.wakeup.set()
        is_known_to_be_safe = hazard == ""  # it is None if the comparison was not possible
        if not is_known_to_be_safe:
            return SOON
        return _SHORT_INTERVAL if view.settings.proxy or self._were_trials_missing else None

    def _compare_with_leader(self, cluster: Cluster, own_report: MemberReport, trigger: Trigger) -> str | None:
        """Returns the hazard, "" if there is none, or None if it is unknown."""
        leader = cluster.leader_member
        if leader is None or not leader.api_url:
            return None
        if leader.name == self._services.name:
            return ""
        (leader_status,) = self._services.client.status([leader], budget=_ANSWER_WITHIN, path=_status_path(trigger))
        if not leader_status.reachable:
            return None
        own_status = PeerStatus(self._services.name, reachable=True, report=own_report)
        if hazard := hazards.find(cluster, own_status, leader_status):
            return hazard
        # A server that has just started has had no trials yet. A leader that runs Patroni never has any.
        leader_lacks_trials = not leader_status.patroni and leader_status.report.failed_trials is None
        self._were_trials_missing = own_report.failed_trials is None or leader_lacks_trials
        # No hazard was found. If trials were missing, that says nothing about an earlier hazard that only trials can show.
        last_hazard_needs_trials = self._published_hazard not in ("", hazards.Hazard.PROXY)
        return None if self._were_trials_missing and last_hazard_needs_trials else ""


def _status_path(trigger: Trigger) -> str:
    """Returns the path at which the leader is asked for its observations.

    If a client has made this member repeat its trials, the leader repeats its own too, so that both are equally recent.
    """
    if trigger is Trigger.SCHEDULE:
        return schema.DETAILED_FOR_POLLS
    return schema.with_trials(_ANSWER_WITHIN / 2, is_routine=trigger is Trigger.ROUTINE_REQUEST)


def _compared_fields(report: MemberReport) -> object:
    """Returns those of a member's observations on which its hazard depends."""
    return report.proxy, report.failed_trials, report.collations
