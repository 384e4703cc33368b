"""These are the leader's actions in a switchover.

It stops its server cleanly, and then releases the leader lock for a member that has all WAL. `failover.switchover` says
which member that is, and why.
"""

import math
from dataclasses import replace

from pgctl.ha.actions import reconcile
from pgctl.ha.failover import preferred, switchover, takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.reporting import member_key
from pgctl.ha.types.effects import CancelJob, ReleaseLease, RequestSwitchover, StartJob, WriteStatus
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.event_history.events import BY_AGENT_EXIT
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import lsns

ASK_AGAIN_AFTER = 0.03
"""Seconds until the members are asked again: enough for them to see the change in the DCS, and probe their server."""
POLL_AFTERWARDS = 0.5
"""A leader that has handed over runs its next cycle after this many seconds, to see who has acquired the leader lock."""


def step_aside(view: ReadView) -> Plan:
    """Begins a switchover with a checkpoint while writes continue, and then a fast stop. The leader keeps its lease.

    A leader that was just promoted first writes its timeline into `/history`, so that the next leader does not open it
    again.
    """
    request = view.cluster.failover_request or FailoverRequest()
    recovery_target = request.restored_to
    candidate = takeover.chosen_candidate(view)
    sites = {member.site for member in view.cluster.members if member.name in (view.me, candidate)}
    stop = handover_stop_job(view, candidate, optional=request.switchover and not recovery_target)
    candidate_is_at_other_site = len(sites) > 1
    # After a point-in-time recovery the next leader lacks the later WAL, so the data here is kept instead of rewound.
    stop = replace(stop, keep=bool(recovery_target), other_site=candidate_is_at_other_site)
    if request.by == BY_AGENT_EXIT:
        # A long replay is no reason to refuse. The agent ends anyway, and the failover would need the same replay.
        stop = replace(stop, longest_replay=math.inf)
    if takeover.is_failover_by_key(view, request):  # the stop must not wait for a candidate that confirms no WAL
        stop = replace(stop, candidate="", dispensable=tuple(member.name for member in view.cluster.members))
    effects = (*reconcile.arm_fence(view), *reconcile.write_history(view), StartJob(stop))
    # Without a candidate the next leader is known only after the shutdown, so the event names none.
    reason = f"for {request.candidate or 'the most advanced standby'}"
    if recovery_target:
        reason += f", recovered to {recovery_target}"
    unanswered = frozenset(peer.name for peer in view.peers or () if not peer.state and not request.candidate)
    return Plan(effects, view.memory.put(Handover(candidate, unanswered=unanswered)), reason=reason)


def handover_stop_job(view: View, candidate: str, *, optional: bool) -> Stop:
    """Returns the job that prepares and stops the primary for that candidate.

    An `optional` stop is given up if it would keep clients waiting. The timeout is `firm` if an operator has set it, so that
    even a shutdown that still makes progress does not extend it.
    """
    settings = view.settings
    return Stop(
        mode=StopMode.FAST,
        checkpoint=True,
        handover=True,
        candidate=candidate,
        timeout=settings.stop_timeout,
        optional=optional,
        firm=bool(settings.primary_stop_timeout),
    )


def cancel_preparation(view: ReadView) -> Plan:
    """Continues as the leader, and cancels the stop, which may still wait long for a checkpoint or for the candidate."""
    return reconcile.extend_plan(reconcile.leader_routine(view), CancelJob("the switchover is no longer requested"))


def switch_to_preferred(view: ReadView) -> Plan:
    """Continues as the leader, and requests a switchover to the preferred member, which the next cycle carries out."""
    member = preferred.candidate(view)
    assert member is not None
    request = FailoverRequest(view.me, member.name, by=preferred.REQUESTED_BY)
    write_request = RequestSwitchover(request, view.cluster.revision("failover"))
    return reconcile.extend_plan(reconcile.leader_routine(view), write_request, wake_in=0.0, reason=f"to {member.name}")


def name_candidate(view: ReadView) -> Plan:
    """Writes the best standby of the requested site into the request, which the next cycle then carries out."""
    request = takeover.request_with_candidate(view)
    assert request is not None
    write_request = RequestSwitchover(request, view.cluster.revision("failover"))
    plan = reconcile.leader_routine(view) if view.server.phase is Phase.PRIMARY else reconcile.publish_only(view)
    return reconcile.extend_plan(plan, write_request, wake_in=0.0, reason=f"to {request.candidate}")


def hand_over(view: ReadView) -> Plan:
    """Completes a switchover: releases the leader lock once another member has all WAL, and disarms the fence.

    Any member may acquire a free lock. So `/status` first says where the WAL ends, and members that lack some stay back.
    """
    has_candidate = bool(switchover.candidates_with_all_wal(view))
    failover_waited_enough = switchover.accepts_losses(view) and switchover.is_wait_over(view)
    if not has_candidate and not failover_waited_enough:
        return _await_last_wal(view)
    request = switchover.request_with_winner(view)
    name_winner = () if request is None else (RequestSwitchover(request, view.cluster.revision("failover")),)
    effects = (
        *name_winner,
        *_publish_wal_end(view),
        ReleaseLease(view.cluster.revision("leader")),
        *reconcile.set_fence(view, armed=False),
    )
    return Plan(effects, wake_in=POLL_AFTERWARDS, reason=f"for {switchover.candidate_name(view)}")


def _await_last_wal(view: ReadView) -> Plan:
    """Publishes where the WAL ends, which makes every member probe its server again."""
    final_status = member_key.final_status(view)
    handover = view.recall(Handover)
    candidate = switchover.candidate_name(view)
    reason = f"{candidate} has not reported yet that it has the WAL up to {lsns.show(final_status.optime)}"
    memory = view.memory.put(handover._replace(awaiting_wal_since=view.began(handover.awaiting_wal_since)))
    return Plan((*reconcile.arm_fence(view), *_publish_wal_end(view)), memory, wake_in=ASK_AGAIN_AFTER, reason=reason)


def _publish_wal_end(view: ReadView) -> reconcile.Effects:
    final_status = member_key.final_status(view)
    return () if view.cluster.status.optime == final_status.optime else (WriteStatus(final_status),)
