"""Chooses what a new cluster is restored from when only the repository is left, and how its first agent does that."""

import math
import shlex
from datetime import UTC, datetime
from pathlib import PurePath
from typing import NamedTuple

from pgctl.backup import contents, continuity, histories, repository, service
from pgctl.backup.contents import Contents, StoredBackup
from pgctl.backup.continuity import RestorablePeriod
from pgctl.backup.histories import Histories
from pgctl.backup.inventory import AskPgBackRest
from pgctl.model.server import outside_links
from pgctl.primitives.errors import PgctlError

BOOTSTRAP_METHOD = "from_backup"
"""The name of the bootstrap method that `pgctl setup` writes."""
FORMER_SETTINGS_FILES = ("patroni.dynamic.json", "pg_hba.conf")
"""The backup's files with the lost cluster's settings. The agent replaces them, so they are copied first."""
RECEIPT_FILE = "restored-with"
"""The file in which the bootstrap method notes `Origin.options`. A later run of the command may have been given others."""
_WITHOUT = "Without --timeline the service's own is restored."


class RestorePlan(NamedTuple):
    """A backup, and the WAL to replay. `to` None: all of it. `current`: the repository's last system identifier."""

    contents: Contents
    period: RestorablePeriod
    stored_backup: StoredBackup
    to: datetime | None
    current: str
    sealed: str = ""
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
    """The newest backup from before `to`, or that with `label`; by default of the service's timeline. Raises PgctlError."""
    archives = contents.read_archives(ask)
    periods = []
    for archive in (each for each in reversed(archives) if each.stored_backups):
        inventory = contents.read_inventory(ask, archive)
        known = Histories(ask, archive, inventory)
        line = known.choose(to) if timeline is None else known.history(timeline)
        found = contents.read_restorable(inventory, archive, line, to=to.timestamp() if to else math.inf, label=label)
        if timeline is not None and not (known.has_wal(timeline) and found.restorable.periods):
            if to is None and label is None:  # an earlier major version may have that number too
                raise PgctlError(
                    f"timeline {timeline} cannot be restored", detail="; ".join(known.describe_after(0)), hint=_WITHOUT
                )
            continue
        for period in reversed(found.restorable.periods):
            periods.append(f"from {histories.show_time(period.since)} to {histories.show_time(found.latest_target(period))}")
            backups = [
                each
                for each in period.backups
                if label in (None, each.label) and (to is None or each.ended <= to.timestamp())
            ]
            if backups and (to is None or to.timestamp() <= found.latest_target(period)):
                sealed = next(reversed(service.sealed_by_label(archives).values()), "")
                others = known.describe_others(found.history) if to is None else ()
                return RestorePlan(
                    found, period, archive.stored_backup(backups[-1]), to, archives[-1].identifier, sealed, others, timeline
                )
    if not periods and timeline is not None:
        raise PgctlError(f"timeline {timeline} cannot be restored", hint=_WITHOUT)
    if not periods:
        raise PgctlError("the repository has no backup that can be restored", hint="Check its bucket and its path.")
    what = " ".join((*([f"from {label}"] if label else []), *([f"to {histories.show_time(to.timestamp())}"] if to else [])))
    raise PgctlError(
        f"the cluster cannot be restored {what}",
        detail=f"it can be {', and '.join(reversed(periods))}",
        hint="Without --to and --backup it is restored as far as possible.",
    )


def describe_mismatch(origin: RestorePlan, identifier: str | None, receipt: str | None) -> str | None:
    """Says why a cluster's data are not those of `origin`; None if they are. Earlier releases left no receipt."""
    if identifier != origin.contents.archive.identifier:
        return f"their system identifier is {identifier}, and that of the backup is {origin.contents.archive.identifier}"
    if receipt and receipt.strip() != origin.options:
        return f"an earlier run has restored them with {receipt.strip()}"
    return None


def bootstrap_method(
    origin: RestorePlan, directory: PurePath, data_dir: PurePath, *, copy: bool = False
) -> dict[str, object]:
    """The section of the agent's bootstrap method. In a `copy` the agent switches subscriptions and schedulers off.

    The new timeline must come after all in the archive, or a later promotion would collide with one. PostgreSQL takes the
    first number without a history file, so the numbers that the archive skips get an empty one.
    """
    line = origin.contents.history
    wal = origin.contents.names
    highest = max(int(name[:8], 16) for name in wal)
    skipped = [name for name in map(continuity.history_name, range(line.timeline + 1, highest + 1)) if name not in wal]
    options = [repository.REPO_OPTION, f"--set={origin.stored_backup.backup.label}", *repository.RESTORE_OPTIONS]
    restore = [*repository.base_command(directory), *options, "restore"]
    keep = (
        f"for f in {' '.join(FORMER_SETTINGS_FILES)}; do [ ! -e $f ] || cp $f {shlex.quote(str(directory))}/former-$f; done"
    )
    steps = (
        shlex.join(restore),
        shlex.join(["cd", str(data_dir)]),
        *([f"touch {outside_links.COPY_MARK}"] if copy else []),
        "rm standby.signal",
        "sed -i -E '/^(restore_command|recovery_target_timeline) /d' postgresql.auto.conf",  # they would override ours
        keep,
        f"echo {shlex.quote(origin.options)} >{shlex.quote(str(directory / RECEIPT_FILE))}",
        *(f"touch pg_wal/{name}" for name in skipped),
    )
    recovery = {
        "restore_command": repository.restore_command(directory),
        "recovery_target_timeline": "current"
        if line.timeline == origin.stored_backup.backup.timeline
        else str(line.timeline),
        **({"recovery_target_time": origin.to.isoformat(sep=" ")} if origin.to else {}),
    }
    return {"command": shlex.join(["sh", "-c", " && ".join(steps)]), "no_params": True, "recovery_conf": recovery}
