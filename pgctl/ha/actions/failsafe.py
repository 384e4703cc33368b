"""Actions of a leader without the DCS, and of members that have promised it not to take over.

`failover.failsafe` has the conditions. The fence is extended before anything else is done.
"""

from collections.abc import Mapping
from dataclasses import replace

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile
from pgctl.ha.actions import switchover as switchover_actions
from pgctl.ha.failover import failover_requests, failsafe, failsafe_handover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.replication import own_data, upstreams
from pgctl.ha.retries import Retries
from pgctl.ha.slots import logical_slots, slot_changes
from pgctl.ha.types.effects import EndPromise, RequestSwitchover, Resign, StartJob, WriteSync
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_config import LogicalPlan, SlotPlan
from pgctl.model.stored.failsafe import HandoverReport
from pgctl.primitives.units import show_duration

_DURING_HANDOVER = 0.1
"""Seconds between two cycles of the leader and its candidate. No key in the DCS tells them of each other's progress."""


def stay_primary(view: View) -> Plan:
    """Every member agrees: extends the fence, and keeps the slots of the standbys. All else waits for the DCS."""
    accepted = view.failsafe_answers.accepted if view.failsafe_answers is not None else ()
    arranged = _slots(view, {slot_name(name): int(at) for name, at in accepted if at}, leading=True)
    names = ", ".join(name for name, _ in accepted)
    return replace(reconcile.quiet(view), effects=(*failsafe.extend_lease(view), *arranged), wake_in=lead_actions.SOON,
                   reason=f"agreed: {names}" if names else "no other member could take over")  # fmt: skip


def advance_slots(view: View) -> Plan:
    """For a standby whose leader is without the DCS, too: advances slots to the positions that the leader reports."""
    positions = view.promise.ping.slots if view.promise is not None and view.promise.ping is not None else {}
    return replace(lead_actions.wait_soon(view), effects=_slots(view, positions, leading=False))


def _slots(view: View, positions: Mapping[str, int], *, leading: bool) -> reconcile.Effects:
    """Creates physical slots and advances all, by the last reading of the DCS and newer positions. Drops none."""
    last = as_last_read(view)
    if last is None:
        return ()
    status = last.cluster.status._replace(slots={**last.cluster.status.slots, **positions})
    known = replace(last, cluster=last.cluster._replace(status=status))
    physical = slot_changes.plan(known, leading=leading, may_drop=False)
    logical = logical_slots.plan(known, upstreams.leader_upstream(known))
    return reconcile.slot_effects(
        SlotPlan(create=physical.create, advance=physical.advance), LogicalPlan(advance=logical.advance)
    )


def stay_primary_and_wait(view: View) -> Plan:
    return replace(
        reconcile.quiet(view),
        effects=failsafe.extend_lease(view),
        wake_in=lead_actions.SOON,
        reason=view.recall(Retries).last_failure,
    )


def restart_primary(view: View) -> Plan:
    """The primary has crashed meanwhile: starts it again. One that has lost WAL by the last reading waits as a standby."""
    plan = lead_actions.start_in_recovery(view) if own_data.lost_own_wal(view) else lead_actions.start_primary(view)
    return replace(plan, effects=(*failsafe.extend_lease(view), *plan.effects))


def report_refusals(view: View) -> Plan:
    """Why the members do not let this one stay the leader, if they were asked."""
    refused = view.failsafe_answers.refused if view.failsafe_answers is not None else ()
    return replace(lead_actions.wait_soon(view), reason="; ".join(f"{name}: {why}" for name, why in refused))


def report_promise(view: ReadView) -> Plan:
    held = [peer.name for peer in view.peers or () if peer.failsafe]
    leader = view.promise.ping.name if view.promise is not None and view.promise.ping is not None else ""
    left = failsafe.promise_left(view)
    reason = f"{leader or 'before this start'}, for {show_duration(left)} more" if left else f"{', '.join(held)} says so"
    is_next = failsafe_handover.offer(view) is not None or failsafe.release_expected(view)
    return replace(reconcile.following(view), reason=reason, wake_in=_DURING_HANDOVER if is_next else lead_actions.SOON)


# --- handing over: see `failover.failsafe_handover` -------------------------------------------------------------------


def stop_for_candidate(view: View) -> Plan:
    """Prepares and stops the primary as in any switchover. This member stays the leader by promises meanwhile."""
    offer = failsafe_handover.new_offer(view)
    assert offer is not None
    stop = switchover_actions.stop_for(view, offer.candidate, optional=not offer.accepts_losses)
    memory = view.memory.put(Handover(offer.candidate), HandoverReport(offer.request))
    return Plan((*failsafe.extend_lease(view), StartJob(stop)), memory, reason=f"for {offer.candidate}")


def await_last_wal(view: View) -> Plan:
    handover = view.recall(Handover)
    memory = view.memory.put(handover._replace(offered=view.began(handover.offered)))
    return Plan(failsafe.extend_lease(view), memory, _DURING_HANDOVER, f"for {handover.target}")


def resign(view: View) -> Plan:
    memory = view.memory.put(view.recall(HandoverReport)._replace(resigned=True))
    return Plan((Resign(), *reconcile.fence(view, armed=False)), memory, 0.0, f"for {view.recall(Handover).target}")


def end_promise(view: ReadView) -> Plan:
    assert view.promise is not None
    sync = failsafe_handover.sync_with_candidate(view)
    listed = (WriteSync(sync, view.cluster.revision("sync")),) if sync is not None else ()
    return Plan((*listed, EndPromise(view.promise)), wake_in=0.0)


def close_request(view: ReadView) -> Plan:
    why = failsafe_handover.refusal(view) or ""
    return reconcile.add(reconcile.quiet(view), *failover_requests.close(view, why), reason=why, wake_in=0.0)


def request_switchover(view: ReadView) -> Plan:
    request = failsafe_handover.request_to_write(view)
    assert request is not None
    written = RequestSwitchover(request, view.cluster.revision("failover"))
    return reconcile.add(reconcile.quiet(view), written, reason=f"to {request.candidate}", wake_in=0.0)
