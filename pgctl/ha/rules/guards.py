"""The guards are the rules that every cycle tries first, in any situation and during any job.

A guard that touches the server, or judges its data, waits for a job that owns them; the fence then stops a primary whose
lease ends. A job that owns neither holds up no guard. If the primary dies meanwhile, the situation is `lame` (a leader whose
server is down), and its rules restart or replace the primary.

A guard may have several ids, each of which begins with the name of a situation. It reports under the id for the present
situation, or under its first id if it has none for that situation.
"""

from dataclasses import replace

from pgctl.ha.actions import lead, reconcile, server_jobs, standby_cluster, sync
from pgctl.ha.facts import backup, cluster, jobs, leadership, server
from pgctl.ha.failover import failover_requests, superseded
from pgctl.ha.remembered.retries import MAX_LOCK_REFUSALS, LockRefusals, Retries
from pgctl.ha.replication import outdated_dcs
from pgctl.ha.rules import outage, resigning, serving, waits
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.effects import HoldLease
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.rule import Plan, fact, local_rule, rule
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase


@fact("the server accepts writes", "the server does not accept writes", server.show_phase)
def accepts_writes(view: View) -> bool:
    """Holds for a primary, unless a live upgrade has closed it to clients, as the plan or else the server itself shows."""
    if view.cluster is None:
        return server.primary(view) and not view.server.is_read_only_subscriber
    closed_for_upgrade = view.cluster.upgrade.is_closed_to_clients(
        view.me, view.server.system_identifier, view.server.upgraded_from, view.cluster.leader_name
    )
    return server.primary(view) and not closed_for_upgrade


@fact("the server accepts writes or is about to", "the server is not about to accept writes", server.show_phase)
def accepts_writes_soon(view: View) -> bool:
    """Also holds during the crash recovery of a primary that another member, or the partner, has replaced."""
    starts_as_primary = view.server.phase is Phase.STARTING and not (view.server.standby_signal or view.server.to_recover)
    is_replaced_by_member = situation(view) is Situation.FOLLOW or failover_requests.is_replaced_on_request(view)
    return accepts_writes(view) or (starts_as_primary and (is_replaced_by_member or superseded.is_superseded(view)))


@fact("this member is known not to be the leader", "this member may be the leader", server.show_leader)
def deposed(view: View) -> bool:
    """Holds if the data is at a recovery target, or if the DCS shows another leader or another system identifier."""
    if cluster.detached(view):
        return True
    if view.cluster is None:
        return False
    if cluster.paused(view):  # the operator is in charge of the servers, and only a failover is an order to stop this one
        return failover_requests.is_replaced_on_request(view) and not cluster.foreign_data(view)
    return server.another_leads(view) or cluster.foreign_data(view) or _has_lock_after_successor(view)


def _has_lock_after_successor(view: View) -> bool:
    """Returns whether this member has the leader lock, although `/sync` names one that has claimed a later timeline."""
    if not was_read(view) or not view.leads or not leadership.sync_names_another_leader(view):
        return False
    claim = view.cluster.timeline_claim
    return view.cluster.sync.leads(claim.member) and claim.timeline > (view.server.timeline or claim.timeline)


def stop_deposed(view: View) -> Plan:
    """Stops a deposed primary at once and without a checkpoint, because it must not acknowledge another commit.

    A server with another cluster's data is shut down cleanly instead, because its commits do no harm to this cluster.
    """
    if not cluster.is_data_of_unrelated_cluster(view):
        return server_jobs.stop_now(view)
    stop = Stop(mode=StopMode.FAST, timeout=view.settings.stop_timeout)
    return server_jobs.start_job(view, stop, cluster.show_identifiers(view), keep_fence=True)


def _predates_handover(view: ReadView) -> bool:
    """Returns whether this member is back in a rollback with data from before the upgrade, as from a snapshot.

    Those have the right system identifier. But the data that were handed the cluster are on a later timeline.
    """
    upgrade = view.cluster.upgrade
    control = view.server.control
    is_handed_over = upgrade.open and upgrade.handed_over and not upgrade.fallback
    passes_for_new_data = upgrade.new_primary == view.me or view.server.system_identifier == upgrade.new
    is_down = view.server.phase is Phase.DOWN
    is_on_earlier_timeline = control is not None and 0 < control.last_timeline < upgrade.timeline
    return is_handed_over and passes_for_new_data and is_down and is_on_earlier_timeline


def _why_data_cannot_serve(view: ReadView) -> str | None:
    """Returns why the data here cannot serve the cluster, or None if it can."""
    # Data that pg_upgrade has just converted has a new system identifier, which the DCS is about to record as the cluster's.
    if cluster.foreign_data(view) and not view.cluster.upgrade.awaits_commit(view.server.system_identifier):
        return cluster.show_identifiers(view)
    if cluster.paused(view):  # in a pause, the operator is in charge of the servers
        return None
    if outdated_dcs.holds_outdated_lock(view):
        return outdated_dcs.describe(view)
    if _predates_handover(view):
        return "the data here are from before the switchover to this major version"
    if view.server.phase in (Phase.EMPTY, Phase.UNREADABLE):
        return view.recall(Retries).last_failure or server.show_phase(view)
    # A restored backup is named in `/sync` only once it runs as the primary.
    if server.server_down(view) and not view.server.to_recover and leadership.sync_names_another_leader(view):
        return f"`/sync` names {view.cluster.sync.leader} as the leader, which may have commits that are missing here"
    lock_predates_restore = server.lease_unconfirmed(view) and server.server_down(view) and backup.to_be_recovered(view)
    if lock_predates_restore and backup.must_let_others_go_first(view):
        return "a backup was restored here, and others may have newer data"
    return None


@fact("the data here cannot serve the cluster", "the data here can serve the cluster")
def useless_data(view: ReadView) -> bool:
    return _why_data_cannot_serve(view) is not None


def release_for_data(view: ReadView) -> Plan:
    """Releases the leader lock, and says what is wrong with the data here."""
    return reconcile.extend_plan(lead.release(view), reason=_why_data_cannot_serve(view))


@fact("the primary here is refused the leader lock again and again", "no primary here keeps being refused the leader lock")
def lock_refused(view: ReadView) -> bool:
    """Refusals count only once the DCS knows the cluster. Until then, no other member could replace this primary."""
    refused_too_often = view.recall(LockRefusals).times >= MAX_LOCK_REFUSALS
    return refused_too_often and bool(view.cluster.known_identifier)


def stop_refused(view: View) -> Plan:
    """Shuts the primary down, and says why the leader lock was refused."""
    return reconcile.extend_plan(server_jobs.stop_fast(view), reason=view.recall(LockRefusals).reason)


@fact("the leader lock is not on this agent's lease", "the leader lock need not be reclaimed", server.show_lease)
def lock_to_reclaim(view: View) -> bool:
    """Holds if this member is the leader, but must attach the leader lock to its agent's present lease.

    That is needed after a restart of the agent, and when the DCS is back after an outage. During the outage this member
    stayed the leader in failsafe mode, by the other members' promises not to take over.
    """
    promises_stand = view.lease.rests_on_promises(view.now)
    if view.busy or (promises_stand and server.handing_over(view)):
        # A job or a handover keeps the lock only if the members' promises have bridged an outage of the DCS. A job that has
        # lost its lease is cancelled instead.
        return promises_stand and (view.leads or server.leaderless(view))
    if not server.lease_unconfirmed(view):
        return False
    # In a pause, a member keeps the lock only if its server has the role of a leader.
    return not cluster.paused(view) or cluster.has_leader_role(view)


def keep_lock(view: ReadView) -> Plan:
    """Reclaims the leader lock, or acquires it again if it has expired during an outage of the DCS.

    No election is needed for that, because no other member can acquire the lock while the members' promises stand.
    """
    if view.leads:
        return lead.reclaim(view)
    acquire = HoldLease(reconcile.election_revisions(view), writable=server.primary(view))
    return Plan((acquire,), view.memory._replace(fence_armed=None), wake_in=0.0)


def kill_for_failover(view: ReadView) -> Plan:
    """Kills the server, and releases the leader lock at once: on a disk that hangs, no cycle would find it down.

    A job could start the server again, so that is cancelled first.
    """
    if view.running is not None:
        return lead.end_recovery(view)
    return replace(serving.kill_and_give_way(view), reason="", alarm=False)


@fact("the server is a primary, and the leader lock is free", "the server is no primary that may acquire a free leader lock")
def primary_without_leader(view: View) -> bool:
    return server.primary(view) and situation(view) is Situation.RACE


@fact("the server here is the leader's standby, and no job runs", "the server here is not free to follow a leader")
def follows(view: View) -> bool:
    return situation(view) is Situation.FOLLOW


@fact("the partner has become the primary cluster", "no partner has become the primary cluster")
def cluster_superseded(view: View) -> bool:
    return superseded.is_superseded(view)


GUARDS = (
    local_rule(
        "follow.10 restored.10 upgrade.10 alien.05 resting.20",
        "the server accepts writes or is about to, and this member is not the leader: stop it",
        [accepts_writes_soon, deposed, ~jobs.busy],
        stop_deposed,
    ),
    # This applies even in a pause, and without the DCS.
    local_rule(
        "lead.05",
        "the server accepts writes or is about to, and the partner has become the primary cluster: shut it down",
        [cluster_superseded, accepts_writes_soon, ~jobs.busy],
        standby_cluster.stop_superseded,
    ),
    rule(
        "follow.12",
        "the leader's host is lost, and fast failover lets this synchronous standby take over: delete the leader key",
        [leadership.leader_host_lost, follows, leadership.eligible_without_leader],
        sync.depose,
    ),
    rule(
        "lame.05 empty.10 alien.10 upgrade.50 paused.05 backup.15",
        "this member holds the leader lock, and its data cannot serve the cluster: release the lock",
        [server.holds_lock, useless_data, ~jobs.busy],
        release_for_data,
    ),
    # The standby is stopped, because a leader compares its data with the others' only while its server is down.
    rule(
        "lame.03",
        "the leader lock is an earlier agent's, and the standby here may have stale data: stop it, and ask the others",
        [server.unverified_standby, ~cluster.paused, ~jobs.busy],
        server_jobs.stop_now,
    ),
    # This comes before the rules that ask for the lock again. After a pause the fence is not armed, so nothing else would
    # stop this primary.
    rule(
        "race.13 lead.07",
        "the server accepts writes without a lease, and the leader lock is refused: stop it",
        [lock_refused, accepts_writes, ~jobs.busy],
        stop_refused,
    ),
    rule(
        "lead.10 lame.15 standby_lead.10 paused.20 backup.20 upgrade.30",
        "the leader lock is this member's, but not on its present lease: reclaim it",
        [lock_to_reclaim],
        keep_lock,
        waits.for_lease,
    ),
    # If there is no leader, race.20 applies instead, because a primary that acquires the lock need not stop.
    local_rule(
        "lead.20 cut.20",
        "the lease could not be renewed, and is about to end: shut the primary down",
        [accepts_writes, server.lease_nearly_out, ~server.members_agree, ~server.leaderless, ~cluster.paused, ~jobs.busy],
        server_jobs.stop_fast,
    ),
    # This comes before every rule that gives way to a standby, or restores synchronous_standby_names.
    rule(
        "lead.22 lame.07 job.21 paused.22 race.14",
        "commits have not waited for the synchronous standbys: take them out of `/sync`",
        [server.sync_was_bypassed],
        sync.take_standbys_out_of_sync,
    ),
    *serving.GUARDS,
    rule(
        "lead.28 job.24",
        "the primary recovers from a crash, and a failover is quicker and loses nothing: kill it",
        [leadership.recovery_too_slow],
        lead.end_recovery,
    ),
    rule(
        "lead.29 job.35 paused.25",
        "a failover is requested, and the server does not come up or answer: kill it",
        [leadership.failover_held_up, server.killable],
        kill_for_failover,
    ),
    # This comes before race.20, because a primary that was replaced meanwhile must not get the lock back.
    rule(
        "race.15",
        "the server is a primary, and another member was promoted meanwhile: stop it",
        [primary_without_leader, leadership.cluster_moved_on],
        server_jobs.stop_now,
    ),
    rule(
        "race.16",
        "the server is a primary, and that of the last leader may still commit: stop it",
        [primary_without_leader, leadership.another_primary_may_run],
        server_jobs.stop_now,
    ),
    rule(
        "race.17",
        "the server is a primary in a standby cluster: shut it down",
        [primary_without_leader, cluster.standby_cluster],
        standby_cluster.stop_primary,
    ),
    rule(
        "race.20",
        "there is no leader, and the server here is a primary: acquire the leader lock",
        [primary_without_leader],
        lead.acquire_lock,
    ),
    *resigning.GUARDS,
    *outage.GUARDS,
)
