"""In a paused cluster these actions disarm the fence, keep the leader key correct, and leave the server alone.

The names of actions are published with the rules. In them `leave` is short for "leave the server alone".
"""

from dataclasses import replace

from pgctl.ha.actions import data as data_actions
from pgctl.ha.actions import reconcile, server_jobs, waiting
from pgctl.ha.actions import standby_cluster as standby_cluster_actions
from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import candidates, failover_requests, reset_guard, switchover
from pgctl.ha.replication import divergence
from pgctl.ha.sync import next_step
from pgctl.ha.types.effects import RefuseRequest, ReleaseLease
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View, was_read


def leave(view: ReadView) -> Plan:
    """Leaves the server alone, running or stopped. It disarms the fence, and updates the leader key and the member key.

    A running server still gets changed settings, and a standby is still pointed at a new leader.
    """
    if server_facts.holds_lock(view) and server_facts.primary(view):
        return reconcile.leader_routine(view)
    if server_facts.holds_lock(view) and cluster_facts.has_leader_role(view):
        return standby_cluster_actions.keep(view)
    if not server_facts.standby(view):
        return Plan((*reconcile.set_fence(view, armed=False), *reconcile.publish_member(view)))
    return _maintain_standby(view)


def _maintain_standby(view: ReadView) -> Plan:
    """Keeps a standby following its upstream, unless pg_resetwal was run there.

    WAL from such an upstream could damage the only complete copy of the data. So the standby waits for an operator if the
    leader is known to have been reset, and does not connect to an upstream that has yet to be checked (`reset_guard`).
    """
    if divergence.upstream_was_reset(view) and view.another_leads:
        return data_actions.wait_for_operator(view)
    plan = reconcile.standby_routine(view)
    unchecked_upstream = reset_guard.standby_conf(view).withheld
    if unchecked_upstream is None:
        return plan
    reason = f"it connects to {unchecked_upstream.name} once that server has answered"
    return replace(plan, wake_in=waiting.SOON, wake_on_members=True, reason=reason)


def leave_soon(view: ReadView) -> Plan:
    """Leaves the server as it is, and runs the next cycle in a moment."""
    return replace(leave(view), wake_in=waiting.SOON)


def wait_ineligible(view: ReadView) -> Plan:
    """Reports why this member may not take over on the request, and asks again in a moment.

    The next cycle comes soon, because the cluster accepts no writes meanwhile, and the blocker may pass: a member gives its
    vote only after it has noticed that the leader is gone.
    """
    blocker = candidates.own_blocker_on_request(view)
    return replace(leave_soon(view), reason=f"it {blocker.text}" if blocker else "")


def start_again(view: View) -> Plan:
    """Starts a server that serves no clients, on request.

    The server starts as a primary only if this member holds the leader lock, the cluster is not a standby cluster, and the
    server last ran as a primary. Otherwise it starts as a standby.
    """
    may_be_primary = server_facts.holds_lock(view) and not cluster_facts.standby_cluster(view)
    as_primary = may_be_primary and divergence.was_primary(view.server.control)
    plan = server_jobs.restart_as(view, primary=as_primary, at_once=True)
    return replace(plan, effects=(*next_step.rewrite_sync(view), *plan.effects)) if as_primary else plan


def refuse_request(view: View) -> Plan:
    """Tells the operator why a restart or reinitialization cannot be carried out."""
    why = job_facts.why_request_is_impossible(view) or ""
    plan = leave(view) if was_read(view) else waiting.wait_soon(view)
    return replace(reconcile.extend_plan(plan, RefuseRequest(why)), reason=why)


def close_failover_request(view: ReadView) -> Plan:
    """Closes the request of a switchover that would lose data, and leaves the server stopped.

    Outside a pause the agent would start the server again. In a pause the operator chooses between starting it, and
    requesting a failover that accepts the loss.
    """
    why = switchover.why_failed(view)
    return Plan(failover_requests.close(view, why), view.memory.put(failover_requests.NO_HANDOVER), wake_in=0.0, reason=why)


def release(view: ReadView) -> Plan:
    """Releases the leader lock, and disarms the fence."""
    return Plan((ReleaseLease(view.cluster.revision("leader")), *reconcile.set_fence(view, armed=False)))
