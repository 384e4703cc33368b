"""These are the actions of a leader in failsafe mode, and of the members that have promised it not to take over.

A leader that cannot reach the DCS stays the primary as long as every other member *promises* not to take over.
`lease.failsafe` has the conditions and the proof. The leader's actions extend its lease, and so the fence's deadline,
before they do anything else.
"""

from collections.abc import Mapping
from dataclasses import replace

from pgctl.ha.actions import reconcile, server_jobs, sync, waiting
from pgctl.ha.actions import switchover as switchover_actions
from pgctl.ha.failover import failover_requests
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.lease import failsafe
from pgctl.ha.outage import failsafe_handover, failsafe_service, resumption
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import own_data, upstreams
from pgctl.ha.replication.foreign_timeline import ForeignTimeline
from pgctl.ha.slots import logical_slots, slot_changes
from pgctl.ha.types.effects import (
    AskMembers,
    EndPromise,
    KeepLeaderRecord,
    RequestSwitchover,
    Resign,
    ResumeLease,
    StartJob,
    WriteSync,
)
from pgctl.ha.types.jobs import Restart, StartPrimary
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_config import LogicalPlan, SlotPlan
from pgctl.model.stored.failsafe import HandoverReport, Ping
from pgctl.primitives.units import show_duration

_HANDOVER_CYCLE_DELAY = 0.1
"""Seconds between two cycles of the leader and its candidate. No key in the DCS tells them of each other's progress."""


def stay_primary(view: View) -> Plan:
    """Extends the lease, as every member has promised, and keeps the standbys' slots. All else waits for the DCS."""
    names_and_lsns = view.failsafe_answers.accepted if view.failsafe_answers is not None else ()
    positions = {slot_name(name): int(lsn) for name, lsn in names_and_lsns if lsn}
    slot_effects = _create_and_advance_slots(view, positions, leading=True)
    names = ", ".join(name for name, _lsn in names_and_lsns)
    return replace(
        reconcile.publish_only(view),
        effects=(*failsafe.extend_lease(view), *sync.restore_names(view), *slot_effects),
        wake_in=waiting.SOON,
        reason=f"agreed: {names}" if names else "no other member could take over",
    )


def advance_slots(view: View) -> Plan:
    """Advances a standby's slots to the positions that the leader sent when it last asked for a promise."""
    ping = _last_ping(view)
    positions = ping.slots if ping is not None else {}
    return replace(waiting.wait_soon(view), effects=_create_and_advance_slots(view, positions, leading=False))


def _last_ping(view: View) -> Ping | None:
    """Returns the request with which a leader last asked this member for a promise, if this member remembers one."""
    return view.promise.ping if view.promise is not None else None


def _create_and_advance_slots(view: View, positions: Mapping[str, int], *, leading: bool) -> reconcile.Effects:
    """Creates missing physical slots, and advances all slots, by the last reading of the DCS and the newer `positions`.

    No slot is dropped, because that reading may be outdated.
    """
    last_view = as_last_read(view)
    if last_view is None:
        return reconcile.slot_effects(slot_changes.plan_without_reading(view, positions), LogicalPlan())
    status = last_view.cluster.status._replace(slots={**last_view.cluster.status.slots, **positions})
    updated_view = replace(last_view, cluster=last_view.cluster._replace(status=status))
    physical = slot_changes.plan(updated_view, leading=leading, may_drop=False)
    logical = logical_slots.plan(updated_view, upstreams.leader_upstream(updated_view))
    return reconcile.slot_effects(
        SlotPlan(create=physical.create, advance=physical.advance), LogicalPlan(advance=logical.advance)
    )


def stay_primary_and_wait(view: View) -> Plan:
    """Extends the lease by the members' promises while the server is not ready, or a job owns it."""
    return replace(
        reconcile.publish_only(view),
        effects=failsafe.extend_lease(view),
        wake_in=waiting.SOON,
        reason=view.recall(Retries).last_failure,
    )


def restart_primary(view: View) -> Plan:
    """Starts the primary again in failsafe mode. If the last reading shows that it has lost WAL, it starts as a standby."""
    plan = server_jobs.start_in_recovery(view) if own_data.has_lost_own_wal(view) else server_jobs.start_primary(view)
    return replace(plan, effects=(*failsafe.extend_lease(view), *plan.effects))


def report_refusals(view: View) -> Plan:
    """Waits, and reports why members have refused their promise. Commits must not bypass the standbys meanwhile."""
    refused = view.failsafe_answers.refused if view.failsafe_answers is not None else ()
    reason = "; ".join(f"{name}: {why}" for name, why in refused)
    return replace(waiting.wait_soon(view), effects=sync.restore_names(view), reason=reason)


def report_promise(view: ReadView) -> Plan:
    """Stays a standby, and reports which promise keeps this member from taking over."""
    bound_peers = [peer.name for peer in view.peers or () if peer.failsafe is True]
    ping = _last_ping(view)
    leader = ping.name if ping is not None else ""
    time_left = failsafe.promise_left(view)
    if time_left:
        # Without a leader's name, this member is bound by what it may have promised before its host started.
        reason = f"{leader or 'before this start'}, for {show_duration(time_left)} more"
    else:
        reason = f"{', '.join(bound_peers)} says so"
    may_take_over_soon = failsafe_handover.own_offer(view) is not None or failsafe.expects_early_release(view)
    wake_in = _HANDOVER_CYCLE_DELAY if may_take_over_soon else waiting.SOON
    # Without a leader lock a new agent writes no configuration, to keep the upstream. This standby has none to lose.
    follows_archive = view.recall(ForeignTimeline).own_tags.nostream
    needs_conf = view.memory.conf is None and follows_archive and view.server.replication_state != "streaming"
    conf_write = reconcile.write_conf(view, upstreams.standby_conf(view)) if needs_conf and ping is not None else ()
    return reconcile.extend_plan(reconcile.standby_routine(view), *conf_write, reason=reason, wake_in=wake_in)


# --- getting writes back: see `outage.failsafe_service` and `outage.resumption` ----------------------------------


def follow_leader(view: View) -> Plan:
    """Gives the standby an upstream, although no leader lock is seen."""
    upstream = failsafe_service.missing_upstream(view)
    assert upstream is not None
    write_conf = reconcile.write_conf(view, replace(upstreams.standby_conf(view), upstream=upstream))
    return reconcile.extend_plan(waiting.wait_soon(view), *write_conf, reason=f"following {upstream.name}")


def let_lease_end(view: View) -> Plan:
    """Only waits. This cycle has asked for no promises, so a guard soon stops the primary."""
    failure = failsafe_service.failure(view) or ""
    reason = f"{failure}, and {failsafe_service.electable_member(view)} can take over"
    memory = view.memory.put(failsafe_service.AbandonedLease(view.now, failure))
    return replace(waiting.wait_soon(view), memory=memory, reason=reason, alarm=True)


def resume(view: View) -> Plan:
    """Gets a new lease from the members, and starts the server as a primary on the timeline that it had.

    A server that was started for reading is restarted, because a promotion would open a timeline.
    """
    record = view.leader_record
    assert record is not None
    ping = Ping(view.me, view.host.conn_url, view.host.api_url, ttl=record.failsafe_ttl or view.settings.ttl)
    conf = upstreams.primary_conf(view)
    timeout = view.settings.start_timeout
    job = (
        Restart(conf=conf, timeout=timeout, at_once=True)
        if view.server.running
        else StartPrimary(conf=conf, timeout=timeout)
    )
    memory = view.memory._replace(fence_armed=True).put(failover_requests.NO_HANDOVER, resumption.FreeElection())
    memory = memory.put(view.recall(failsafe_service.AbandonedLease)._replace(was_in_vain=True))
    return Plan((ResumeLease(AskMembers(record.others, ping, record.expected_states)), StartJob(job)), memory)


def await_resumption(view: View) -> Plan:
    """Waits, and says what keeps this member from leading again. If that is final, no member waits for it any more."""
    record = view.leader_record
    objectors = resumption.objectors(view)
    give_up = (KeepLeaderRecord(record._replace(objectors=objectors)),) if record is not None and objectors else ()
    reason = resumption.obstacle(view) or "members that reach the DCS may elect another leader first"
    return reconcile.extend_plan(
        waiting.wait_soon(view), *give_up, memory=view.memory.put(resumption.free_election(view)), reason=reason
    )


# --- handing over: see `outage.failsafe_handover` -------------------------------------------------------------------


def stop_for_candidate(view: View) -> Plan:
    """Prepares and stops the primary as in any switchover. This member stays the leader by promises meanwhile."""
    offer = failsafe_handover.new_offer(view)
    assert offer is not None
    stop = switchover_actions.handover_stop_job(view, offer.candidate, optional=not offer.accepts_losses)
    memory = view.memory.put(Handover(offer.candidate), HandoverReport(offer.request))
    return Plan((*failsafe.extend_lease(view), StartJob(stop)), memory, reason=f"for {offer.candidate}")


def await_last_wal(view: View) -> Plan:
    """Stays the leader by promises until the candidate reports that it has all WAL."""
    handover = view.recall(Handover)
    since = view.began(handover.awaiting_wal_since)
    memory = view.memory.put(handover._replace(awaiting_wal_since=since))
    return Plan(failsafe.extend_lease(view), memory, wake_in=_HANDOVER_CYCLE_DELAY, reason=f"for {handover.target}")


def resign(view: View) -> Plan:
    """Gives up the leadership that rests on promises, so that the candidate can take over."""
    memory = view.memory.put(view.recall(HandoverReport)._replace(resigned=True))
    return Plan(
        (Resign(), *reconcile.set_fence(view, armed=False)),
        memory,
        wake_in=0.0,
        reason=f"for {view.recall(Handover).target}",
    )


def end_promise(view: ReadView) -> Plan:
    """Ends the promise to a leader that has resigned. The candidate first adds itself to `/sync`, if it must."""
    assert view.promise is not None
    sync = failsafe_handover.sync_with_candidate(view)
    sync_write = (WriteSync(sync, view.cluster.revision("sync")),) if sync is not None else ()
    return Plan((*sync_write, EndPromise(view.promise)), wake_in=0.0)


def close_request(view: ReadView) -> Plan:
    """Closes a request that the leader in failsafe mode cannot fulfil, on its behalf."""
    why = failsafe_handover.refusal(view) or ""
    return reconcile.extend_plan(reconcile.publish_only(view), *failover_requests.close(view, why), reason=why, wake_in=0.0)


def request_switchover(view: ReadView) -> Plan:
    """Writes a request with a candidate, on behalf of the leader in failsafe mode."""
    request = failsafe_handover.request_to_write(view)
    assert request is not None
    write_request = RequestSwitchover(request, view.cluster.revision("failover"))
    return reconcile.extend_plan(reconcile.publish_only(view), write_request, reason=f"to {request.candidate}", wake_in=0.0)
