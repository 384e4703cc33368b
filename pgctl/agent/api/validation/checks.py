"""Checks the commands that belong to no optional feature, and refuses them with the texts that Patroni's clients know.

A check sees only the agent's published state. Whatever needs a fresh reading of the DCS is checked once more when the
command is carried out. Pure.

Each check bears the name of its operation. It raises Refused, or returns a `Reply` to send at once. Otherwise the command is
queued, and its client waits for the returned `TimeLimit`, or for the usual one if the result is None.
"""

from pgctl.agent.api import status as api_status
from pgctl.agent.api.validation.request import cluster_of
from pgctl.agent.shared.command_queue import Refused, Reply
from pgctl.agent.shared.handlers import ChangeRequest, TimeLimit
from pgctl.ha.failover import superseded
from pgctl.model.failover import holdups
from pgctl.model.members.member import Role
from pgctl.model.overview import restarts
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server import hot_pages
from pgctl.model.stored import failsafe
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping
from pgctl.model.values import json_values
from pgctl.rest.operation import Document, DryRun
from pgctl.rest.operations import Prewarm, Reinitialize, Restart


def restart(change: ChangeRequest[Restart]) -> TimeLimit | None:
    """Checks a restart. Returns the time limit of an immediate one, and None for a valid schedule. Raises Refused."""
    request = change.body
    settings = change.snapshot.view.settings
    if request.schedule is None:
        if request.in_turn:
            raise Refused(400, "in_turn needs a schedule")
        limit = holdups.longest_restart(settings, float(request.timeout or settings.primary_start_timeout))
        return TimeLimit(limit, ApiAnswer.RESTART_UNFINISHED + " after {} seconds; it may still be in progress")
    if settings.pause:
        raise Refused(500, "Can't schedule restart in the paused state")
    if json_values.lacks_zone(request.schedule):
        raise Refused(400, "Timezone information is mandatory for the scheduled restart")
    scheduled_at, _ = json_values.timestamp(request.schedule)
    if scheduled_at is None:
        raise Refused(422, "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601")
    if scheduled_at.timestamp() <= change.wall:
        raise Refused(422, restarts.IN_THE_PAST)
    return None


def reinitialize(change: ChangeRequest[Reinitialize]) -> None:
    """Allows a reinitialization only on a standby, and only while the cluster has a leader."""
    cluster = cluster_of(change)
    has_lease = change.snapshot.lease.seconds_left(change.now) > 0  # this may be newer than the reading of the DCS
    if has_lease or cluster.leader_name == change.snapshot.view.me:
        raise Refused(503, "I am the leader, can not reinitialize")
    if cluster.leader is None:
        raise Refused(503, "Cluster has no leader, can not reinitialize")


def switchover(change: ChangeRequest[FailoverRequest]) -> TimeLimit | None:
    """Checks a switchover or failover. Returns the time limit of an immediate one, and None for a scheduled one."""
    has_finished_a_cycle = change.snapshot.decision is not None
    if has_finished_a_cycle:  # a new agent knows no cluster yet, which is no reason to refuse
        cluster_of(change)  # raises Refused if the DCS cannot be read
    has_schedule = change.body.scheduled_at or change.body.schedule_error  # the loop refuses an invalid one
    if has_schedule:
        return None
    limit = 2 * max(10.0, change.snapshot.view.settings.loop_wait)
    # Only a switchover names the leader that is to be replaced.
    action = "Switchover" if change.body.leader else "Failover"
    return TimeLimit(limit, f"{action} {ApiAnswer.STATUS_UNKNOWN}" + " after {} seconds; operation may still be in progress")


def prewarm(change: ChangeRequest[Prewarm]) -> TimeLimit:
    """Accepts every request to load the cache, and returns how long its client waits."""
    return TimeLimit(min(change.body.timeout, hot_pages.MAX_PREWARM_S))


def stop(change: ChangeRequest[DryRun]) -> Reply | None:
    """Allows a stop only in maintenance mode.

    Otherwise the agent would start the server again, or another member take over.
    """
    view = change.snapshot.view
    if change.body.dry_run:
        return Reply(200, "it can be stopped in maintenance mode")
    if not view.settings.pause:
        raise Refused(409, "a server is stopped only in maintenance mode")
    if view.running is not None:
        raise Refused(503, f"{view.running.job.name} {ApiAnswer.BUSY}")
    return None


def promise(change: ChangeRequest[Document]) -> Reply | Ping:
    """Checks a *ping*, by which a leader that cannot reach the DCS asks this member to promise not to take over.

    A ping is not queued. This returns it if the promise may be made at once, and else a refusal, as when its sender is known
    not to be the leader.

    A member that was started without the DCS does not know whether failsafe mode is on. A promise is safe either way.
    """
    snapshot = change.snapshot
    has_read_dcs = snapshot.cluster is not None
    if has_read_dcs and not snapshot.view.settings.failsafe_mode:
        return Reply(502, "failsafe_mode is disabled")
    ping = failsafe.read(change.body)
    if ping is None:
        raise Refused(400, "name, conn_url and api_url are required")
    # A new agent that knows the sender as its leader answers at once, because its first cycle waits for the DCS.
    promised = snapshot.promise.ping if snapshot.promise is not None and change.now < snapshot.promise.until else None
    recorded = snapshot.leader_record
    is_known_leader = ping.name in (promised and promised.name, recorded and recorded.leader)
    # Every cycle's view has either a cluster or the reason why the DCS could not be read.
    is_before_first_cycle = not snapshot.view.dcs_problem and snapshot.view.cluster is None
    if is_before_first_cycle and not is_known_leader:
        return Reply(503, "this member has not probed its server yet")
    if not has_read_dcs and not ping.ttl and not is_known_leader:
        return Reply(502, "this member has not read the DCS yet, and does not know for how long to promise")
    if api_status.role(snapshot, change.now) in (Role.PRIMARY, Role.PROMOTED):
        return Reply(500, "Running as a leader")
    if superseded.is_superseded(snapshot.view):  # a leader without the DCS may have no other way to learn of it
        return Reply(500, "the partner has become the primary cluster")
    cluster = api_status.known_cluster(snapshot, change.now)
    if cluster is not None and cluster.leader_name not in (None, ping.name):
        return Reply(500, f"the DCS says that {cluster.leader_name} is the leader")
    return ping
