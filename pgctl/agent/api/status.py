"""Builds this member's report of itself, which other members read from `/patroni` and health checks rely on. Pure.

`summary` has the few fields that a health check needs, and `status` the whole report. `MemberReport` explains each field.

In failsafe mode, a leader that cannot reach the DCS stays the primary on each member's *promise* not to take over.
"""

import pgctl
from pgctl.agent.rulebook import RULES
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha import irreversible
from pgctl.ha.failover import awaited, candidates, serving, succession, vote
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.lease import failsafe
from pgctl.ha.outage import failsafe_handover, failsafe_service, resumption, unwritable_dcs
from pgctl.ha.remembered import emptied_dcs
from pgctl.ha.reporting import exhaustion, member_key
from pgctl.ha.slots import gaps, slot_changes, wanted_slots
from pgctl.ha.sync import first_checkpoint, slow
from pgctl.ha.types.view import View, was_read
from pgctl.model.documents import report_document
from pgctl.model.failover import holdups
from pgctl.model.members.member import Role
from pgctl.model.reports import partner
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.reports.waits import RuleWait
from pgctl.model.server.observations import DiskSpace, JobProgress, KeptWal, ProbeTrouble, Replication, Sender, WalPositions
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored import sync
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failsafe import HandoverReport, write_offer
from pgctl.model.wal.confirmed import ConfirmedWal
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives import quoting
from pgctl.primitives.units import Instant
from pgctl.rest import schema

UNKNOWN = "unknown"


def known_cluster(snapshot: AgentSnapshot, now: Instant) -> Cluster | None:
    """The cluster as last read from the DCS; None when that failed or is older than the TTL."""
    cluster = snapshot.view.cluster
    read_at = snapshot.cluster_read_at
    if cluster is None or read_at is None or now - read_at > snapshot.view.settings.ttl:
        return None
    return cluster


def is_observed_recently(snapshot: AgentSnapshot, now: Instant) -> bool:
    """Whether the server was observed within the last two TTLs.

    The loop observes it more often, even if every reading of the DCS times out. An older observation means that the loop
    is stuck, and proves nothing.
    """
    return now - snapshot.view.now <= 2 * snapshot.view.settings.ttl


def answers_queries(server: ServerState) -> bool:
    """Whether the server answered a query at the last probe."""
    return server.phase in (Phase.PRIMARY, Phase.STANDBY)


def is_upgrade_subscriber(view: View) -> bool:
    """Returns whether this member's server is the logical subscriber of a major upgrade, also without the DCS."""
    if view.server.yields_to and view.server.is_read_only_subscriber:
        return True
    cluster = view.last_read
    return cluster is not None and cluster.upgrade.is_upgrade_subscriber(view.me)


def role(snapshot: AgentSnapshot, now: Instant) -> str:
    """Returns the role that the report shows.

    A server that answers is `primary`, `replica` or, as a standby cluster's leader, `standby_leader`. The subscriber of a
    major upgrade is out of recovery, but is shown as `demoted`. Any other server has the role that the member key shows.
    """
    view = snapshot.view
    if view.server.phase is Phase.PRIMARY:
        return Role.DEMOTED if is_upgrade_subscriber(view) else Role.PRIMARY
    if view.server.phase is not Phase.STANDBY:
        return member_key.role(view)
    is_leader_in_dcs = snapshot.cluster is not None and snapshot.cluster.leader_name == view.me
    is_leader = snapshot.lease.seconds_left(now) > 0 or is_leader_in_dcs
    return Role.STANDBY_LEADER if is_leader and view.settings.standby_cluster is not None else Role.REPLICA


def state(snapshot: AgentSnapshot, now: Instant) -> str:
    """Returns the state that the report shows.

    It is `unknown` if the server runs but does not answer, or was not probed lately.
    """
    if snapshot.view.server.phase is Phase.HUNG or not is_observed_recently(snapshot, now):
        return UNKNOWN
    return member_key.state(snapshot.view)


def summary(snapshot: AgentSnapshot, now: Instant) -> MemberReport:
    """Returns the part of the report that a health check depends on."""
    view = snapshot.view
    cluster = known_cluster(snapshot, now)
    is_standby = view.server.phase is Phase.STANDBY
    is_listed = cluster is not None and cluster.sync.active and cluster.sync.is_standby(view.me)
    is_synchronous = is_listed and is_standby and view.settings.synchronous
    is_quorum = view.settings.synchronous_mode is SyncMode.QUORUM
    return snapshot.observations._replace(
        state=state(snapshot, now),
        role=role(snapshot, now),
        replication_state=view.server.replication_state if is_standby else None,
        sync_standby=is_synchronous and not is_quorum,
        quorum_standby=is_synchronous and is_quorum,
        pause=view.settings.pause,
        cluster_unlocked=cluster is None or cluster.leader is None,
        watchdog_failed=bool(view.host.watchdog_error),
        failsafe_mode_is_active=snapshot.is_failsafe_active(now),
        dcs_last_seen=int(snapshot.cluster_read_wall or 0),
    )


def status(
    snapshot: AgentSnapshot, now: Instant, *, detailed: bool = False, has_current_lsn: bool = False
) -> dict[str, object]:
    """Returns the body of `/patroni` and of every health check.

    `detailed` adds the fields that only overviews of the cluster show. `has_current_lsn` says that the WAL positions were
    read for this answer.
    """
    view = snapshot.view
    server = snapshot.view.server
    own_status = candidates.own_status(view)  # this member as a candidate in an election
    confirmed_wal = view.recall(ConfirmedWal)
    awaits_dcs = snapshot.cluster_read_at is None and bool(view.dcs_problem)
    report = summary(snapshot, now)._replace(
        tags=dict(view.host.tags.published) | ({"nofailover": True} if own_status.withdrawn else {}),
        site=view.host.site,
        database_system_identifier=server.system_identifier or None,
        pending_restart=bool(server.pending_restart),
        pending_restart_reason=server.pending_restart,
        patroni_version=schema.COMPATIBLE_VERSION,
        scope=snapshot.scope,
        name=view.me,
        scheduled_restart=view.host.scheduled_restart,
        pgctl_version=pgctl.__version__,
        looked_age_s=round(max(0.0, now - view.now), 3),
        dcs_age_s=None if snapshot.cluster_read_at is None else int(now - snapshot.cluster_read_at),
        dcs_awaited_s=round(now - snapshot.agent_started_at, 1) if awaits_dcs else None,
        dcs_unwritable=unwritable_dcs.is_suspected(view) or None,
        rule=snapshot.decision.rule if snapshot.decision else None,
        archive_failure=server.archive_failure,
        disk=_disk_space(view),
        kept_data=tuple(irreversible.copies_left_to_operator(view)),
        unmanaged_slots=wanted_slots.unmanaged_names(view),
        undeclared_slots=slot_changes.undeclared(view),
        unguarded_slots=gaps.unguarded_names(view, allowed=False) or None,
        skipping_slots=gaps.unguarded_names(view, allowed=True) or None,
        final_wal_end=view.recall(gaps.Evidence).own_wal_end,
        wraparound=server.wraparound,
        probe=_probe_trouble(view),
        wal_end=awaited.reported_wal_end(view),
        senders=_standby_positions(own_status),
        holdups=holdups.delaying_clients(server),
        final_lsn=own_status.final and (has_current_lsn or not vote.needs_current_position(view)),
        stale_lsn=_is_position_stale(snapshot, now) or None,
        shutdown_lsn=view.recall(Handover).shutdown_lsn,
        detached=own_status.detached if server.phase is Phase.STANDBY else None,
        next_record_end=own_status.next_record_end or None,
        last_promotion=server.last_promotion if server.last_promotion.lines else None,
        commits_stalled_s=round(failsafe_service.commits_stalled_for(view) or slow.commits_stalled_for(view), 1) or None,
        failsafe_handover=_failsafe_handover(snapshot) if view.settings.failsafe_mode else None,
        conn_url=view.host.conn_url if view.dcs_problem else None,
        replay_delayed=bool(server.apply_delay),
        checkpointer_busy=first_checkpoint.restartpoint_is_in_the_way(view),
        replay_hangs=own_status.replay_hangs,
        withdrawn=own_status.withdrawn,
        unready_slots=own_status.unready_slots,
        restored_to=_restored_to(view),
        may_lead_in_s=round(failsafe.wait_after_boot(view, snapshot.promise, now), 3),
        current_lsn=has_current_lsn if detailed else vote.is_cast_while_attached(view, has_current_lsn=has_current_lsn),
        data_unverified=(server.phase is Phase.STANDBY and own_status.data_unverified) or None,
        sees_former_primary=(succession.is_seen_running(view) and not view.settings.synchronous) or None,
        remembered_voters=(emptied_dcs.remembered_voters(view) if was_read(view) else ()) or None,
        confirmed_wal=confirmed_wal if confirmed_wal.positions and not view.leads else None,
    )
    report = _with_leader_record(report, snapshot)
    if answers_queries(server):
        report = _with_server(report, server)
    if detailed:
        report = _with_details(report, snapshot, now)
    return report_document.write(report)


def _standby_positions(own_status: PeerStatus) -> tuple[Sender, ...] | None:
    """Returns how far each of this primary's standbys has flushed its WAL. None on a standby, or if that is not known."""
    if not own_status.primary or own_status.senders is None:
        return None
    return tuple(
        Sender(sender.application_name, sender.state, sender.flush_lsn, sender.client_addr, sender.pid, sender.slot)
        for sender in own_status.senders
    )


def _with_server(report: MemberReport, server: ServerState) -> MemberReport:
    """Adds the fields that need a query to the server. A standby that has received nothing shows its replayed position."""
    if server.phase is Phase.PRIMARY:
        wal = WalPositions(server.lsn or Lsn(0))
    else:
        received = server.receive_lsn or server.replay_lsn
        wal = WalPositions(
            received_location=received,
            replayed_location=server.replay_lsn,
            replayed_timestamp=server.replay_timestamp,
            paused=server.replay_paused,
        )
    return report._replace(
        postmaster_start_time=server.postmaster.start_time if server.postmaster else None,
        server_version=server.version,
        wal=wal,
        timeline=server.timeline,
        replication=tuple(  # `Replication` has those fields of a walsender that are published
            Replication._make(getattr(sender, name) for name in Replication._fields) for sender in server.senders
        ),
        can_rewind=server.can_rewind,
    )


def _with_details(report: MemberReport, snapshot: AgentSnapshot, now: Instant) -> MemberReport:
    """Adds the fields that only overviews of the cluster show."""
    view = snapshot.view
    server = snapshot.view.server
    link_to_other_site = partner.link_of(snapshot.contact, now)
    backup = server.last_backup
    return report._replace(
        lag=snapshot.lag(now),
        errors=(*snapshot.failures(), *(report.errors or ())),
        job=None if view.running is None else job_progress(snapshot, now),
        standbys_needed=_standbys_needed(server),
        pair=None if link_to_other_site is None else partner.write_link(link_to_other_site),
        alerts=snapshot.alerts,
        memory=view.host.memory or None,
        overrides=server.overrides if view.host.memory else None,
        wal_kept=_wal_retained_by_slots(server),
        last_backup=None if backup is None or backup.fault else backup.ended,
        wait=_wait(snapshot, now),
    )


def _wait(snapshot: AgentSnapshot, now: Instant) -> RuleWait | None:
    """Returns what the rule of the last cycle waits for, if it waits. The time that is left counts from `now`."""
    view = snapshot.decided_view
    decision = snapshot.decision
    if view is None or decision is None:
        return None
    rule = RULES.by_id[decision.rule]
    wait = rule.wait(view) if rule.wait is not None and rule.applies(view) else None
    if wait is None or wait.ends_in_s is None:
        return wait
    return wait._replace(ends_in_s=round(max(0.0, view.now + wait.ends_in_s - now), 3))


def _wal_retained_by_slots(server: ServerState) -> KeptWal | None:
    """Returns how much WAL the oldest slot retains, with that slot's name. Temporary slots do not count."""
    retaining_slots = [(slot.restart_lsn, slot.name) for slot in server.slots if slot.restart_lsn and not slot.temporary]
    if not retaining_slots or not server.lsn:
        return None
    oldest, name = min(retaining_slots)
    return KeptWal(max(0, server.lsn - oldest), name)


def _standbys_needed(server: ServerState) -> int | None:
    """Returns how many standbys must confirm a commit on this primary. None if it is no primary, or that is not certain."""
    if server.phase is not Phase.PRIMARY or server.problem or not _walsenders_have_current_names(server):
        return None
    may_wait = server.commits_wait or server.synchronous_commit not in ("off", "local")
    return sync.standbys_needed(server.sync_names) if may_wait else 0


def _walsenders_have_current_names(server: ServerState) -> bool:
    """Returns False if a walsender has another synchronous_standby_names than the agent's session, as during a reload.

    A walsender whose standby is in its own list has a `sync_priority` above 0, once that standby has reported a position.
    """
    names = sync.parse_sync_names(server.sync_names).names
    return all(sender.sync_priority for sender in server.senders if sender.application_name in names and sender.flush_lsn)


def _restored_to(view: View) -> str:
    """The recovery target to which this member's data was restored, or is being restored."""
    return (view.running.job.recovery_target if view.running else None) or view.server.restored_to


def _disk_space(view: View) -> dict[str, DiskSpace] | None:
    """Returns the space on the data directory's file system, and on that of pg_wal if its size shows it to be another."""

    def space(free: int, total: int, *, wal: bool) -> DiskSpace:
        full_in_s = exhaustion.seconds_until_full(view, wal=wal)
        return DiskSpace(free, total, None if full_in_s is None else round(full_in_s))

    disk = view.server.disk
    if not disk:
        return None
    space_by_directory = {"data": space(disk.free, disk.total, wal=False)}
    if disk.wal_total != disk.total:
        space_by_directory["pg_wal"] = space(disk.wal_free, disk.wal_total, wal=True)
    return space_by_directory


def _probe_trouble(view: View) -> ProbeTrouble | None:
    """Returns why the test login or test write fails, or else why the server is too busy for it. None if it passes."""
    if failure := serving.reported_failure(view):
        return ProbeTrouble(failure.cause, str(failure), round(view.since(failure.since), 3))
    return ProbeTrouble(busy=view.server.probe.busy) if view.server.probe.busy else None


def _is_position_stale(snapshot: AgentSnapshot, now: Instant) -> bool:
    """Returns whether the server may have confirmed commits since the last cycle, although no leader is reported."""
    view = snapshot.view
    is_stuck_under_leader = view.another_leads and known_cluster(snapshot, now) is None
    return is_stuck_under_leader or failsafe.predates_end_of_promise(view, snapshot.promise, now)


def _with_leader_record(report: MemberReport, snapshot: AgentSnapshot) -> MemberReport:
    """Adds what the members must know of each other before the last leader resumes."""
    record = snapshot.leader_record
    if record is None:
        return report
    if not record.is_leaders:
        is_current = report.state != UNKNOWN and not report.stale_lsn
        return report._replace(
            vouches_for=record.state, end_of_wal=resumption.end_of_wal(snapshot.view) if is_current else None
        )
    still_leads = (
        not report.cluster_unlocked or report.failsafe_mode_is_active or snapshot.view.server.phase is Phase.PRIMARY
    )
    if still_leads or not resumption.may_resume(record):
        return report
    return report._replace(may_resume=True, failsafe_mode_is_active=True)


def _failsafe_handover(snapshot: AgentSnapshot) -> HandoverReport:
    """Returns what this member reports about a handover in failsafe mode.

    Other members end their promises when they read that this leader has `resigned`. The report is from the last cycle, so
    an empty one takes its place if this member holds the lease again by now.
    """
    report = snapshot.decision.memory.of(HandoverReport) if snapshot.decision else HandoverReport()
    return HandoverReport() if report.resigned and snapshot.lease.held else report


def promise_headers(snapshot: AgentSnapshot, now: Instant) -> dict[str, str]:
    """Returns the HTTP headers of the reply that makes a failsafe promise.

    They have this server's WAL position, and its offer to take over if a cycle has made one in the last third of a TTL.
    """
    headers = {}
    if (lsn := snapshot.view.server.lsn) is not None:
        headers[schema.POSITION] = str(int(lsn))
    if snapshot.leader_record is not None and not snapshot.leader_record.is_leaders:
        headers[schema.VOUCHES_FOR] = snapshot.leader_record.state
    view = snapshot.decided_view
    if view is not None and now - view.now < view.settings.ttl / 3 and (offer := failsafe_handover.own_offer(view)):
        headers[schema.OFFER] = write_offer(offer)
    return headers


def job_progress(snapshot: AgentSnapshot, now: Instant) -> JobProgress | None:
    """Returns the progress of the job that is running or has just ended, or None if there is no job."""
    job = snapshot.view.job
    if job is None:
        return None
    return JobProgress(
        name=job.job.name,
        rule=job.job.rule,
        for_s=round(max(0.0, now - job.started), 3),
        progress=job.message if job.ended else quoting.clean(job.message),
        idle_s=round(max(0.0, snapshot.view.now - (job.progressed_at or job.started)), 3),
        ended=job.ended,
        ok=job.ok,
    )
