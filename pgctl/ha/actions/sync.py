"""These actions belong to synchronous replication.

They depose a leader whose host is lost, write `/sync` before a promotion, and have a standby released before it stops.
"""

from dataclasses import replace

from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.replication import upstreams
from pgctl.ha.slots import logical_slots
from pgctl.ha.sync import next_step
from pgctl.ha.sync import promotion as sync_promotion
from pgctl.ha.sync import release as sync_release
from pgctl.ha.sync.release import ReleaseRequest
from pgctl.ha.types.effects import DeposeLeader, HoldLease, SetSlots, WriteSync
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_config import SlotPlan
from pgctl.model.stored.sync import SyncState

AT_ONCE = 0.05
"""Seconds until the next cycle: a server reads its configuration within a few milliseconds."""


def depose(view: ReadView) -> Plan:
    """Deletes the key of a leader whose host is lost. The election follows."""
    return Plan((DeposeLeader(view.cluster.revision("leader")),), wake_in=0.0, reason=f"leader {view.cluster.leader_name}")


def take_standbys_out_of_sync(view: ReadView) -> Plan:
    """Takes all standbys out of `/sync`, so that none is promoted before it has proven to have every commit."""
    standbys = ", ".join(view.cluster.sync.standbys)
    reason = f"synchronous_standby_names was changed by hand, so {standbys} may lack acknowledged commits"
    return Plan((WriteSync(SyncState(view.me), view.cluster.revision("sync")),), wake_in=0.0, reason=reason, alarm=True)


def restore_names(view: View) -> reconcile.Effects:
    """Writes the primary's configuration again if somebody has weakened its names. That needs no DCS."""
    conf = view.memory.conf
    if conf is None or conf.standby or not next_step.are_names_too_weak(view):
        return ()
    return reconcile.write_conf(view, replace(conf, sync_bypassed=True), again=True)


def take_over_with_sync(view: ReadView, acquire: HoldLease, memory: Memory) -> Plan:
    """Acquires the leader lock, writes `/sync`, and promotes the server.

    If commits must wait for standbys, it only sets synchronous_standby_names, and a later cycle promotes the server.
    """
    state = sync_promotion.promotion_sync_state(view)
    sync_names = next_step.names_for(view, state)
    lock_effects = (acquire, *reconcile.close_replaced_request(view), WriteSync(state, view.cluster.revision("sync")))
    if not sync_names:
        return Plan((*lock_effects, *timeline_claim.claim_and_promote(view)), memory)
    return Plan((*lock_effects, *_set_sync_names(view, sync_names)), memory, wake_in=AT_ONCE)


def prepare_promotion(view: ReadView) -> Plan:
    """Takes the next step before a promotion: it writes `/sync`, or else the synchronous_standby_names that enforce it.

    1. If `/sync` does not name this member as its leader yet, it is written.
    2. If the server cannot be made to wait for the listed standbys, they are removed from `/sync`, except in strict mode.
    3. Otherwise synchronous_standby_names is set to the standbys that `/sync` lists.
    """
    if not sync_promotion.sync_is_own(view):
        write = WriteSync(sync_promotion.promotion_sync_state(view), view.cluster.revision("sync"))
        return Plan((write,), view.memory, wake_in=AT_ONCE)
    obstacle = sync_promotion.enforcement_obstacle(view)
    if obstacle is not None and not view.settings.synchronous_mode_strict:
        write = WriteSync(SyncState(view.me), view.cluster.revision("sync"))
        return Plan((write,), view.memory, wake_in=AT_ONCE, reason=obstacle)
    in_dcs = next_step.current_sync(view).published
    state = SyncState(view.me, tuple(sorted(in_dcs.voters)), in_dcs.quorum)
    # If the agent cannot log in to its server, that lasts until an operator acts, so quick cycles would not help.
    wake_in = 1.0 if view.server.problem else AT_ONCE
    return Plan(_set_sync_names(view, next_step.names_for(view, state)), wake_in=wake_in, reason=obstacle or "")


def _promote(view: ReadView) -> Plan:
    """Arms the fence, promotes the server, and warns of logical slots that are not ready for that."""
    notes_only = SlotPlan(notes=logical_slots.promotion_warnings(view))  # this changes no slot, and only logs
    slot_warning: reconcile.Effects = (SetSlots(notes_only),) if notes_only != SlotPlan() else ()
    preparation = (
        *reconcile.set_fence(view, armed=True),
        *reconcile.close_replaced_request(view),
        *next_step.rewrite_sync(view),
    )
    return Plan((*preparation, *timeline_claim.claim_and_promote(view), *slot_warning))


def prepare_and_promote(view: ReadView) -> Plan:
    """Takes one step of the preparation in each cycle, and promotes once `/sync` names this leader and is enforced."""
    is_prepared = sync_promotion.sync_is_own(view) and sync_promotion.sync_state_enforced(view)
    return _promote(view) if is_prepared else prepare_promotion(view)


def _set_sync_names(view: View, names: str) -> reconcile.Effects:
    """Sets synchronous_standby_names on the standby that is about to be promoted.

    It also removes the upstream. Otherwise the agent would first try to create a slot on that host, which may be lost.
    """
    return reconcile.write_conf(view, replace(upstreams.standby_conf(view), sync_names=names, upstream=None))


def request_sync_release(view: View) -> Plan:
    """Asks the leader, through the member key, to remove this standby from `/sync`, so that it can stop."""
    since = view.began(view.recall(ReleaseRequest).since)
    timeout = sync_release.release_timeout(view.settings, backup=bool(view.server.to_recover))
    time_left = max(AT_ONCE, since + timeout - view.now)
    plan = reconcile.publish_only(replace(view, memory=view.memory.put(ReleaseRequest(since=since))))
    return replace(plan, wake_in=time_left, reason=f"for at most {time_left:.0f} s")
