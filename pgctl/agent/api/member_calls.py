"""Makes the calls to other members that a command needs before it can be answered or queued. Each of them blocks.

A command that names another member is *forwarded* to it. Before a switchover the candidates repeat their *trials*, which
test in each database what a change of primary needs. A failed trial shows a *hazard*: a problem that the change would cause.
"""

from dataclasses import replace

from pgctl.agent.api.access import Requester
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.shared.command_queue import Refused, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.model.failover import hazards
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall

FORWARD_TIMEOUT = Seconds(600.0)
"""Time for another member to carry out a command: a restart waits for the checkpoint."""
_TRIALS_WITHIN = Seconds(4.5)
"""A switchover waits this long for each answer about its candidates' trials, and `_ALL_TRIALS_WITHIN` in all."""
_ALL_TRIALS_WITHIN = 12.0


def forward(services: SharedServices, request: HttpRequest, requester: Requester) -> Reply:
    """Sends a command to the member that it names, which checks it again. Returns that member's reply."""
    name = request.for_member
    cluster = services.published_state.last_cluster
    member = cluster.member(name) if cluster is not None else None
    if member is None or not member.api_url:
        return Reply(404, f"{name} is no member whose API is known")
    body_text = (request.body or b"").decode(errors="replace")
    body = json_values.mapping(json_values.load(body_text or "{}"))
    if body is None:
        return Reply(400, "the body is not a JSON object")
    call = ApiCall.for_path(member, request.method, request.endpoint, body)
    call = replace(call, requester=requester.description, premises=request.premises)
    try:
        answer = services.client.call(call, budget=FORWARD_TIMEOUT)
    except PgctlError as error:
        return Reply.of_error(503, error)
    return Reply(answer.status, answer.text)


def require_candidate_trials(services: SharedServices, switchover: FailoverRequest) -> None:
    """Has the candidates of an immediate switchover repeat their trials, so that their hazards are current.

    Raises Refused if a candidate has not tried all its databases.
    """
    cluster = services.published_state.last_cluster
    if cluster is None or switchover.allow_hazard or switchover.scheduled_at:
        return
    standbys = (member for member in cluster.members if member.name != cluster.leader_name and member.api_url)
    candidates = [member for member in standbys if switchover.candidate in (None, member.name)]
    client = services.client if switchover.candidate else services.client.waiting_once()
    answers = client.after_trials_for_promotion(candidates, budget=_TRIALS_WITHIN, longest=_ALL_TRIALS_WITHIN)
    if (why := hazards.why_not_judged(switchover, answers)) is not None:
        raise Refused(412, f"switchover is not possible: {why}; try again")
