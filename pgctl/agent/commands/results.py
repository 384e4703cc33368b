"""The answers to clients that wait for the result of a command. Pure."""

from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.types.view import JobState, View
from pgctl.model.members.member import Role
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import Instant

_RELOAD_WITHIN = 3.0
"""Seconds after which a reload is answered although the server's files could not be written now."""


def switchover_reply(view: View, closed: str, request: FailoverRequest, former: str | None) -> Reply | None:
    """The result of a switchover or failover; None while it is not known. `closed`: why the request was closed."""
    cluster = view.cluster
    if cluster is None or cluster.leader is None:
        return None
    failure = ApiAnswer.SWITCHOVER_FAILED if request.switchover else ApiAnswer.FAILOVER_FAILED
    past = "switched" if request.switchover else "failed"
    leader = cluster.leader.name
    if leader == former:
        if cluster.failover_request is not None:
            return None
        return Reply(503, f"{failure}: {closed}" if closed else failure)
    member = cluster.leader_member
    if member is None or (cluster.settings.standby_cluster is None and member.role != Role.PRIMARY):
        return None
    if request.candidate in (None, leader):
        return Reply(200, f'Successfully {past} over to "{leader}"')
    return Reply(200, f'{past.capitalize()} over to "{leader}" instead of "{request.candidate}"')


def restart_reply(job: JobState) -> Reply | None:
    """The answer to a request to restart, once its job has ended."""
    if not job.ended:
        return None
    if job.achieved:
        return Reply(200, "restarted successfully")
    return Reply(503, ApiAnswer.STILL_STARTING if job.still_starting else f"{ApiAnswer.RESTART_FAILED}: {job.message}")


def reload_reply(view: View, left: tuple[str, ...], since: Instant) -> Reply | None:
    """The reply to a reload: the settings that are not in effect, and what to do. `left`: those the agent did not apply."""
    settled = view.memory.conf is not None or not view.server.running or view.now > since + _RELOAD_WITHIN
    if view.now <= since or not settled:
        return None
    waiting = ", ".join(parameter.name for parameter in view.server.pending_restart)
    refused = tuple(f"the server cannot take {each}" for each in view.server.rejected_parameters)
    if view.server.running and not view.server.queried:
        refused = (*refused, "the server's parameters, as far as is known: it did not answer")
    sentences = (*left, *refused, *((f"{waiting}: restart the server for it",) if waiting else ()))
    return Reply(202, f"in effect, except for {'; '.join(sentences)}" if sentences else ApiAnswer.RELOADED)


def reinitialize_reply(_job: JobState) -> Reply:
    """The answer to a request to reinitialize, once its job has begun."""
    return Reply(200, "reinitialize started")
