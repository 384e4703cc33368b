"""Chooses what a new cluster is restored from when only the repository is left, and how its first agent does that."""

import math
import shlex
from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from pathlib import PurePath
from typing import NamedTuple

from pgctl.backup import contents, continuity, repository, service
from pgctl.backup.contents import Archive, Contents, Stored
from pgctl.backup.continuity import Range
from pgctl.backup.inventory import Ask
from pgctl.model import outside_links
from pgctl.model.timeline import TimelineHistory
from pgctl.primitives.errors import PgctlError

METHOD = "from_backup"
"""The name of the bootstrap method that `pgctl setup` writes."""
FORMER = ("patroni.dynamic.json", "pg_hba.conf")
"""The backup's files with the lost cluster's settings. The agent replaces them, so they are copied first."""
_PROMOTED = "no recovery target specified"
"""PostgreSQL's reason for a timeline that no point-in-time recovery began."""


class Origin(NamedTuple):
    """A backup, and the WAL to replay. `to` None: all of it. `current`: the repository's last system identifier."""

    found: Contents
    period: Range
    stored: Stored
    to: datetime | None
    current: str
    sealed: str = ""
    """The cluster's last settings, for `service.unseal`. Earlier releases stored none."""

    @property
    def until(self) -> float:
        return self.to.timestamp() if self.to else self.found.until(self.period)


def choose(ask: Ask, to: datetime | None, label: str | None) -> Origin:
    """The newest backup from before `to`, or the one called `label`. Raises PgctlError."""
    archives, periods = contents.read_archives(ask), []
    for archive in reversed(archives):
        found = _read(ask, archive, to, label) if archive.stored else None
        for period in reversed(found.restorable.ranges) if found else ():
            assert found is not None
            periods.append(f"from {_text(period.since)} to {_text(found.until(period))}")
            backups = [
                each
                for each in period.backups
                if label in (None, each.label) and (to is None or each.ended <= to.timestamp())
            ]
            if backups and (to is None or to.timestamp() <= found.until(period)):
                sealed = next(reversed(service.annotations(archives).values()), "")
                return Origin(found, period, archive.of(backups[-1]), to, archives[-1].identifier, sealed)
    if not periods:
        raise PgctlError("the repository has no backup that can be restored", hint="Check its bucket and its path.")
    what = " ".join((*([f"from {label}"] if label else []), *([f"to {_text(to.timestamp())}"] if to else [])))
    raise PgctlError(
        f"the cluster cannot be restored {what}",
        detail=f"it can be {', and '.join(reversed(periods))}",
        hint="Without --to and --backup it is restored as far as possible.",
    )


def _text(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).astimezone().isoformat(timespec="seconds")


def _read(ask: Ask, archive: Archive, to: datetime | None, label: str | None) -> Contents:
    inventory = contents.read_inventory(ask, archive)
    names = inventory.files.landmarks
    histories = {name: contents.read_history(ask, archive, name) for name in sorted(names) if name.endswith(".history")}
    later = {each.timeline for name, each in histories.items() if to and inventory.read_time(name) > to.timestamp()}
    line = _serving_line(list(histories.values()), names, later)
    return contents.judge(inventory, archive, line, to=to.timestamp() if to else math.inf, label=label)


def _serving_line(histories: Sequence[TimelineHistory], names: Collection[str], begun: Collection[int]) -> TimelineHistory:
    """The timeline that served before those in `begun` did, continued through failovers.

    Recovery needs a commit after its target, which may be on the next timeline.
    """
    line = continuity.newest_line(histories, [name for name in names if int(name[:8], 16) not in begun])
    for later in histories:
        last = later.switches[-1] if later.switches else None
        if later.timeline in begun and last is not None and (last.timeline, last.reason) == (line.timeline, _PROMOTED):
            line = later
    return line


def bootstrap_method(origin: Origin, directory: PurePath, data_dir: PurePath, *, copy: bool = False) -> dict[str, object]:
    """The section of the agent's bootstrap method. In a `copy` the agent switches subscriptions and schedulers off.

    The new timeline must come after all in the archive, or a later promotion would collide with one. PostgreSQL takes the
    first number without a history file, so the numbers that the archive skips get an empty one.
    """
    line, wal = origin.found.line, origin.found.names
    highest = max(int(name[:8], 16) for name in wal)
    skipped = [name for name in map(continuity.history_name, range(line.timeline + 1, highest + 1)) if name not in wal]
    options = [repository.THIS_ONE, f"--set={origin.stored.backup.label}", *repository.AS_BACKED_UP]
    restore = [*repository.program(directory), *options, "restore"]
    keep = f"for f in {' '.join(FORMER)}; do [ ! -e $f ] || cp $f {shlex.quote(str(directory))}/former-$f; done"
    steps = (
        shlex.join(restore),
        shlex.join(["cd", str(data_dir)]),
        *([f"touch {outside_links.COPY_MARK}"] if copy else []),
        "rm standby.signal",
        "sed -i -E '/^(restore_command|recovery_target_timeline) /d' postgresql.auto.conf",  # they would override ours
        keep,
        *(f"touch pg_wal/{name}" for name in skipped),
    )
    recovery = {
        "restore_command": repository.restore_command(directory),
        "recovery_target_timeline": "current" if line.timeline == origin.stored.backup.timeline else str(line.timeline),
        **({"recovery_target_time": origin.to.isoformat(sep=" ")} if origin.to else {}),
    }
    return {"command": shlex.join(["sh", "-c", " && ".join(steps)]), "no_params": True, "recovery_conf": recovery}
