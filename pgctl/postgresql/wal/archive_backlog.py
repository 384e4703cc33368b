"""Keeps the segments that a promoted server has *inherited* from its former primary, which may not have archived them.

A standby marks every segment that it receives as `.done`. So after a failover nobody archives the segments that the former
primary had not archived yet. Marking them all `.ready` would block the archiver on the first one that the archive has
already, because archive_command refuses duplicates.

So these segments are *held*: their marks are removed. The archiver ignores a segment without a mark, and a checkpoint marks
it `.ready` instead of removing it. `pgctl.backup` then archives those held segments that the archive lacks.

Source: PostgreSQL 15, xlogarchive.c (XLogArchiveCheckDone), walreceiver.c.
"""

import logging
import math
from bisect import bisect_right
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server import agent_files
from pgctl.model.values import json_values
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments, timeline_history
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

HELD_BEFORE_PROMOTION = 256
"""Writes wait while so many segments are held at most. The others follow once the server is open."""


class Backlog(NamedTuple):
    """Holds what is left to archive since the promotion to `timeline`. It is stored in pg_wal, which no clone copies."""

    timeline: int = 0
    held: tuple[str, ...] = ()
    """The segments here that are not known to be in the archive, oldest first."""
    before: str = ""
    """The newest inherited segment before those. It is emptied once the archive is known to have that one."""
    missing: str = ""
    """The newest segment that the archive lacks, and that could not be archived."""


def read(data_dir: Path) -> Backlog:
    """Reads the stored backlog, which is empty if there is no file. Raises ServerError."""
    document = kept_files.load(data_dir, agent_files.BACKLOG)

    def segment_name(key: str) -> str:
        name = str(document.get(key))
        return name if segments.is_name(name) else ""

    return Backlog(
        timeline=json_values.number(document.get("timeline")),
        held=tuple(filter(segments.is_name, json_values.texts(document.get("held")))),
        before=segment_name("before"),
        missing=segment_name("missing"),
    )


def write(data_dir: Path, backlog: Backlog) -> None:
    """Stores the backlog, or removes its file if nothing is left to do. Raises ServerError."""
    kept_files.write(data_dir, agent_files.BACKLOG, backlog._asdict() if backlog.held or backlog.before else None)


def status_file(instance: Instance, name: str, state: str) -> Path:
    """Returns the path of the mark which says that a file of pg_wal is `ready` for the archiver, or `done`."""
    return instance.wal_dir / "archive_status" / f"{name}.{state}"


def remove_marks(instance: Instance, names: Collection[str], state: str) -> None:
    """Removes these files' marks, and syncs their directory once. Raises ServerError."""
    directory = instance.wal_dir / "archive_status"
    with files.writing(directory):
        for name in names:
            status_file(instance, name, state).unlink(missing_ok=True)
        if names:
            files.sync_directory(directory)


def mark_done(instance: Instance, names: Collection[str]) -> None:
    """Marks these files as archived, so that PostgreSQL may recycle them. Raises ServerError."""
    mode = files.default_file_mode(instance.wal_dir)
    with files.writing(instance.wal_dir / "archive_status"):
        for name in names:
            status_file(instance, name, "done").touch(mode)
    remove_marks(instance, names, "ready")


def inherited_segments(history: TimelineHistory, size: int) -> Iterator[str]:
    """Yields the names of the complete segments of the ancestor timelines in this history, newest first."""
    if not size:
        return
    switches = timelines.with_ordered_switches(history).switches
    if not switches:
        return
    switch_numbers = [switch.lsn // size for switch in switches]
    for number in range(switch_numbers[-1] - 1, 0, -1):  # a cluster's first segment has the number 1
        # A segment belongs to the oldest timeline that ended in a later segment.
        timeline = switches[bisect_right(switch_numbers, number)].timeline
        yield segments.name_of(timeline, Lsn(number * size), size)


def hold_before_promotion(instance: Instance, timeline: int, lsn: Lsn) -> None:
    """Keeps checkpoints from removing what a standby with WAL up to `lsn` will inherit on `timeline`.

    A promotion begins a checkpoint, which on an idle server removes segments within milliseconds. Only the newest are held
    here. If there are more, either something else keeps them, or that checkpoint has much to write before it removes any.
    """
    history = timeline_history.local_if_readable(instance, segments.newest_timeline(instance) or 1)
    if history is not None:
        _hold(instance, TimelineHistory(timeline, (*history.switches, Switch(history.timeline, lsn))), HELD_BEFORE_PROMOTION)


def hold(instance: Instance, timeline: int) -> None:
    """Keeps checkpoints from removing the segments that the server has inherited by its promotion to `timeline`.

    If the server does not archive, nothing needs to be kept, and the backlog is emptied.
    """
    # Only a server that archives has marked its new history file.
    is_archiving = any(status_file(instance, f"{timeline:08X}.history", state).exists() for state in ("ready", "done"))
    if not is_archiving:
        history_without_ancestors = TimelineHistory(timeline)
        _hold(instance, history_without_ancestors)
        return
    history = timeline_history.local_if_readable(instance, timeline)
    if history is not None:
        _hold(instance, history)


def _hold(instance: Instance, history: TimelineHistory, limit: float = math.inf) -> None:
    """Stores the newest inherited segments as the backlog, and removes their `.done` marks. A failure is only logged."""
    try:
        held: list[str] = []
        before = ""
        still_held: tuple[str, ...] = ()
        earlier = read(instance.data_dir)
        held_earlier = set(earlier.held)
        for count, name in enumerate(inherited_segments(history, segments.size(instance))):
            # The limit must not drop what is held since an earlier promotion. Those segments need no work, however many.
            if count >= limit and name in held_earlier:
                still_held = earlier.held[: earlier.held.index(name) + 1]
                before = earlier.before
                break
            if (count >= limit and not held_earlier) or not (instance.wal_dir / name).exists():
                before = name
                break
            # A segment marked `ready` is left to the archiver, unless a checkpoint has set that mark while it was held.
            if name in held_earlier or not status_file(instance, name, "ready").exists():
                held.append(name)
        write(instance.data_dir, Backlog(history.timeline, held=(*still_held, *reversed(held)), before=before))
        remove_marks(instance, held, "done")
    except (ServerError, OSError) as error:
        log.warning("WAL that the former primary has not archived may never be: %s", error)
