"""Checks and carries out the requests to recover, and to hand the cluster over to the member that has recovered.

A point-in-time recovery of a whole cluster takes two requests. First a standby *recovers* its data to the recovery target.
Then the leader *hands over* to that standby, the *candidate*. The `check_` functions validate a request when it arrives.
`recover` and `hand_over` carry it out afterwards, and return None if the reply has to wait for a job or a new leader.
"""

from datetime import datetime

from pgctl.agent.api.validation.request import cluster_of
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Command, Refused, Reply
from pgctl.agent.shared.handlers import ChangeRequest, TimeLimit
from pgctl.backup import operations
from pgctl.backup.operations import Target
from pgctl.backup.rules.jobs import RecoverRequest
from pgctl.dcs.store import Applied
from pgctl.ha.types.view import JobState, View
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest


def _require_past(to: datetime, now: float) -> None:
    if to.timestamp() > now:
        raise Refused(422, "the recovery target is in the future")


def check_target(change: ChangeRequest[Target]) -> None:
    """Refuses a recovery target in the future, and any request while the DCS cannot be read."""
    _require_past(change.body.to, now=change.wall)
    cluster_of(change)  # raises Refused without the DCS


def check_recovery(change: ChangeRequest[Target]) -> None:
    """Refuses what `check_target` does, and a recovery on the leader unless that is for a cluster of one member."""
    _require_past(change.body.to, now=change.wall)
    _is_for_whole_cluster(cluster_of(change), change.snapshot.view.me, change.body)


def _is_for_whole_cluster(cluster: Cluster, me: str, target: Target) -> bool:
    """Returns whether this member is to recover as the leader. Raises Refused if it is the leader, and must not."""
    is_leader = cluster.leader_name == me
    if is_leader and (target.only or len(cluster.members) > 1):
        raise Refused(503, "I am the leader: point-in-time recovery runs on another member")
    return is_leader


def check_handover(change: ChangeRequest[FailoverRequest]) -> TimeLimit:
    """Refuses a recovery target in the future. Returns how long the request may wait: two cycles, or at least 20 s."""
    _require_past(datetime.fromisoformat(change.body.restored_to), now=change.wall)
    return TimeLimit(2 * max(10.0, change.snapshot.view.settings.loop_wait))


def recover(executor: CommandExecutor, command: Command[Target], view: View) -> Reply | None:
    """Starts this member's recovery to the target. The job looks for a suitable backup before it changes anything."""
    if (busy_reason := executor.requests.busy_reason(view)) is not None:
        return Reply(503, busy_reason)
    as_leader = _is_for_whole_cluster(executor.read_cluster(), executor.name, command.body)
    request = RecoverRequest(executor.requests.next_id, command.body.to, as_leader, by=command.requested_by)
    return executor.await_job(command, request, _reply_for_job)


def _reply_for_job(job: JobState) -> Reply | None:
    """Returns the answer to a request to recover, or None while the job is still checking the archive."""
    if job.ended and not job.ok:
        return Reply(503, f"recovery failed: {job.message}")
    has_begun_restore = job.state is not None  # the job sets the member's state once the archive has passed its checks
    return Reply(200, "recovery started") if has_begun_restore else None


def hand_over(executor: CommandExecutor, command: Command[FailoverRequest], _view: View) -> Reply | None:
    """Switches over to a member that has recovered. The cluster loses all later writes; this host keeps its data."""
    cluster = executor.read_cluster()
    request = command.body._replace(by=command.requested_by)
    candidate_name = request.candidate or ""
    if (blocker := handover_blocker(cluster, executor.name)) is not None:
        return Reply(409, blocker)
    # This raises if the present data could not be kept aside.
    executor.check_set_aside()
    if command.operation is operations.CHECK_HANDOVER:  # a dry run ends here
        return Reply(200, "nothing is in the way")
    # A member that the DCS does not list has no address, so its status says that it does not answer.
    member = cluster.member(candidate_name) or Member.from_addresses(cluster.scope, candidate_name, None)
    (candidate,) = executor.client.status([member], budget=executor.budget(2.0))
    if (blocker := candidate_blocker(candidate, request.restored_to)) is not None:
        return Reply(409, blocker)
    # The stop marks the data too, but the candidate also takes over if this host is lost before that.
    executor.keep_data()
    outcome = executor.write_request(cluster, request)
    if not isinstance(outcome, Applied):
        return Reply(503, "another switchover or failover was requested meanwhile")
    return executor.await_new_leader(command, request, executor.name)


def handover_blocker(cluster: Cluster, me: str) -> str | None:
    """Returns why the leader lock cannot be handed over to any member now; None if it can.

    `cluster` must have been read just now.
    """
    if cluster.leader_name != me:
        return f"only the leader hands over, and {cluster.leader_name or 'no member'} is the leader"
    if cluster.settings.pause:
        return "no member is promoted in maintenance mode"
    if cluster.settings.standby_cluster is not None:
        return "a standby cluster has the data of its remote primary"
    return None


def candidate_blocker(candidate: PeerStatus, recovery_target: str) -> str | None:
    """Returns why the candidate cannot take over yet, judged by its own status; None if it can."""
    if not candidate.reachable:
        return f"{candidate.name} does not answer: {candidate.problem}"
    if candidate.restored_to != recovery_target:
        return f"{candidate.name} does not have the data of {recovery_target}"
    return None
