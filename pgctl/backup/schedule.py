"""Which backup or restore test is due, who runs it, and what its end changes in the document `backup`. Pure.

Nothing is remembered but that document: a run is due while the last one is older than its time in the schedule. So one that
was missed is made up for. A member begins a run by a compared write, so only one does.
"""

from collections.abc import Collection

from pgctl.backup.contents import Contents
from pgctl.model import health
from pgctl.model.backup import FULL, INCREMENTAL, RESTORE_TEST, BackupState, Run
from pgctl.model.cluster import Cluster
from pgctl.model.settings import Settings

_SUNDAY = 3 * 86400
"""The first one after the beginning of 1970."""
_FIRST_PAUSE, _LONGEST_PAUSE = 60, 3600


def _missed(last: float, interval: float, settings: Settings, now: float) -> bool:
    """Whether a time of this interval has come since `last`."""
    return interval > 0 and last < int(now - (now - _SUNDAY - settings.backup_offset) % interval)


def stronger(*kinds: str) -> str:
    """The kind of backup that serves for all of these."""
    return FULL if FULL in kinds else INCREMENTAL if any(kinds) else ""


def backup_due(state: BackupState, settings: Settings, now: float) -> str:
    """The kind of backup that the leader is to begin, given that it runs none; else empty."""
    wanted = stronger(state.requested, state.running.kind if state.running else "")
    failed = state.last_attempt if state.last_attempt is not None and state.last_attempt.error else None
    pause = min(_LONGEST_PAUSE, _FIRST_PAUSE * 2 ** min(failed.failures - 1, 10)) if failed else 0
    if not wanted and (not state.checked_at or state.repository_error or (failed and 0 <= now - failed.ended < pause)):
        return ""
    last = state.last_backup
    if last is None or _missed(state.last_full, settings.backup_full_interval, settings, now):
        return FULL
    late = state.hole or _missed(last.started, settings.backup_incremental_interval, settings, now)
    return stronger(wanted, failed.kind if failed else "", INCREMENTAL if late else "")


def begin_backup(state: BackupState, settings: Settings, member: str, now: float) -> BackupState:
    if not (kind := backup_due(state, settings, now)):
        return state
    return state._replace(running=Run(kind, member, now, number=state.runs + 1), requested="", runs=state.runs + 1)


def end_backup(state: BackupState, run: Run) -> BackupState:
    if state.running is None or state.running.number != run.number:
        return state
    return state._replace(running=None, last_attempt=_counted(run, state.last_attempt))


def _counted(run: Run, before: Run | None) -> Run:
    return run._replace(progress="", failures=(before.failures if before else 0) + 1 if run.error else 0)


# --- the restore test ----------------------------------------------------------------------------------------------------


def testers(cluster: Cluster) -> tuple[str, ...]:
    """The members that may test a restore: the standbys that stream, or a leader that is the only member."""
    if len(health.with_silent(cluster)) == 1:
        return tuple(member.name for member in cluster.members if health.is_leading(member))
    standbys = (each.name for each in cluster.members if each.name != cluster.leader_name and health.is_streaming(each))
    return tuple(name for name in standbys if not cluster.upgrade.apart(name))


def begin_test(state: BackupState, cluster: Cluster, member: str, now: float) -> BackupState:
    """Begins the test on this member if it is due, given that this member runs none. Backups go first."""
    names, settings, last = testers(cluster), cluster.settings, state.last_test
    if state.last_backup is None or member not in names or (member in state.declined and not _all_declined(state, names)):
        return state
    other = cluster.member(state.testing.member) if state.testing is not None and state.testing.member != member else None
    if other is not None or backup_due(state, settings, now):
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


def _all_declined(state: BackupState, names: Collection[str]) -> bool:
    return set(names) <= set(state.declined)


def end_test(state: BackupState, run: Run, *, replace_backup: bool = True) -> BackupState:
    """The first failure is answered with a full backup, which is tested in turn. Further ones would fill the repository."""
    if state.testing is None or state.testing.number != run.number:
        return state
    run = _counted(run, state.last_test)
    requested = FULL if run.failures == 1 and replace_backup else state.requested
    return state._replace(testing=None, last_test=run, declined=(), requested=requested)


def postpone_test(state: BackupState, run: Run, *, backup: str = "") -> BackupState:
    """Leaves the test to any member, after a backup of that kind."""
    if state.testing is None or state.testing.number != run.number:
        return state
    return state._replace(testing=None, test_requested=True, requested=stronger(state.requested, backup))


def decline_test(state: BackupState, run: Run, names: Collection[str]) -> BackupState:
    """Leaves the test to the other `names`. It has failed once all of them have declined."""
    state = state._replace(declined=tuple(sorted({*state.declined, run.member})))
    return end_test(state, run, replace_backup=False) if _all_declined(state, names) else postpone_test(state, run)


# --- what the leader finds in the repository -----------------------------------------------------------------------------


def with_contents(state: BackupState, contents: Contents, waiting: Collection[str]) -> BackupState:
    """`waiting` are the files that the server had yet to archive: they are no hole."""
    archive, found = contents.archive, contents.restorable
    usable = [backup for period in found.ranges for backup in period.backups]
    runs = sorted((archive.of(backup).run for backup in (*usable, *found.incomplete)), key=lambda run: run.started)
    latest = found.ranges[-1] if found.ranges else None
    holes = [hole for hole in found.holes if hole.first not in waiting]
    open_ = holes[-1] if holes and found.current is None else None
    return state._replace(
        identifier=archive.identifier,
        restorable_from=latest.since if latest else 0,
        restorable_to=contents.until(latest) if latest else 0,
        last_backup=runs[-1] if runs else None,
        last_full=max((run.started for run in runs if run.kind == FULL), default=0),
        hole=f"the archive lacks WAL {open_}: nothing later can be restored until the next backup" if open_ else "",
        gaps=tuple(f"the archive lacks WAL {hole}" for hole in holes[-5:] if hole != open_),
        repository_error="",
    )


def without_repository(state: BackupState) -> BackupState:
    """What is known of a repository does not hold once the cluster has stopped using it."""
    return (
        BackupState(runs=state.runs, configuration=state.configuration, proposed=state.proposed)
        if state.repository
        else state
    )


def with_member_error(state: BackupState, member: str, error: str) -> BackupState:
    others = (each for each in state.member_errors if each.partition(": ")[0] != member)
    return state._replace(member_errors=tuple(sorted((*others, *([f"{member}: {error}"] if error else ())))))


def has_error(state: BackupState, member: str) -> bool:
    return with_member_error(state, member, "") != state


def takes_over(cluster: Cluster, stored: str, own: str) -> bool:
    """Whether a repository of the data `stored` is the cluster's, whose data now have the system identifier `own`.

    They differ after a major upgrade, and after its rollback.
    """
    known = (own, cluster.backup.identifier, cluster.upgrade.old, cluster.upgrade.new)
    return own == cluster.known_identifier and stored in known
