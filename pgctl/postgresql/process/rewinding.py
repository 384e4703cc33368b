"""Marks data while pg_rewind changes them. After an interruption they are inconsistent, and must not be started.

pg_control does not show that, as pg_rewind writes it last, and pg_rewind would remove a mark in the data directory. So the
mark lies beside it. It holds the inode of pg_control, so that it does not apply to other data. Source: pg_rewind.c.

`operations.rewind_undo` lets another rewind repair such data.
"""

import shutil
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.wal.timelines import Parting
from pgctl.postgresql import files, kept_files
from pgctl.primitives.errors import ServerError

LAST_LINE_BEFORE_CHANGES = "need to copy"
"""Part of pg_rewind's last line before it changes anything."""


def mark(data_dir: Path, timeline: int) -> None:
    """Writes the mark with the source's `timeline`. Raises ServerError."""
    kept_files.write(data_dir, agent_files.REWINDING, f"{_control_file_inode(data_dir)} {timeline}")


def unmark(data_dir: Path) -> None:
    """Removes the mark when pg_rewind has finished. Raises ServerError."""
    kept_files.remove(data_dir, agent_files.REWINDING)
    remove_undo_files(data_dir)


def undo_directory(data_dir: Path) -> Path:
    """Returns the directory in which `operations.rewind_undo` keeps what it needs to undo an interrupted rewind."""
    return kept_files.path(data_dir, agent_files.BEFORE_REWIND)


def remove_undo_files(data_dir: Path) -> None:
    shutil.rmtree(undo_directory(data_dir), ignore_errors=True)


def was_interrupted(data_dir: Path) -> bool:
    """Returns whether pg_rewind began to change these data and did not finish."""
    return _read_marker(data_dir)[:1] == [_control_file_inode(data_dir)]


def parting(data_dir: Path, timeline: int) -> Parting:
    """Returns how half-rewound data that cannot be undone differ from a source on `timeline`.

    SEEN_BY_REWIND means that another rewind repairs them: the same source on the same timeline changes the same blocks, or
    more. Another source may leave some changes of the first, so the result is then HALF_REWOUND.
    """
    return Parting.SEEN_BY_REWIND if _read_marker(data_dir)[1:] == [str(timeline)] else Parting.HALF_REWOUND


def check(data_dir: Path) -> None:
    """Raises ServerError if the data must not be started."""
    if was_interrupted(data_dir):
        raise ServerError(
            "a rewind of the data was cut short, and they are not whole",
            detail=f'"{kept_files.path(data_dir, agent_files.REWINDING)}" says so',
            hint="They are rewound again, or replaced by a clone, once there is a leader. `pgctl reinit` requests a clone.",
        )


def _read_marker(data_dir: Path) -> list[str]:
    """Returns the two words of the mark: the inode of pg_control, and the source's timeline.

    There are none without a mark.
    """
    return (kept_files.read(data_dir, agent_files.REWINDING) or "").split()


def _control_file_inode(data_dir: Path) -> str:
    """Returns the inode of pg_control. It identifies the data, because that file is written in place."""
    try:
        return str((data_dir / files.PG_CONTROL).stat().st_ino)
    except OSError:
        return "none"
