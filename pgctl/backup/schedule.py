"""Decides which backup or restore test is due, who runs it, and how its end changes the DCS document `backup`. Pure.

A *run* is a backup or a restore test, and each repository has its own. Nothing is remembered but that document: a run is due
while the last one is older than the latest scheduled time, so a missed run is made up for. A member *claims* a run by a
compare-and-set write of the document, so only one member begins it.

Every claim ends. A member releases a claim that it is not working on, as after a power cut, and gives up a run that makes no
progress. Other members take over a claim whose member is gone, or no longer has the role for it.
"""

from collections.abc import Collection

from pgctl.backup import plain_restore
from pgctl.backup.contents import Archive, Contents
from pgctl.backup.continuity import RestorablePeriod
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, RepositoryState, Run
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Backoff, is_in_future, show_duration

_FIRST_SUNDAY = 3 * 86400
"""Seconds since 1970. Runs are scheduled at multiples of their interval after this midnight, plus `backup_offset`."""
_BACKOFF = Backoff(60.0, 3600.0)
_STUCK_AFTER = 3600
"""Seconds without progress after which a run is reported as stuck."""
GIVEN_UP_AFTER = 6 * 3600
"""Seconds without progress after which a run has failed."""
_OVERDUE_AFTER = 86400


_GAPS_KEPT = 5
"""So many of the old holes in the WAL are kept in the document."""


def _is_due(last_run_at: float, interval: float, settings: Settings, now: float) -> bool:
    """Returns whether a scheduled time has come since the last run. An interval of 0 turns the schedule off."""
    if interval <= 0:
        return False
    since_scheduled_time = (now - _FIRST_SUNDAY - settings.backup_offset) % interval
    return last_run_at < int(now - since_scheduled_time)


def strongest_kind(*kinds: str) -> str:
    """Returns the kind of backup that satisfies all of these kinds; empty if all are empty."""
    if FULL in kinds:
        return FULL
    return INCREMENTAL if any(kinds) else ""


def due_backup_kind(state: RepositoryState, settings: Settings, now: float) -> str:
    """Returns the kind of backup that the leader is to begin; empty if none is due.

    The caller is not taking a backup, so one in `state.running` was interrupted, and is repeated.
    """
    requested_kind = strongest_kind(state.requested, state.running.kind if state.running else "")
    # A requested backup begins in any case. Others wait for a usable repository, and for a pause after a failure. The pause
    # is ignored if the failure seems to lie in the future, as after a change of the clock.
    failed = state.last_attempt if state.last_attempt is not None and state.last_attempt.error else None
    is_backing_off = failed is not None and 0 <= now - failed.ended < _BACKOFF.after(failed.failures)
    is_repository_usable = bool(state.checked_at) and not state.repository_error
    if not requested_kind and (not is_repository_usable or is_backing_off):
        return ""
    last_backup = state.last_backup
    if last_backup is None or _is_due(state.last_full, settings.backup_full_interval, settings, now):
        return FULL
    # A date in the future does not show that a backup is recent, and pgBackRest adds no incremental backup to such a one.
    has_schedule = settings.backup_full_interval > 0 or settings.backup_incremental_interval > 0
    if is_in_future(last_backup.started, now) and (has_schedule or requested_kind):
        return FULL
    # A backup is also needed after a hole in the WAL, and if the newest backup in the repository is of another history.
    needs_incremental = (
        state.hole or state.restore_set or _is_due(last_backup.started, settings.backup_incremental_interval, settings, now)
    )
    # A failed backup is repeated. One backup of the strongest kind satisfies all three reasons.
    kind = strongest_kind(requested_kind, failed.kind if failed else "", INCREMENTAL if needs_incremental else "")
    return FULL if kind and state.is_last_backup_unsafe else kind  # an increment would inherit the defect


def begin_backup(state: RepositoryState, settings: Settings, member: str, now: float) -> RepositoryState:
    """Returns the state in which this member has claimed the backup that is due, if there is one."""
    if not (kind := due_backup_kind(state, settings, now)):
        return state
    return state._replace(running=Run(kind, member, now, number=state.runs + 1), requested="", runs=state.runs + 1)


def end_backup(state: RepositoryState, run: Run) -> RepositoryState:
    """Records the result of a backup, unless another backup has taken its place."""
    if state.running is None or state.running.number != run.number:
        return state
    return state._replace(running=None, last_attempt=_as_finished(run, state.last_attempt), overdue="")


def with_progress(state: RepositoryState, run: Run, text: str, now: float) -> RepositoryState:
    """Notes the progress of a backup or a restore test, unless another one has taken its place."""
    claimed = state.testing if run.kind == RESTORE_TEST else state.running
    if claimed is None or claimed.number != run.number:
        return state
    claimed = claimed._replace(progress=text, progressed=now)
    return state._replace(testing=claimed) if run.kind == RESTORE_TEST else state._replace(running=claimed)


def _as_finished(run: Run, previous: Run | None) -> Run:
    """Returns the run without its progress, and with the number of consecutive failures."""
    earlier_failures = previous.failures if previous else 0
    return run._replace(progress="", progressed=0, failures=earlier_failures + 1 if run.error else 0)


# --- the restore test ----------------------------------------------------------------------------------------------------


def restore_testers(cluster: Cluster) -> tuple[str, ...]:
    """Returns the members that may test a restore: the standbys that stream, or a leader that is the only member."""
    if len(membership.with_silent(cluster)) == 1:
        return tuple(member.name for member in cluster.members if membership.is_leading(member))
    standbys = (
        member.name for member in cluster.members if member.name != cluster.leader_name and membership.is_streaming(member)
    )
    return tuple(name for name in standbys if not cluster.upgrade.is_upgrade_subscriber(name))


def begin_test(state: RepositoryState, cluster: Cluster, member: str, now: float) -> RepositoryState:
    """Returns the state in which this member has claimed the restore test, if it is due and no backup is.

    The caller is not running a test, so a claim of its own is stale.
    """
    testers = restore_testers(cluster)
    settings = cluster.settings
    # A member that has declined the test, as for lack of disk space, tries again only once all testers have declined.
    leaves_it_to_others = member in state.declined and not _all_declined(state, testers)
    if state.last_backup is None or member not in testers or leaves_it_to_others:
        return state
    is_claimed_by_other = state.testing is not None and state.testing.member != member and state.testing.member in testers
    # To a standby whose clock is behind the leader's, every backup would seem to be from the future.
    if is_claimed_by_other or due_backup_kind(state, settings, max(now, state.checked_at)):
        return state
    last_test = state.last_test
    interval = settings.restore_test_interval
    is_scheduled = interval > 0 and not state.repository_error
    if is_scheduled and last_test is not None:
        has_new_backup_after_failure = bool(last_test.error) and last_test.label != state.last_backup.label
        # A member repeats its own misdated test. Otherwise two testers whose clocks differ would take turns for ever.
        is_of_other_tester = last_test.member != member and last_test.member in testers
        is_misdated = is_in_future(last_test.started, now) and not is_of_other_tester
        is_scheduled = has_new_backup_after_failure or is_misdated or _is_due(last_test.started, interval, settings, now)
    has_abandoned_test = state.testing is not None  # the claim is this member's own, or that of a former tester
    if not (state.test_requested or has_abandoned_test or is_scheduled):
        return state
    run = Run(RESTORE_TEST, member, now, label=state.last_backup.label, number=state.runs + 1)
    return state._replace(testing=run, test_requested=False, runs=state.runs + 1)


def _all_declined(state: RepositoryState, testers: Collection[str]) -> bool:
    return set(testers) <= set(state.declined)


def end_test(state: RepositoryState, run: Run, *, replace_backup: bool = True) -> RepositoryState:
    """Records the result of a restore test.

    The first failure requests a full backup, which is tested in turn. Further failures do not, because their backups would
    fill the repository.
    """
    if state.testing is None or state.testing.number != run.number:
        return state
    run = _as_finished(run, state.last_test)
    requested = FULL if run.failures == 1 and replace_backup else state.requested
    return state._replace(testing=None, last_test=run, declined=(), requested=requested, overdue="")


def postpone_test(state: RepositoryState, run: Run, *, backup: str = "") -> RepositoryState:
    """Releases the claim and requests the test again, so that any member runs it after a backup of the kind `backup`."""
    if state.testing is None or state.testing.number != run.number:
        return state
    return state._replace(testing=None, test_requested=True, requested=strongest_kind(state.requested, backup))


def release_test(state: RepositoryState, member: str) -> RepositoryState:
    """Releases this member's claim of a restore test, if it has one. The caller is not running a test."""
    return postpone_test(state, state.testing) if state.testing is not None and state.testing.member == member else state


def decline_test(state: RepositoryState, run: Run, testers: Collection[str]) -> RepositoryState:
    """Notes that a member cannot run the test, and leaves it to the other `testers`. It fails once all have declined."""
    state = state._replace(declined=tuple(sorted({*state.declined, run.member})))
    return end_test(state, run, replace_backup=False) if _all_declined(state, testers) else postpone_test(state, run)


# --- what the leader finds in the repository -----------------------------------------------------------------------------


def describe_overdue(state: RepositoryState, settings: Settings, now: float) -> str:
    """Says which run has stopped making progress, should have begun a day ago, or is misdated; empty if none."""
    for run_name, run in (("backup", state.running), ("restore test", state.testing)):
        if run is not None and (idle_s := now - max(run.started, run.progressed)) > _STUCK_AFTER:
            return f"the {run_name} on {run.member} has made no progress for {show_duration(idle_s)}"
    if state.last_backup is None or state.running or state.testing:
        return ""
    untested_since = state.restorable_from or now
    last_test_at = state.last_test.started if state.last_test else untested_since
    schedules = (
        ("backup", state.last_backup.started, settings.backup_incremental_interval),
        ("full backup", state.last_full or state.last_backup.started, settings.backup_full_interval),
        ("restore test", last_test_at, settings.restore_test_interval),
    )
    for run_name, last_run_at, interval in schedules:
        if interval > 0 and is_in_future(last_run_at, now):
            return f"the last {run_name} is dated {show_duration(last_run_at - now)} ahead, so a clock is or was wrong"
        if _is_due(last_run_at, interval, settings, now - _OVERDUE_AFTER):
            return f"the {run_name} is overdue: there has been none for {show_duration(now - last_run_at)}"
    return ""


def with_contents(state: RepositoryState, contents: Contents, waiting: Collection[str]) -> RepositoryState:
    """Returns the state with what the leader has just read in the repository: backups, restorable period, holes.

    `waiting` are the files that the server had yet to archive, which are no hole. For old WAL that this primary has not
    listed yet, the state keeps what an earlier check has found.
    """
    archive = contents.archive
    restorable = contents.restorable
    usable = [backup for period in restorable.periods for backup in period.backups]
    in_wal_order = sorted((*usable, *restorable.incomplete), key=lambda backup: backup.end_lsn)  # a date may be wrong
    backup_runs = [archive.stored_backup(backup).run for backup in in_wal_order]
    unsafe_labels = [backup.label for backup in in_wal_order if archive.stored_backup(backup).has_unsafe_blocks]
    latest_period = restorable.periods[-1] if restorable.periods else None
    holes = [hole for hole in restorable.holes if hole.first not in waiting]
    # A hole is open until a backup has been taken after it. Then it is only one of the old `gaps`.
    open_hole = holes[-1] if holes and restorable.current is None else None
    earlier_state = _earlier_findings(state, contents)
    gaps = {*earlier_state.gaps, *(f"the archive lacks WAL {hole}" for hole in holes[-_GAPS_KEPT:] if hole != open_hole)}
    return plain_restore.with_restore_options(state, archive, contents.history)._replace(
        identifier=archive.identifier,
        restorable_from=_earliest_target(contents, latest_period, earlier_state.restorable_from) if latest_period else 0,
        restorable_to=contents.latest_target(latest_period, state.checked_at) if latest_period else 0,
        last_backup=backup_runs[-1] if backup_runs else None,
        unsafe_until=unsafe_labels[-1] if unsafe_labels else "",
        last_test=None if _was_tested_backup_deleted(state, archive) else state.last_test,
        last_full=next((run.started for run in reversed(backup_runs) if run.kind == FULL), 0),
        hole=f"the archive lacks WAL {open_hole}: nothing later can be restored until the next backup" if open_hole else "",
        gaps=tuple(sorted(gaps)[-_GAPS_KEPT:]),
        repository_error="",
    )


def _earlier_findings(state: RepositoryState, contents: Contents) -> RepositoryState:
    """Returns `state` if what earlier checks have found still counts, and otherwise a state without findings.

    Earlier findings count only while the WAL of some backups has not all been listed, and only for the same data.
    """
    is_same_data = state.identifier == contents.archive.identifier
    return state if contents.unconfirmed and is_same_data else RepositoryState()


def _earliest_target(contents: Contents, period: RestorablePeriod, earlier_restorable_from: float) -> float:
    """Returns the end time of the period's oldest backup that is known to be restorable, or 0 if there is none."""
    for backup in period.backups:
        is_wal_listed = backup not in contents.unconfirmed
        was_restorable_before = 0 < earlier_restorable_from <= backup.ended
        if is_wal_listed or was_restorable_before:
            return backup.ended
    return 0


def _was_tested_backup_deleted(state: RepositoryState, archive: Archive) -> bool:
    """Returns whether the last test has passed on backups that were deleted since. The newest backup never expires."""
    if state.last_test is None or state.last_test.error or state.last_backup is None:
        return False
    labels = {stored.backup.label for stored in archive.stored_backups}
    return state.identifier == archive.identifier and labels.isdisjoint((state.last_test.label, state.last_backup.label))


def without_repository(state: RepositoryState) -> RepositoryState:
    """Returns the state of a cluster that has stopped using the repository, without what was read there."""
    # What stays is the count of runs, the digests of the keys, the ownership, and the highest timeline.
    kept_fields = ("runs", "configuration", "proposed", "owner", "former_owner", "take_over", "highest_timeline")
    return RepositoryState(**{name: getattr(state, name) for name in kept_fields}) if state.repository else state


def with_member_error(state: RepositoryState, member: str, error: str) -> RepositoryState:
    errors = {**state.member_errors, member: error}
    return state._replace(member_errors={name: text for name, text in errors.items() if text})


def is_repository_of_cluster(cluster: Cluster, stored_identifier: str, server_identifier: str) -> bool:
    """Returns whether a repository belongs to this cluster, judged by the system identifier of its archive.

    That may differ from the server's after a major upgrade, and after its rollback.
    """
    cluster_identifiers = (
        server_identifier,
        cluster.backup.first.identifier,
        cluster.backup.second.identifier,
        cluster.upgrade.old,
        cluster.upgrade.new,
    )
    return server_identifier == cluster.known_identifier and stored_identifier in cluster_identifiers
