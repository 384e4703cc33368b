"""Plans the restore of a new cluster from a repository alone, and builds the bootstrap method that its first agent runs."""

import math
import shlex
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import PurePath
from typing import NamedTuple

from pgctl.backup import contents, continuity, histories, repository, service
from pgctl.backup.contents import Archive, Contents, StoredBackup
from pgctl.backup.continuity import RestorablePeriod, Wal
from pgctl.backup.histories import Histories
from pgctl.backup.inventory import AskPgBackRest
from pgctl.backup.rules.catalog import Backup
from pgctl.model.server import agent_files
from pgctl.model.values import json_codec
from pgctl.model.wal import timelines
from pgctl.primitives import file_versions
from pgctl.primitives.errors import PgctlError, ServerError

BOOTSTRAP_METHOD = "from_backup"
"""The name of the bootstrap method that `pgctl setup` writes."""
FORMER_SETTINGS_FILES = (agent_files.SETTINGS.name, "pg_hba.conf")
"""The backup's files with the lost cluster's settings. The agent replaces them, so they are copied first."""
RECEIPT_FILE = "restored-with"
"""The file in which the bootstrap method notes `RestorePlan.options`. A later run may have been given others."""
_TIMELINE_HINT = "Without --timeline the service's own is restored."


class Target(NamedTuple):
    """This is what the agent needs to find the record at which the recovery stops."""

    to: str
    """The recovery target, in ISO 8601."""
    backup: Backup
    timeline: int
    history: str
    """The text of that timeline's history file."""
    segment_size: int
    last_segment: str
    """The WAL may end with this segment, although no transaction follows the target. It is empty if there is none."""
    restore_command: str


class RestorePlan(NamedTuple):
    """This is the backup to restore, and the WAL to replay after it."""

    contents: Contents
    period: RestorablePeriod
    stored_backup: StoredBackup
    to: datetime | None
    """The recovery target; None to replay all the WAL."""
    newest_identifier: str
    """The system identifier of the repository's newest archive, which may be later than the backup's."""
    sealed_service: str = ""
    """The cluster's last settings, for `service.unseal`. Earlier releases stored none."""
    other_timelines: tuple[str, ...] = ()
    """Describes the timelines that somebody might expect instead."""
    timeline: int | None = None
    """The timeline that the operator has named."""

    @property
    def options(self) -> str:
        """The options that decide which rows are restored."""
        to = [f"--to {self.to.astimezone(UTC).isoformat()}"] if self.to else []
        timeline = [f"--timeline {self.timeline}"] if self.timeline else []
        return " ".join(to + timeline) or "neither --to nor --timeline"

    @property
    def end_time(self) -> float:
        return self.to.timestamp() if self.to else self.contents.latest_target(self.period)


def choose(ask: AskPgBackRest, to: datetime | None, label: str | None, timeline: int | None = None) -> RestorePlan:
    """Plans a restore from the newest backup before `to`, or from the backup `label`. Raises PgctlError.

    Without `timeline` it follows the history that served the applications (see `histories`). The archive of the newest major
    version is tried first.
    """
    archives = contents.read_archives(ask)
    target_time = to.timestamp() if to else math.inf
    possible_periods = []
    for archive in reversed(archives):
        if not archive.stored_backups:
            continue
        inventory = contents.read_inventory(ask, archive)
        archive_histories = Histories(ask, archive, inventory)
        history = archive_histories.choose(to) if timeline is None else archive_histories.history(timeline)
        listing = contents.read_restorable(inventory, archive, history, to=target_time, label=label)
        if timeline is not None and not (archive_histories.has_wal(timeline) and listing.restorable.periods):
            # An earlier major version may have an unrelated timeline with this number. So its archive is tried only if a
            # target or a backup was named too.
            if to is None and label is None:
                detail = "; ".join(archive_histories.describe_after(0))
                raise PgctlError(f"timeline {timeline} cannot be restored", detail=detail, hint=_TIMELINE_HINT)
            continue
        for period in reversed(listing.restorable.periods):
            period_end = listing.latest_target(period)
            end_text = f"the last commit before {histories.show_time(period_end)}"
            possible_periods.append(f"from {histories.show_time(period.since)} to {end_text}")
            backup = _newest_usable_backup(period, label, target_time)
            reaches_target = to is None or target_time <= period_end
            if backup is not None and reaches_target:
                return RestorePlan(
                    contents=listing,
                    period=period,
                    stored_backup=archive.stored_backup(backup),
                    to=to,
                    newest_identifier=archives[-1].identifier,
                    sealed_service=_newest_sealed_service(archives),
                    other_timelines=archive_histories.describe_others(listing.history) if to is None else (),
                    timeline=timeline,
                )
    raise _unrestorable_error(possible_periods, to, label, timeline)


def _newest_usable_backup(period: RestorablePeriod, label: str | None, target_time: float) -> Backup | None:
    """Returns the period's newest backup that had ended by the target time. With a `label`, only that backup counts."""
    backups = [backup for backup in period.backups if label in (None, backup.label) and backup.ended <= target_time]
    return backups[-1] if backups else None


def _newest_sealed_service(archives: Sequence[Archive]) -> str:
    """Returns the encrypted settings of the cluster that were stored last, or "" if no backup has any."""
    return next(reversed(service.sealed_by_label(archives).values()), "")


def _unrestorable_error(
    possible_periods: list[str], to: datetime | None, label: str | None, timeline: int | None
) -> PgctlError:
    """Returns the error for a restore that no backup allows. `possible_periods` describe what is possible, newest first."""
    if not possible_periods and timeline is not None:
        return PgctlError(f"timeline {timeline} cannot be restored", hint=_TIMELINE_HINT)
    if not possible_periods:
        return PgctlError("the repository has no backup that can be restored", hint="Check its bucket and its path.")
    request = [f"from {label}"] if label else []
    if to:
        request.append(f"to {histories.show_time(to.timestamp())}")
    return PgctlError(
        f"the cluster cannot be restored {' '.join(request)}",
        detail=f"it can be {', and '.join(reversed(possible_periods))}",
        hint="Without --to and --backup it is restored as far as possible.",
    )


def invalid_databases_error(names: Iterable[str], to: datetime, hint: str = "") -> ServerError:
    """Returns the error for a restore whose target lies within the DROP DATABASE of these databases."""
    return ServerError(
        f"at {to.isoformat()} DROP DATABASE had already begun for {', '.join(sorted(names))}",
        detail="that takes a checkpoint's time, so choose an earlier target",
        hint=hint,
    )


def describe_mismatch(plan: RestorePlan, identifier: str | None, receipt: str | None) -> str | None:
    """Returns why the data of a running cluster are not those that `plan` restores; None if they are.

    `identifier` is the cluster's system identifier, and `receipt` the text of RECEIPT_FILE. Earlier releases left no
    receipt.
    """
    if identifier != plan.contents.archive.identifier:
        return f"their system identifier is {identifier}, and that of the backup is {plan.contents.archive.identifier}"
    if receipt and receipt.strip() != plan.options:
        return f"an earlier run has restored them with {receipt.strip()}"
    return None


def bootstrap_method(plan: RestorePlan, directory: PurePath, data_dir: PurePath, *, copy: bool = False) -> dict[str, object]:
    """Returns the configuration of the bootstrap method. In a `copy` the agent turns subscriptions and schedulers off.

    The method is a shell command that restores the backup and prepares its recovery, with the parameters for that recovery.
    """
    history = plan.contents.history
    skipped = _skipped_history_files(plan)
    restore_command = repository.restore_command(directory)
    options = [repository.REPO_OPTION, f"--set={plan.stored_backup.backup.label}", *repository.RESTORE_OPTIONS]
    restore = [*repository.base_command(directory), *options, "restore"]
    save_former_settings = (
        f"for f in {' '.join(FORMER_SETTINGS_FILES)}; do [ ! -e $f ] || cp $f {shlex.quote(str(directory))}/former-$f; done"
    )
    steps = (
        shlex.join(restore),
        shlex.join(["cd", str(data_dir)]),
        *([f"touch {agent_files.COPY_MARK.name}"] if copy else []),
        # pgBackRest has prepared a standby, but this recovery is to end with a promotion.
        "rm standby.signal",
        "sed -i -E '/^(restore_command|recovery_target_timeline) /d' postgresql.auto.conf",  # they would override ours
        save_former_settings,
        f"echo {shlex.quote(plan.options)} >{shlex.quote(str(directory / RECEIPT_FILE))}",
        *(f"touch pg_wal/{name}" for name in skipped),
        *(_target_steps(plan, plan.to, restore_command) if plan.to else ()),
    )
    is_backup_timeline = history.timeline == plan.stored_backup.backup.timeline
    recovery = {
        "restore_command": restore_command,
        "recovery_target_timeline": "current" if is_backup_timeline else str(history.timeline),
    }
    return {"command": shlex.join(["sh", "-c", " && ".join(steps)]), "no_params": True, "recovery_conf": recovery}


def _target_steps(plan: RestorePlan, to: datetime, restore_command: str) -> tuple[str, ...]:
    """Returns the shell commands that write `agent_files.RESTORE_TARGET`.

    They also set recovery_target_time, which the agent replaces. So a server that starts otherwise does not replay all WAL.
    """
    target = Target(
        to=to.isoformat(),
        backup=plan.stored_backup.backup,
        timeline=plan.contents.history.timeline,
        history=timelines.show(plan.contents.history),
        segment_size=plan.contents.archive.segment_size,
        last_segment=_last_segment(plan, to),
        restore_command=restore_command,
    )
    setting = f"recovery_target_time = '{to.isoformat(sep=' ')}'"
    return (
        f"echo {shlex.quote(setting)} >>postgresql.auto.conf",
        f"printf %s {shlex.quote(file_versions.dumps(json_codec.write_plain(target)))} >{agent_files.RESTORE_TARGET.name}",
    )


def _last_segment(plan: RestorePlan, to: datetime) -> str:
    """Returns `Target.last_segment`, which only a later backup shows.

    When a segment was archived proves nothing: while it waited for the archiver, the next one may have got commits.
    """
    wal = Wal(timelines.with_ordered_switches(plan.contents.history), plan.contents.archive.segment_size)
    number = wal.last_segment_of_backup_after(plan.period.backups, to.timestamp())
    return "" if number is None else wal.name(number)


def _skipped_history_files(plan: RestorePlan) -> list[str]:
    """Returns the history files that the archive lacks between the restored timeline and its highest one.

    The new timeline must come after all in the archive, or a later promotion would collide with one. PostgreSQL takes the
    first number without a history file, so each of these files has to be created empty.
    """
    archived_names = plan.contents.landmarks
    # A recovery to a target may end on any timeline since the backup's.
    restored_timeline = plan.stored_backup.backup.timeline if plan.to else plan.contents.history.timeline
    highest_timeline = max(int(name[:8], 16) for name in archived_names)
    later_files = map(continuity.history_name, range(restored_timeline + 1, highest_timeline + 1))
    return [name for name in later_files if name not in archived_names]
