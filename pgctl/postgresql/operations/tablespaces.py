"""Moves the current tablespaces out of the way of a restore, which uses the same locations, and back if it fails.

Their files are renamed within the tablespace's directory, which may be a volume. A file in the data directory lists them,
because a restore program may empty these directories first. The list shows whether the current data are still complete.
"""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

from pgctl.model.server import agent_files, permissions
from pgctl.model.server.permissions import Permission, Removal
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.operations import remove_data

_FORMER_PREFIX = "former."


def put_aside(data_dir: Path) -> None:
    """Renames this server's directory in each tablespace, and lists the new names. Raises OSError, ServerError."""
    renamed = []
    for _, tablespace in _tablespace_links(data_dir):
        for directory in remove_data.own_tablespace_files(data_dir, tablespace):
            renamed.append(directory.rename(directory.with_name(_FORMER_PREFIX + directory.name)))
    if renamed:
        kept_files.write(data_dir, agent_files.FORMER_TABLESPACES, json.dumps([str(path) for path in renamed]))


def remove(data_dir: Path, permission: Permission | None) -> None:
    """Removes the tablespaces that were put aside, before the current data are removed. Raises OSError, ServerError."""
    permissions.require(permission, Removal.PRESENT_DATA)
    if renamed := _listed_directories(data_dir):
        (data_dir / files.PG_CONTROL).unlink(missing_ok=True)  # no server may start without its tablespaces
        for link, _ in list(_tablespace_links(data_dir)):
            link.unlink()
        for path in filter(Path.exists, renamed):
            shutil.rmtree(path)


def take_back(data_dir: Path) -> bool:
    """Renames the tablespaces back, replacing what was restored. Returns whether none was lost.

    If one was lost, it removes pg_control. Raises OSError, ServerError.
    """
    is_complete = all(map(Path.exists, _listed_directories(data_dir)))
    if is_complete:
        # The list goes first. Otherwise, after a crash, a tablespace that was renamed back would count as lost.
        kept_files.remove(data_dir, agent_files.FORMER_TABLESPACES)
    else:
        (data_dir / files.PG_CONTROL).unlink(missing_ok=True)  # no server may start without its tablespaces
    for _, tablespace in _tablespace_links(data_dir):
        for renamed in tablespace.glob(f"{_FORMER_PREFIX}PG_*"):
            original = renamed.with_name(renamed.name.removeprefix(_FORMER_PREFIX))
            if original.exists():
                shutil.rmtree(original)
            renamed.rename(original)
    return is_complete


def _listed_directories(data_dir: Path) -> list[Path]:
    return [Path(path) for path in json.loads(kept_files.read(data_dir, agent_files.FORMER_TABLESPACES) or "[]")]


def _tablespace_links(data_dir: Path) -> Iterator[tuple[Path, Path]]:
    return ((link, target) for link, target in remove_data.linked_directories(data_dir) if link.name != "pg_wal")
