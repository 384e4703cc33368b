"""The rollback from a live upgrade: who keeps the former version, and for how long the cluster can return to it. Pure.

The former leader's server starts again on its own data, read-only, and follows the new version. A rollback is a live
upgrade whose new primary has its version already, so its steps are in `live`.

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

from pgctl.ha.actions import reconcile, server_jobs, timeline_claim, waiting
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

RETRY_AFTER = 30.0
"""Seconds until the former version tries again to follow the new one."""
STALLED_AFTER = 60.0
"""Seconds without progress after which the leader doubts that the former version follows."""


class FormerVersionProgress(NamedTuple):
    """How much of this leader's WAL the former version has, and since when."""

    lsn: Lsn = Lsn(0)
    since: Instant | None = None


def observe(view: View) -> FormerVersionProgress:
    """Notes how much of this leader's WAL the former version has confirmed, and since when that has not changed."""
    if not was_read(view):
        return view.recall(FormerVersionProgress)
    upgrade = view.cluster.upgrade
    last = view.recall(FormerVersionProgress)
    if not upgrade.keeper or upgrade.rollback_step != Step.FOLLOWING or upgrade.new_primary != view.me:
        return FormerVersionProgress()
    confirmed = min((lsn for slot in live.upgrade_slots(view) if (lsn := slot.confirmed_flush_lsn)), default=None)
    if confirmed is None:
        return FormerVersionProgress()
    return last if last.lsn == confirmed else FormerVersionProgress(confirmed, view.now)


def is_stalled(view: ReadView) -> bool:
    """Whether the former version has made no progress for long. One that applies a large transaction stays connected."""
    last = view.recall(FormerVersionProgress)
    if view.since(last.since) < STALLED_AFTER or (view.server.lsn or 0) <= last.lsn:
        return False
    return any(not slot.active for slot in live.upgrade_slots(view))


def needs_ending(view: ReadView) -> bool:
    """Whether this leader has to end the rollback, or to remove what it kept for it."""
    upgrade = view.cluster.upgrade
    needs_cleanup = upgrade.step == Step.DONE and upgrade.rollback_member != "" and upgrade.rollback_step == Step.GIVEN_UP
    return needs_cleanup or blocker(view) is not None


def blocker(view: ReadView) -> str | None:
    """Returns why this leader can no longer keep a rollback possible; None if it can, or if there is none."""
    upgrade = view.cluster.upgrade
    if not upgrade.keeper or upgrade.step != Step.DONE:
        return None
    if upgrade.new_primary != view.me:
        return (
            f"{view.me} is the leader now, and has not kept the changes that {upgrade.new_primary} kept for {upgrade.keeper}"
        )
    return live.wal_retention_problem(view, upgrade.keeper)


# --- actions ---------------------------------------------------------------------------------------------------------


def keep_following(view: ReadView) -> Plan:
    """Keeps the former leader's server following the new version. After a failure it notes that in the plan, and retries
    later.
    """
    upgrade = view.cluster.upgrade
    leader = upstreams.leader_upstream(view)
    retries = view.recall(Retries)
    if why := live.job_failure(view):
        writes = () if upgrade.fault == why else (in_place.write_plan(view, upgrade._replace(rollback_step="", fault=why)),)
        with_retry = replace(view, memory=view.memory.put(retries._replace(retry_at=Instant(view.now + RETRY_AFTER))))
        return reconcile.extend_plan(reconcile.publish_only(with_retry), *writes, reason=why, alarm=True)
    if live.has_succeeded(view, FollowUpgrade) and (upgrade.rollback_step != Step.FOLLOWING or upgrade.fault):
        return reconcile.extend_plan(
            reconcile.publish_only(view), in_place.write_plan(view, upgrade._replace(rollback_step=Step.FOLLOWING, fault=""))
        )
    if view.server.phase is Phase.PRIMARY and _leader_has_reached(view, view.server.timeline):
        return server_jobs.start_job(view, Stop(timeout=view.settings.stop_timeout), "it stops, to begin a later timeline")
    if upgrade.rollback_step == Step.FOLLOWING and view.server.phase is Phase.PRIMARY:
        return reconcile.extend_plan(reconcile.publish_only(view), *_drop_unwanted_slots(view), *live.start_watching(view))
    if view.now < retries.retry_at:
        return reconcile.publish_only(view)
    if leader is None or not in_place.leader_serves(view) or view.server.phase not in (Phase.PRIMARY, Phase.DOWN):
        return waiting.wait_soon(view)
    conf = replace(live.subscriber_conf(view), discard_log=True)
    job = FollowUpgrade(source=leader, conf=conf, is_former_version=True, timeline=_timeline_to_begin(view))
    return server_jobs.start_job(view, job, f"PostgreSQL {upgrade.former} follows {leader.name}")


def _drop_unwanted_slots(view: ReadView) -> tuple[SetSlots, ...]:
    """Drops the slots of standbys that were to clone this server for a cancelled rollback: they would fill its disk."""
    physical = (slot for slot in view.server.slots if slot.type == PHYSICAL)
    unwanted = tuple(
        slot.name for slot in physical if slot_changes.step(view, slot, None, leading=False) is slot_changes.Step.DROP
    )
    return (SetSlots(SlotPlan(drop=unwanted)),) if unwanted else ()


def _timeline_to_begin(view: ReadView) -> int:
    """Returns the timeline that the former version has to begin before it starts, or 0 for none.

    A crashed server recovers first, and is then stopped to begin the timeline.
    """
    control = view.server.control
    due = control is not None and control.cleanly_stopped and _leader_has_reached(view, control.last_timeline)
    return timeline_claim.free_timeline(view) if due else 0


def _leader_has_reached(view: ReadView, timeline: int | None) -> bool:
    """Whether the leader has reached this timeline. It opens a new one with each promotion, as after a power cut."""
    leader = view.cluster.leader_member
    return leader is not None and timeline is not None and timeline <= (leader.timeline or 0)


def record_stall(view: ReadView) -> Plan:
    """Has the leader note in the plan that the former version has stalled. Its member then checks itself."""
    upgrade = view.cluster.upgrade
    why = "it has made no progress for a minute"
    return reconcile.extend_plan(
        reconcile.leader_routine(view), in_place.write_plan(view, upgrade._replace(rollback_step="", fault=why)), reason=why
    )


def end(view: ReadView) -> Plan:
    """Has the leader end the rollback, beside its reconciliation. It records the reason, and then removes what it kept."""
    plan = reconcile.leader_routine(view)
    upgrade = view.cluster.upgrade
    if why := blocker(view):
        ended = upgrade._replace(rollback_step=Step.GIVEN_UP, fault=why)
        return reconcile.extend_plan(plan, in_place.write_plan(view, ended), wake_in=0.0, reason=why, alarm=True)
    if live.has_succeeded(view, UnpublishUpgrade):
        return reconcile.extend_plan(plan, in_place.write_plan(view, upgrade._replace(rollback_member="")))
    if live.job_failure(view):
        return replace(plan, wake_in=waiting.SOON)
    return reconcile.extend_plan(plan, StartJob(UnpublishUpgrade()))
