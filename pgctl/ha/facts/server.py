"""These facts describe this member: its server, its lease and its data.

A fact is a yes-or-no question about a view (`types.rule.Fact`). To add one, write a function of the view, and name it like
an adjective or a clause. Decorate it with `@fact`, and give one sentence for each answer. A third argument may add details
that show an operator why the fact does not hold. The two sentences say what the fact means, so a docstring only adds what
they leave out.

A question that no rule asks directly is a plain function. Facts about other subjects have files of their own here.
"""

from pgctl.ha.failover import crash_recovery, failover_requests, giving_way, serving, superseded
from pgctl.ha.remembered.retries import Retries, next_attempt_at, why_waiting
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import divergence, outdated_dcs, own_data
from pgctl.ha.replication.progress import Progress
from pgctl.ha.slots import logical_slots
from pgctl.ha.sync import next_step
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, ReinitRequest, View, as_last_read, was_read
from pgctl.model.failover import sync_eligibility
from pgctl.model.failover.data_assessment import DataState
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.model.stored import membership
from pgctl.primitives.units import Backoff, show_duration

MAX_FAILED_REBUILDS = 3
"""After so many failed reinitializations in a row, each further attempt waits longer and longer."""
MAX_USELESS_REWINDS = 3
"""If so many rewinds in a row succeed and the data still diverges, another one will not help."""
MAX_FAILED_REWINDS = 3
"""A rewind must fail so many times in a row before a clone takes its place, which costs far more."""
_UNFIT_SERVER_GRACE = 5.0
"""A server is ended only after it has seemed unfit to run for this many seconds, because one probe can be wrong."""
_USELESS_CLONE_BACKOFF = Backoff(10.0, 6 * 3600.0)
"""The waits between clones that have not helped.

The second clone is a base backup of the leader. A later one is made in the same way, so it helps only if the cause is gone.
"""

# --- details that explain why a fact does not hold --------------------------------------------------------------------

_PHASE_DESCRIPTIONS = {
    Phase.PRIMARY: "it runs as a primary",
    Phase.STANDBY: "it runs as a standby",
    Phase.DOWN: "it does not run",
    Phase.STARTING: "it is starting",
    Phase.STOPPING: "it is stopping",
    Phase.HUNG: "it runs and does not answer",
    Phase.EMPTY: "there is no data directory",
    Phase.UNREADABLE: "the data directory cannot be used",
}


def show_phase(view: View) -> str:
    return _PHASE_DESCRIPTIONS[view.server.phase]


def show_leader(view: View) -> str:
    if view.cluster is None:
        return "the DCS cannot be read"
    name = view.cluster.leader_name
    if name is None:
        return "there is no leader"
    return f"{'this member' if name == view.me else name} is the leader"


def show_lease(view: View) -> str:
    if not view.lease.held:
        return f"this agent holds no lease, and {show_leader(view)}"
    return f"it lasts {show_duration(view.lease.seconds_left(view.now))} more"


def show_control(view: View) -> str:
    control = view.server.control
    return show_phase(view) if control is None else f'pg_control says "{control.state}"'


def show_start_failures(view: View) -> str:
    failures = view.recall(Retries).start_failures
    return f"it failed to start {failures} of {crash_recovery.MAX_STARTS} times" if failures else "no start has failed"


def show_ending(view: View) -> str:
    """Says for how long the server has been due to end, to explain why it is not overdue yet."""
    since = view.recall(Progress).ending_since
    return show_phase(view) if since is None else f"it has had only {show_duration(view.now - since)} for that"


def show_divergence(view: View) -> str:
    if divergence.has_diverged(view) is False:
        return "it can still follow"
    if view.upstream_history_read:
        return "the timeline history to compare it with cannot be read"
    return "there was no reason to compare it"


def _show_last_failure(view: View) -> str:
    return why_waiting(view) or "see the log"


def _why_no_rewind(view: View) -> str | None:
    """Returns why pg_rewind cannot be used on the data here, or None if it can."""
    retries = view.recall(Retries)
    if view.lost_promotion:  # the data may have every commit since the snapshot, so it is set aside
        return outdated_dcs.describe(view)
    if divergence.upstream_was_reset(view):
        return divergence.AFTER_RESET
    if superseded.may_have_abandoned_commits(view):
        return "the data may have commits that the promoted partner never received, so it is set aside"
    if retries.rewind_failures >= MAX_FAILED_REWINDS and not rewind_due(view):
        return f"it failed: {_show_last_failure(view)}"
    if retries.rewinds >= MAX_USELESS_REWINDS:
        return f"it succeeded {retries.rewinds} times, and the data has still diverged"
    return None if view.server.can_rewind else "it is switched off, or the data has neither checksums nor wal_log_hints"


def _why_no_rebuild(view: View) -> str | None:
    """Returns why the agent must not reinitialize this member by itself, or None if it may."""
    retries = view.recall(Retries)
    if divergence.upstream_was_reset(view):
        return divergence.AFTER_RESET
    if outdated_dcs.may_leader_key_be_outdated(view):
        return outdated_dcs.describe(view)
    rewind_has_failed = bool(retries.rewind_failures)
    if rewind_has_failed and not view.server.replace_unrewound:
        return "remove_data_directory_on_rewind_failure is off"
    if not rewind_has_failed and not view.server.replace_diverged:
        return "remove_data_directory_on_diverged_timelines is off"
    # A standby that misses WAL again right after a clone is not cloned over and over.
    if view.missing_wal and view.since(retries.cloned_at) < _USELESS_CLONE_BACKOFF.after(retries.clones - 1):
        return f"{retries.clones} clones in a row have not helped, and the next is made later"
    failed_rebuilds = retries.rebuilds
    if failed_rebuilds < MAX_FAILED_REBUILDS:
        return None
    if view.since(retries.rebuild_failed_at) > _repair_retry_delay(failed_rebuilds):
        return None
    return f"that has failed {failed_rebuilds} times, and is tried again later: {_show_last_failure(view)}"


def _repair_retry_delay(failures: int) -> float:
    """Returns the seconds until a failing repair is tried again. The cause may be on the source, and may pass."""
    return Backoff(10.0, 600.0).after(failures)


def _show_refusals(view: View) -> str:
    if view.failsafe_answers is None:
        return "the members were not asked"
    return "; ".join(f"{name} did not agree ({why})" for name, why in view.failsafe_answers.refused) or show_lease(view)


# --- the server -----------------------------------------------------------------------------------------------------


@fact("the server is a primary", "the server is not a primary", show_phase)
def primary(view: View) -> bool:
    return view.server.phase is Phase.PRIMARY


@fact("the server is a standby", "the server is not a standby", show_phase)
def standby(view: View) -> bool:
    return view.server.phase is Phase.STANDBY


@fact("the server accepts connections", "the server does not accept connections", show_phase)
def up(view: View) -> bool:
    return view.server.phase in (Phase.PRIMARY, Phase.STANDBY)


@fact("the server does not run", "the server is not stopped", show_phase)
def stopped(view: View) -> bool:
    return not view.server.running


@fact("the server is down with usable data", "the server is not down with usable data", show_phase)
def server_down(view: View) -> bool:
    return view.server.phase is Phase.DOWN


@fact("the server's postmaster runs", "no postmaster is known to run", show_phase)
def killable(view: View) -> bool:
    return view.server.running and view.server.postmaster is not None


@fact("the primary was shut down cleanly", "the server was not shut down cleanly as a primary", show_control)
def cleanly_stopped(view: View) -> bool:
    return view.server.phase is Phase.DOWN and view.server.shutdown_lsn is not None


@fact(
    "the server has written its shutdown checkpoint",
    "the server has not written its shutdown checkpoint",
    show_control,
)
def nearly_stopped(view: View) -> bool:
    """The server can write nothing more, but the archiver or a walsender may still be at work.

    This also holds when all processes have ended, and the job that stops the server has yet to report that.
    """
    return view.server.phase in (Phase.STOPPING, Phase.DOWN) and view.server.shutdown_lsn is not None


@fact(
    "the server stops for too long, has lost its data directory, or hangs and may be a deposed primary",
    "the server is not overdue to end",
    show_ending,
)
def overdue_to_end(view: View) -> bool:
    """Holds once a server that should not be running has outlasted its time limit.

    For example, after a manual smart shutdown the server refuses new clients, but may wait for an old session forever. And
    the sessions of a deposed primary may make commits that the cluster will not keep.
    """
    limit = view.settings.stop_timeout if view.server.phase is Phase.STOPPING else _UNFIT_SERVER_GRACE
    return view.since(view.recall(Progress).ending_since) > limit


@fact(
    "replay waits for a restart with the primary's higher setting",
    "replay does not wait for a restart",
)
def replay_needs_restart(view: View) -> bool:
    """A standby pauses its replay when the primary raises a limit such as `max_connections` above the standby's own."""
    # A parameter that `waits` lowers a limit, which a standby may do only after it has replayed the primary's change.
    needing_restart = {parameter.name for parameter in view.server.pending_restart if not parameter.waits}
    return view.server.phase is Phase.STANDBY and view.server.replay_paused and bool(needing_restart & NOT_BELOW_PRIMARY)


@fact(
    "permanent logical slots are missing here, and can only be copied with a restart",
    "no permanent logical slot is to be copied with a restart",
)
def slots_need_restart(view: ReadView) -> bool:
    return bool(logical_slots.names_to_copy(view))


@fact("the last attempt just failed", "no attempt has just failed", why=_show_last_failure)
def failed_recently(view: View) -> bool:
    return view.now < next_attempt_at(view)


@fact(
    "the server is starting, stopping, about to start again, or has time left to answer",
    "the server is not on its way up",
    show_phase,
)
def start_pending(view: View) -> bool:
    may_answer_again = view.server.phase is Phase.HUNG and not view.server.lost_data and not serving.has_timed_out(view)
    starts_again = stopped(view) and failed_recently(view)
    return view.server.phase in (Phase.STARTING, Phase.STOPPING) or starts_again or may_answer_again


@fact("the server does not come up in time, or not for long", "the server has time left to come up", show_start_failures)
def recovery_failed(view: ReadView) -> bool:
    """`failover.crash_recovery` decides how long a leader waits for its own server."""
    return giving_way.why_give_way(view) is not None


def starting_too_long(view: ReadView) -> bool:
    """Returns whether the server still starts although its start has timed out, or its own recovery takes too long."""
    return view.server.phase is Phase.STARTING and (view.recall(Retries).start_failures > 0 or recovery_failed(view))


# --- the leader key and the lease -----------------------------------------------------------------------------------


@fact("this member holds the leader lock", "this member does not hold the leader lock", show_leader)
def holds_lock(view: View) -> bool:
    return view.leads


def is_leader_by_dcs_or_lease(view: View) -> bool:
    """Returns whether the DCS names this member as the leader. If the DCS cannot be read, the lease decides."""
    return view.leads if was_read(view) else view.lease.held


@fact("there is no leader", "the leader lock is not known to be free", show_leader)
def leaderless(view: View) -> bool:
    return view.cluster is not None and view.cluster.leader is None


@fact("a replica method needs no leader", "each replica method needs a leader (`no_leader` is not set)")
def restorable(view: View) -> bool:
    return view.server.restorable


@fact("another member is the leader", "no other member is known to be the leader", show_leader)
def another_leads(view: View) -> bool:
    return view.another_leads


def lease_unconfirmed(view: View) -> bool:
    """Returns whether the leader key names this member, but is not known to be on this agent's lease.

    An earlier agent may have written the key, a reply may have been lost, or failsafe mode may have bridged an outage.
    """
    return holds_lock(view) and (not view.lease.held or view.lease.failsafe)


@fact("the lease or the leader lock is lost", "the lease is not known to be lost", show_lease)
def lease_lost(view: View) -> bool:
    """In failsafe mode an expired lock is not lost, because the other members have promised not to acquire it."""
    lock_expired = leaderless(view) and not view.lease.failsafe
    return view.lease.seconds_left(view.now) <= 0 or another_leads(view) or lock_expired


@fact("the lease is about to end", "the lease is not about to end", show_lease)
def lease_nearly_out(view: View) -> bool:
    """Holds once less than two of the fence's margins are left, which is the time that a clean shutdown needs."""
    return view.lease.seconds_left(view.now) < 2 * view.margin


@fact("the required watchdog cannot be used", "no watchdog is required here, or it works")
def watchdog_failed(view: View) -> bool:
    return bool(view.host.watchdog_error)


@fact(
    "this member has promised a leader in failsafe mode not to take over",
    "this member has promised nothing to a leader in failsafe mode",
)
def bound_by_promise(view: View) -> bool:
    return view.promise is not None and view.promise.ping is not None and view.now < view.promise.until


@fact(
    "failsafe mode allows this member to stay the leader",
    "failsafe mode does not allow this member to stay the leader",
    _show_refusals,
)
def members_agree(view: View) -> bool:
    """Every member that could take over has just promised not to. `lease.failsafe` proves that this is enough."""
    all_have_promised = view.failsafe_answers is not None and not view.failsafe_answers.refused
    return view.cluster is None and view.lease.held and all_have_promised


# --- synchronous replication ------------------------------------------------------------------------------------------


@fact("commits wait for this standby", "no commit waits for this standby, or its release is overdue")
def needed_for_commits(view: View) -> bool:
    return sync_release.release_needed(view)


@fact(
    "commits here have not always waited for the standbys in `/sync`",
    "commits here are not known to have bypassed the standbys in `/sync`",
)
def sync_was_bypassed(view: View) -> bool:
    last_view = as_last_read(view)
    were_too_weak = view.recall(next_step.NamesInEffect).were_too_weak
    return were_too_weak and (last_view is None or next_step.lists_own_standbys(last_view))


@fact("replay waits for a query", "replay waits for no query")
def replay_blocked(view: View) -> bool:
    return bool(view.server.replay_blockers)


def commits_need_replay(view: ReadView) -> bool:
    """Returns whether commits wait in strict mode until this standby streams, which it does only after all its replay."""
    is_strict = view.settings.synchronous and view.settings.synchronous_mode_strict
    confirming_members = [
        member
        for member in view.cluster.members
        if membership.is_streaming(member) and sync_eligibility.may_confirm(view.cluster, member)
    ]
    is_streaming = view.server.replication_state == "streaming"
    no_other_member_confirms = all(member.name == view.me for member in confirming_members)
    only_this_member_can_confirm = sync_eligibility.may_confirm(view.cluster, view.host) and no_other_member_confirms
    return is_strict and not is_streaming and only_this_member_can_confirm


@fact("this standby must stop", "nothing asks this standby to stop")
def about_to_stop(view: ReadView) -> bool:
    """Holds if a request or a pending restart is about to stop this standby, which should first leave `/sync`.

    A reinitialization does not count, because it must wait without a time limit until the leader has removed this member
    from `/sync`. The gate `irreversible` sees to that.
    """
    stop_requested = view.member_request is not None and not isinstance(view.member_request, ReinitRequest)
    restart_needed = (replay_needs_restart(view) or slots_need_restart(view)) and not failed_recently(view)
    return view.server.phase is Phase.STANDBY and (stop_requested or restart_needed)


# --- the data -------------------------------------------------------------------------------------------------------


@fact("the standby here may have stale data of the last primary", "the server is not a standby that may have stale data")
def unverified_standby(view: ReadView) -> bool:
    """Holds if the leader lock names this member, but its server is a standby that may have lost WAL as the primary.

    Once the lock is known to be on this agent's lease, the fact no longer holds.
    """
    starts_as_standby = view.server.phase is Phase.STARTING and view.server.standby_signal
    is_ordinary_standby = (standby(view) or starts_as_standby) and not view.server.to_recover
    return is_ordinary_standby and lease_unconfirmed(view) and own_data.may_have_lost_wal(view)


@fact("the data has diverged from its upstream's", "the data is not known to have diverged", show_divergence)
def diverged(view: View) -> bool:
    return own_data.assessment(view).state is DataState.DIVERGED


@fact(
    "the primary crashed, and only its recovery shows where its WAL ends",
    "the end of the WAL here is known, or does not matter",
    show_control,
)
def recovery_decides(view: View) -> bool:
    """Holds if the data may or may not have diverged, which shows only once crash recovery has found the end of its WAL."""
    return divergence.is_unproven(view)


@fact("pg_rewind can be used", "pg_rewind cannot be used", _why_no_rewind)
def rewindable(view: View) -> bool:
    """Holds while pg_rewind is the first choice for the repair: it is allowed, and has not proven useless."""
    return _why_no_rewind(view) is None


@fact("pg_rewind can be used, or tried again by now", "pg_rewind cannot be used now", _why_no_rewind)
def rewind_due(view: View) -> bool:
    """Holds if pg_rewind may be tried as a last resort, however often it has failed. Each failure lengthens the wait."""
    retries = view.recall(Retries)
    wait_is_over = view.now - retries.rewind_failed_at > _repair_retry_delay(retries.rewind_failures)
    data_must_be_kept = superseded.may_have_abandoned_commits(view) or divergence.upstream_was_reset(view)
    return view.server.can_rewind and wait_is_over and not data_must_be_kept


@fact("this member may be reinitialized", "this member may not be reinitialized", _why_no_rebuild)
def rebuild_allowed(view: View) -> bool:
    return _why_no_rebuild(view) is None


# --- handing over -----------------------------------------------------------------------------------------------------


@fact("this member is handing over", "this member is not handing over")
def handing_over(view: View) -> bool:
    """This does not hold while another job, such as a restart, has stopped the server for a moment."""
    another_job_runs = view.running is not None and not isinstance(view.running.job, Stop)
    return failover_requests.is_handing_over(view) and not another_job_runs


@fact(
    "this member has just handed over, and there is no new leader yet",
    "this member is not waiting for the next leader",
    show_leader,
)
def handed_over_recently(view: View) -> bool:
    since = view.recall(Vacancy).since
    return handing_over(view) and since is not None and view.now - since < failover_requests.GRACE
