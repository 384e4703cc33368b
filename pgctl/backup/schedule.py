"""Which backup or restore test is due, who runs it, and what its end changes in the document `backup`. Pure.

Nothing is remembered but that document: a run is due while the last one is older than its time in the schedule. So one that
was missed is made up for. A member begins a run by a compared write, so only one does. Each repository has its own runs.

Every claim of a run ends. Its member releases one that it does not run, as after a power cut, and gives up a run that makes
no progress. Others take over a claim whose member is gone, or no longer has the role for it.
"""

from collections.abc import Collection

from pgctl.backup import plain_restore
from pgctl.backup.contents import Archive, Contents
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, RepositoryState, Run
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Backoff, show_duration

_SUNDAY = 3 * 86400
"""The first one after the beginning of 1970."""
_BACKOFF = Backoff(60.0, 3600.0)
_STUCK_AFTER = 3600
GIVEN_UP_AFTER = 6 * 3600
"""Seconds without progress after which a run is reported, and after which it has failed."""
_OVERDUE_AFTER = 86400


def _missed(last: float, interval: float, settings: Settings, now: float) -> bool:
    """Whether a time of this interval has come since `last`."""
    return interval > 0 and last < int(now - (now - _SUNDAY - settings.backup_offset) % interval)


def strongest_kind(*kinds: str) -> str:
    """The kind of backup that serves for all of these."""
    return FULL if FULL in kinds else INCREMENTAL if any(kinds) else ""


def due_backup_kind(state: RepositoryState, settings: Settings, now: float) -> str:
    """The kind of backup that the leader is to begin, given that it runs none; else empty."""
    wanted = strongest_kind(state.requested, state.running.kind if state.running else "")
    failed = state.last_attempt if state.last_attempt is not None and state.last_attempt.error else None
    pause = _BACKOFF.after(failed.failures) if failed else 0
    if not wanted and (not state.checked_at or state.repository_error or (failed and 0 <= now - failed.ended < pause)):
        return ""
    last = state.last_backup
    if last is None or _missed(state.last_full, settings.backup_full_interval, settings, now):
        return FULL
    late = state.hole or state.restore_set or _missed(last.started, settings.backup_incremental_interval, settings, now)
    return strongest_kind(wanted, failed.kind if failed else "", INCREMENTAL if late else "")


def begin_backup(state: RepositoryState, settings: Settings, member: str, now: float) -> RepositoryState:
    if not (kind := due_backup_kind(state, settings, now)):
        return state
    return state._replace(running=Run(kind, member, now, number=state.runs + 1), requested="", runs=state.runs + 1)


def end_backup(state: RepositoryState, run: Run) -> RepositoryState:
    if state.running is None or state.running.number != run.number:
        return state
    return state._replace(running=None, last_attempt=_counted(run, state.last_attempt), overdue="")


def with_progress(state: RepositoryState, run: Run, text: str, now: float) -> RepositoryState:
    """Notes the progress of a backup or a restore test, unless another one has taken its place."""
    claimed = state.testing if run.kind == RESTORE_TEST else state.running
    if claimed is None or claimed.number != run.number:
        return state
    claimed = claimed._replace(progress=text, progressed=now)
    return state._replace(testing=claimed) if run.kind == RESTORE_TEST else state._replace(running=claimed)


def _counted(run: Run, before: Run | None) -> Run:
    return run._replace(progress="", progressed=0, failures=(before.failures if before else 0) + 1 if run.error else 0)


# --- the restore test ----------------------------------------------------------------------------------------------------


def restore_testers(cluster: Cluster) -> tuple[str, ...]:
    """The members that may test a restore: the standbys that stream, or a leader that is the only member."""
    if len(membership.with_silent(cluster)) == 1:
        return tuple(member.name for member in cluster.members if membership.is_leading(member))
    standbys = (each.name for each in cluster.members if each.name != cluster.leader_name and membership.is_streaming(each))
    return tuple(name for name in standbys if not cluster.upgrade.is_upgrade_subscriber(name))


def begin_test(state: RepositoryState, cluster: Cluster, member: str, now: float) -> RepositoryState:
    """Begins the test on this member if it is due, given that this member runs none. Backups go first."""
    names = restore_testers(cluster)
    settings = cluster.settings
    last = state.last_test
    if state.last_backup is None or member not in names or (member in state.declined and not _all_declined(state, names)):
        return state
    claimed = state.testing is not None and state.testing.member != member and state.testing.member in names
    if claimed or due_backup_kind(state, settings, now):
        return state
    interval = settings.restore_test_interval
    again = last is not None and last.error and last.label != state.last_backup.label
    scheduled = (
        interval > 0
        and not state.repository_error
        and (last is None or again or _missed(last.started, interval, settings, now))
    )
    if not (state.test_requested or state.testing or scheduled):
        return state
    run = Run(RESTORE_TEST, member, now, label=state.last_backup.label, number=state.runs + 1)
    return state._replace(testing=run, test_requested=False, runs=state.runs + 1)


def _all_declined(state: RepositoryState, names: Collection[str]) -> bool:
    return set(names) <= set(state.declined)


def end_test(state: RepositoryState, run: Run, *, replace_backup: bool = True) -> RepositoryState:
    """The first failure is answered with a full backup, which is tested in turn. Further ones would fill the repository."""
    if state.testing is None or state.testing.number != run.number:
        return state
    run = _counted(run, state.last_test)
    requested = FULL if run.failures == 1 and replace_backup else state.requested
    return state._replace(testing=None, last_test=run, declined=(), requested=requested, overdue="")


def postpone_test(state: RepositoryState, run: Run, *, backup: str = "") -> RepositoryState:
    """Leaves the test to any member, after a backup of that kind."""
    if state.testing is None or state.testing.number != run.number:
        return state
    return state._replace(testing=None, test_requested=True, requested=strongest_kind(state.requested, backup))


def release_test(state: RepositoryState, member: str) -> RepositoryState:
    """Leaves a test that this member has claimed to any member, given that it runs none."""
    return postpone_test(state, state.testing) if state.testing is not None and state.testing.member == member else state


def decline_test(state: RepositoryState, run: Run, names: Collection[str]) -> RepositoryState:
    """Leaves the test to the other `names`. It has failed once all of them have declined."""
    state = state._replace(declined=tuple(sorted({*state.declined, run.member})))
    return end_test(state, run, replace_backup=False) if _all_declined(state, names) else postpone_test(state, run)


# --- what the leader finds in the repository -----------------------------------------------------------------------------


def describe_overdue(state: RepositoryState, settings: Settings, now: float) -> str:
    """Says which run has stopped making progress, or should have begun a day ago; else returns an empty text."""
    for what, run in (("backup", state.running), ("restore test", state.testing)):
        if run is not None and (silent := now - max(run.started, run.progressed)) > _STUCK_AFTER:
            return f"the {what} on {run.member} has made no progress for {show_duration(silent)}"
    if state.last_backup is None or state.running or state.testing:
        return ""
    tested = state.last_test.started if state.last_test else state.restorable_from or now
    schedules = (
        ("backup", state.last_backup.started, settings.backup_incremental_interval),
        ("full backup", state.last_full or state.last_backup.started, settings.backup_full_interval),
        ("restore test", tested, settings.restore_test_interval),
    )
    for what, last, interval in schedules:
        if _missed(last, interval, settings, now - _OVERDUE_AFTER):
            return f"the {what} is overdue: there has been none for {show_duration(now - last)}"
    return ""


def with_contents(state: RepositoryState, contents: Contents, waiting: Collection[str]) -> RepositoryState:
    """`waiting` are the files that the server had yet to archive: they are no hole.

    Of old WAL that this primary has yet to list, the state keeps what an earlier reading has found.
    """
    archive = contents.archive
    found = contents.restorable
    usable = [backup for period in found.periods for backup in period.backups]
    runs = sorted(
        (archive.stored_backup(backup).run for backup in (*usable, *found.incomplete)), key=lambda run: run.started
    )
    latest = found.periods[-1] if found.periods else None
    holes = [hole for hole in found.holes if hole.first not in waiting]
    open_ = holes[-1] if holes and found.current is None else None
    earlier = state if contents.unconfirmed and state.identifier == archive.identifier else RepositoryState()
    confirmed = (
        backup.ended
        for backup in (latest.backups if latest else ())
        if backup not in contents.unconfirmed or 0 < earlier.restorable_from <= backup.ended
    )
    gaps = {*earlier.gaps, *(f"the archive lacks WAL {hole}" for hole in holes[-5:] if hole != open_)}
    return plain_restore.with_restore_options(state, archive, contents.history)._replace(
        identifier=archive.identifier,
        restorable_from=next(confirmed, 0),
        restorable_to=contents.latest_target(latest) if latest else 0,
        last_backup=runs[-1] if runs else None,
        last_test=None if _has_lost_tested(state, archive) else state.last_test,
        last_full=max((run.started for run in runs if run.kind == FULL), default=0),
        hole=f"the archive lacks WAL {open_}: nothing later can be restored until the next backup" if open_ else "",
        gaps=tuple(sorted(gaps)[-5:]),
        repository_error="",
    )


def _has_lost_tested(state: RepositoryState, archive: Archive) -> bool:
    """Returns whether the last test has passed on backups that were deleted since. The newest backup never expires."""
    if state.last_test is None or state.last_test.error or state.last_backup is None:
        return False
    labels = {each.backup.label for each in archive.stored_backups}
    return state.identifier == archive.identifier and labels.isdisjoint((state.last_test.label, state.last_backup.label))


def without_repository(state: RepositoryState) -> RepositoryState:
    """What is known of a repository does not hold once the cluster has stopped using it."""
    kept = ("runs", "configuration", "proposed", "owner", "former_owner", "take_over", "highest_timeline")
    return RepositoryState(**{name: getattr(state, name) for name in kept}) if state.repository else state


def with_member_error(state: RepositoryState, member: str, error: str) -> RepositoryState:
    errors = {**state.member_errors, member: error}
    return state._replace(member_errors={name: why for name, why in errors.items() if why})


def is_repository_of_cluster(cluster: Cluster, stored: str, own: str) -> bool:
    """Whether a repository of the data `stored` is the cluster's, whose data now have the system identifier `own`.

    They differ after a major upgrade, and after its rollback.
    """
    known = (
        own,
        cluster.backup.first.identifier,
        cluster.backup.second.identifier,
        cluster.upgrade.old,
        cluster.upgrade.new,
    )
    return own == cluster.known_identifier and stored in known
