"""Reads, writes and removes pgctl's own files, as their rows in `model.server.agent_files` demand.

A function raises ServerError only if the row says so.
"""

import logging
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.server.agent_files import AgentFile, Copied, FailedWrite, Unreadable
from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)


def path(data_dir: Path, file: AgentFile) -> Path:
    return files.sibling_path(data_dir, file.name) if file.is_beside else data_dir / file.name


def read(data_dir: Path, file: AgentFile) -> str | None:
    """Returns the text, or None if the file is absent. An unreadable file that binds has an empty text."""
    try:
        return files.read_versioned(path(data_dir, file), file.version)
    except ServerError as error:
        if file.unreadable is Unreadable.RAISES:
            raise
        log.debug("%s", error)
        return "" if file.unreadable is Unreadable.BINDS else None


def exists(data_dir: Path, file: AgentFile) -> bool:
    """Returns whether a mark is set. Unlike `Path.exists`, it never takes an I/O error for the answer."""
    return read(data_dir, file) is not None


def load(data_dir: Path, file: AgentFile) -> Mapping[str, object]:
    """Returns the JSON object in the file. It is empty if there is none."""
    return json_values.fields(json_values.load(read(data_dir, file) or "{}"))


def write(data_dir: Path, file: AgentFile, content: str | Mapping[str, object] | None = "") -> bool:
    """Durably stores a text or a JSON object, or removes the file for None. Returns whether that has changed the file."""
    target = path(data_dir, file)
    mode = 0o600 if file.is_beside else None
    text = file_versions.dumps(content, file.version) if isinstance(content, Mapping) else content
    has_changed = False
    with writing(file):
        if file.failed_write is FailedWrite.WARNS:
            files.read_versioned(target, file.version)  # the agent can do without it, so it spares a later release's file
        if text is None:
            has_changed = files.remove_if_there(target)
        elif os.access(target, os.R_OK):
            has_changed = files.write_if_changed(target, text, mode)
        else:
            files.write(target, text, mode)
            has_changed = True
    return has_changed


def remove(data_dir: Path, file: AgentFile) -> bool:
    """Removes the file, and returns whether it existed."""
    return write(data_dir, file, None)


@contextmanager
def writing(file: AgentFile) -> Iterator[None]:
    """Treats an error in the block as a failed write of this file."""
    try:
        yield
    except (ServerError, OSError) as error:
        if file.failed_write is FailedWrite.RAISES:
            raise
        level = logging.WARNING if file.failed_write is FailedWrite.WARNS else logging.DEBUG
        log.log(level, "could not update %s: %s", file.name, error)


def remove_copied(data_dir: Path, *, is_new_cluster: bool = False) -> None:
    """Removes what a clone, a rewind or a restore has brought, and what must not bind this member. Raises ServerError."""
    for file in agent_files.ALL:
        if file.copied is Copied.REMOVED or (file.copied is Copied.STAYS_IN_CLUSTER and is_new_cluster):
            files.remove_if_there(path(data_dir, file))
