"""Derives from a cycle's view the reply to a client that waits for the result of a command. Pure."""

from pgctl.agent.reload import Reloaded
from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.failover import failover_requests
from pgctl.ha.types.view import JobState, View
from pgctl.model.members.member import Role, State
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import Instant

_RELOAD_WITHIN = 3.0
"""Seconds after which a reload is answered although the server's files could not be written now."""


def switchover_reply(
    view: View, close_reason: str, request: FailoverRequest, former_leader: str | None, *, was_seen: bool
) -> Reply | None:
    """Returns the reply to a switchover or failover, or None while its result is not known.

    It has succeeded once another member is the leader and, except in a standby cluster, has been promoted. It has failed if
    the request is gone from the DCS and the leader is the same; `close_reason` then says why, if that is known.

    Until the request `was_seen` in a reading, one without it may just be older than its write.
    """
    cluster = view.cluster
    if cluster is None or cluster.leader is None:
        return None
    failure = ApiAnswer.SWITCHOVER_FAILED if request.switchover else ApiAnswer.FAILOVER_FAILED
    verb = "switched" if request.switchover else "failed"  # as in "switched over" and "failed over"
    leader = cluster.leader.name
    if leader == former_leader:
        if cluster.failover_request is not None:
            return None  # the request is still open
        # A request that another member has deleted does not call back a leader that is already stopping for it.
        is_stopping = cluster.leader_member is not None and cluster.leader_member.state in (State.STOPPING, State.STOPPED)
        if not close_reason and (is_stopping or not was_seen or failover_requests.is_handing_over(view)):
            return None
        return Reply(503, f"{failure}: {close_reason}" if close_reason else failure)
    member = cluster.leader_member
    if member is None or (cluster.settings.standby_cluster is None and member.role != Role.PRIMARY):
        return None
    if request.candidate in (None, leader):
        return Reply(200, f'Successfully {verb} over to "{leader}"')
    return Reply(200, f'{verb.capitalize()} over to "{leader}" instead of "{request.candidate}"')


def restart_reply(job: JobState) -> Reply | None:
    """Returns the reply to a restart, or None until its job has ended."""
    if not job.ended:
        return None
    if job.achieved:
        return Reply(200, "restarted successfully")
    return Reply(503, ApiAnswer.STILL_STARTING if job.still_starting else f"{ApiAnswer.RESTART_FAILED}: {job.message}")


def reload_reply(view: View, reloaded: Reloaded, reloaded_at: Instant) -> Reply | None:
    """Returns the reply to a reload, or None until a later cycle has written the server's configuration.

    The reply lists the settings that are not in effect, and then the warnings about the file.
    """
    server = view.server
    # A reload clears `memory.conf`, and the cycle that writes the server's files sets it again.
    awaits_conf_write = view.memory.conf is None and server.running and view.now <= reloaded_at + _RELOAD_WITHIN
    is_view_from_before_reload = view.now <= reloaded_at
    if is_view_from_before_reload or awaits_conf_write:
        return None
    sentences = list(reloaded.not_applied)
    sentences.extend(f"the server cannot take {parameter}" for parameter in server.rejected_parameters)
    if server.running and not server.queried:
        sentences.append("the server's parameters, as far as is known: it did not answer")
    if pending_restart := ", ".join(parameter.name for parameter in server.pending_restart):
        sentences.append(f"{pending_restart}: restart the server for it")
    outcome = f"in effect, except for {'; '.join(sentences)}" if sentences else ApiAnswer.RELOADED
    return Reply(202, ". Warning: ".join((outcome, *reloaded.warnings)))


def reinitialize_reply(_job: JobState) -> Reply:
    """Returns the reply to a reinitialization, which is sent as soon as its job has begun."""
    return Reply(200, "reinitialize started")
