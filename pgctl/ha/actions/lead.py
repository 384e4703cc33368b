"""These actions acquire and release the leader lock, start and stop the server, and wait for other members.

Each action is a function from a view to a plan. Stopping after any effect must be safe. So the fence is armed before a
server can accept writes, and disarmed only when it cannot. The leader lock is released only after a proven stop.
"""

from dataclasses import replace

from pgctl.ha import reset_guard
from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.actions import standby_cluster as standby_cluster_actions
from pgctl.ha.actions import sync as sync_actions
from pgctl.ha.failover import awaited, candidates, catch_up, failover_requests, failsafe, giving_way, switchover, takeover
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.replication import divergence, own_data, remote_primary, upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.retries import Retries
from pgctl.ha.slots import logical_slots, slot_changes, wanted_slots
from pgctl.ha.sync import next_step
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.effects import (
    CancelJob,
    EndReplayBlockers,
    HoldLease,
    KillServer,
    ReclaimLease,
    ReleaseLease,
    SetSlots,
    StartJob,
    WriteSync,
)
from pgctl.ha.types.jobs import Job, Promote, Restart, StartPrimary, StartStandby, Stop
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, RestartRequest, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.failover import holdups, sites
from pgctl.model.server.server_config import SlotPlan, StopMode
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_bytes, show_duration

SOON = 0.5
"""Seconds until the next cycle while the agent waits for something that sends no event."""
WHILE_WRITES_WAIT = 0.1
"""Seconds until the next cycle while clients cannot write until then, as when WAL is fetched from another standby."""


def start_job(view: View, job: Job, reason: str = "", *, keep_fence: bool = False) -> Plan:
    """Starts a job that cannot make the server writable. Disarms the fence first, unless this member stays the leader."""
    fence_effects = reconcile.arm_fence(view) if keep_fence else reconcile.set_fence(view, armed=False)
    return Plan((*fence_effects, StartJob(job)), reason=reason)


def let_job_finish(view: View) -> Plan:
    """Keeps the fence and the member key up to date while a job runs."""
    return Plan((*reconcile.arm_fence(view), *reconcile.publish_member(view)))


def wait_soon(view: View) -> Plan:
    """Changes nothing but the member key, and runs the next cycle in a moment."""
    return replace(reconcile.publish_only(view), wake_in=SOON, wake_on_members=True)


def wait_for_retry(view: View) -> Plan:
    """Waits until the job that has failed may be tried again."""
    retries = view.recall(Retries)
    time_left = max(0.05, retries.retry_at - view.now)
    failure = Failure.parse(retries.last_failure).message  # the hint is among the member's problems
    return replace(
        reconcile.publish_only(view), wake_in=time_left, reason=f"{failure}; next try in {show_duration(time_left)}"
    )


# --- the leader lock ---------------------------------------------------------------------------------------------------


def acquire_lock(view: ReadView) -> Plan:
    """Acquires the leader lock, if nothing that the decision rests on has changed since it was read.

    That also arms the fence, so its remembered state is dropped, and the next cycle sets it again. A handover that has
    failed is forgotten.
    """
    acquire = HoldLease(reconcile.election_revisions(view), writable=view.server.phase is Phase.PRIMARY)
    return Plan((acquire,), view.memory._replace(fence_armed=None).put(Handover()), wake_in=0.0)


def take_over(view: ReadView) -> Plan:
    """Acquires the leader lock and promotes the server. If this member has no key in the DCS, it writes that first.

    The others ask only members that have a key. Without one, this member would be passed over while the DCS refuses the
    lock, as during a lock delay of Consul.
    """
    plan = _acquire_and_promote(view)
    last_site = view.cluster.status.current_site
    if sites.differ(last_site, view.host.site):
        plan = reconcile.extend_plan(
            plan, reason=plan.reason or f"the primary moves from the site {last_site} to {view.host.site}"
        )
    published = () if view.cluster.member(view.me) else reconcile.publish_member(view)
    return replace(plan, effects=(*_disarm_after_cancelled_promotion(view), *published, *plan.effects))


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
    slot_plan = slot_changes.plan(view, leading=True)
    new_slots = SlotPlan(create=slot_plan.create, notes=logical_slots.warning(view))
    slot_effects: reconcile.Effects = (SetSlots(new_slots),) if new_slots != SlotPlan() else ()
    memory = view.memory._replace(fence_armed=None).put(Handover(), wanted_slots.retained(view))
    if view.settings.synchronous:
        return reconcile.extend_plan(
            sync_actions.take_over_with_sync(view, HoldLease(reconcile.election_revisions(view)), memory), *slot_effects
        )
    lock_effects = (HoldLease(reconcile.election_revisions(view)), *reconcile.close_replaced_request(view))
    return Plan((*lock_effects, *timeline_claim.claim_and_promote(view), *slot_effects), memory)


def adopt(view: ReadView) -> Plan:
    """Makes a running primary, or the first clone of a standby cluster, the first leader.

    It acquires the leader lock before it records the system identifier and the settings. In a recorded cluster without a
    leader, a standby could take over while the primary runs.
    """
    revisions = {key: view.cluster.revision(key) for key in ("sync", "failover")}
    may_accept_writes = view.server.phase is not Phase.STANDBY
    acquire = HoldLease(revisions, arm=may_accept_writes, writable=may_accept_writes)
    return Plan((acquire, *reconcile.repair_records(view)), view.memory._replace(fence_armed=None), wake_in=0.0)


def reclaim(view: ReadView) -> Plan:
    """Reclaims the leader lock. A standby leader accepts no writes, so the fence has nothing to stop."""
    if failsafe.should_await_renewal(view):
        return replace(wait_soon(view), reason="once the DCS has renewed the lease")
    is_standby_leader = view.server.phase is Phase.STANDBY and remote_primary.standby_cluster(view) is not None
    writable = view.server.phase is Phase.PRIMARY
    claim = ReclaimLease(view.cluster.revision("leader"), arm=not is_standby_leader, writable=writable)
    return Plan((claim,), view.memory._replace(fence_armed=None), wake_in=0.0)


def release(view: ReadView) -> Plan:
    """Releases the leader lock. The server is stopped, or never was a primary of this cluster."""
    effects = (ReleaseLease(view.cluster.revision("leader")), *reconcile.set_fence(view, armed=False))
    return Plan(effects, view.memory.put(Handover()), wake_in=SOON, reason=view.recall(Retries).last_failure)


def close_failover_request(view: ReadView) -> Plan:
    """Closes a request that this leader cannot fulfil, and says why."""
    why = takeover.refusal(view) or ""
    plan = reconcile.leader_routine(view) if view.server.phase is Phase.PRIMARY else reconcile.publish_only(view)
    return reconcile.extend_plan(plan, *failover_requests.close(view, why), reason=why)


def lead(view: ReadView) -> Plan:
    """Keeps the cluster's keys and the primary in order, and wakes when a scheduled request is due."""
    plan = reconcile.leader_routine(view)
    return replace(plan, wake_in=min(filter(None, (failover_requests.seconds_until_due(view), plan.wake_in)), default=None))


def lead_soon(view: ReadView) -> Plan:
    """Continues as the leader while a candidate catches up, and runs the next cycle in a moment."""
    reason = takeover.explain_blockers(view, view.cluster.failover_request)
    return replace(reconcile.leader_routine(view), wake_in=SOON, reason=reason)


# --- stopping -------------------------------------------------------------------------------------------------------


def stop_fast(view: View) -> Plan:
    """Shuts the server down while the lease still lasts. The fence stays armed, and kills the server if this takes too long.

    If the fence would kill it by now, the server is stopped immediately. That happens when a pause ends and the lease was
    not renewed: the fence, armed only now, may not poll for a second.
    """
    mode = StopMode.FAST if view.lease.left(view.now) > view.margin / 3 else StopMode.IMMEDIATE
    return start_job(view, Stop(mode=mode, timeout=view.margin), keep_fence=True)


def stop_now(view: View) -> Plan:
    """Stops the server without a checkpoint, as it must acknowledge nothing more."""
    return start_job(view, Stop(mode=StopMode.IMMEDIATE, timeout=view.margin), keep_fence=True)


# --- starting -------------------------------------------------------------------------------------------------------


def start_standby(view: View) -> Plan:
    """Starts the server as a standby, of the leader if there is one."""
    if remote_primary.standby_cluster(view) is not None:
        return standby_cluster_actions.start(view)
    conf = upstreams.standby_conf(view)
    plan = start_job(view, StartStandby(conf=conf))
    if sync_release.release_needed(view):
        # Commits wait for this server: the leader is notified at once that it is gone, and not by a timeout.
        plan = replace(plan, effects=(*reconcile.publish_member(view), *plan.effects))
    return replace(plan, reason=f"following {conf.upstream.name}" if conf.upstream else "without an upstream")


def restart_in_place(view: ReadView) -> Plan:
    """Starts the leader's server again. A former primary starts as a primary.

    A standby's data starts in recovery, and a later cycle promotes it. So does data that may be stale, because it then gets
    the WAL that the archive still has, and a timeline of its own.
    """
    if divergence.was_primary(view.server.control) and not own_data.needs_new_timeline(view):
        return start_primary(view)
    return start_in_recovery(view)


def start_in_recovery(view: View) -> Plan:
    """Starts the leader's server as a standby."""
    return start_job(view, StartStandby(conf=upstreams.standby_conf(view)), keep_fence=True)


def start_primary(view: View) -> Plan:
    """Starts the primary again, and closes the request of a switchover that failed: one outage is enough."""
    close_request: reconcile.Effects = ()
    if was_read(view) and failover_requests.is_handing_over(view):
        close_request = failover_requests.close(view, f"{switchover.why_failed(view)}, so {view.me} stays the primary")
    preparation = (*reconcile.set_fence(view, armed=True), *next_step.rewrite_sync(view), *close_request)
    job = StartPrimary(conf=upstreams.primary_conf(view), timeout=view.settings.primary_start_timeout or 300)
    return Plan((*preparation, StartJob(job)), view.memory.put(Handover()))


def restart(view: View) -> Plan:
    """Restarts the server in the role that it has."""
    return restart_as(view, primary=view.server.phase is Phase.PRIMARY)


def restart_as(view: View, *, primary: bool, at_once: bool = False) -> Plan:
    """Restarts the server as a primary or as a standby. `at_once` stops a server without clients immediately."""
    request = view.member_request if isinstance(view.member_request, RestartRequest) else RestartRequest(0)
    conf = upstreams.primary_conf(view) if primary else reset_guard.standby_conf(view)
    timeout = request.timeout or view.settings.primary_start_timeout or 300
    stop_timeout = view.settings.stop_timeout if primary else timeout
    timeout_is_firm = bool(request.timeout or (primary and view.settings.primary_stop_timeout))
    standbys = view.cluster.sync.standbys if primary and not request.timeout and was_read(view) else ()
    job = Restart(
        conf=conf, timeout=timeout, stop_timeout=stop_timeout, firm=timeout_is_firm, at_once=at_once, standbys=standbys
    )
    return start_job(view, job, keep_fence=primary)


# --- giving way: the server of the leader is no primary, and waits or yields to another member ---


def wait_for_server(view: View) -> Plan:
    """Waits for the leader's server to come up, or for the next attempt to promote it."""
    promotion_just_failed = view.server.phase is Phase.STANDBY and view.now < view.recall(Retries).retry_at
    return wait_for_retry(view) if promotion_just_failed else wait_soon(view)


def give_way(view: ReadView) -> Plan:
    """Releases the leader lock, and does not acquire it again at once.

    If no member in `/sync` could take over, it first names other members there.
    """
    plan = release(view)
    memory = (plan.memory or view.memory).put(view.recall(Downtime)._replace(gave_up_at=view.now))
    substitutes = () if takeover.outcome(view).candidates else takeover.substitutes(view)
    sync_write = (name_candidates(view, substitutes),) if substitutes else ()
    return replace(plan, effects=(*sync_write, *plan.effects), memory=memory, reason=giving_way.why_give_way(view) or "")


def name_candidates(view: ReadView, names: tuple[str, ...]) -> WriteSync:
    """Returns the write that names these members in `/sync`, which makes them eligible."""
    return WriteSync(SyncState(view.me, tuple(sorted(names))), view.cluster.revision("sync"))


def yield_to_substitutes(view: ReadView) -> Plan:
    """Names the members with newer data in `/sync`, once the server here has replayed all WAL that it has."""
    plan = follow_soon(view)
    has_replayed_all = view.since(view.recall(Progress).stalled_since) >= candidates.RIVAL_GRACE
    return reconcile.extend_plan(plan, name_candidates(view, takeover.substitutes(view))) if has_replayed_all else plan


def release_to_newer_data(view: ReadView) -> Plan:
    """Releases the leader lock, because a member that is not up yet may have more WAL."""
    return replace(release(view), reason=awaited.describe(view))


def step_down(view: ReadView) -> Plan:
    """Stops a primary immediately, and releases the leader lock once it is down. A standby releases the leader lock now."""
    plan = stop_now(view) if view.server.phase is Phase.PRIMARY else release(view)
    return replace(plan, reason=view.host.watchdog_error)


def stop_stuck(view: ReadView) -> Plan:
    """Stops the server immediately. One that is still starting has acknowledged nothing, so another member may take over."""
    plan = stop_now(view)
    if view.server.phase is Phase.STOPPING:
        return replace(
            plan, reason=f"it has been stopping for {show_duration(view.since(view.recall(Progress).ending_since))}"
        )
    if view.server.phase not in (Phase.STARTING, Phase.STANDBY):
        return plan
    reason = giving_way.why_give_way(view) or view.recall(Retries).last_failure
    return replace(plan, memory=view.memory.put(view.recall(Downtime)._replace(giving_way=True)), reason=reason)


def end_recovery(view: ReadView) -> Plan:
    """Kills a server in crash recovery. A stop would wait for its disk. The next cycle finds it down, and gives way."""
    assert view.server.postmaster is not None
    cancelled = (CancelJob("another member can take over"),) if view.running is not None else ()
    return Plan(
        (*cancelled, KillServer(view.server.postmaster)),
        wake_in=WHILE_WRITES_WAIT,
        reason=giving_way.why_give_way(view) or "",
    )


def cancel_to_give_way(view: ReadView) -> Plan:
    """Cancels a start or promotion that takes too long, so that another member can take over."""
    return replace(
        reconcile.extend_plan(reconcile.publish_only(view), CancelJob("another member can take over")),
        reason=giving_way.why_give_way(view) or "",
    )


# --- the rest -------------------------------------------------------------------------------------------------------


def cancel(view: View) -> Plan:
    """Cancels a job that would open the server for writes, because the lease is lost."""
    return reconcile.extend_plan(reconcile.publish_only(view), CancelJob("the lease is lost"))


def interrupt(view: View) -> Plan:
    """Cancels the running job, whose end starts the next cycle. Failsafe mode continues meanwhile."""
    all_promised = view.failsafe_answers is not None and not view.failsafe_answers.refused
    extension = failsafe.extend_lease(view) if all_promised else ()
    return Plan((*extension, CancelJob("the server needs the agent"), *reconcile.publish_member(view)), wake_in=SOON)


def cancel_bootstrap(view: View) -> Plan:
    """Cancels the creation of a cluster that exists already.

    This member has hung for long, or the DCS had lost everything. No fence would stop the new server here.
    """
    return reconcile.extend_plan(reconcile.publish_only(view), CancelJob("this cluster exists already"))


def cancel_for_reinit(view: View) -> Plan:
    return reconcile.extend_plan(reconcile.publish_only(view), CancelJob("a forced reinitialize was requested"))


def wait_ineligible(view: ReadView) -> Plan:
    """Stays a standby, and reports why this member may not take over.

    The wait may be long, and a changed setting may end it, such as a removed recovery_min_apply_delay. So even an agent that
    knows no upstream writes the configuration, once the upstream that the server has is of no more use.
    """
    blocker = candidates.own_blocker(view)
    plan = reconcile.standby_routine(view)
    leaderless_for = view.since(view.recall(Vacancy).since)
    upstream_is_gone = leaderless_for > view.settings.ttl and view.server.replication_state != "streaming"
    conf = reconcile.write_conf(view, upstreams.standby_conf(view)) if upstream_is_gone and view.memory.conf is None else ()
    return reconcile.extend_plan(plan, *conf, reason=f"it {blocker.text}" if blocker else "", wake_in=SOON)


def wait_for_rivals(view: ReadView) -> Plan:
    """Stays a standby, and reports which members go first, or which votes are missing."""
    rivals = ", ".join(candidates.rivals(view))
    sync = view.cluster.sync
    standing = candidates.standing(view)
    reason = f"{rivals} should take over instead" if rivals else f"{max(0, standing.votes)} of {sync.quorum} votes"
    if not rivals and (missing := ", ".join(standing.missing_voters)):
        reason = f"the DCS has lost its keys, and {missing} may have synchronous commits that are missing here"
        hint = f"start {missing}, or accept the loss with: pgctl failover --candidate {view.me}"
        view = replace(view, memory=view.memory._replace(needs_operator=f"{reason}; {hint}"))
    return replace(reconcile.standby_routine(view), reason=reason, wake_in=SOON)


def wait_for_recovering(view: ReadView) -> Plan:
    """Stays a standby while a member that may have more WAL still recovers, and notes when that wait began."""
    vacancy = view.recall(Vacancy)
    memory = view.memory.put(vacancy._replace(awaiting_since=view.began(vacancy.awaiting_since)))
    plan = reconcile.standby_routine(replace(view, memory=memory))
    return replace(plan, reason=awaited.describe(view), wake_in=SOON)


def fetch_wal(view: ReadView) -> Plan:
    """Streams the missing WAL from a member that may not be promoted.

    PostgreSQL connects to that source only when it has replayed all WAL that it has, so no query may hold up the replay.
    """
    found = catch_up.wal_source(view)
    vacancy = view.recall(Vacancy)
    assert found is not None
    source, upstream = found
    since = view.began(vacancy.fetching_since)
    effects = (
        *reconcile.set_fence(view, armed=False),
        *reconcile.write_conf(view, replace(upstreams.standby_conf(view), upstream=upstream)),
        *((EndReplayBlockers(),) if view.server.replay_blockers else ()),
        *reconcile.publish_member(view),
    )
    missing = show_bytes(lsns.lag(source.position, view.server.lsn or Lsn(0)))
    wake_in = WHILE_WRITES_WAIT if view.since(since) < view.settings.failover_catchup_timeout else SOON
    return Plan(effects, view.memory.put(vacancy._replace(fetching_since=since)), wake_in, f"{missing} from {source.name}")


def detach(view: View) -> Plan:
    """Stops streaming from the former primary, so that the position here counts as a vote."""
    return replace(wait_soon(view), effects=reconcile.remove_upstream(view))


def ask_again(view: ReadView) -> Plan:
    """Runs the next cycle at once, to ask the members that have not noticed yet that the leader is gone."""
    names = ", ".join(candidates.unaware_members(view))
    return replace(reconcile.standby_routine(view), reason=names, wake_in=0.05)


def follow(view: ReadView) -> Plan:
    """Keeps the server a standby of the leader. Until it streams, cycles run more often."""
    leader = view.cluster.leader_name
    awaits_stream = view.server.replication_state != "streaming" and not view.server.delayed_by
    plan = reconcile.standby_routine(view)
    return replace(plan, reason=f"leader {leader}", wake_in=1.0 if awaits_stream else None, wake_on_members=awaits_stream)


def unblock_replay(view: ReadView) -> Plan:
    """Ends the queries that hold up the replay."""
    return reconcile.extend_plan(follow_soon(view), EndReplayBlockers(), reason=holdups.show(view.server.replay_blockers))


def follow_soon(view: ReadView) -> Plan:
    """Keeps the server a standby, and runs the next cycle in a moment."""
    return replace(reconcile.standby_routine(view), wake_in=SOON, wake_on_members=True)
