"""Keeps what is needed to repeat an interrupted pg_rewind, also from a later primary.

`prepare` saves some files before the first run of pg_rewind, and `undo` puts them back before the second. The *fork* is the
LSN at which the data diverged from the source. pg_rewind changes the data in five ways. Each change is either reverted here,
or overwritten by the second run:

* It empties or removes the local WAL, from which it learns the changed blocks, and it replaces pg_control. `undo` puts back
  pg_control and the WAL since the fork. The next source has the WAL before the fork.
* It overwrites the blocks that were changed here since the last checkpoint before the fork. The second run overwrites them
  again, unless its source shares more WAL with these data. Such a source is refused.
* It adds relation files and extends them. The second run would keep those blocks, although they may have changes that its
  source never received. `undo` removes them, by the files' former sizes.
* It adds the PG_VERSION of a database that is missing here, but never overwrites one. `complete_version_files` does.
* It shortens or removes relation files, and replaces all other files. The second run copies these anyway.

Source: PostgreSQL 15, pg_rewind's filemap.c (decide_file_action) and libpq_source.c.
"""

import json
import logging
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server.server_config import LITTLE_WAL, Upstream
from pgctl.model.values import json_codec, json_values
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Parting, TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, rewinding
from pgctl.postgresql.wal import segments, timeline_history
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import show_bytes

log = logging.getLogger(__name__)

_MAX_SAVED_WAL_BYTES = 1024**3
_QUERY_TIMEOUT_S = 15.0
_CHECKPOINT_RECORD_BYTES = 1024
"""Bytes that a checkpoint record takes at most. It may continue in the next segment."""
_RELATION_FILE_NAME = r"\d+(\.\d+)?"
"""Matches the data files of a relation, such as `16384` and `16384.1`, but not `16384_fsm` or `16384_vm`."""
_STATE_FILE = "origin.json"
_SIZES_FILE = "sizes"
_CONTROL_FILE = "pg_control"
_VERSION_FILE = "PG_VERSION"


class _StateBeforeRewind(NamedTuple):
    """Describes the data before the first rewind. Its file is written last, and so shows that the others are complete."""

    timeline: int = 0
    history: str = ""
    """The text of the timeline's history file."""
    fork: int = 0
    """The LSN at which the data diverged from the source of the interrupted rewind."""
    segment_size: int = 0

    def fork_with(self, source: TimelineHistory) -> Lsn | None:
        """Returns the LSN at which the data diverged from a server with this history, or None if they did not."""
        diverged_ranges = timelines.diverged_ranges(timelines.parse(self.timeline, self.history), source)
        return diverged_ranges[0].begin if diverged_ranges else None


def is_possible(data_dir: Path) -> bool:
    """Returns whether `prepare` has saved all that `undo` needs."""
    return _read_saved_state(data_dir) is not None


def parting(data_dir: Path, source: TimelineHistory) -> Parting:
    """Returns whether a rewind from a server with the history `source` would repair the half-rewound data.

    The result is SEEN_BY_REWIND if it would: the fork with that server is no later than the fork of the interrupted rewind.
    Otherwise it is HALF_REWOUND, and the member needs a clone.
    """
    saved_state = _read_saved_state(data_dir)
    if saved_state is None:  # `prepare` has saved nothing, so only the timeline in the mark of the rewind can decide
        return rewinding.parting(data_dir, source.timeline)
    fork = saved_state.fork_with(source)
    return Parting.SEEN_BY_REWIND if fork is not None and fork <= saved_state.fork else Parting.HALF_REWOUND


def prepare(instance: Instance, source: Upstream) -> None:
    """Copies what `undo` needs out of data that were shut down cleanly. A failure is only logged."""
    rewinding.remove_undo_files(instance.data_dir)
    try:
        _save_undo_files(instance, _source_history(instance, source))
    except ServerError as error:
        rewinding.remove_undo_files(instance.data_dir)
        log.warning("if this rewind is interrupted, the member may need a clone: %s", error)


def undo(instance: Instance, source: Upstream) -> None:
    """Makes half-rewound data fit for a rewind from `source`, but not for a start. Raises NotBegun, ServerError."""
    data_dir = instance.data_dir
    saved_state = _read_saved_state(data_dir) if rewinding.was_interrupted(data_dir) else None
    if saved_state is None:
        return
    fork = saved_state.fork_with(_source_history(instance, source))
    if fork is None or fork > saved_state.fork:
        raise NotBegun(f'"{source.name}" cannot finish the rewind that was begun with another server')
    instance.progress("undoing the interrupted rewind")
    undo_dir = rewinding.undo_directory(data_dir)
    with files.writing(data_dir):
        _remove_added_blocks(data_dir)
        _put_back_wal(instance, saved_state)
        with open(data_dir / files.PG_CONTROL, "r+b") as control:  # in place: the rewind's marker file names this inode
            control.write((undo_dir / _CONTROL_FILE).read_bytes())
        files.remove_if_there(data_dir / "backup_label")
        _write_sizes_and_state(data_dir, saved_state._replace(fork=fork))


def complete_version_files(data_dir: Path) -> None:
    """Rewrites each database's PG_VERSION that an interrupted rewind has left incomplete. Raises ServerError.

    That needs nothing from `prepare`, because all of them equal the data directory's own, which pg_rewind never touches.
    """
    with files.writing(data_dir):
        content = (data_dir / _VERSION_FILE).read_bytes()
        for directory in _relation_directories(data_dir):
            path = directory / _VERSION_FILE
            if path.exists() and path.read_bytes() != content:
                files.write(path, content)


def _source_history(instance: Instance, source: Upstream) -> TimelineHistory:
    try:
        return timeline_history.remote(instance, source, controldata.identifier(instance), instance.after(_QUERY_TIMEOUT_S))
    except ServerError as error:
        raise NotBegun(f'could not read the timeline history of "{source.name}"', detail=str(error)) from error


def _save_undo_files(instance: Instance, source: TimelineHistory) -> None:
    """Saves pg_control, the WAL since the fork, and the sizes of the relation files. Raises ServerError."""
    control = controldata.read(instance)
    local_history = timeline_history.local_if_readable(instance, control.last_timeline) if control else None
    segment_size = segments.size(instance)
    if control is None or local_history is None or not segment_size:
        raise ServerError("pg_control or pg_wal is incomplete")
    saved_state = _StateBeforeRewind(local_history.timeline, timelines.show(local_history), segment_size=segment_size)
    fork = saved_state.fork_with(source)
    if fork is None:
        return  # pg_rewind will change nothing
    wal_end = max(control.checkpoint_lsn + _CHECKPOINT_RECORD_BYTES, control.minimum_recovery_lsn or 0)
    # These are the segments from the one that contains the fork to the one that contains `wal_end`.
    names = [
        name for name in segments.names(instance) if fork - segment_size < segments.start_of(name, segment_size) <= wal_end
    ]
    disk = files.disk_space(instance.data_dir)
    needed_bytes = len(names) * segment_size
    # The copy is optional, so it may take only about a quarter of the free space.
    if needed_bytes > _MAX_SAVED_WAL_BYTES or disk is None or disk.free < 4 * (needed_bytes + LITTLE_WAL):
        raise ServerError(f"its {show_bytes(needed_bytes)} of WAL since the fork are too much to keep a copy")
    undo_dir = rewinding.undo_directory(instance.data_dir)
    with files.writing(undo_dir):
        undo_dir.mkdir(mode=0o700)
        for name in names:
            _copy_durably(instance.wal_dir / name, undo_dir / name)
        _copy_durably(instance.data_dir / files.PG_CONTROL, undo_dir / _CONTROL_FILE)
        _write_sizes_and_state(instance.data_dir, saved_state._replace(fork=fork))


def _copy_durably(source: Path, target: Path) -> None:
    shutil.copy(source, target)
    with open(target, "rb") as copy:
        os.fsync(copy.fileno())


def _write_sizes_and_state(data_dir: Path, saved_state: _StateBeforeRewind) -> None:
    undo_dir = rewinding.undo_directory(data_dir)
    files.write(undo_dir / _SIZES_FILE, "".join(f"{name} {size}\n" for name, size in _relation_files(data_dir)), 0o600)
    files.write(undo_dir / _STATE_FILE, json.dumps(saved_state._asdict()), 0o600)


def _read_saved_state(data_dir: Path) -> _StateBeforeRewind | None:
    text = files.read_versioned(rewinding.undo_directory(data_dir) / _STATE_FILE)
    saved_state = json_codec.read_stored(_StateBeforeRewind, json_values.fields(json_values.load(text or "")))
    return saved_state if saved_state.timeline and saved_state.segment_size else None


def _relation_directories(data_dir: Path) -> Iterator[Path]:
    """Returns the directory of the shared relations, and that of each database in each tablespace."""
    in_tablespaces = data_dir.glob(f"pg_tblspc/[0-9]*/PG_{files.known_major(data_dir)}_*/[0-9]*")
    return filter(Path.is_dir, (data_dir / "global", *data_dir.glob("base/[0-9]*"), *in_tablespaces))


def _relation_files(data_dir: Path) -> Iterator[tuple[str, int]]:
    """Yields the name and size of each file that pg_rewind copies by blocks. Raises OSError."""
    is_relation_file = re.compile(_RELATION_FILE_NAME).fullmatch
    for directory in _relation_directories(data_dir):
        relative = directory.relative_to(data_dir)
        with os.scandir(directory) as entries:
            for entry in entries:
                if is_relation_file(entry.name):
                    yield f"{relative}/{entry.name}", entry.stat().st_size


def _remove_added_blocks(data_dir: Path) -> None:
    """Deletes the relation files that pg_rewind has created, and truncates those that it has extended."""
    lines = (rewinding.undo_directory(data_dir) / _SIZES_FILE).read_text(encoding="utf-8").splitlines()
    former_sizes = {name: int(size) for name, _, size in (line.rpartition(" ") for line in lines)}
    for name, size in _relation_files(data_dir):
        if name not in former_sizes:
            (data_dir / name).unlink()
        elif size > former_sizes[name]:
            os.truncate(data_dir / name, former_sizes[name])


def _put_back_wal(instance: Instance, saved_state: _StateBeforeRewind) -> None:
    """Puts the saved WAL back. It removes partly copied segments, so that the next rewind fetches them if it needs them."""
    undo_dir = rewinding.undo_directory(instance.data_dir)
    for name in segments.names(instance):
        if (instance.wal_dir / name).stat().st_size != saved_state.segment_size:
            (instance.wal_dir / name).unlink()
    for name in segments.names_in(undo_dir):
        shutil.copy(undo_dir / name, instance.wal_dir / name)
    if saved_state.history:
        files.write(instance.wal_dir / f"{saved_state.timeline:08X}.history", saved_state.history)
