"""In a paused cluster these actions disarm the fence, keep the leader key correct, and leave the server alone."""

from dataclasses import replace

from pgctl.ha import reset_guard
from pgctl.ha.actions import data as data_actions
from pgctl.ha.actions import reconcile, server_jobs, waiting
from pgctl.ha.actions import standby_cluster as standby_cluster_actions
from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import candidates, failover_requests, switchover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.replication import divergence
from pgctl.ha.sync import next_step
from pgctl.ha.types.effects import RefuseRequest, ReleaseLease
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View, was_read


def leave(view: ReadView) -> Plan:
    """Leaves the server running or stopped as it is, disarms the fence, and keeps the leader key and the member key.

    It still points a standby at a new leader, and applies changed settings.
    """
    if server_facts.holds_lock(view) and server_facts.primary(view):
        return reconcile.leader_routine(view)
    if server_facts.holds_lock(view) and cluster_facts.has_leader_role(view):
        return standby_cluster_actions.keep(view)
    if not server_facts.standby(view):
        return Plan((*reconcile.set_fence(view, armed=False), *reconcile.publish_member(view)))
    if divergence.upstream_was_reset(view) and view.another_leads:
        return data_actions.wait_for_operator(view)
    plan = reconcile.standby_routine(view)
    withheld_upstream = reset_guard.standby_conf(view).withheld
    if withheld_upstream is None:
        return plan
    reason = f"it connects to {withheld_upstream.name} once that server has answered"
    return replace(plan, wake_in=waiting.SOON, wake_on_members=True, reason=reason)


def leave_soon(view: ReadView) -> Plan:
    """Leaves the server as it is, and runs the next cycle in a moment."""
    return replace(leave(view), wake_in=waiting.SOON)


def wait_ineligible(view: ReadView) -> Plan:
    """Reports why this member may not take over on the request, and asks again in a moment.

    Clients wait meanwhile, and a vote may be missing only because its member has not yet seen the leader go.
    """
    blocker = candidates.own_blocker_on_request(view)
    return replace(leave_soon(view), reason=f"it {blocker.text}" if blocker else "")


def start_again(view: View) -> Plan:
    """Starts a server that serves no clients, on request. Only the leader's former primary starts as a primary."""
    may_be_primary = server_facts.holds_lock(view) and not cluster_facts.standby_cluster(view)
    as_primary = may_be_primary and divergence.was_primary(view.server.control)
    plan = server_jobs.restart_as(view, primary=as_primary, at_once=True)
    return replace(plan, effects=(*next_step.rewrite_sync(view), *plan.effects)) if as_primary else plan


def refuse_request(view: View) -> Plan:
    """Tells the operator why a restart or reinitialization cannot be carried out."""
    why = job_facts.why_impossible(view) or ""
    plan = leave(view) if was_read(view) else waiting.wait_soon(view)
    return replace(reconcile.extend_plan(plan, RefuseRequest(why)), reason=why)


def close_failover_request(view: ReadView) -> Plan:
    """Closes the request of a switchover that would lose data, and leaves the server stopped.

    Outside a pause the server would be started again. Here an operator who accepts the loss requests a failover.
    """
    why = switchover.why_failed(view)
    return Plan(failover_requests.close(view, why), view.memory.put(Handover()), wake_in=0.0, reason=why)


def release(view: ReadView) -> Plan:
    """Releases the leader lock, and disarms the fence."""
    return Plan((ReleaseLease(view.cluster.revision("leader")), *reconcile.set_fence(view, armed=False)))
