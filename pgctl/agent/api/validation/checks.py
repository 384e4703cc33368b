"""Checks the other commands: they are refused, with the texts that Patroni's clients know, or accepted as a command.

They are judged by the published state; what needs a fresh reading of the DCS is judged once more when the command is
carried out. Pure.
"""

from pgctl.agent.api import status as api_status
from pgctl.agent.api.validation.request import (
    AcceptedCommand,
    ChangeRequest,
    Refused,
    accepted,
    body_of,
    cluster_of,
    flag,
)
from pgctl.agent.shared.command_queue import Reply
from pgctl.model import clone_plan, failsafe, hot_pages
from pgctl.model.api_answers import ApiAnswer
from pgctl.model.failsafe import Ping
from pgctl.model.member import Role
from pgctl.model.values import json_values

STOP_WITHIN = 300.0
"""Seconds, after which a server that is still shutting down is stopped at once."""

_NOTIFY_WITHIN = 15.0


def config(change: ChangeRequest) -> AcceptedCommand:
    return accepted(change, body_of(change, required=True))


def pause(change: ChangeRequest) -> AcceptedCommand:
    """Maintenance mode, on or off: the one setting that an operator may change."""
    return accepted(change, {"pause": True if change.method == "POST" else None})


def plain(change: ChangeRequest) -> AcceptedCommand:
    """The body is ignored, whatever it is."""
    return accepted(change, None)


def _reinitialize_flags(change: ChangeRequest) -> dict[str, bool]:
    body = body_of(change, required=False)
    dashed = {name.replace("-", "_"): value for name, value in body.items()}
    checked = {"force": flag(dashed, "force"), "from_leader": flag(dashed, "from_leader")}
    return checked | {name: True for name in ("accept_data_loss", "keep_data") if flag(dashed, name)}


def reinitialize_check(change: ChangeRequest) -> AcceptedCommand:
    return accepted(change, _reinitialize_flags(change), clone_plan.ANSWER_WITHIN)


def reinitialize(change: ChangeRequest) -> AcceptedCommand:
    checked = _reinitialize_flags(change)
    cluster = cluster_of(change)
    if cluster.leader_name == change.snapshot.view.me or change.snapshot.lease.left(change.now) > 0:  # the lease is newer
        raise Refused(503, "I am the leader, can not reinitialize")
    if cluster.leader is None:
        raise Refused(503, "Cluster has no leader, can not reinitialize")
    return accepted(change, checked)


def switchover(change: ChangeRequest) -> AcceptedCommand:
    """`/switchover` and `/failover`. Whether it is possible is checked with a fresh reading.

    Before its first cycle is over the new agent of a leader knows no cluster yet.
    """
    body = body_of(change, required=True)
    if change.snapshot.decision is not None:
        cluster_of(change)
    leader = json_values.name(body.get("leader"))
    candidate = json_values.name(body.get("candidate")) or json_values.name(body.get("member"))
    checked: dict[str, object] = {"leader": leader, "candidate": candidate}
    if candidate is None and (site := json_values.name(body.get("site"))):
        checked["site"] = site
    checked |= {key: True for key in ("allow_slot_loss", "allow_hazard") if flag(body, key)}
    if at := body.get("scheduled_at"):
        return accepted(change, {**checked, "scheduled_at": at})
    limit = 2 * max(10.0, change.snapshot.view.settings.loop_wait)
    action = "Switchover" if leader else "Failover"
    return accepted(
        change, checked, limit, f"{action} status unknown after {limit:.0f} seconds; operation may still be in progress"
    )


def forget(change: ChangeRequest) -> AcceptedCommand:
    """Whether the member is gone is checked with a fresh reading."""
    name = json_values.name(body_of(change, required=True).get("member"))
    if name is None:
        raise Refused(400, "member should be the name of the member to forget")
    return accepted(change, {"member": name})


def prewarm(change: ChangeRequest) -> AcceptedCommand:
    body = body_of(change, required=True)
    regions = hot_pages.read_regions(body.get("regions"))
    timeout = json_values.seconds(body.get("timeout"))
    if regions is None or not timeout:
        raise Refused(400, "regions should list the pages to read, and timeout should be a positive number of seconds")
    return accepted(change, {"regions": regions}, min(timeout, hot_pages.LONGEST))


def notify(change: ChangeRequest) -> AcceptedCommand:
    return accepted(change, {}, _NOTIFY_WITHIN)


def stop(change: ChangeRequest) -> Reply | AcceptedCommand:
    """Outside maintenance mode the agent would start the server again, or another member would take over."""
    view = change.snapshot.view
    if flag(body_of(change, required=False), "dry_run"):
        return Reply(200, "it can be stopped in maintenance mode")
    if not view.settings.pause:
        raise Refused(409, "a server is stopped only in maintenance mode")
    if view.running is not None:
        raise Refused(503, f"{view.running.job.name} {ApiAnswer.BUSY}")
    return accepted(change, None, STOP_WITHIN)


def promise(change: ChangeRequest) -> Reply | Ping:
    """A leader that cannot reach the DCS asks for a promise; it is refused if it is known not to be the leader.

    A member that was started without the DCS does not know whether the mode is on. A promise is safe either way.
    """
    snapshot = change.snapshot
    known = snapshot.cluster is not None
    if known and not snapshot.view.settings.failsafe_mode:
        return Reply(502, "failsafe_mode is disabled")
    if not snapshot.view.dcs_problem and snapshot.view.cluster is None:
        return Reply(503, "this member has not probed its server yet")
    ping = failsafe.read(body_of(change, required=True))
    if ping is None:
        raise Refused(400, "name, conn_url and api_url are required")
    if not known and not ping.ttl:
        return Reply(502, "this member has not read the DCS yet, and does not know for how long to promise")
    if api_status.role(snapshot, change.now) in (Role.PRIMARY, Role.PROMOTED):
        return Reply(500, "Running as a leader")
    cluster = api_status.known_cluster(snapshot, change.now)
    if cluster is not None and cluster.leader_name not in (None, ping.name):
        return Reply(500, f"the DCS says that {cluster.leader_name} is the leader")
    return ping


def citus(change: ChangeRequest) -> Reply:
    """Answered OK and ignored, as by any member that is not a Citus coordinator."""
    body_of(change, required=True)
    return Reply(200, "OK")
