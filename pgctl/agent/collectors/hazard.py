"""Compares this member's observations with the leader's, so that an election knows its hazard."""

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

_SOONER = 15.0
"""Seconds between two comparisons if there are proxies, or if one side has not run its trials."""
_WITHIN = Seconds(2.0)


class OwnHazard(Collector):
    name = "hazard"
    every = 60.0

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._hazard = ""
        self._is_incomplete = False
        self._compared = _inputs(NO_REPORT)

    def condition(self, view: View) -> object:
        return view.last_read and view.last_read.leader_name

    def follow_observations(self) -> None:
        """Plans a run if this member's side of the comparison has changed. Requested trials end with one anyway."""
        own = self._services.published_state.observations
        if _inputs(own) != self._compared and not own.trials_under_way:
            self.bring_forward()

    def collect(self, view: View, trigger: Trigger) -> float | None:
        """The last hazard stays while no leader answers: that is when an election needs it."""
        own = self._services.published_state.observations
        self._compared = _inputs(own)
        hazard = self._compare(view.last_read, own, trigger) if view.last_read else None
        if hazard is not None and hazard != self._hazard:
            self._hazard = hazard
            self._services.published_state.collected.put(self.name, Part(MemberReport(hazard=hazard)))
            self._services.wakeup.set()
        if hazard is None or hazard:
            return SOON
        return _SOONER if view.settings.proxy or self._is_incomplete else None

    def _compare(self, cluster: Cluster, own: MemberReport, trigger: Trigger) -> str | None:
        """Returns the hazard, which may be empty, or None if it is unknown.

        For a request the leader repeats its trials too, so that both outcomes are of the same moment.
        """
        leader = cluster.leader_member
        if leader is None or not leader.api_url:
            return None
        if leader.name == self._services.name:
            return ""
        with_trials = schema.with_trials(_WITHIN / 2, is_routine=trigger is Trigger.ROUTINE_REQUEST)
        path = schema.DETAILED_FOR_POLLS if trigger is Trigger.SCHEDULE else with_trials
        (answer,) = self._services.client.status([leader], budget=_WITHIN, path=path)
        if not answer.reachable:
            return None
        if hazard := hazards.find(cluster, PeerStatus(self._services.name, True, report=own), answer):
            return hazard
        # A server that has just started has not been observed yet. Patroni's never is.
        self._is_incomplete = own.failed_trials is None or (not answer.patroni and answer.report.failed_trials is None)
        return None if self._is_incomplete and self._hazard not in ("", hazards.Hazard.PROXY) else ""


def _inputs(own: MemberReport) -> object:
    return own.proxy, own.failed_trials, own.collations
