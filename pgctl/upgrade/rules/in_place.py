"""This module decides a member's next step in an upgrade in place, from the plan in the DCS. It is pure.

The leader prepares an empty data directory of the new version, stops its server, and runs pg_upgrade. The other members then
clone it. `live` shares some functions of this module, among them those for members that are left with old data.

In the plan, `old` and `new` are the system identifiers of the two versions' data. The plan is `revocable` until the new data
is authoritative. Its steps are ORDERED (the directory is prepared), UPGRADING (pg_upgrade runs), UPGRADED and DONE.

An action returns a `CyclePlan`: the effects of one cycle. `reconcile.leader_routine` is the usual `CyclePlan` of a leader,
and `wake_in=0.0` starts the next cycle at once.

Invariant. Only one version serves clients, and the plan comes to an end.

Proof. The leader stops its server before its data is upgraded. One conditional write to the plan (UPGRADED) makes the new
data authoritative, and no server starts on it before. A member that is promoted on the old data first closes the plan, also
by a conditional write. So the DCS refuses one of the two writes. Until UPGRADED the old data is complete, on the leader and
on every standby, because the shutdown was clean. After UPGRADED every other member clones the new data. A member that finds
the plan half done continues according to the state of its own data.

The premises are these:

* Nobody has paused the cluster, and the DCS accepts writes. The leader checks both right before it stops
  (`agent.last_check`), and ignores a later pause. It tries a write again after pg_upgrade, and restores the old data if
  that fails. If only the write of UPGRADED fails, the cluster waits for the DCS, which may have applied it all the same.
* The shutdown was clean. The job runs pg_upgrade only then.
* Members with the old data learn of UPGRADED, and mark them (`ha.replication.yielding`). One that was away needs the plan
  for that. `docs/reference/data-safety.md` names what happens if the DCS has lost it.
"""

from dataclasses import replace

from pgctl.ha import irreversible
from pgctl.ha.actions import data as data_actions
from pgctl.ha.actions import reconcile, server_jobs, timeline_claim, waiting
from pgctl.ha.facts import server as server_facts
from pgctl.ha.outage import unwritable_dcs
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import divergence, own_data, remote_primary, upstreams
from pgctl.ha.sync import next_step
from pgctl.ha.types.effects import StartJob, WriteInitialize, WriteUpgrade
from pgctl.ha.types.jobs import Owns, Rebuild
from pgctl.ha.types.rule import Plan as CyclePlan
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.upgrade import AUTOMATIC, IN_PLACE, LIVE, Step, UpgradePlan
from pgctl.model.members.member import state_phrase
from pgctl.model.overview import pictures
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.pictures import Picture
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import timelines
from pgctl.primitives.units import show_bytes
from pgctl.upgrade.rules import assignment
from pgctl.upgrade.rules.jobs import DropUpgradeCopy, HandOverUpgrade, PrepareUpgrade, UpgradeData
from pgctl.verdict import availability

WAITS_FOR_DCS = "it waits: the DCS accepts no writes"
_UNLIMITED_LAG = 2**63
"""This stands in for `maximum_lag_on_failover` where a standby's lag is not to count as a problem."""


def open_plan(view: ReadView) -> UpgradePlan:
    """Returns the plan of the upgrade in place that is under way, or an empty one if there is none."""
    upgrade = view.cluster.upgrade
    return upgrade if upgrade.open and upgrade.method == IN_PLACE else UpgradePlan()


def blocker(view: ReadView) -> str | None:
    """Returns why a leader whose server runs has to give up the upgrade, or None. A standby's lag only makes it wait."""
    upgrade = open_plan(view)
    cluster = view.cluster
    if not upgrade.revocable:
        return None
    job_failure = view.ended.message if view.ended is not None and not view.ended.ok else None
    cluster_without_lag_limit = cluster._replace(settings=cluster.settings._replace(maximum_lag_on_failover=_UNLIMITED_LAG))
    return general_blocker(view, upgrade) or job_failure or _problems_of_standbys(view, cluster_without_lag_limit)


def general_blocker(view: ReadView, upgrade: UpgradePlan) -> str | None:
    """Returns what prevents an upgrade to another major version, live or in place; None if nothing does."""
    if upgrade.leader != view.me:
        return f"{view.me} is the leader now, not {upgrade.leader}"
    if remote_primary.standby_cluster(view) is not None:
        return "this is a standby cluster: its remote primary has to be upgraded first"
    if view.cluster.failover_request is not None:
        return "a switchover or failover is requested"
    return assignment.strict_mode_blocker(view.cluster, upgrade.copies, upgrade.new_primary)


def reason_to_wait(view: ReadView) -> str | None:
    """Returns why the leader does not stop its server for pg_upgrade yet, or None.

    It waits for standbys that are far behind, because the write downtime would last until they have all WAL. It also waits
    for logical slots without a consumer, which pg_upgrade would refuse.
    """
    if not view.server.queried:
        return "the server cannot be asked for its logical slots"
    idle_slots = [slot.name for slot in view.server.slots if slot.plugin and not slot.active and not slot.temporary]
    slot_problem = f"no consumer is connected to the logical slot {', '.join(idle_slots)}" if idle_slots else ""
    problems = [problem for problem in (_problems_of_standbys(view, view.cluster), slot_problem) if problem]
    return "; ".join(problems) or None


def _problems_of_standbys(view: View, cluster: Cluster) -> str | None:
    """Returns the problems of all other members as one text, or None if they have none."""
    picture = pictures.draw(cluster)
    problems_by_member = {**_possibly_lagging_standbys(picture), **availability.problems_by_member(picture)}
    problems: list[str] = []
    for name, member_problems in problems_by_member.items():
        if name != view.me:
            problems.extend(member_problems)
    return "; ".join(problems) or None


def _possibly_lagging_standbys(picture: Picture) -> dict[str, list[str]]:
    """Returns a problem for each standby whose lag is unknown and may be large, because the shutdown would wait for it.

    The WAL position in a standby's member key may be old, so it gives an upper bound of the lag.
    """
    cluster = picture.cluster
    problems: dict[str, list[str]] = {}
    for standby in picture.members.values():
        member = standby.member
        # Skip a standby that lags on purpose, one whose lag is known, and one without a position to estimate it from.
        if standby.expected is Expected.DELAYED or standby.lag.receive is not None or not member.xlog_location:
            continue
        max_lag = cluster.status.optime - member.xlog_location  # `optime` is the leader's last published position
        if max_lag > cluster.settings.maximum_lag_on_failover:
            problems[member.name] = [f"{member.name} may be {show_bytes(max_lag)} behind"]
    return problems


# --- actions ---------------------------------------------------------------------------------------------------------


def write_plan(view: ReadView, upgrade: UpgradePlan) -> WriteUpgrade:
    """Returns the effect that writes `upgrade` into the DCS, on condition that the plan there has not changed meanwhile."""
    return WriteUpgrade(upgrade, view.cluster.revision("upgrade"))


def _write_given_up(view: ReadView, why: str) -> tuple[WriteUpgrade, ...]:
    """Returns the write that closes a plan which can still be given up, if there is one."""
    abandoned_plan = view.cluster.upgrade.abandoned(why)
    return () if abandoned_plan is None else (write_plan(view, abandoned_plan),)


def give_up(view: ReadView) -> CyclePlan:
    """Gives up the upgrade while the server runs."""
    why = blocker(view) or ""
    return reconcile.extend_plan(reconcile.leader_routine(view), *_write_given_up(view, why), reason=why, alarm=True)


def has_stop_failed(view: View) -> bool:
    """Whether a job has just failed that had stopped the primary for another version."""
    ended = view.ended
    if ended is None or ended.ok:
        return False
    return isinstance(ended.job, UpgradeData) or (isinstance(ended.job, HandOverUpgrade) and ended.owns is not Owns.NOTHING)


def give_up_and_start(view: ReadView) -> CyclePlan:
    """Gives up the upgrade while the server is down. The old version's data is intact, and nothing was written meanwhile.

    If pg_upgrade or a handover has just failed, or the DCS accepts no writes, the server starts at once: neither a pause nor
    the DCS must keep it down. Otherwise the core's rules decide in the next cycle whether it may start.
    """
    why = view.recall(Retries).last_failure or "the agent ended meanwhile"
    cannot_close_plan = unwritable_dcs.is_suspected(view) and not server_facts.failed_recently(view)
    if (has_stop_failed(view) or cannot_close_plan) and not server_facts.lease_nearly_out(view):
        return reconcile.extend_plan(server_jobs.restart_in_place(view), *_write_given_up(view, why), reason=why, alarm=True)
    return CyclePlan(_write_given_up(view, why), view.memory, wake_in=0.0, reason=why, alarm=True)


def take_next_step(view: ReadView) -> CyclePlan:
    """Takes the leader's next step.

    In successive cycles the leader prepares a data directory, waits for lagging standbys and idle slots, records the
    directory's system identifier in the plan, and runs pg_upgrade. Once `commit` has written UPGRADED, it closes the plan.
    """
    upgrade = view.cluster.upgrade
    prepared_identifier = view.server.prepared_upgrade
    if upgrade.step == Step.UPGRADED:
        return close_plan(view)
    if unwritable_dcs.is_suspected(view):
        return replace(reconcile.leader_routine(view), wake_in=waiting.SOON, reason=WAITS_FOR_DCS)
    if not prepared_identifier:
        return _prepare_data_dir(view)
    if why := reason_to_wait(view):
        return replace(reconcile.leader_routine(view), wake_in=waiting.SOON, reason=f"it waits: {why}")
    is_recorded = upgrade.step == Step.UPGRADING and upgrade.new == prepared_identifier
    return _start_pg_upgrade(view) if is_recorded else _record_new_identifier(view)


def _prepare_data_dir(view: ReadView) -> CyclePlan:
    upgrade = view.cluster.upgrade
    return reconcile.extend_plan(
        reconcile.leader_routine(view), StartJob(PrepareUpgrade(to=upgrade.to)), reason=f"to PostgreSQL {upgrade.to}"
    )


def _record_new_identifier(view: ReadView) -> CyclePlan:
    """Writes into the plan which data will be authoritative, before anything stops."""
    upgrading = view.cluster.upgrade._replace(step=Step.UPGRADING, new=view.server.prepared_upgrade)
    return reconcile.extend_plan(
        reconcile.leader_routine(view), write_plan(view, upgrading), wake_in=0.0, reason="its data directory is prepared"
    )


def _start_pg_upgrade(view: ReadView) -> CyclePlan:
    """Runs pg_upgrade, and keeps the lease meanwhile."""
    timeout = view.settings.stop_timeout
    job = UpgradeData(by=view.cluster.upgrade.by, timeline=timeline_claim.next_timeline(view), timeout=timeout)
    return replace(server_jobs.start_job(view, job, keep_fence=True), reason=f"to PostgreSQL {view.cluster.upgrade.to}")


def write_upgraded(view: ReadView) -> WriteUpgrade:
    """Returns the write that makes the new version's data authoritative.

    It also records the old version's last timeline, which `/history` still shows at this moment.
    """
    return write_plan(view, view.cluster.upgrade._replace(step=Step.UPGRADED, timeline=view.cluster.history.timeline))


def commit(view: ReadView) -> CyclePlan:
    """Makes the new version's data authoritative. A later cycle starts the server on it.

    It also writes the new system identifier into the key `initialize`, which says what data belong to the cluster.
    """
    upgrade = view.cluster.upgrade
    writes = (write_upgraded(view), WriteInitialize(upgrade.new, view.cluster.revision("initialize")))
    return CyclePlan(writes, view.memory, wake_in=0.0)


def has_unused_prepared_data(view: ReadView) -> bool:
    """Returns whether an upgrade that was given up has left a prepared data directory, which is to be removed.

    This is false right after a job has failed, so that a removal that fails is not repeated at once.
    """
    has_job_just_failed = view.ended is not None and not view.ended.ok
    return view.server.prepared_upgrade != "" and not view.cluster.upgrade.open and not has_job_just_failed


def drop_prepared(view: ReadView) -> CyclePlan:
    return reconcile.extend_plan(
        reconcile.leader_routine(view), StartJob(DropUpgradeCopy()), reason="a data directory is left of it"
    )


def close_plan(view: ReadView) -> CyclePlan:
    """Marks the upgrade as done. It also writes `initialize`, if the leader died between the two writes of `commit`."""
    upgrade = view.cluster.upgrade
    is_initialize_outdated = view.cluster.initialize != upgrade.new
    writes = (WriteInitialize(upgrade.new, view.cluster.revision("initialize")),) if is_initialize_outdated else ()
    routine = reconcile.extend_plan(reconcile.leader_routine(view), *writes)
    if view.server.is_read_only_subscriber:  # the routine opens it to clients, and the upgrade is done once that shows
        return replace(routine, wake_in=next_step.SOON)
    return reconcile.extend_plan(
        routine, write_plan(view, upgrade._replace(step=Step.DONE)), wake_in=0.0, reason="it is done"
    )


# --- members that are left with the other version's data, also after a live upgrade --------------------------------------


def _show_leader(view: ReadView) -> str:
    leader = view.cluster.leader_member
    return server_facts.show_leader(view) if leader is None else f"{leader.name} {state_phrase(leader.state)}"


@fact("the leader accepts writes, and can be cloned", "there is no leader yet that can be cloned", _show_leader)
def leader_serves(view: ReadView) -> bool:
    leader = view.cluster.leader_member
    return leader is not None and membership.is_leading(leader) and upstreams.member_as_upstream(view, leader) is not None


def is_built_by_live_upgrade(view: ReadView) -> bool:
    """Whether the last live upgrade made this member's data from the cluster's."""
    upgrade = view.cluster.upgrade
    return upgrade.new_primary == view.me and upgrade.old != "" and view.server.upgraded_from == upgrade.old


def has_never_served(view: ReadView) -> bool:
    """Returns whether this member's data was made for a live upgrade, and no client has ever written to it.

    Everything in such data came from the leader, so it can be deleted.
    """
    upgrade = view.cluster.upgrade
    # A fallback reverses the plan, so `leader` and `old` then name the lost new primary and its data.
    was_lost_before_first_write = (
        upgrade.fallback == AUTOMATIC and upgrade.leader == view.me and view.server.system_identifier == upgrade.old
    )
    had_no_handover = upgrade.step == Step.GIVEN_UP or upgrade.revocable
    return was_lost_before_first_write or (is_built_by_live_upgrade(view) and had_no_handover)


def has_handed_over_data(view: ReadView) -> bool:
    """Whether this member has the data of the primary that handed over in a live upgrade, with nothing written since.

    Data that has followed the new version for a rollback does not count, because it may contain writes that the new
    version has since lost in a failover.
    """
    upgrade = view.cluster.upgrade
    has_led_live_upgrade = upgrade.method == LIVE and upgrade.leader == view.me
    is_kept_for_rollback = upgrade.rollback_member == view.me
    # Before the handover nothing was handed over, and after a fallback `leader` names the lost new primary.
    if upgrade.revocable or not has_led_live_upgrade or is_kept_for_rollback or upgrade.fallback:
        return False
    is_cleanly_stopped = not view.server.running and view.server.shutdown_lsn is not None
    return is_cleanly_stopped and upgrade.old != "" and view.server.system_identifier == upgrade.old


def _was_rollback_ended_here(view: ReadView) -> bool:
    """Returns whether this member kept the former version for a rollback, which an operator has given up since."""
    upgrade = view.cluster.upgrade
    return upgrade.leader == view.me and upgrade.rollback_step == Step.GIVEN_UP and not upgrade.fault


def _may_have_abandoned_wal(view: ReadView) -> bool:
    """Whether the data may have WAL that a failover before the upgrade has abandoned.

    An example is a former primary that came back as a standby. Its data cannot be compared with the new version's server,
    but `/history` still has the old switch points.
    """
    server = view.server
    wal_end = own_data.wal_end(view)
    control_timeline = server.control.last_timeline if server.control is not None else None
    timeline = wal_end.timeline if wal_end is not None else control_timeline
    # `upgrade.timeline` is the old version's last timeline. Only data on an earlier one can have missed a failover.
    if timeline is None or timeline >= view.cluster.upgrade.timeline:
        return False
    # If the end of the WAL is unknown, assume that it lies beyond the switch point.
    return wal_end is None or not timelines.can_follow(view.cluster.history.timeline_history, timeline, wal_end.lsn)


def clone_leader(view: ReadView) -> CyclePlan:
    """Clones the leader, and no other member, because those may have data of the former version.

    The data of a former primary is kept, because it may have WAL that no other member has.
    """
    if view.cluster.known_identifier is None:
        return replace(waiting.wait_soon(view), reason="once the leader has recorded its system identifier")
    if view.server.system_identifier == view.cluster.known_identifier:
        return replace(waiting.wait_soon(view), reason="its data are the leader's, once pgctl.yields.json can be removed")
    leader = view.cluster.leader_member
    source = upstreams.member_as_upstream(view, leader, slot=False) if leader is not None else None
    why = "its data is of a major version that the cluster has left"
    identifier = view.cluster.known_identifier
    is_disposable = has_never_served(view) or _was_rollback_ended_here(view)
    must_keep_data = (divergence.may_have_diverged_wal(view) or _may_have_abandoned_wal(view)) and not is_disposable
    # With `own_wal` the job renames the old data instead of removing them. With `former` it keeps them only until the
    # upgrade is finished, because the new version has received all of their changes.
    is_handed_over = must_keep_data and has_handed_over_data(view)
    job = Rebuild(
        source=source,
        conf=upstreams.standby_conf(view),
        why=why,
        own_wal=must_keep_data,
        identifier=identifier,
        former=is_handed_over,
    )
    # Apply the options of an operator's request, if there is one. A member that stays listed as synchronous meanwhile must
    # get a base backup of the leader.
    job = irreversible.with_safe_source(view, data_actions.with_request_options(view, job))
    return replace(server_jobs.start_job(view, job), reason=f"from {source.name}" if source else "")
