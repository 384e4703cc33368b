"""This module keeps a rollback from a live upgrade possible, and decides when it no longer is. It is pure.

After the handover the former leader, the plan's `keeper`, starts its server again on its old data, and subscribes to the new
version. Its roles and rights are those of the handover, so it lets no client in. The rollback itself is a live upgrade whose
new primary has its version already, so its steps are in `live`.

In the plan in the DCS, `rollback_step` is FOLLOWING while the keeper follows, empty while it has yet to subscribe (again),
and GIVEN_UP once no rollback is possible. `fault` says why the keeper does not follow, and `missing` what it lacks.

Invariant. The former version never keeps the new one from serving, and never accepts writes before its data is authoritative
again.

Proof. The keeper's data are marked to yield, so no rule makes it the leader, even if the DCS is emptied. Its tags keep the
others from waiting for it. The new leader retains WAL for the keeper, and gives up the rollback when that WAL is larger than
the free space. Any other leader has not retained the WAL, and gives up the rollback too. A rollback that fails restores the
plan as it was.

Only data on the latest timeline is eligible. So whenever the leader has reached the keeper's timeline, the keeper begins a
later one, and the leader hands over only to a keeper that is on a later timeline.

The premises are those of `ha.replication.yielding` and of `live`. The keeper's sessions are read-only too, and a commit
waits for a standby that does not exist. The gate starts no subscriber otherwise, and `docs/internals/upgrades.md` names the
exception.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.actions import reconcile, server_jobs, timeline_claim, waiting
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import upstreams
from pgctl.ha.slots import slot_changes
from pgctl.ha.slots.wanted_slots import PHYSICAL
from pgctl.ha.types.effects import SetSlots, StartJob, WriteUpgrade
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.rule import Plan as CyclePlan
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.features.upgrade import Step
from pgctl.model.server.server_config import SlotPlan, Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant
from pgctl.upgrade.rules import in_place, live
from pgctl.upgrade.rules.jobs import FollowUpgrade, UnpublishUpgrade, WatchUpgrade

RETRY_AFTER = 30.0
"""Seconds until the former version tries again to follow the new one."""
STALLED_AFTER = 60.0
"""Seconds without progress after which the leader doubts that the former version follows."""


class FormerVersionProgress(NamedTuple):
    """The leader remembers the `lsn` up to which the former version has confirmed the WAL, and when it last changed."""

    lsn: Lsn = Lsn(0)
    since: Instant | None = None


def observe(view: View) -> FormerVersionProgress:
    """Notes how much of this leader's WAL the former version has confirmed, and since when that has not changed.

    Only the new primary tracks this, and only while the keeper follows. Otherwise the result is empty.
    """
    if not was_read(view):
        return view.recall(FormerVersionProgress)
    upgrade = view.cluster.upgrade
    progress = view.recall(FormerVersionProgress)
    if not upgrade.keeper or upgrade.rollback_step != Step.FOLLOWING or upgrade.new_primary != view.me:
        return FormerVersionProgress()
    confirmed_lsns = [slot.confirmed_flush_lsn for slot in live.upgrade_slots(view) if slot.confirmed_flush_lsn]
    confirmed_lsn = min(confirmed_lsns, default=None)
    if confirmed_lsn is None:
        return FormerVersionProgress()
    return progress if progress.lsn == confirmed_lsn else FormerVersionProgress(confirmed_lsn, view.now)


def is_stalled(view: ReadView) -> bool:
    """Returns whether the former version lags, has made no progress for long, and has a slot without a connection.

    A subscriber that applies a large transaction makes no visible progress either, but it stays connected.
    """
    progress = view.recall(FormerVersionProgress)
    has_confirmed_all_wal = (view.server.lsn or 0) <= progress.lsn
    if view.since(progress.since) < STALLED_AFTER or has_confirmed_all_wal:
        return False
    return any(not slot.active for slot in live.upgrade_slots(view))


def needs_ending(view: ReadView) -> bool:
    """Whether this leader has to end the rollback, or to remove what it kept for it."""
    upgrade = view.cluster.upgrade
    # `end` clears `rollback_member` once the publications and slots are removed.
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


def keep_following(view: ReadView) -> CyclePlan:
    """Keeps the former leader's server subscribed to the new version, and notes in the plan whether it follows.

    The subscriber is not in recovery, so its phase is PRIMARY. `publish_only` merely updates this member's key in the DCS.
    """
    upgrade = view.cluster.upgrade
    leader = upstreams.leader_upstream(view)
    retries = view.recall(Retries)
    if why := live.job_failure(view):
        return _record_failure_and_retry(view, retries, why)
    # Every watch begins with the job that subscribes, which also closes a server that a cancelled rollback has opened.
    if live.has_subscribed(view, closed=True):
        following_plan = upgrade._replace(rollback_step=Step.FOLLOWING, fault="")
        writes = () if upgrade.rollback_step == Step.FOLLOWING else (in_place.write_plan(view, following_plan),)
        watch = (StartJob(WatchUpgrade(source=leader, is_kept=True)),) if leader is not None else ()
        return reconcile.extend_plan(reconcile.publish_only(view), *writes, *watch)
    if view.server.phase is Phase.PRIMARY and _leader_has_reached(view, view.server.timeline):
        return server_jobs.start_job(view, Stop(timeout=view.settings.stop_timeout), "it stops, to begin a later timeline")
    if view.server.phase is Phase.STANDBY:
        return live.leave_recovery(view)
    if view.running is not None and upgrade.rollback_step == Step.FOLLOWING:  # the steady state: the server is only watched
        return reconcile.extend_plan(reconcile.publish_only(view), *_record_missing(view), *_drop_unwanted_slots(view))
    return _subscribe(view, leader, retries)


def _subscribe(view: ReadView, leader: Upstream | None, retries: Retries) -> CyclePlan:
    """Starts the job that subscribes the former version to the leader.

    It waits for the delay after a failure, for a leader that serves, and for a local server that either runs or is down.
    """
    upgrade = view.cluster.upgrade
    if view.now < retries.retry_at:
        return reconcile.publish_only(view)
    if leader is None or not in_place.leader_serves(view) or view.server.phase not in (Phase.PRIMARY, Phase.DOWN):
        return waiting.wait_soon(view)
    # `discard_log` keeps this server's WAL out of the archive, because nothing must be restored from it.
    conf = replace(live.subscriber_conf(view), closed=True, discard_log=True)
    job = FollowUpgrade(source=leader, conf=conf, is_former_version=True, timeline=_timeline_to_begin(view))
    return server_jobs.start_job(view, job, f"PostgreSQL {upgrade.former} follows {leader.name}")


def _record_failure_and_retry(view: ReadView, retries: Retries, why: str) -> CyclePlan:
    """Writes into the plan why the former version does not follow, unless it says so already, and schedules a retry."""
    upgrade = view.cluster.upgrade
    failed_plan = upgrade._replace(rollback_step="", fault=why)
    writes = () if upgrade.fault == why else (in_place.write_plan(view, failed_plan),)
    retry_at = Instant(view.now + RETRY_AFTER)
    view_with_retry = replace(view, memory=view.memory.put(retries._replace(retry_at=retry_at)))
    return reconcile.extend_plan(reconcile.publish_only(view_with_retry), *writes, reason=why, alarm=True)


def _record_missing(view: ReadView) -> tuple[WriteUpgrade, ...]:
    """Returns the write that tells everybody what the former version lacks, if the watching job has found that changed."""
    upgrade = view.cluster.upgrade
    missing = view.running.missing if view.running is not None else None
    updated_plan = upgrade if missing is None else upgrade.with_missing(missing)
    return () if updated_plan == upgrade else (in_place.write_plan(view, updated_plan),)


def _drop_unwanted_slots(view: ReadView) -> tuple[SetSlots, ...]:
    """Drops the slots of standbys that were to clone this server for a cancelled rollback: they would fill its disk."""
    physical_slots = (slot for slot in view.server.slots if slot.type == PHYSICAL)
    unwanted = tuple(
        slot.name
        for slot in physical_slots
        if slot_changes.choose_step(view, slot, None, leading=False) is slot_changes.Step.DROP
    )
    return (SetSlots(SlotPlan(drop=unwanted)),) if unwanted else ()


def _timeline_to_begin(view: ReadView) -> int:
    """Returns the timeline that the former version has to begin before it starts, or 0 for none.

    A server that has crashed, or was a standby, recovers first, and is then stopped to begin the timeline.
    """
    control = view.server.control
    needs_later_timeline = (
        control is not None and control.state == "shut down" and _leader_has_reached(view, control.last_timeline)
    )
    return timeline_claim.free_timeline(view) if needs_later_timeline else 0


def _leader_has_reached(view: ReadView, timeline: int | None) -> bool:
    """Returns whether the leader is on this timeline or a later one.

    The leader's timeline advances with each promotion, for example when it returns after a power cut.
    """
    leader = view.cluster.leader_member
    return leader is not None and timeline is not None and timeline <= (leader.timeline or 0)


def record_stall(view: ReadView) -> CyclePlan:
    """Has the leader note in the plan that the former version has stalled, which makes the keeper subscribe again."""
    upgrade = view.cluster.upgrade
    why = "it has made no progress for a minute"
    return reconcile.extend_plan(
        reconcile.leader_routine(view), in_place.write_plan(view, upgrade._replace(rollback_step="", fault=why)), reason=why
    )


def end(view: ReadView) -> CyclePlan:
    """Has the leader end the rollback, beside its reconciliation. It records the reason, and then removes what it kept."""
    routine = reconcile.leader_routine(view)
    upgrade = view.cluster.upgrade
    if why := blocker(view):
        ended_plan = upgrade._replace(rollback_step=Step.GIVEN_UP, fault=why)
        return reconcile.extend_plan(routine, in_place.write_plan(view, ended_plan), wake_in=0.0, reason=why, alarm=True)
    if live.has_succeeded(view, UnpublishUpgrade):
        return reconcile.extend_plan(routine, in_place.write_plan(view, upgrade._replace(rollback_member="")))
    if live.job_failure(view):
        return replace(routine, wake_in=waiting.SOON)  # a later cycle repeats the cleanup
    return reconcile.extend_plan(routine, StartJob(UnpublishUpgrade()))
