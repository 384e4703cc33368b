"""The rollback from a live upgrade: who keeps the former version, and for how long the cluster can return to it. Pure.

The former leader's server starts again on its own data, read-only, and follows the new version. A rollback is a live
upgrade whose `first` has its version already: `live` has its steps.

Invariant. The former version never keeps the new one from serving, and never accepts writes before its data is authoritative
again.

Proof. Its member has other data than the cluster's, so no rule makes it the leader, and its tags keep the others from
waiting for it. The new leader retains WAL for it, and gives up the rollback when that WAL is larger than the free space. Any
other leader has not retained the WAL, and gives up the rollback too. A rollback that fails restores the plan as it was. Only
data on the latest timeline is eligible. So the former version begins a later timeline whenever the leader has reached its
own, and the leader hands over only then.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.replication import upstreams
from pgctl.ha.retries import Retries
from pgctl.ha.slots import slot_changes
from pgctl.ha.slots.wanted_slots import PHYSICAL
from pgctl.ha.types.effects import SetSlots, StartJob
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.features.upgrade import Step
from pgctl.model.server.server_config import SlotPlan
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant
from pgctl.upgrade.rules import in_place, live
from pgctl.upgrade.rules.jobs import FollowUpgrade, UnpublishUpgrade

AGAIN_AFTER = 30.0
"""Seconds until the former version tries again to follow the new one."""
STALLED_AFTER = 60.0
"""Seconds without progress after which the leader doubts that the former version follows."""


class FormerVersion(NamedTuple):
    """How much of this leader's WAL the former version has, and since when."""

    lsn: Lsn = Lsn(0)
    since: Instant | None = None


def observe(view: View) -> FormerVersion:
    if not was_read(view):
        return view.recall(FormerVersion)
    found, last = view.cluster.upgrade, view.recall(FormerVersion)
    if not found.keeper or found.rollback_step != Step.FOLLOWING or found.new_primary != view.me:
        return FormerVersion()
    reached = min((at for slot in live.slots(view) if (at := slot.confirmed_flush_lsn)), default=None)
    return FormerVersion() if reached is None else last if last.lsn == reached else FormerVersion(reached, view.now)


def stalled(view: ReadView) -> bool:
    """Whether the former version has made no progress for long. One that applies a large transaction stays connected."""
    last = view.recall(FormerVersion)
    if view.since(last.since) < STALLED_AFTER or (view.server.lsn or 0) <= last.lsn:
        return False
    return any(not slot.active for slot in live.slots(view))


def is_over(view: ReadView) -> bool:
    """Whether this leader has to end the rollback, or to remove what it kept for it."""
    found = view.cluster.upgrade
    to_clear_up = found.step == Step.DONE and found.rollback_member != "" and found.rollback_step == Step.GIVEN_UP
    return to_clear_up or blocker(view) is not None


def blocker(view: ReadView) -> str | None:
    """Why this leader can no longer keep a rollback possible; None if it can, or if there is none."""
    found = view.cluster.upgrade
    if not found.keeper or found.step != Step.DONE:
        return None
    if found.new_primary != view.me:
        return f"{view.me} is the leader now, and has not kept the changes that {found.new_primary} kept for {found.keeper}"
    return live.too_far_behind(view, found.keeper)


# --- actions ---------------------------------------------------------------------------------------------------------


def keep(view: ReadView) -> Plan:
    """For the former leader. The plan shows a failure, and the agent tries again after a while."""
    found, leader, retries = view.cluster.upgrade, upstreams.leader_upstream(view), view.recall(Retries)
    if why := live.failure(view):
        noted = () if found.fault == why else (in_place.write(view, found._replace(rollback_step="", fault=why)),)
        later = replace(view, memory=view.memory.put(retries._replace(retry_at=Instant(view.now + AGAIN_AFTER))))
        return reconcile.add(reconcile.quiet(later), *noted, reason=why, alarm=True)
    if live.done(view, FollowUpgrade) and (found.rollback_step != Step.FOLLOWING or found.fault):
        return reconcile.add(
            reconcile.quiet(view), in_place.write(view, found._replace(rollback_step=Step.FOLLOWING, fault=""))
        )
    if view.server.phase is Phase.PRIMARY and _outdated(view, view.server.timeline):
        return lead_actions.start(view, Stop(timeout=view.settings.stop_timeout), "it stops, to begin a later timeline")
    if found.rollback_step == Step.FOLLOWING and view.server.phase is Phase.PRIMARY:
        return reconcile.add(reconcile.quiet(view), *_drop_slots(view), *live.watch(view))
    if view.now < retries.retry_at:
        return reconcile.quiet(view)
    if leader is None or not in_place.leader_serves(view) or view.server.phase not in (Phase.PRIMARY, Phase.DOWN):
        return lead_actions.wait_soon(view)
    conf = replace(live.following_conf(view), discard_log=True)
    job = FollowUpgrade(source=leader, conf=conf, former=True, timeline=_timeline(view))
    return lead_actions.start(view, job, f"PostgreSQL {found.former} follows {leader.name}")


def _drop_slots(view: ReadView) -> tuple[SetSlots, ...]:
    """Drops the slots of standbys that were to clone this server for a cancelled rollback: they would fill its disk."""
    physical = (slot for slot in view.server.slots if slot.type == PHYSICAL)
    left = tuple(
        slot.name for slot in physical if slot_changes.step(view, slot, None, leading=False) is slot_changes.Step.DROP
    )
    return (SetSlots(SlotPlan(drop=left)),) if left else ()


def _timeline(view: ReadView) -> int:
    """The timeline to begin before the start; 0 for none. A crashed server recovers first, and is then stopped for that."""
    control = view.server.control
    due = control is not None and control.cleanly_stopped and _outdated(view, control.last_timeline)
    return timeline_claim.free_timeline(view) if due else 0


def _outdated(view: ReadView, timeline: int | None) -> bool:
    """Whether the leader has reached this timeline. It opens a new one with each promotion, as after a power cut."""
    leader = view.cluster.leader_member
    return leader is not None and timeline is not None and timeline <= (leader.timeline or 0)


def doubt(view: ReadView) -> Plan:
    """For the leader: notes in the plan that the former version has stalled, so that the member with the former version
    checks itself.
    """
    found = view.cluster.upgrade
    why = "it has made no progress for a minute"
    return reconcile.add(
        reconcile.leading(view), in_place.write(view, found._replace(rollback_step="", fault=why)), reason=why
    )


def end(view: ReadView) -> Plan:
    """For the leader, beside its reconciliation: writes down the reason, then removes what was kept."""
    plan, found = reconcile.leading(view), view.cluster.upgrade
    if why := blocker(view):
        ended = found._replace(rollback_step=Step.GIVEN_UP, fault=why)
        return reconcile.add(plan, in_place.write(view, ended), wake_in=0.0, reason=why, alarm=True)
    if live.done(view, UnpublishUpgrade):
        return reconcile.add(plan, in_place.write(view, found._replace(rollback_member="")))
    if live.failure(view):
        return replace(plan, wake_in=lead_actions.SOON)
    return reconcile.add(plan, StartJob(UnpublishUpgrade()))
