"""These actions begin the jobs that start, stop and restart the server, and cancel a job that runs.

The agent may end after any effect, and that must be safe. So the fence is armed before a server can accept writes, and
disarmed only when it cannot.
"""

from dataclasses import replace

from pgctl.ha.actions import reconcile, waiting
from pgctl.ha.actions import standby_cluster as standby_cluster_actions
from pgctl.ha.failover import failover_requests, reset_guard, switchover
from pgctl.ha.lease import failsafe
from pgctl.ha.outage import unwritable_dcs
from pgctl.ha.replication import divergence, own_data, remote_primary, upstreams
from pgctl.ha.sync import next_step
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.effects import CancelJob, StartJob
from pgctl.ha.types.jobs import Job, Restart, StartPrimary, StartStandby, Stop
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, RestartRequest, View, was_read
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase


def start_job(view: View, job: Job, reason: str = "", *, keep_fence: bool = False) -> Plan:
    """Starts a job that cannot make the server writable. Disarms the fence first, unless this member stays the leader."""
    fence_effects = reconcile.arm_fence(view) if keep_fence else reconcile.set_fence(view, armed=False)
    return Plan((*fence_effects, StartJob(job)), reason=reason)


def let_job_finish(view: View) -> Plan:
    """Keeps the fence and the member key up to date while a job runs."""
    return Plan((*reconcile.arm_fence(view), *reconcile.publish_member(view)))


# --- stopping -----------------------------------------------------------------------------------------------------------


def stop_fast(view: View) -> Plan:
    """Shuts the server down while the lease still lasts. The fence stays armed, and kills the server if this takes too long.

    If so little of the lease is left that the fence should be killing the server already, the stop is in immediate mode.
    That happens when a pause ends and the lease was not renewed. The fence was disarmed in the pause, and may need a second
    to act once it is armed again, so it cannot be relied on then.
    """
    # The fence stops the server one `margin` before the lease ends, and kills it when a third of that margin is left.
    has_time_for_shutdown = view.lease.seconds_left(view.now) > view.margin / 3
    mode = StopMode.FAST if has_time_for_shutdown else StopMode.IMMEDIATE
    return start_job(view, Stop(mode=mode, timeout=view.margin), keep_fence=True)


def stop_now(view: View) -> Plan:
    """Stops the server without a checkpoint, because it must not acknowledge another commit."""
    return start_job(view, Stop(mode=StopMode.IMMEDIATE, timeout=view.margin), keep_fence=True)


# --- starting -----------------------------------------------------------------------------------------------------------


def start_standby(view: View) -> Plan:
    """Starts the server as a standby, of the leader if there is one."""
    if remote_primary.standby_cluster(view) is not None:
        return standby_cluster_actions.start(view)
    conf = upstreams.standby_conf(view)
    plan = start_job(view, StartStandby(conf=conf))
    if sync_release.release_needed(view):
        # Commits wait for this server. Its member key tells the leader that it is down, sooner than a timeout would.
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
    preparation = (*reconcile.set_fence(view, armed=True), *_rewrite_sync_before_start(view), *close_request)
    job = StartPrimary(conf=upstreams.primary_conf(view), timeout=view.settings.start_timeout)
    return Plan((*preparation, StartJob(job)), view.memory.put(failover_requests.NO_HANDOVER))


def _rewrite_sync_before_start(view: View) -> reconcile.Effects:
    """Writes `/sync` again before the leader's primary starts, unless that write would fail and is not needed.

    It is not needed if the reading gives the names that the primary last ran with, as those enforce any later `/sync` too.
    """
    if was_read(view) and unwritable_dcs.is_suspected(view) and view.cluster.sync.leader == view.me:
        last_in_effect = view.recall(next_step.NamesInEffect)
        if not last_in_effect.were_too_weak and last_in_effect.names == next_step.names_at_start(view):
            return ()
    return next_step.rewrite_sync(view)


def restart(view: View) -> Plan:
    """Restarts the server in the role that it has."""
    is_primary = view.server.phase is Phase.PRIMARY
    plan = restart_as(view, primary=is_primary)
    takes_names_from_sync = is_primary and view.leads and next_step.are_names_unknown(view)
    return replace(plan, effects=(*next_step.rewrite_sync(view), *plan.effects)) if takes_names_from_sync else plan


def restart_as(view: View, *, primary: bool, at_once: bool = False) -> Plan:
    """Restarts the server as a primary or as a standby.

    `at_once` is for a server that serves no clients, which is then stopped in immediate mode.
    """
    request = view.member_request
    requested_timeout = request.timeout if isinstance(request, RestartRequest) else None
    conf = upstreams.primary_conf(view) if primary else reset_guard.standby_conf(view)
    timeout = requested_timeout or view.settings.start_timeout
    # A timeout that an operator has set is `firm`: it also ends a shutdown checkpoint that still makes progress.
    operator_set_timeout = bool(requested_timeout or (primary and view.settings.primary_stop_timeout))
    sync_standbys: tuple[str, ...] = ()
    if primary and not requested_timeout and was_read(view):
        sync_standbys = view.cluster.sync.standbys
    job = Restart(
        conf=conf,
        timeout=timeout,
        stop_timeout=view.settings.stop_timeout if primary else timeout,
        firm=operator_set_timeout,
        at_once=at_once,
        standbys=sync_standbys,
    )
    return start_job(view, job, keep_fence=primary)


# --- cancelling the running job -----------------------------------------------------------------------------------------


def cancel_job(view: View, reason: str) -> Plan:
    """Updates the member key, and cancels the running job for that reason."""
    return reconcile.extend_plan(reconcile.publish_only(view), CancelJob(reason))


def cancel(view: View) -> Plan:
    """Cancels a job that would open the server for writes, because the lease is lost."""
    return cancel_job(view, "the lease is lost")


def interrupt(view: View) -> Plan:
    """Cancels the running job, whose end starts the next cycle. In failsafe mode the lease is still extended."""
    all_promised = view.failsafe_answers is not None and not view.failsafe_answers.refused
    lease_extension = failsafe.extend_lease(view) if all_promised else ()
    return Plan(
        (*lease_extension, CancelJob("the server needs the agent"), *reconcile.publish_member(view)), wake_in=waiting.SOON
    )


def cancel_bootstrap(view: View) -> Plan:
    """Cancels the creation of a cluster that exists already.

    That happens if this member has hung for long, or the DCS had lost all keys. The fence is disarmed during a bootstrap, so
    nothing else would stop the new server.
    """
    return cancel_job(view, "this cluster exists already")


def cancel_for_reinit(view: View) -> Plan:
    return cancel_job(view, "a forced reinitialize was requested")
