"""Keeps a copy of the cluster's settings (`/config`) in the data directory, in case the DCS loses them.

Patroni keeps the same file, so either program can take over from the other. Cloned or restored data contain the file of
their source, which may be another cluster, so it is removed from them.
"""

import logging
import zlib
from collections.abc import Mapping
from pathlib import Path

from pgctl.model.documents import cluster_documents
from pgctl.model.settings import settings_document
from pgctl.postgresql import files
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_SETTINGS_FILE = "patroni.dynamic.json"
_TIMESTAMP_FILE = "patroni.dynamic.since"
"""This file holds the time at which the agent wrote the settings, and a checksum of what it wrote."""


def read(data_dir: Path) -> Mapping[str, object] | None:
    """Returns the settings; None without a usable file."""
    try:
        text = files.read_text(data_dir / _SETTINGS_FILE)
    except ServerError as error:
        log.debug("%s", error)
        return None
    return None if text is None else cluster_documents.read_config(text)


def written_at(data_dir: Path) -> float | None:
    """Returns when the copy last changed, in seconds since 1970; None if unknown, or if another program wrote it.

    The time is kept in a separate file, because restoring a backup by hand changes the time of all files.
    """
    try:
        text = files.read_text(data_dir / _SETTINGS_FILE)
        record = files.read_versioned(data_dir / _TIMESTAMP_FILE)
    except ServerError:
        return None
    since, _, digest = (record or "").strip().partition(" ")
    return float(since) if text is not None and since.isdecimal() and digest == _digest(text) else None


def write(data_dir: Path, settings: Mapping[str, object]) -> None:
    """Replaces the file if it differs. A failed write is only logged.

    An invalid value is replaced by the previous one, so that this stays in effect for the next agent too.
    """
    settings = settings_document.with_usable_values(settings, read(data_dir) or {})
    text = cluster_documents.write_config(settings)
    try:
        if files.write_if_changed(data_dir / _SETTINGS_FILE, text) or written_at(data_dir) is None:
            since = int((data_dir / _SETTINGS_FILE).stat().st_mtime)
            files.write(data_dir / _TIMESTAMP_FILE, f"{since} {_digest(text)}\n")
    except (ServerError, OSError) as error:
        log.warning("the cluster's settings could not be kept beside the data: %s", error)


def _digest(text: str) -> str:
    return f"{zlib.crc32(text.encode(errors='surrogateescape')):08x}"


def remove(data_dir: Path) -> None:
    """Removes the copy and its timestamp. Raises ServerError."""
    files.remove_if_there(data_dir / _TIMESTAMP_FILE)
    files.remove_if_there(data_dir / _SETTINGS_FILE)
