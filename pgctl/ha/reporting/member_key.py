"""This module works out what this member's key and the leader's `/status` should contain. It does no I/O."""

from datetime import UTC, datetime

from pgctl.ha import irreversible
from pgctl.ha.failover import serving, superseded
from pgctl.ha.irreversible import Withheld
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import confirmed_wal, divergence, kept_settings, outdated_dcs, remote_primary, replay_progress
from pgctl.ha.reporting import exhaustion
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.slots import gaps, logical_slots, lost_slots, wanted_slots
from pgctl.ha.sync import release as sync_release
from pgctl.ha.sync import slow
from pgctl.ha.sync.release import ReleaseRequest
from pgctl.ha.types.jobs import Job, Owns, Promote, Stop
from pgctl.ha.types.view import JobState, ReadView, View
from pgctl.model.failover import holdups, sync_eligibility
from pgctl.model.members.member import BackendCrashes, Member, ProblemKind, Role, State
from pgctl.model.reports.partner import LINK_BROKEN_AFTER
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import failsafe
from pgctl.model.stored.cluster import Status
from pgctl.model.wal import replay
from pgctl.primitives.units import is_in_future, show_bytes

ARCHIVE_FAILING_FOR = 300.0
"""Failed archiving is reported only after this many seconds, because an archive may be unavailable for a moment."""

_STATE_OF_PHASE = {
    Phase.PRIMARY: State.RUNNING,
    Phase.STANDBY: State.RUNNING,
    Phase.HUNG: State.RUNNING,
    Phase.STARTING: State.STARTING,
    Phase.STOPPING: State.STOPPING,
}


def running_job(view: View) -> Job | None:
    return view.job.job if view.job is not None and not view.job.ended else None


def server_problem(view: View) -> str:
    """Returns what is wrong with the server. That is empty while a job makes the data directory or runs its own server."""
    job = running_job(view)
    job_makes_data = view.running is not None and view.running.owns is Owns.DATA and not view.server.running
    job_runs_own_server = job is not None and job.runs_own_server
    return "" if job_makes_data or job_runs_own_server else view.server.problem


def problems(view: View) -> tuple[str, ...]:
    """Returns what keeps the local server from its work, and which of its parameters it cannot use."""
    return tuple(_problems_with_kinds(view))


def _problems_with_kinds(view: View) -> dict[str, ProblemKind]:
    """Returns the text of each problem of this member, with its kind, in the order in which they are shown."""
    failure = _job_failure_or_server_problem(view)
    rejected_parameter_problems = (
        f"the server cannot take {parameter}; {parameter.consequence}" for parameter in view.server.rejected_parameters
    )
    possible_problems = (
        (serving.problem(view), ProblemKind.NOT_SERVING),
        (exhaustion.wraparound_problem(view), ProblemKind.WRAPAROUND),
        (exhaustion.disk_problem(view), ProblemKind.FULL_DISK),
        (_restored_data_problem(view), ProblemKind.RESTORED),
        (view.memory.needs_operator, ProblemKind.NEEDS_DECISION),
        (irreversible.long_wait_message(view), ProblemKind.NEEDS_DECISION),
        (_abandoned_data_problem(view), ProblemKind.ABANDONED_DATA),
        (failure, ProblemKind.FAILURE),
        (_name_problem(view), ProblemKind.NAME),
        (view.server.start_error, ProblemKind.NEXT_START),
        (str(view.server.failed_start or ""), ProblemKind.FAILED_START),
        (replay_progress.problem(view) or _replay_backlog_problem(view), ProblemKind.SLOW_REPLAY),
        (_blocked_replay_problem(view), ProblemKind.HELD_REPLAY),
        (slow.problem(view), ProblemKind.SLOW_STANDBY),
        (outdated_dcs.describe(view), ProblemKind.OUTDATED_DCS),
        *((text, ProblemKind.LOST_SLOT) for text in lost_slots.problems(view)),
        *((text, ProblemKind.UNREADY_SLOT) for text in logical_slots.problems(view)),
        *((text, ProblemKind.REJECTED_PARAMETER) for text in rejected_parameter_problems),
    )
    return {text: kind for text, kind in possible_problems if text}


def _name_problem(view: View) -> str | None:
    """Returns the problem of a member whose name is unfit for synchronous replication, if the cluster uses that."""
    name_error = sync_eligibility.name_error(view.host) if view.settings.synchronous else None
    hint = "to rename it, stop its agent, change `name`, and start it again"
    return None if name_error is None else f"its name {name_error}; {hint}"


def _job_failure_or_server_problem(view: View) -> str:
    """Returns why the last job has failed, while that still matters, and otherwise what is wrong with the server.

    The failure matters while the server is down, or while a standby still needs the clone or rewind that has failed. A
    standby that streams needs neither, and would otherwise report the failure for ever.
    """
    retries = view.recall(Retries)
    source_was_unavailable = retries.not_begun > 0  # a clone or rewind has failed before it touched the data
    still_needs_source = source_was_unavailable and view.server.replication_state != "streaming"
    last_failure_matters = not view.server.running or still_needs_source
    if last_failure_matters and retries.last_failure:
        return retries.last_failure
    return server_problem(view)


def _replay_backlog_problem(view: View) -> str | None:
    """Returns the problem of a standby that has so much WAL to replay that it could not accept writes soon."""
    backlog = replay.backlog(view.server.lsn, view.server.replay_lsn) if view.server.phase is Phase.STANDBY else 0
    if backlog < replay.FAR_BEHIND or view.host.tags.nofailover:
        return None
    forecast = replay.forecast(backlog)
    return f"it has {show_bytes(backlog)} of WAL to replay, and could accept writes only after that ({forecast})"


def _blocked_replay_problem(view: View) -> str | None:
    """Returns what blocks the replay of a standby that does not stream.

    That is also why it does not stream: PostgreSQL connects again only when it has replayed all WAL that it has.
    """
    server = view.server
    if server.phase is not Phase.STANDBY or server.replication_state == "streaming" or server.restored_to:
        return None
    if server.replay_blockers:
        return f"its replay waits for {holdups.show(server.replay_blockers)}"
    return "its replay is paused" if server.replay_paused and not view.host.tags.nostream else None


def _abandoned_data_problem(view: View) -> str | None:
    if (replaced := irreversible.abandoned_data(view)) is None:
        return None
    return (
        f'its data from before the last clone are kept in "{replaced.path}", because they have WAL that a failover has '
        "given up; delete them when you have recovered what you need"
    )


def _asks_to_leave_sync(view: View) -> bool:
    """Returns whether this standby asks the leader to take it out of `/sync`. Without a leader it stays a candidate."""
    # The gate `irreversible` is holding back a job that would replace this standby's data.
    gives_up_data = view.recall(Withheld).since is not None and view.another_leads
    return gives_up_data or view.recall(ReleaseRequest).since is not None


def _restored_data_problem(view: View) -> str | None:
    if not view.server.restored_to:
        return None
    hint = f"to make it a standby again, run `pgctl reinit {view.scope} {view.me}`"
    return f"its data is that of {view.server.restored_to}, and not today's; {hint}"


def state(view: View) -> State:
    """Returns the state for the member key. That of a running job takes precedence over that of the server.

    In a pause a killed server is not started again, so it counts as stopped rather than crashed.
    """
    if view.running is not None and (job_state := _state_during_job(view, view.running)) is not None:
        return job_state
    if view.server.restored_to and view.server.phase is Phase.STANDBY:
        return State.RESTORED
    if view.server.phase in _STATE_OF_PHASE:
        return _STATE_OF_PHASE[view.server.phase]
    if view.recall(Retries).start_failures and view.server.phase is Phase.DOWN:
        return State.START_FAILED
    return State.CRASHED if _was_killed(view) and not view.settings.pause else State.STOPPED


def _was_killed(view: View) -> bool:
    """Returns whether pg_control shows no clean shutdown. That tells of a crash only if the server is down."""
    control = view.server.control
    return control is not None and control.state in ("in production", "in archive recovery", "shutting down")


def _state_during_job(view: View, running: JobState) -> State | None:
    """Returns the state that the running job shows in the member key, or None if the server's own state applies.

    Some jobs leave the server serving at first, as a stop does during its checkpoint. The server's own state applies then.
    """
    if isinstance(running.job, Stop) and view.server.phase is Phase.DOWN and _was_killed(view):
        return None  # otherwise the next leader would take the crash for the handover that this job has prepared
    if running.state is not None:  # the job has reported a state for its present step
        return running.state
    server_serves = view.server.phase in (Phase.PRIMARY, Phase.STANDBY) and running.writes_refused_at is None
    return None if server_serves and running.job.serves_at_first else running.job.state


def role(view: View) -> Role:
    """Returns the role for the member key: what the server is, or what it was before it stopped.

    A restored backup counts as no data until it is recovered, so that no other member waits for the commits that were here
    before.
    """
    if isinstance(running_job(view), Promote):
        return Role.PROMOTED
    phase = view.server.phase
    if phase is Phase.PRIMARY:
        return Role.PRIMARY
    has_unrecovered_backup = phase is Phase.DOWN and bool(view.server.to_recover)
    if phase is Phase.EMPTY or (has_unrecovered_backup and not view.leads):
        return Role.UNINITIALIZED
    control = view.server.control
    was_primary = divergence.was_primary(control)
    if view.leads and remote_primary.standby_cluster(view) is not None and not was_primary:
        return Role.STANDBY_LEADER
    role_is_unknown = control is None and not view.server.standby_signal
    # A leader whose primary is down, starting or hung still counts as the primary.
    if phase is not Phase.STANDBY and view.leads and (role_is_unknown or was_primary):
        return Role.PRIMARY
    return Role.DEMOTED if was_primary else Role.REPLICA


def member(view: ReadView) -> Member:
    """Returns the whole content of this member's key."""
    host = view.host
    server = view.server
    runs_on_yielding_data = server.yields_to != "" and server.phase is Phase.PRIMARY
    is_upgrade_subscriber = view.cluster.upgrade.is_upgrade_subscriber(view.me) or runs_on_yielding_data
    # In a live upgrade, the subscriber runs the other major version. It must neither be promoted nor serve as a replica.
    tags = host.tags.excluded() if is_upgrade_subscriber else host.tags
    is_up = server.phase in (Phase.PRIMARY, Phase.STANDBY)
    is_standby = server.phase is Phase.STANDBY
    kind_by_problem = _problems_with_kinds(view)
    return Member(
        name=host.name,
        conn_url=host.conn_url,
        api_url=host.api_url,
        state=state(view),
        role=Role.DEMOTED if is_upgrade_subscriber else role(view),
        version=host.version,
        site=host.site,
        timeline=server.timeline,
        # A subscriber's position says nothing about the cluster's WAL.
        xlog_location=server.lsn if is_up and not is_upgrade_subscriber else None,
        receive_lsn=server.receive_lsn if is_standby else None,
        replay_lsn=server.replay_lsn if is_standby else None,
        replication_state=server.replication_state if is_standby and not server.restored_to else None,
        delayed_by=server.delayed_by,
        replay_hangs=replay_progress.hangs(view),
        tags=sync_release.release_tags(tags) if _asks_to_leave_sync(view) else tags,
        pending_restart=bool(server.pending_restart),
        pending_restart_reason=server.pending_restart,
        failed_start=server.failed_start,
        scheduled_restart=host.scheduled_restart,
        pause=view.settings.pause,
        checkpoint_pending=_is_checkpoint_pending(view),
        proxy_url=host.proxy_url,
        recent_events=view.recall(OwnEvents).published_events,
        overrides=server.overrides,
        problems=tuple(kind_by_problem),
        problem_kinds=tuple(kind_by_problem.values()),
        agent_has_no_session=is_up and bool(server.problem),
        warnings=host.warnings,
        unready_slots=logical_slots.unready_names(view),
        final_wal_end=gaps.wal_end_to_publish(view),
        drained=host.is_drained,
        hazard=view.hazard,
        backend_crashes=view.recall(BackendCrashes),
        archive_problems=archive_problems(view),
        partner_silent_since=_partner_silent_since(view),
        upgrade=view.running.upgrade if view.running else None,
        settings_copy=kept_settings.copy_to_publish(view),
        substitute_settings=view.cluster.substitute_settings if view.leads else {},
        fast_failover_on=host.dcs if view.settings.fast_failover else "",
        unit=host.unit,
        keeps_leader_record=view.settings.failsafe_mode,
    )


def shows_other_state(stored: Member, member: Member) -> bool:
    """Returns whether two keys of a member differ in what the tables say of its server, apart from WAL positions."""

    def shown(key: Member) -> tuple[object, ...]:
        return key.state, key.role, key.replication_state, key.timeline

    return shown(stored) != shown(member)


def _partner_silent_since(view: ReadView) -> int:
    """Returns since when a leader's partner cluster has not answered, by the wall clock, or 0 if it answers."""
    silent_for = superseded.partner_contact(view).silent_for(view.now)
    return round(view.wall - silent_for) if view.leads and silent_for > LINK_BROKEN_AFTER else 0


def _is_checkpoint_pending(view: ReadView) -> bool:
    """Returns whether this primary has yet to make the checkpoint that writes its timeline into pg_control.

    For a primary that hangs, the last published value stays.
    """
    server = view.server
    if server.phase is Phase.HUNG:
        if role(view) is not Role.PRIMARY:
            return False
        published = view.memory.published or view.cluster.member(view.me)
        if published is None or published.role is not Role.PRIMARY:
            return True  # the server has hung since its promotion
        return published.checkpoint_pending
    return server.phase is Phase.PRIMARY and server.checkpoint_timeline not in (None, server.timeline)


def status(view: ReadView) -> Status:
    """Returns `/status` as the leader should write it."""
    stored = view.cluster.status
    retained = wanted_slots.retained(view)
    slots = wanted_slots.positions(view)
    return Status(
        optime=view.server.lsn or stored.optime,
        slots=slots,
        confirmed=confirmed_wal.for_status(view, slots),
        retain_slots=retained.names,
        retain_members=tuple(name for name, _ in retained.other_members),
        lost_slots=lost_slots.names(view),
        consumers=gaps.for_status(view),
        local_commits=view.server.local_commits if view.server.lsn and not view.server.problem else stored.local_commits,
        current_site=view.host.site,
        failsafe_ttl=failsafe.configured_ttl(view.settings),
        conn_url=view.host.conn_url,
    )


def final_status(view: ReadView) -> Status:
    """Returns `/status` after a clean stop. Its position is the shutdown checkpoint, which a candidate must have."""
    stored = view.cluster.status
    control = view.server.control
    return stored._replace(optime=control.checkpoint_lsn) if control else stored


# --- the archive ---------------------------------------------------------------------------------------------------------


def archive_problems(view: View) -> tuple[str, ...]:
    """Returns a sentence for each thing that would prevent point-in-time recovery. Only the leader reports them.

    Their text changes only with their cause, because each change is a write of the member key.
    """
    if view.server.phase is not Phase.PRIMARY or not view.leads:
        return ()
    return tuple(filter(None, (_archiver_problem(view), _archive_hole_problem(view), _backup_problem(view))))


def _archiver_problem(view: View) -> str | None:
    server = view.server
    failing_since = view.server.archive_failing_since
    if failing_since is None or view.wall - failing_since <= ARCHIVE_FAILING_FOR:
        return None
    since_last_success = f" since {_show_time(server.archived_at)}" if server.archived_at is not None else ""
    return (
        f"no WAL has been archived{since_last_success}: archive_command fails on {server.archive_failure}; "
        "the server's log says why"
    )


def _archive_hole_problem(view: View) -> str | None:
    if not (last_missing := view.server.archive_hole):
        return None
    return (
        f"the WAL archive has a hole that ends with {last_missing}: nothing later can be restored until the next base backup"
    )


def _backup_problem(view: View) -> str | None:
    backup = view.server.last_backup
    max_age = view.settings.maximum_backup_age
    if backup is None or not max_age:
        return None
    if backup.fault:
        return f"the last base backup is not known: {backup.fault}"
    if backup.ended is None:
        return "there is no base backup"
    if is_in_future(backup.ended, view.wall):
        return f"the age of the last base backup is not known: its date, {_show_time(backup.ended)}, lies in the future"
    if view.wall - backup.ended > max_age:
        return f"the last base backup is of {_show_time(backup.ended)}, which is longer ago than maximum_backup_age"
    return None


def _show_time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="seconds")
