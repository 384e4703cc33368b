"""Constructs the collectors, and defines which of them run when a client of the REST API asks for fresh observations.

A client can ask for the cheap observations, or for the *trials*, which test what a change of primary needs.
"""

from pgctl.agent.collectors.collector import Trigger
from pgctl.agent.collectors.databases import Databases
from pgctl.agent.collectors.hazard import FirstComparison, OwnHazard
from pgctl.agent.collectors.host import ConfigurationFiles, OwnFile, Updates
from pgctl.agent.collectors.logins import Logins
from pgctl.agent.collectors.other_agents import OtherAgents
from pgctl.agent.collectors.parameters import ResultParameters
from pgctl.agent.collectors.proxies import Proxies
from pgctl.agent.collectors.server_log import ServerLog
from pgctl.agent.collectors.subscriptions import Subscriptions
from pgctl.agent.shared.observations import Part
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import MemberReport

_TRIALS_LEAD = 30.0
"""A candidate begins to repeat its trials at least so many seconds before a scheduled switchover."""
_TRIALS_GOOD_FOR = 1.0
"""Seconds for which trials are not repeated for a request, so that no client can flood the servers with sessions."""


def tasks(services: SharedServices) -> list[Task]:
    """Returns the collectors' tasks, and lets the threads of the REST API run them for a request."""
    published = services.published_state
    updates = Updates(services)
    proxies = Proxies(services)
    files = ConfigurationFiles(services)
    subscriptions = Subscriptions(services)
    databases = Databases(services, files, subscriptions)
    parameters = ResultParameters(services)
    hazard = OwnHazard(services, parameters)
    first_comparison = FirstComparison(services, databases, parameters, hazard)
    other_agents = OtherAgents(services)
    server_log = ServerLog(services, databases, subscriptions)
    # Each of these may use what those before it have observed.
    trial_collectors = (OwnFile(services), parameters, server_log, databases, files, Logins(services), hazard)
    # When each kind of request last repeated the trials. The initial value lets the first request through.
    repeated_at = dict.fromkeys(Trigger, -_TRIALS_GOOD_FOR)

    def renew_observations() -> None:
        updates.run_for_request()
        parameters.run_for_request()
        proxies.confirm_address(published.last_view)
        databases.renew_catalogs(published.last_view)

    def repeat_trials(is_routine: bool) -> None:
        trigger = Trigger.ROUTINE_REQUEST if is_routine else Trigger.FULL_REQUEST
        if services.clock.now() - repeated_at[trigger] < _TRIALS_GOOD_FOR:
            return
        published.collected.put("request", Part(MemberReport(trials_under_way=True)))
        try:
            for collector in trial_collectors:
                collector.run_for_request(trigger)
            if not is_routine:
                other_agents.run_for_request(trigger)
        finally:
            repeated_at[trigger] = services.clock.now()
            published.collected.put("request", Part(MemberReport(trials_under_way=False)))

    def prepare_for_switchover() -> None:
        if is_switchover_near(published.last_view):
            repeat_trials(is_routine=False)

    # The REST API calls the first two hooks for a client. The third runs whenever a collector has published.
    published.renew_observations = renew_observations
    published.repeat_trials = repeat_trials
    published.collected.on_change = hazard.follow_observations
    published.awaits_comparison = first_comparison.is_awaited
    return [
        *(collector.task for collector in (updates, proxies, subscriptions, other_agents, *trial_collectors)),
        first_comparison.task,
        Task("trials for a switchover", prepare_for_switchover, every=_TRIALS_LEAD / 2, condition=is_switchover_near),
    ]


def is_switchover_near(view: View) -> bool:
    """Returns whether a scheduled switchover may soon promote this member. An immediate one asks for trials itself."""
    request = view.cluster.failover_request if view.cluster is not None else None
    if request is None or request.scheduled_at is None or request.allow_hazard or view.leads:
        return False
    seconds_left = request.scheduled_at.timestamp() - view.wall
    return request.candidate in (None, view.me) and 0 < seconds_left <= _TRIALS_LEAD + view.settings.loop_wait
