"""These actions acquire, keep and release the leader lock.

Each action is a function from a view to a plan. The agent may end after any effect, and that must be safe. So the fence is
armed before a server can accept writes, and the leader lock is released only once the server is known not to accept any.

A leader *gives way* if it releases the lock because its own server does not come up, so that another member can take over.
"""

from dataclasses import replace

from pgctl.ha.actions import reconcile, server_jobs, timeline_claim, waiting
from pgctl.ha.actions import standby_cluster as standby_cluster_actions
from pgctl.ha.actions import sync as sync_actions
from pgctl.ha.failover import awaited, failover_requests, giving_way, takeover
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import remote_primary
from pgctl.ha.replication.progress import Progress
from pgctl.ha.slots import logical_slots, slot_changes, wanted_slots
from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync.candidates import UnreachableStandbys
from pgctl.ha.types.effects import CancelJob, HoldLease, KillServer, ReclaimLease, ReleaseLease, SetSlots, WriteSync
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover import sites
from pgctl.model.server.server_config import SlotPlan
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.units import show_duration

# --- the leader lock ----------------------------------------------------------------------------------------------------


def acquire_lock(view: ReadView) -> Plan:
    """Acquires the leader lock, if nothing that the decision rests on has changed since it was read.

    A handover that has failed is forgotten, and its request is closed.
    """
    acquire = HoldLease(reconcile.election_revisions(view), writable=view.server.phase is Phase.PRIMARY)
    close_request = reconcile.close_replaced_request(view) if failover_requests.is_handing_over(view) else ()
    return Plan((acquire, *close_request), _forget_fence_state(view).put(failover_requests.NO_HANDOVER), wake_in=0.0)


def _forget_fence_state(view: View) -> Memory:
    """Returns the memory with the fence's state unknown, so that the next cycle sets it again.

    That is needed because acquiring or reclaiming the leader lock may arm the fence as a side effect.
    """
    return view.memory._replace(fence_armed=None)


def take_over(view: ReadView) -> Plan:
    """Acquires the leader lock and promotes the server. If this member has no key in the DCS, it writes that first.

    The others ask only members that have a key. Without one, this member would be passed over while the DCS refuses the
    lock, as during a lock delay of Consul.
    """
    plan = _acquire_and_promote(view)
    last_site = view.cluster.status.current_site
    if sites.differ(last_site, view.host.site):
        plan = replace(plan, reason=plan.reason or f"the primary moves from the site {last_site} to {view.host.site}")
    member_key_write = () if view.cluster.member(view.me) else reconcile.publish_member(view)
    return replace(plan, effects=(*_disarm_after_cancelled_promotion(view), *member_key_write, *plan.effects))


def _disarm_after_cancelled_promotion(view: View) -> reconcile.Effects:
    """Disarms the fence if a promotion was just cancelled.

    The DCS may refuse the lock for longer than the lost lease lasts, and the fence would then stop this standby.
    """
    ended = view.ended
    was_cancelled = ended is not None and isinstance(ended.job, Promote) and not ended.ok and not ended.irrevocable
    return reconcile.set_fence(view, armed=False) if was_cancelled else ()


def _acquire_and_promote(view: ReadView) -> Plan:
    """Acquires the leader lock, promotes the server, and creates the slots of its standbys before they connect.

    No member of a standby cluster is promoted.
    """
    if remote_primary.standby_cluster(view) is not None:
        return standby_cluster_actions.take_over_standby_cluster(view)
    new_slots = SlotPlan(create=slot_changes.missing_for_leader(view), notes=logical_slots.promotion_warnings(view))
    slot_effects: reconcile.Effects = (SetSlots(new_slots),) if new_slots != SlotPlan() else ()
    memory = _forget_fence_state(view).put(failover_requests.NO_HANDOVER, wanted_slots.retained(view))
    acquire = HoldLease(reconcile.election_revisions(view))
    if view.settings.synchronous:
        plan = sync_actions.take_over_with_sync(view, acquire, memory)
        return reconcile.extend_plan(plan, *slot_effects)
    lock_effects = (acquire, *reconcile.close_replaced_request(view))
    return Plan((*lock_effects, *timeline_claim.claim_and_promote(view), *slot_effects), memory)


def adopt(view: ReadView) -> Plan:
    """Makes a running primary, or the first clone of a standby cluster, the first leader.

    It acquires the leader lock before it records the system identifier and the settings in the DCS. In the other order, a
    standby could find a cluster without a leader, and take over while the primary runs.
    """
    revisions = {key: view.cluster.revision(key) for key in ("sync", "failover")}
    may_accept_writes = view.server.phase is not Phase.STANDBY
    acquire = HoldLease(revisions, arm=may_accept_writes, writable=may_accept_writes)
    return Plan((acquire, *reconcile.repair_records(view)), _forget_fence_state(view), wake_in=0.0)


def reclaim(view: ReadView) -> Plan:
    """Attaches a leader lock that names this member to the agent's present lease.

    That arms the fence, except on the leader of a standby cluster, which accepts no writes.
    """
    if failsafe.should_await_renewal(view):
        return replace(waiting.wait_soon(view), reason="once the DCS has renewed the lease")
    is_standby_leader = view.server.phase is Phase.STANDBY and remote_primary.standby_cluster(view) is not None
    writable = view.server.phase is Phase.PRIMARY
    reclaim_lease = ReclaimLease(view.cluster.revision("leader"), arm=not is_standby_leader, writable=writable)
    return Plan((reclaim_lease,), _forget_fence_state(view), wake_in=0.0)


def release(view: ReadView) -> Plan:
    """Releases the leader lock. The server is stopped, or never was a primary of this cluster."""
    effects = (ReleaseLease(view.cluster.revision("leader")), *reconcile.set_fence(view, armed=False))
    return Plan(
        effects,
        view.memory.put(failover_requests.NO_HANDOVER),
        wake_in=waiting.SOON,
        reason=view.recall(Retries).last_failure,
    )


def close_failover_request(view: ReadView) -> Plan:
    """Closes a request that this leader cannot fulfil, and says why."""
    why = takeover.refusal(view) or ""
    plan = reconcile.leader_routine(view) if view.server.phase is Phase.PRIMARY else reconcile.publish_only(view)
    return reconcile.extend_plan(plan, *failover_requests.close(view, why), reason=why)


def lead(view: ReadView) -> Plan:
    """Keeps the cluster's keys and the primary in order, and wakes when a scheduled request is due."""
    plan = reconcile.leader_routine(view)
    until_request_is_due = failover_requests.seconds_until_due(view)  # 0 if no request is scheduled
    waits = [wait for wait in (until_request_is_due, plan.wake_in) if wait]
    return replace(plan, wake_in=min(waits, default=None))


def lead_soon(view: ReadView) -> Plan:
    """Continues as the leader while a candidate catches up, and runs the next cycle in a moment."""
    reason = takeover.explain_blockers(view, view.cluster.failover_request)
    plan = reconcile.leader_routine(view)
    unreachable = sync_candidates.unreachable_standbys(view) | takeover.missing_standbys(view)
    memory = (plan.memory or view.memory).put(UnreachableStandbys(view.cluster.revision("failover"), unreachable))
    return replace(plan, memory=memory, wake_in=waiting.SOON, reason=reason)


# --- giving way to another member ---------------------------------------------------------------------------------------


def give_way(view: ReadView) -> Plan:
    """Releases the leader lock, and does not acquire it again at once.

    If no member in `/sync` could take over, it first lists others there that can (`takeover.substitutes`).
    """
    plan = release(view)
    memory = (plan.memory or view.memory).put(view.recall(Downtime)._replace(gave_up_at=view.now))
    substitutes = () if takeover.outcome(view).candidates else takeover.substitutes(view)
    sync_write = (name_candidates(view, substitutes),) if substitutes else ()
    # Only the member key tells the next leader that this is not the switchover that was requested.
    key_write = reconcile.publish_member(view) if view.cluster.failover_request is not None else ()
    effects = (*sync_write, *key_write, *plan.effects)
    return replace(plan, effects=effects, memory=memory, reason=giving_way.why_give_way(view) or "")


def name_candidates(view: ReadView, names: tuple[str, ...]) -> WriteSync:
    """Returns the write that names these members in `/sync`, which makes them eligible."""
    return WriteSync(SyncState(view.me, tuple(sorted(names))), view.cluster.revision("sync"))


def release_to_newer_data(view: ReadView) -> Plan:
    """Releases the leader lock, because a member that is not up yet may have more WAL."""
    return replace(release(view), reason=awaited.describe(view))


def step_down(view: ReadView) -> Plan:
    """Gives up the leadership because a required watchdog does not work.

    A running primary is stopped in immediate mode, and a later cycle releases the leader lock. Otherwise it is released now.
    """
    plan = server_jobs.stop_now(view) if view.server.phase is Phase.PRIMARY else release(view)
    return replace(plan, reason=view.host.watchdog_error)


def stop_stuck(view: ReadView) -> Plan:
    """Stops a server that is stuck in its shutdown, start or promotion, in immediate mode.

    A server that has not come up as a primary has acknowledged no commit, so this member then gives way.
    """
    plan = server_jobs.stop_now(view)
    if view.server.phase is Phase.STOPPING:
        stopping_for = view.since(view.recall(Progress).ending_since)
        return replace(plan, reason=f"it has been stopping for {show_duration(stopping_for)}")
    if view.server.phase not in (Phase.STARTING, Phase.STANDBY):
        return plan
    reason = giving_way.why_give_way(view) or view.recall(Retries).last_failure
    return replace(plan, memory=view.memory.put(view.recall(Downtime)._replace(giving_way=True)), reason=reason)


def end_recovery(view: ReadView) -> Plan:
    """Kills a server that is not up, as a stop would wait for its disk. The next cycle finds it down, and gives way."""
    assert view.server.postmaster is not None
    cancel_start = (CancelJob("another member can take over"),) if view.running is not None else ()
    return Plan(
        (*cancel_start, KillServer(view.server.postmaster)),
        wake_in=waiting.WHILE_WRITES_WAIT,
        reason=giving_way.why_give_way(view) or "",
    )


def cancel_to_give_way(view: ReadView) -> Plan:
    """Cancels a start or promotion that takes too long, so that another member can take over."""
    plan = server_jobs.cancel_job(view, "another member can take over")
    return replace(plan, reason=giving_way.why_give_way(view) or "")
