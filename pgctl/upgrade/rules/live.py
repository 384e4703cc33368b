"""A live upgrade: what the plan in the DCS means for this member, and which step is its next. Pure.

The leader has a standby, `first`, become a server of the new version that follows by logical replication. The other standbys
that have the disk space clone it beside their own data, and stay standbys of the leader. Then, once `first` has all, the
leader stops, says so in the plan, and releases the leader lock, which `first` acquires. Members with a clone change over to
it, and stream what was written since; all others clone the new version then.

Invariant. One version serves, nothing acknowledged is lost, and the plan comes to an end.

Proof. Until the plan says UPGRADED the old version's data is authoritative, and `first` is ineligible: its data is not the
cluster's. The leader writes UPGRADED only after a stop before which `first` had all, and starts no server afterwards, for
its own data is no longer authoritative. A member promoted on the old version's data writes an error into the plan first.
Both writes are compared with what was read, so one of them is refused. Any other failure becomes an error as well: the
leader then removes what it keeps for the new version and closes the plan, and `first` clones the leader. An agent that is
killed finds by the plan, and by the data here, where to continue.
"""

from dataclasses import replace

from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import reconcile
from pgctl.ha.failover import failover_requests
from pgctl.ha.replication import upstreams
from pgctl.ha.types.effects import (
    Answer,
    CancelJob,
    ReleaseLease,
    Request,
    StartJob,
    WriteInitialize,
    WriteSync,
    WriteUpgrade,
)
from pgctl.ha.types.jobs import Job
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.upgrade import FORMAT, LIVE, Step, UpgradePlan
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import lag
from pgctl.primitives.units import show_bytes
from pgctl.upgrade.rules import in_place
from pgctl.upgrade.rules.jobs import (
    LIVE_UPGRADE,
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

NOBODY = "pgctl_read_only"
"""The synchronous standby of a server that only follows. There is none, so a client that overrides the read-only default
gets no acknowledgement for a write that would be lost.
"""
MOST_KEPT = 16 * 1024**3
"""Bytes of WAL that are retained for the other version if the free space is unknown."""


def open_plan(view: ReadView) -> UpgradePlan:
    """The plan of the live upgrade that is under way; an empty one if there is none."""
    found = view.cluster.upgrade
    return found if found.open and found.method == LIVE else UpgradePlan()


def is_first(view: ReadView) -> bool:
    """Whether this member is to get, or has, the new version, and nothing has failed."""
    found = open_plan(view)
    return found.revocable and not found.fault and found.new_primary == view.me


def clones_here(view: ReadView) -> bool:
    """Whether this standby is to clone the new version beside its own data before the handover."""
    found = open_plan(view)
    return found.step == Step.FOLLOWING and not found.fault and view.me in found.copies


def has_clone(view: ReadView) -> bool:
    """Whether this member has a clone of the data that the last plan names."""
    return view.server.upgraded_copy != "" and view.server.upgraded_copy == view.cluster.upgrade.new


def clone_left_over(view: ReadView) -> bool:
    """Whether a clone is left that no upgrade needs; not right after its removal failed."""
    return view.server.upgraded_copy != "" and not clones_here(view) and not failure(view)


def failure(view: View) -> str | None:
    """Why the last step here failed; None if none did."""
    job = view.job
    return job.message if job is not None and isinstance(job.job, LIVE_UPGRADE) and job.ended and not job.ok else None


def done(view: View, kind: type[Job]) -> bool:
    """Whether a job of this kind has just succeeded."""
    return view.job is not None and isinstance(view.job.job, kind) and view.job.ended and view.job.ok


def blocker(view: ReadView) -> str | None:
    """Why the leader cannot continue the upgrade; None if it can."""
    found, cluster = open_plan(view), view.cluster
    if why := in_place.general_blocker(view, found):
        return why
    if (first := cluster.member(found.new_primary)) is None:
        return f"{found.new_primary}, which was to get the new version, is gone"
    if found.returns and (first.timeline or 0) <= (view.server.timeline or 0):
        return (
            f"{found.new_primary} does not yet run on a later timeline than {view.me}, and could not take over; "
            "try again shortly"
        )
    if gone := [name for name in found.copies if cluster.member(name) is None]:
        return f"{', '.join(gone)}, which was to clone the new version, is gone"
    return too_far_behind(view, found.new_primary) or failure(view)


def slots(view: ReadView) -> tuple[Slot, ...]:
    """The slots by which the other version follows this leader."""
    return tuple(slot for slot in view.server.slots if view.cluster.upgrade.keeps_slot(slot.name))


def too_far_behind(view: ReadView, follower: str) -> str | None:
    """Why this leader cannot keep the WAL for the other version any longer; None if it can."""
    if any(slot.wal_status == "lost" for slot in slots(view)):
        return f"{follower} was so far behind that the server of {view.me} has removed what it lacks"
    begins = min((slot.restart_lsn for slot in slots(view) if slot.restart_lsn), default=None)
    kept = lag(view.server.lsn, begins) if begins and view.server.lsn else 0
    if kept > (view.server.disk.wal_free if view.server.disk else MOST_KEPT):
        return f"{follower} is {show_bytes(kept)} behind, and {view.me} lacks the disk space for as much again"
    return None


def needless(view: ReadView) -> str | None:
    """Why the job under way is to end; None if it is needed, or is not an upgrade's. The switch itself is never ended."""
    if view.running is None:
        return None
    found, over = view.cluster.upgrade, "the upgrade is over"
    follows = is_first(view) or found.keeper == view.me
    match view.running.job:
        case PrepareUpgrade():
            return in_place.general_blocker(view, found) if found.revocable else over
        case PublishUpgrade() | HandOverUpgrade() if not view.busy:
            return (found.fault or blocker(view)) if found.revocable else over
        case UnpublishUpgrade() if failover_requests.due(view):
            return "another leader is requested, which can do that too"
        case BuildUpgrade() | FollowUpgrade() if not follows and in_place.leader_serves(view):
            return over
        case WatchUpgrade() if found.step == Step.UPGRADED and found.new_primary == view.me:
            return over if view.leads else None  # nothing may delay the leader lock
        case WatchUpgrade() if not (follows and in_place.leader_serves(view)):
            return "there is no primary to follow"
        case _:
            return None


def following_conf(view: ReadView) -> ServerConfig:
    """For a server that follows another version. It admits clients, as libpq tries no further host after a refused login."""
    conf = upstreams.primary_conf(view)
    if view.cluster.upgrade.format < FORMAT:  # the leader's sessions there would wait for NOBODY
        return replace(conf, closed=True, sync_names="")
    return replace(conf, read_only=True, sync_names=NOBODY)


def next_job(view: ReadView) -> Job | None:
    """The leader's next job; None while it waits for `first` or for the clones."""
    found = open_plan(view)
    if found.fault:
        return UnpublishUpgrade()
    if found.step == Step.ORDERED:
        return PublishUpgrade()
    member = view.cluster.member(found.new_primary)
    first = upstreams.upstream_of(view, member, slot=False) if member is not None else None
    if found.step != Step.FOLLOWING or found.copying or first is None:
        return None
    timeout = view.settings.stop_timeout
    keep, conf = found.rollback_member != "" and not found.returns, upstreams.primary_conf(view)
    return HandOverUpgrade(by=found.by, first=first, conf=conf, timeout=timeout, keep_former=keep, returns=found.returns)


# --- the leader's actions ---------------------------------------------------------------------------------------------


def with_error(view: ReadView, why: str) -> WriteUpgrade:
    return in_place.write(view, view.cluster.upgrade.failed(why))


def next_step(view: ReadView) -> Plan:
    """The leader's next step, beside its reconciliation."""
    plan, found = reconcile.leading(view), view.cluster.upgrade
    if found.step == Step.UPGRADED:
        return in_place.close(view)
    why = None if found.fault else blocker(view)
    if why:
        return reconcile.add(plan, with_error(view, why), wake_in=0.0, reason=why, alarm=True)
    if found.fault and done(view, UnpublishUpgrade):
        return reconcile.add(plan, in_place.write(view, found._replace(step=Step.GIVEN_UP)), reason=found.fault)
    if found.step == Step.ORDERED and done(view, PublishUpgrade):
        return reconcile.add(plan, in_place.write(view, found._replace(step=Step.PUBLISHED)))
    job = next_job(view)
    if job is None or failure(view):
        waits_for = f"{', '.join(found.copying)} clones" if found.copying else f"{found.new_primary} gets"
        return replace(plan, wake_in=lead_actions.SOON, reason=f"{waits_for} PostgreSQL {found.to}")
    return reconcile.add(plan, StartJob(job), reason=f"to PostgreSQL {found.to}")


def hand_over(view: ReadView) -> Plan:
    """Writes that from now on only the new version's data is authoritative, and releases the leader lock."""
    found = view.cluster.upgrade
    written: list[Request[Answer]] = [
        in_place.write_upgraded(view),
        WriteInitialize(found.new, view.cluster.revision("initialize")),
    ]
    if view.settings.synchronous:
        written.append(WriteSync(SyncState(found.new_primary), view.cluster.revision("sync")))
    released = (ReleaseLease(view.cluster.revision("leader")), *reconcile.fence(view, armed=False))
    return Plan((*written, *released), reason=f"to {found.new_primary}")


# --- the standbys' actions -----------------------------------------------------------------------------------------------


def build(view: ReadView) -> Plan:
    """Makes this standby a server of the new version."""
    leader = upstreams.leader_upstream(view)
    if leader is None:
        return lead_actions.follow_soon(view)
    job = BuildUpgrade(to=view.cluster.upgrade.to, source=leader, conf=upstreams.standby_conf(view))
    return replace(lead_actions.start(view, job), reason=f"to PostgreSQL {job.to}")


def follow(view: ReadView) -> Plan:
    """Keeps the server from accepting writes, and reports once it follows."""
    found, leader = view.cluster.upgrade, upstreams.leader_upstream(view)
    if found.step == Step.PUBLISHED and done(view, FollowUpgrade):
        known = found._replace(step=Step.FOLLOWING, new=view.server.system_identifier or "")
        return reconcile.add(reconcile.quiet(view), in_place.write(view, known))
    settled = view.server.phase is Phase.PRIMARY and found.step == Step.FOLLOWING
    if settled:
        return reconcile.add(lead_actions.wait_soon(view), *watch(view))
    if leader is None or view.server.phase not in (Phase.PRIMARY, Phase.DOWN):
        return lead_actions.wait_soon(view)
    return lead_actions.start(view, FollowUpgrade(source=leader, conf=replace(following_conf(view), archive=False)))


def watch(view: ReadView) -> tuple[StartJob, ...]:
    """Starts to watch the apply workers. While the leader does not serve they fail through no fault of the upgrade."""
    return (StartJob(WatchUpgrade()),) if view.job is None and in_place.leader_serves(view) else ()


def cancel_job(view: ReadView) -> Plan:
    """A leader continues its reconciliation, which opens the new version to clients."""
    why, leading = needless(view) or "", view.leads and view.server.phase is Phase.PRIMARY and not view.busy
    plan = reconcile.leading(view) if leading else reconcile.quiet(view)
    return replace(plan, effects=(CancelJob(why), *plan.effects), reason=why)


def give_up(view: ReadView) -> Plan:
    """The leader then removes what it kept, and this member follows it again."""
    why = f"{view.me}: {failure(view)}"
    return Plan((with_error(view, why),), view.memory, wake_in=0.0, reason=why, alarm=True)


def reconcile_clone(view: ReadView) -> Plan:
    """Makes the clone, removes it, or gives the upgrade up because it could not be made."""
    if clone_left_over(view):
        return reconcile.add(reconcile.following(view), StartJob(DropUpgradeCopy()), reason="it is left of an upgrade")
    return give_up(view) if failure(view) else _copy(view)


def _copy(view: ReadView) -> Plan:
    """Clones while the server keeps running as a standby. The plan says whether there is a clone."""
    found, plan = view.cluster.upgrade, reconcile.following(view)
    if (having := has_clone(view)) != (view.me in found.copied):
        others = tuple(name for name in found.copied if name != view.me)
        known = found._replace(copied=(*others, view.me) if having else others)
        return reconcile.add(plan, in_place.write(view, known), wake_in=0.0)
    member = view.cluster.member(found.new_primary)
    first = upstreams.upstream_of(view, member) if member is not None else None
    if first is None:
        return lead_actions.follow_soon(view)
    slotted = replace(first, slot=slot_name(view.me))  # also where none are used: it keeps what is written until then
    return reconcile.add(plan, StartJob(CopyUpgrade(to=found.to, source=slotted)), reason=f"from {first.name}")


def stop_cloning(view: View) -> Plan:
    return reconcile.add(reconcile.quiet(view), CancelJob("the upgrade no longer needs it, or there is no leader"))


def change_over(view: View) -> Plan:
    """Changes over to the clone. The leader sends what was written since."""
    return lead_actions.start(view, ChangeOver(conf=upstreams.standby_conf(view)))
