"""Actions of a leader or candidate: acquire and release the leader lock, start, stop, restart, and yield to another member.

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
"""The same while writes wait for WAL from another standby."""


def start(view: View, job: Job, reason: str = "", *, keep_fence: bool = False) -> Plan:
    """Starts a job that cannot make the server writable. Disarms the fence first, unless this member stays the leader."""
    guarded = reconcile.arm_fence(view) if keep_fence else reconcile.fence(view, armed=False)
    return Plan((*guarded, StartJob(job)), reason=reason)


def let_job_finish(view: View) -> Plan:
    return Plan((*reconcile.arm_fence(view), *reconcile.publish(view)))


def wait_soon(view: View) -> Plan:
    return replace(reconcile.quiet(view), wake_in=SOON, wake_on_members=True)


def wait_for_retry(view: View) -> Plan:
    retries = view.recall(Retries)
    left = max(0.05, retries.retry_at - view.now)
    failure = Failure.parse(retries.last_failure).message  # the hint is among the member's problems
    return replace(reconcile.quiet(view), wake_in=left, reason=f"{failure}; next try in {show_duration(left)}")


# --- the leader lock ---------------------------------------------------------------------------------------------------


def acquire_lock(view: ReadView) -> Plan:
    """Acquires the leader lock, if nothing that the decision rests on has changed since it was read.

    This arms the fence; the next cycle compares again (`fence_armed` None). A handover that failed is over.
    """
    held = HoldLease(reconcile.election_revisions(view), writable=view.server.phase is Phase.PRIMARY)
    return Plan((held,), view.memory._replace(fence_armed=None).put(Handover()), wake_in=0.0)


def take_over(view: ReadView) -> Plan:
    """Takes over, as a member that the others know. They ask only those with a key, so without one it would be passed over
    while the DCS refuses the lock, as during a lock delay of Consul.
    """
    plan = _acquire_and_promote(view)
    last_site = view.cluster.status.current_site
    if sites.differ(last_site, view.host.site):
        plan = reconcile.add(plan, reason=plan.reason or f"the primary moves from the site {last_site} to {view.host.site}")
    published = () if view.cluster.member(view.me) else reconcile.publish(view)
    return replace(plan, effects=(*_disarm_after_cancelled_promotion(view), *published, *plan.effects))


def _disarm_after_cancelled_promotion(view: View) -> reconcile.Effects:
    """The DCS may refuse the lock for longer than the lost lease lasts, and the fence would then stop this standby."""
    ended = view.ended
    was_cancelled = ended is not None and isinstance(ended.job, Promote) and not ended.ok and not ended.irrevocable
    return reconcile.fence(view, armed=False) if was_cancelled else ()


def _acquire_and_promote(view: ReadView) -> Plan:
    """Acquires the leader lock and promotes the server. Creates the slots for the future standbys before they connect. No
    member of a standby cluster is promoted.
    """
    if remote_primary.standby_cluster(view) is not None:
        return standby_cluster_actions.take_over_standby_cluster(view)
    change = slot_changes.plan(view, leading=True)
    ahead = SlotPlan(create=change.create, notes=logical_slots.warning(view))
    arranged: reconcile.Effects = (SetSlots(ahead),) if ahead != SlotPlan() else ()
    memory = view.memory._replace(fence_armed=None).put(Handover(), wanted_slots.retained(view))
    if view.settings.synchronous:
        return reconcile.add(
            sync_actions.take_over_with_sync(view, HoldLease(reconcile.election_revisions(view)), memory), *arranged
        )
    held = (HoldLease(reconcile.election_revisions(view)), *reconcile.close_replaced_request(view))
    return Plan((*held, *timeline_claim.claim_and_promote(view), *arranged), memory)


def adopt(view: ReadView) -> Plan:
    """Makes a running primary, or a standby cluster's first clone, the first leader: writes the key, then identifier and
    settings.

    In this order, as a cluster that is known and has no leader may be taken over by a standby while its primary runs.
    """
    keys = {key: view.cluster.revision(key) for key in ("sync", "failover")}
    open_ = view.server.phase is not Phase.STANDBY
    held = HoldLease(keys, arm=open_, writable=open_)
    return Plan((held, *reconcile.repair_records(view)), view.memory._replace(fence_armed=None), wake_in=0.0)


def reclaim(view: ReadView) -> Plan:
    """Reclaims the leader lock. A standby leader accepts no writes, so the fence has nothing to stop."""
    if failsafe.renewal_expected(view):
        return replace(wait_soon(view), reason="once the DCS has renewed the lease")
    harmless = view.server.phase is Phase.STANDBY and remote_primary.standby_cluster(view) is not None
    writable = view.server.phase is Phase.PRIMARY
    claim = ReclaimLease(view.cluster.revision("leader"), arm=not harmless, writable=writable)
    return Plan((claim,), view.memory._replace(fence_armed=None), wake_in=0.0)


def release(view: ReadView) -> Plan:
    """Releases the leader lock. The server is stopped, or never was a primary of this cluster."""
    effects = (ReleaseLease(view.cluster.revision("leader")), *reconcile.fence(view, armed=False))
    return Plan(effects, view.memory.put(Handover()), wake_in=SOON, reason=view.recall(Retries).last_failure)


def close_failover_request(view: ReadView) -> Plan:
    why = takeover.refusal(view) or ""
    plan = reconcile.leading(view) if view.server.phase is Phase.PRIMARY else reconcile.quiet(view)
    return reconcile.add(plan, *failover_requests.close(view, why), reason=why)


def lead(view: ReadView) -> Plan:
    """All is well: reconciliation, and another cycle when a scheduled request is due."""
    plan = reconcile.leading(view)
    return replace(plan, wake_in=min(filter(None, (failover_requests.seconds_until_due(view), plan.wake_in)), default=None))


def lead_soon(view: ReadView) -> Plan:
    """The same, with another cycle in a moment."""
    reason = takeover.explain(view, view.cluster.failover_request)
    return replace(reconcile.leading(view), wake_in=SOON, reason=reason)


# --- stopping -------------------------------------------------------------------------------------------------------


def stop_fast(view: View) -> Plan:
    """Shuts the server down while the lease still lasts. The fence stays armed, and kills the server if this takes too long.

    If the fence would kill it by now, the server is stopped immediately. That happens when a pause ends and the lease was
    not renewed: the fence, armed only now, may not poll for a second.
    """
    mode = StopMode.FAST if view.lease.left(view.now) > view.margin / 3 else StopMode.IMMEDIATE
    return start(view, Stop(mode=mode, timeout=view.margin), keep_fence=True)


def stop_now(view: View) -> Plan:
    """Stops the server without a checkpoint, as it must acknowledge nothing more."""
    return start(view, Stop(mode=StopMode.IMMEDIATE, timeout=view.margin), keep_fence=True)


# --- starting -------------------------------------------------------------------------------------------------------


def start_standby(view: View) -> Plan:
    if remote_primary.standby_cluster(view) is not None:
        return standby_cluster_actions.start(view)
    upstream = upstreams.standby_conf(view)
    plan = start(view, StartStandby(conf=upstream))
    if sync_release.release_needed(view):
        # Commits wait for this server: the leader is notified at once that it is gone, and not by a timeout.
        plan = replace(plan, effects=(*reconcile.publish(view), *plan.effects))
    return replace(plan, reason=f"following {upstream.upstream.name}" if upstream.upstream else "without an upstream")


def restart_in_place(view: ReadView) -> Plan:
    """Starts a primary as such. Starts a standby's data in recovery first; a later cycle promotes it.

    So does data that may be stale. It gets the WAL that the archive still has, and a timeline of its own.
    """
    if divergence.was_primary(view.server.control) and not own_data.needs_new_timeline(view):
        return start_primary(view)
    return start_in_recovery(view)


def start_in_recovery(view: View) -> Plan:
    """Starts the leader's server as a standby."""
    return start(view, StartStandby(conf=upstreams.standby_conf(view)), keep_fence=True)


def start_primary(view: View) -> Plan:
    """Starts the primary again, and closes the request of a switchover that failed: one outage is enough."""
    closed: reconcile.Effects = ()
    if was_read(view) and failover_requests.handing_over(view):
        closed = failover_requests.close(view, f"{switchover.why_failed(view)}, so {view.me} stays the primary")
    guarded = (*reconcile.fence(view, armed=True), *next_step.rewrite_sync(view), *closed)
    job = StartPrimary(conf=upstreams.primary_conf(view), timeout=view.settings.primary_start_timeout or 300)
    return Plan((*guarded, StartJob(job)), view.memory.put(Handover()))


def restart(view: View) -> Plan:
    return restart_as(view, primary=view.server.phase is Phase.PRIMARY)


def restart_as(view: View, *, primary: bool, at_once: bool = False) -> Plan:
    """Starts the server again, as a primary or as a standby; `at_once` if it serves no clients."""
    request = view.member_request if isinstance(view.member_request, RestartRequest) else RestartRequest(0)
    conf = upstreams.primary_conf(view) if primary else reset_guard.standby_conf(view)
    timeout = request.timeout or view.settings.primary_start_timeout or 300
    stop = view.settings.stop_timeout if primary else timeout
    firm = bool(request.timeout or (primary and view.settings.primary_stop_timeout))
    standbys = view.cluster.sync.standbys if primary and not request.timeout and was_read(view) else ()
    job = Restart(conf=conf, timeout=timeout, stop_timeout=stop, firm=firm, at_once=at_once, standbys=standbys)
    return start(view, job, keep_fence=primary)


# --- giving way: the server of the leader is no primary, and waits or yields to another member ---


def wait_for_server(view: View) -> Plan:
    standing = view.server.phase is Phase.STANDBY and view.now < view.recall(Retries).retry_at
    return wait_for_retry(view) if standing else wait_soon(view)


def give_way(view: ReadView) -> Plan:
    """Releases the leader lock, and does not acquire it again at once. If no member in `/sync` could take over, names others
    there.
    """
    plan = release(view)
    memory = (plan.memory or view.memory).put(view.recall(Downtime)._replace(gave_up_at=view.now))
    names = () if takeover.outcome(view).candidates else takeover.substitutes(view)
    named = (name_candidates(view, names),) if names else ()
    return replace(plan, effects=(*named, *plan.effects), memory=memory, reason=giving_way.why_give_way(view) or "")


def name_candidates(view: ReadView, names: tuple[str, ...]) -> WriteSync:
    """Names them in `/sync`, which makes them eligible."""
    return WriteSync(SyncState(view.me, tuple(sorted(names))), view.cluster.revision("sync"))


def yield_to_substitutes(view: ReadView) -> Plan:
    """Names them in `/sync` once the server here has replayed all that it has."""
    plan, replayed = follow_soon(view), view.since(view.recall(Progress).stalled_since) >= candidates.RIVAL_GRACE
    return reconcile.add(plan, name_candidates(view, takeover.substitutes(view))) if replayed else plan


def release_to_newer_data(view: ReadView) -> Plan:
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
    return replace(
        reconcile.add(reconcile.quiet(view), CancelJob("another member can take over")),
        reason=giving_way.why_give_way(view) or "",
    )


# --- the rest -------------------------------------------------------------------------------------------------------


def cancel(view: View) -> Plan:
    return reconcile.add(reconcile.quiet(view), CancelJob("the lease is lost"))


def interrupt(view: View) -> Plan:
    """Failsafe mode continues meanwhile. The end of the job starts the next cycle."""
    agreed = view.failsafe_answers is not None and not view.failsafe_answers.refused
    extended = failsafe.extend_lease(view) if agreed else ()
    return Plan((*extended, CancelJob("the server needs the agent"), *reconcile.publish(view)), wake_in=SOON)


def cancel_bootstrap(view: View) -> Plan:
    """The cluster exists: this member hung for long, or the DCS had lost everything. The new server here has no fence."""
    return reconcile.add(reconcile.quiet(view), CancelJob("this cluster exists already"))


def cancel_for_reinit(view: View) -> Plan:
    return reconcile.add(reconcile.quiet(view), CancelJob("a forced reinitialize was requested"))


def wait_ineligible(view: ReadView) -> Plan:
    """The wait may be long, and a changed setting may end it, such as a removed recovery_min_apply_delay. So the
    configuration is written even by an agent that knows no upstream, once the server's own is of no more use.
    """
    blocker, plan = candidates.own_blocker(view), reconcile.following(view)
    leaderless_for = view.since(view.recall(Vacancy).since)
    abandoned = leaderless_for > view.settings.ttl and view.server.replication_state != "streaming"
    conf = reconcile.conf(view, upstreams.standby_conf(view)) if abandoned and view.memory.conf is None else ()
    return reconcile.add(plan, *conf, reason=f"it {blocker.text}" if blocker else "", wake_in=SOON)


def wait_for_rivals(view: ReadView) -> Plan:
    names, sync, own = ", ".join(candidates.rivals(view)), view.cluster.sync, candidates.standing(view)
    reason = f"{names} should take over instead" if names else f"{max(0, own.votes)} of {sync.quorum} votes"
    if not names and (missing := ", ".join(own.missing_voters)):
        reason = f"the DCS has lost its keys, and {missing} may have synchronous commits that are missing here"
        hint = f"start {missing}, or accept the loss with: pgctl failover --candidate {view.me}"
        view = replace(view, memory=view.memory._replace(needs_operator=f"{reason}; {hint}"))
    return replace(reconcile.following(view), reason=reason, wake_in=SOON)


def wait_for_recovering(view: ReadView) -> Plan:
    vacancy = view.recall(Vacancy)
    memory = view.memory.put(vacancy._replace(awaiting_since=view.began(vacancy.awaiting_since)))
    plan = reconcile.following(replace(view, memory=memory))
    return replace(plan, reason=awaited.describe(view), wake_in=SOON)


def fetch_wal(view: ReadView) -> Plan:
    """PostgreSQL connects to the source only when it has replayed all WAL that it has, so no query may hold that up."""
    found, vacancy = catch_up.source(view), view.recall(Vacancy)
    assert found is not None
    source, upstream = found
    since = view.began(vacancy.fetching_since)
    effects = (
        *reconcile.fence(view, armed=False),
        *reconcile.conf(view, replace(upstreams.standby_conf(view), upstream=upstream)),
        *((EndReplayBlockers(),) if view.server.replay_blockers else ()),
        *reconcile.publish(view),
    )
    missing = show_bytes(lsns.lag(source.position, view.server.lsn or Lsn(0)))
    wake_in = WHILE_WRITES_WAIT if view.since(since) < view.settings.failover_catchup_timeout else SOON
    return Plan(effects, view.memory.put(vacancy._replace(fetching_since=since)), wake_in, f"{missing} from {source.name}")


def detach(view: View) -> Plan:
    return replace(wait_soon(view), effects=reconcile.detach(view))


def ask_again(view: ReadView) -> Plan:
    names = ", ".join(candidates.unaware_members(view))
    return replace(reconcile.following(view), reason=names, wake_in=0.05)


def follow(view: ReadView) -> Plan:
    leader = view.cluster.leader_name
    unsettled = view.server.replication_state != "streaming" and not view.server.delayed_by
    plan = reconcile.following(view)
    return replace(plan, reason=f"leader {leader}", wake_in=1.0 if unsettled else None, wake_on_members=unsettled)


def unblock_replay(view: ReadView) -> Plan:
    return reconcile.add(follow_soon(view), EndReplayBlockers(), reason=holdups.show(view.server.replay_blockers))


def follow_soon(view: ReadView) -> Plan:
    return replace(reconcile.following(view), wake_in=SOON, wake_on_members=True)
