"""This module says whether a request to restart, reinitialize or recover this member outlives a cycle. It does no I/O.

It does so only if the cycle's rule carries it out, or prepares that. Otherwise it is refused at once. A request that waited
for another situation would be carried out at a moment that nobody has chosen, such as in the middle of a switchover.
"""

from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.effects import RefuseRequest, StartJob
from pgctl.ha.types.view import Decision, MemberRequest, View, was_read
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.server_state import Phase

_LEAVING_SYNC = ("follow.18", "resting.72", "resting.73", "restored.20")
_SETTLING_THE_LOCK = ("lead.10", "standby_lead.10", "paused.20", "paused.70", "resting.30", "resting.50")
"""These rules acquire or release the leader lock to match the server's role. The next cycle can restart the server."""


def refusal_by_rule(decision: Decision) -> str | None:
    """Returns the reason of a rule that refuses the request itself, or None."""
    return next((effect.reason for effect in decision.effects if isinstance(effect, RefuseRequest)), None)


def refusal(request: MemberRequest, view: View, decision: Decision) -> str | None:
    """Returns why the request is refused after this decision, or None if it is being carried out or prepared."""
    if (reason := refusal_by_rule(decision)) is not None:
        return reason
    started_job = next((effect.job for effect in decision.effects if isinstance(effect, StartJob)), None)
    if (started_job is not None and started_job.request_id == request.id) or _is_being_prepared(request, view, decision):
        return None
    if job := started_job or (view.running.job if view.running is not None else None):
        return f"{job.name} {ApiAnswer.BUSY}"
    return f"nothing was done, because {_obstacle(view, decision)}"


def _is_being_prepared(request: MemberRequest, view: View, decision: Decision) -> bool:
    """Returns whether the decision leads to the request's job, by a step or by a wait that ends by itself."""
    match decision.rule:
        case "job.30":  # another job is cancelled for the request
            return True
        case "job.45":  # the gate waits for evidence, and the client is told so
            return request.replaces_data
        case "empty.20":  # a clone follows the back-off
            return job_facts.reinit_requested(view) and was_read(view) and cluster_facts.leader_can_be_cloned(view)
        case "paused.90" | "resting.90":  # such a server is started once it has ended, or counts as hung
            return job_facts.restart_requested(view) and view.server.phase in (Phase.STOPPING, Phase.HUNG)
    if decision.rule in _SETTLING_THE_LOCK:
        return job_facts.restart_requested(view) and view.running is None
    return decision.rule in _LEAVING_SYNC


def _obstacle(view: View, decision: Decision) -> str:
    """Returns what keeps the rules from carrying the request out, as a clause."""
    if not was_read(view):
        return f"{view.me} cannot read the DCS"
    if job_facts.reinit_requested(view) and not cluster_facts.leader_can_be_cloned(view):
        return cluster_facts.leader_can_be_cloned.why_not(view)
    if situation(view) is Situation.RACE:
        return f"no member holds the leader lock, and {view.me} may have to take over"
    if view.server.phase in (Phase.STARTING, Phase.STOPPING, Phase.HUNG):
        return f"the server on {view.me} is {view.server.phase}"
    details = f": {decision.reason}" if decision.reason else ""
    return f'{situation(view).meaning}, and its agent follows the rule "{decision.sentence}" ({decision.rule}){details}'
