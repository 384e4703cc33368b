"""A live upgrade: what the plan in the DCS means for this member, and which step is its next. Pure.

One standby, the new primary, becomes a server of the new version that follows the leader by logical replication. The other
standbys that have the disk space clone it beside their own data, and stay standbys of the leader. Once the new primary has
all changes, the leader stops, says so in the plan, and releases the leader lock, which the new primary acquires. Members
with a clone change over to it, and stream what was written since; all others clone the new version then.

In the plan, `fault` is the error that ends the upgrade, and `revocable` means that the handover has not happened yet. The
`keeper` is the former leader, if it keeps the old version for a rollback. `copies` are the standbys that are to clone,
and `copied` those that have: in the names of fields and jobs, a clone is called a copy. The steps are ORDERED, PUBLISHED
(the leader keeps all changes), FOLLOWING (the new primary receives them), UPGRADED (the handover) and DONE.

Invariant. One version serves, nothing acknowledged is lost, and the plan comes to an end.

Proof. Until the plan says UPGRADED, the old version's data is authoritative. The new primary is ineligible, because its data
is not the cluster's. The leader writes UPGRADED only after the new primary has received all changes and the leader's server
has stopped. It marks its data first, so that they accept no write while that may have been applied
(`ha.replication.yielding`). A member that is promoted on the old version's data first writes an error into the plan. Both
writes are conditional, so the DCS refuses one of them.

Any other failure becomes an error in the plan as well. The leader then removes what it keeps for the new version and closes
the plan, and the member that was to be the new primary clones the leader. An agent that was killed finds out from the plan
and from its local data where to continue.

The premises are those of `ha.replication.yielding`, and these:

* The leader can take its next step. Right before it stops, it checks that nobody has paused the cluster, and that it and the
  new primary can write to the DCS (`agent.last_check`). If the DCS refuses the handover all the same, it starts again.
  Once the handover is in the DCS, the new primary needs the leader lock, so the cluster waits until the DCS accepts writes.
* The new primary has all changes. The job closes the server to clients, compares both versions, and needs a clean shutdown.
* The new primary's disk keeps those changes, and nobody opens either server to clients by hand. No agent can know otherwise,
  so `docs/reference/data-safety.md` names both.
"""

from dataclasses import replace

from pgctl.ha.actions import reconcile, server_jobs, standby, waiting
from pgctl.ha.failover import failover_requests
from pgctl.ha.outage import unwritable_dcs
from pgctl.ha.replication import upstreams
from pgctl.ha.types.effects import (
    Answer,
    CancelJob,
    MarkData,
    ReleaseLease,
    Request,
    StartJob,
    WriteInitialize,
    WriteSync,
    WriteUpgrade,
)
from pgctl.ha.types.jobs import Job, Stop
from pgctl.ha.types.rule import Plan as CyclePlan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.upgrade import LIVE, SLOT_PREFIX, Step, UpgradePlan
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ABSENT_STANDBY, Phase, Slot
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import lag
from pgctl.primitives.units import show_bytes
from pgctl.upgrade.rules import in_place
from pgctl.upgrade.rules.jobs import (
    LIVE_UPGRADE_JOBS,
    BuildUpgrade,
    ChangeOver,
    CopyUpgrade,
    DropUpgradeCopy,
    FollowUpgrade,
    HandOverUpgrade,
    PrepareUpgrade,
    PublishUpgrade,
    UnpublishUpgrade,
    WatchUpgrade,
)

MAX_RETAINED_WAL = 16 * 1024**3
"""Bytes of WAL that are retained for the other version if the free space is unknown."""
_UPGRADE_IS_OVER = "the upgrade is over"


def open_plan(view: ReadView) -> UpgradePlan:
    """Returns the plan of the live upgrade that is under way, or an empty one if there is none."""
    upgrade = view.cluster.upgrade
    return upgrade if upgrade.open and upgrade.method == LIVE else UpgradePlan()


def is_new_primary(view: ReadView) -> bool:
    """Returns whether this member is the new primary of a live upgrade that has neither failed nor reached its handover."""
    upgrade = open_plan(view)
    return upgrade.revocable and not upgrade.fault and upgrade.new_primary == view.me


def should_clone(view: ReadView) -> bool:
    """Whether this standby is to clone the new version beside its own data before the handover."""
    upgrade = open_plan(view)
    return upgrade.step == Step.FOLLOWING and not upgrade.fault and view.me in upgrade.copies


def has_clone(view: ReadView) -> bool:
    """Returns whether this member has a complete clone with the system identifier of the new version's data."""
    clone_identifier = view.server.upgraded_copy
    # An emptied DCS has lost the plan, and shows only whose data are the cluster's.
    new_system_identifier = view.cluster.upgrade.new if view.cluster.upgrade.to else view.cluster.known_identifier
    return clone_identifier != "" and clone_identifier == new_system_identifier


def has_leftover_clone(view: ReadView) -> bool:
    """Returns whether this member has a clone that no upgrade needs, and that is to be removed.

    This is false right after a job has failed, so that a removal that fails is not repeated at once.
    """
    has_any_clone = view.server.upgraded_copy != ""
    return has_any_clone and not should_clone(view) and not job_failure(view)


def job_failure(view: View) -> str | None:
    """Returns why the last job of a live upgrade has failed here, or None."""
    state = view.job
    if state is None or not isinstance(state.job, LIVE_UPGRADE_JOBS):
        return None
    return state.message if state.ended and not state.ok else None


def has_succeeded(view: View, kind: type[Job]) -> bool:
    """Whether a job of this kind has just succeeded."""
    return view.job is not None and isinstance(view.job.job, kind) and view.job.ended and view.job.ok


def has_subscribed(view: View, *, closed: bool) -> bool:
    """Whether a job has just made the local server follow, either `closed` to clients or open to them."""
    job = view.job.job if view.job is not None else None
    return has_succeeded(view, FollowUpgrade) and isinstance(job, FollowUpgrade) and job.conf.closed == closed


def blocker(view: ReadView) -> str | None:
    """Returns why the leader cannot continue the upgrade, or None if it can."""
    upgrade = open_plan(view)
    cluster = view.cluster
    if why := in_place.general_blocker(view, upgrade):
        return why
    if (new_primary := cluster.member(upgrade.new_primary)) is None:
        return f"{upgrade.new_primary}, which was to get the new version, is gone"
    # Only a member on the latest timeline may take over. So for a rollback, the member with the former version must be on
    # a later timeline than this leader.
    if upgrade.is_rollback and new_primary.timeline and new_primary.timeline <= (view.server.timeline or 0):
        return (
            f"{upgrade.new_primary} does not yet run on a later timeline than {view.me}, and could not take over; "
            "try again shortly"
        )
    if missing_members := [name for name in upgrade.copies if cluster.member(name) is None]:
        return f"{', '.join(missing_members)}, which was to clone the new version, is gone"
    return wal_retention_problem(view, upgrade.new_primary) or job_failure(view)


def upgrade_slots(view: ReadView) -> tuple[Slot, ...]:
    """Returns the logical slots by which the other version follows this leader."""
    return tuple(slot for slot in view.server.slots if view.cluster.upgrade.keeps_slot(slot.name))


def has_slots_without_plan(view: ReadView) -> bool:
    """Returns whether this leader still publishes for another version, although the DCS has lost the plan.

    This is false right after a job has failed, so that a removal that fails is not repeated at once.
    """
    has_slots = any(slot.name.startswith(SLOT_PREFIX) for slot in view.server.slots)
    return has_slots and not view.cluster.upgrade.to and not job_failure(view)


def wal_retention_problem(view: ReadView, follower: str) -> str | None:
    """Returns why this leader cannot retain the WAL for the other version any longer, or None if it can.

    The limit is reached when the slots retain more WAL than there is free space left.
    """
    if any(slot.wal_status == "lost" for slot in upgrade_slots(view)):
        return f"{follower} was so far behind that the server of {view.me} has removed what it lacks"
    oldest_needed = min((slot.restart_lsn for slot in upgrade_slots(view) if slot.restart_lsn), default=None)
    retained_bytes = lag(view.server.lsn, oldest_needed) if oldest_needed and view.server.lsn else 0
    max_retained_bytes = view.server.disk.wal_free if view.server.disk else MAX_RETAINED_WAL
    if retained_bytes > max_retained_bytes:
        return f"{follower} is {show_bytes(retained_bytes)} behind, and {view.me} lacks the disk space for as much again"
    return None


def reason_to_cancel_job(view: ReadView) -> str | None:
    """Returns why the running job is to be cancelled; None if it is needed, or is not an upgrade's.

    A handover is never cancelled once it owns the server.
    """
    if view.running is None:
        return None
    match view.running.job:
        case PrepareUpgrade() | PublishUpgrade() | HandOverUpgrade() | UnpublishUpgrade() as job:
            return _reason_to_cancel_leader_job(view, job)
        case BuildUpgrade() | FollowUpgrade():
            # The member is no longer to follow another version, and there is a leader that it can clone instead.
            return _UPGRADE_IS_OVER if not _is_subscriber(view) and in_place.leader_serves(view) else None
        case WatchUpgrade() as job:
            return _reason_to_stop_watching(view, job)
        case _:
            return None


def _reason_to_cancel_leader_job(view: ReadView, job: Job) -> str | None:
    upgrade = view.cluster.upgrade
    if isinstance(job, UnpublishUpgrade):
        return "another leader is requested, which can do that too" if failover_requests.is_due(view) else None
    if isinstance(job, PrepareUpgrade):
        return in_place.general_blocker(view, upgrade) if upgrade.revocable else _UPGRADE_IS_OVER
    job_owns_server = view.busy
    if job_owns_server:
        return None
    if not upgrade.revocable:
        return _UPGRADE_IS_OVER
    return upgrade.fault or blocker(view)


def _reason_to_stop_watching(view: ReadView, job: WatchUpgrade) -> str | None:
    """Returns why this member is to stop watching its apply workers, or None."""
    upgrade = view.cluster.upgrade
    if upgrade.step == Step.UPGRADED and upgrade.new_primary == view.me:
        # The new primary first acquires the leader lock. Cancelling the job must not delay that.
        return _UPGRADE_IS_OVER if view.leads else None
    if _is_subscriber(view) and in_place.leader_serves(view):
        is_keeper = upgrade.keeper == view.me
        return None if is_keeper == job.is_kept else "a rollback begins or has ended"
    # Without a serving leader the apply workers fail, and that must not end the upgrade.
    return "there is no primary to follow"


def _is_subscriber(view: ReadView) -> bool:
    """Returns whether this member is to follow a primary of another major version by logical replication."""
    return is_new_primary(view) or view.cluster.upgrade.keeper == view.me


def subscriber_conf(view: ReadView) -> ServerConfig:
    """Returns the configuration of a server that follows another version.

    The server admits clients read-only, because libpq tries no further host after a refused login.
    """
    return replace(upstreams.primary_conf(view), read_only=True, sync_names=ABSENT_STANDBY)


def _new_version_conf(view: ReadView) -> ServerConfig:
    """Returns the configuration of the new version's server until the handover. Its WAL must not reach the archive yet."""
    is_rollback = view.cluster.upgrade.is_rollback  # then nothing must ever be restored from that WAL
    return replace(subscriber_conf(view), archive=is_rollback, discard_log=is_rollback)


def next_job(view: ReadView) -> Job | None:
    """Returns the leader's next job, or None while it waits for the new primary or for the clones."""
    upgrade = open_plan(view)
    if upgrade.fault:
        return UnpublishUpgrade()
    if upgrade.step == Step.ORDERED:
        return PublishUpgrade()
    member = view.cluster.member(upgrade.new_primary)
    new_primary = upstreams.member_as_upstream(view, member, slot=False) if member is not None else None
    if upgrade.step != Step.FOLLOWING or upgrade.unfinished_copies or new_primary is None:
        return None
    if upgrade.is_rollback and member is not None and not member.timeline:  # `blocker` needs it, and the server restarts
        return None
    timeout = view.settings.stop_timeout
    keep_rollback = upgrade.rollback_member != "" and not upgrade.is_rollback
    conf = upstreams.primary_conf(view)
    return HandOverUpgrade(
        by=upgrade.by,
        new_primary=new_primary,
        conf=conf,
        timeout=timeout,
        keep_rollback=keep_rollback,
        is_rollback=upgrade.is_rollback,
    )


# --- the leader's actions ---------------------------------------------------------------------------------------------


def write_error(view: ReadView, why: str) -> WriteUpgrade:
    return in_place.write_plan(view, view.cluster.upgrade.with_fault(why))


def take_next_step(view: ReadView) -> CyclePlan:
    """Takes the leader's next step of the upgrade, beside its reconciliation.

    A blocker is written into the plan as its error. A job that has just succeeded moves the plan to its next step. Otherwise
    the leader starts its next job, or waits for the standbys.
    """
    routine = reconcile.leader_routine(view)
    upgrade = view.cluster.upgrade
    if upgrade.step == Step.UPGRADED:
        return in_place.close_plan(view)
    why = None if upgrade.fault else blocker(view)
    if why:
        return reconcile.extend_plan(routine, write_error(view, why), wake_in=0.0, reason=why, alarm=True)
    # The cleanup after an error is complete, so the plan can be closed.
    if upgrade.fault and has_succeeded(view, UnpublishUpgrade):
        return reconcile.extend_plan(
            routine, in_place.write_plan(view, upgrade._replace(step=Step.GIVEN_UP)), reason=upgrade.fault
        )
    if upgrade.step == Step.ORDERED and has_succeeded(view, PublishUpgrade):
        return reconcile.extend_plan(routine, in_place.write_plan(view, upgrade._replace(step=Step.PUBLISHED)))
    if unwritable_dcs.is_suspected(view):
        return replace(routine, wake_in=waiting.SOON, reason=in_place.WAITS_FOR_DCS)
    job = next_job(view)
    # Only the cleanup can have failed here, as any other failure is a blocker. A later cycle repeats it.
    if job is None or job_failure(view):
        cloning_members = upgrade.unfinished_copies
        awaited_work = f"{', '.join(cloning_members)} clones" if cloning_members else f"{upgrade.new_primary} gets"
        return replace(routine, wake_in=waiting.SOON, reason=f"{awaited_work} PostgreSQL {upgrade.to}")
    return reconcile.extend_plan(routine, StartJob(job), reason=f"to PostgreSQL {upgrade.to}")


def unpublish_without_plan(view: ReadView) -> CyclePlan:
    """Removes the slots, which retain WAL, and the publications, which forbid updates of tables without a primary key."""
    return reconcile.extend_plan(reconcile.leader_routine(view), StartJob(UnpublishUpgrade()), reason="its plan is lost")


def hand_over(view: ReadView) -> CyclePlan:
    """Writes that from now on only the new version's data is authoritative, and releases the leader lock.

    The key `initialize` gets the new system identifier. In synchronous mode the key `sync` must name the new primary,
    because only a member that it names may take over. The fence is disarmed, because the server here has stopped.

    The data are marked first. If they are already, this repeats a handover that has got no answer.
    """
    upgrade = view.cluster.upgrade
    is_repeated = view.server.yields_to != ""
    writes: list[Request[Answer]] = [
        *(() if is_repeated else (MarkData(upgrade.new),)),
        in_place.write_upgraded(view),
        WriteInitialize(upgrade.new, view.cluster.revision("initialize")),
    ]
    if view.settings.synchronous:
        writes.append(WriteSync(SyncState(upgrade.new_primary), view.cluster.revision("sync")))
    release_effects = (ReleaseLease(view.cluster.revision("leader")), *reconcile.set_fence(view, armed=False))
    return CyclePlan((*writes, *release_effects), reason=f"to {upgrade.new_primary}")


def revoke_handover(view: ReadView) -> CyclePlan:
    """Writes an error into the plan. The DCS then refuses a handover that is still on its way, and the data may serve."""
    why = f"the handover from {view.me} was interrupted"
    return CyclePlan((write_error(view, why),), view.memory, wake_in=0.0, reason=why, alarm=True)


# --- the standbys' actions -----------------------------------------------------------------------------------------------


def upgrade_standby(view: ReadView) -> CyclePlan:
    """Makes this standby a server of the new version."""
    leader = upstreams.leader_upstream(view)
    if leader is None:
        return standby.follow_soon(view)
    conf = upstreams.standby_conf(view)
    upgrade = view.cluster.upgrade
    job = BuildUpgrade(
        to=upgrade.to, source=leader, conf=conf, subscriber_conf=_new_version_conf(view), yields_to=upgrade.old
    )
    return replace(server_jobs.start_job(view, job), reason=f"to PostgreSQL {job.to}")


def follow(view: ReadView) -> CyclePlan:
    """Runs the new version as a subscriber that accepts no writes, and notes in the plan once it follows.

    The subscriber is not in recovery, so its phase is PRIMARY. `publish_only` merely updates this member's key in the DCS.
    """
    upgrade = view.cluster.upgrade
    leader = upstreams.leader_upstream(view)
    if upgrade.step == Step.PUBLISHED and has_subscribed(view, closed=False):
        following_upgrade = upgrade._replace(step=Step.FOLLOWING, new=view.server.system_identifier or "")
        return reconcile.extend_plan(reconcile.publish_only(view), in_place.write_plan(view, following_upgrade))
    is_following = view.server.phase is Phase.PRIMARY and upgrade.step == Step.FOLLOWING
    if is_following:
        return reconcile.extend_plan(waiting.wait_soon(view), *_start_watching(view))
    if view.server.phase is Phase.STANDBY:
        return leave_recovery(view)
    # The job needs a leader to subscribe to, and a server that either runs or is down.
    if leader is None or view.server.phase not in (Phase.PRIMARY, Phase.DOWN):
        return waiting.wait_soon(view)
    begins_rollback = upgrade.is_rollback and upgrade.step == Step.PUBLISHED
    job = FollowUpgrade(source=leader, conf=_new_version_conf(view), is_former_version=begins_rollback)
    return server_jobs.start_job(view, job)


def leave_recovery(view: ReadView) -> CyclePlan:
    """Stops a subscriber that runs as a standby, in which no apply worker runs. It was started so before it was marked."""
    return server_jobs.start_job(view, Stop(timeout=view.settings.stop_timeout), "it stops, to leave recovery")


def _start_watching(view: ReadView) -> tuple[StartJob, ...]:
    """Returns the effect that starts to watch the apply workers, unless a job runs or the leader does not serve.

    Without a serving leader the workers fail, and that must not end the upgrade.
    """
    leader = upstreams.leader_upstream(view)
    return (StartJob(WatchUpgrade(source=leader)),) if leader and view.job is None and in_place.leader_serves(view) else ()


def cancel_job(view: ReadView) -> CyclePlan:
    """Cancels the job. A leader continues its reconciliation, which opens the new version to clients."""
    why = reason_to_cancel_job(view) or ""
    is_serving_leader = view.leads and view.server.phase is Phase.PRIMARY and not view.busy
    routine = reconcile.leader_routine(view) if is_serving_leader else reconcile.publish_only(view)
    return replace(routine, effects=(CancelJob(why), *routine.effects), reason=why)


def give_up(view: ReadView) -> CyclePlan:
    """Writes the job's error into the plan. The leader then removes what it kept, and this member follows it again."""
    why = f"{view.me}: {job_failure(view)}"
    return CyclePlan((write_error(view, why),), view.memory, wake_in=0.0, reason=why, alarm=True)


def reconcile_clone(view: ReadView) -> CyclePlan:
    """Makes the clone, removes it, or gives the upgrade up because it could not be made."""
    if has_leftover_clone(view):
        return reconcile.extend_plan(
            reconcile.standby_routine(view), StartJob(DropUpgradeCopy()), reason="it is left of an upgrade"
        )
    return give_up(view) if job_failure(view) else _clone_and_record(view)


def _clone_and_record(view: ReadView) -> CyclePlan:
    """Clones the new primary while the local server keeps running. Notes in the plan whether the clone exists."""
    upgrade = view.cluster.upgrade
    routine = reconcile.standby_routine(view)
    clone_exists = has_clone(view)
    is_recorded = view.me in upgrade.copied
    if clone_exists != is_recorded:
        other_members = tuple(name for name in upgrade.copied if name != view.me)
        updated_upgrade = upgrade._replace(copied=(*other_members, view.me) if clone_exists else other_members)
        return reconcile.extend_plan(routine, in_place.write_plan(view, updated_upgrade), wake_in=0.0)
    member = view.cluster.member(upgrade.new_primary)
    new_primary = upstreams.member_as_upstream(view, member) if member is not None else None
    if new_primary is None:
        return standby.follow_soon(view)
    # The clone gets a slot even in a cluster that uses none. It retains the WAL that is written until the handover.
    source = replace(new_primary, slot=slot_name(view.me))
    return reconcile.extend_plan(
        routine, StartJob(CopyUpgrade(to=upgrade.to, source=source)), reason=f"from {new_primary.name}"
    )


def stop_cloning(view: View) -> CyclePlan:
    return reconcile.extend_plan(
        reconcile.publish_only(view), CancelJob("the upgrade no longer needs it, or there is no leader")
    )


def change_over(view: View) -> CyclePlan:
    """Replaces this standby's data by its clone of the new version. It then streams what was written since."""
    return server_jobs.start_job(view, ChangeOver(conf=upstreams.standby_conf(view)))
