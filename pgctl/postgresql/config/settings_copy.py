"""Keeps a copy of the cluster's settings (`/config`) in the data directory, in case the DCS loses them.

Patroni keeps the same file, so either program can take over from the other. Cloned or restored data contain the file of
their source, which may be another cluster, so it is removed from them.
"""

import zlib
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

from pgctl.model.documents import cluster_documents
from pgctl.model.server import agent_files
from pgctl.model.settings import settings_document
from pgctl.postgresql import kept_files


def read(data_dir: Path) -> Mapping[str, object] | None:
    """Returns the settings, which the caller must not change; None without a usable file."""
    text = kept_files.read(data_dir, agent_files.SETTINGS)
    return None if text is None else _parse(text)


@lru_cache(maxsize=1)  # each reading of a stopped server asks, and the settings may name a thousand slots
def _parse(text: str) -> Mapping[str, object] | None:
    return cluster_documents.read_config(text)


def written_at(data_dir: Path) -> float | None:
    """Returns when the copy last changed, in seconds since 1970; None if unknown, or if another program wrote it.

    The time is kept in a separate file, because restoring a backup by hand changes the time of all files.
    """
    text = kept_files.read(data_dir, agent_files.SETTINGS)
    record = kept_files.read(data_dir, agent_files.SETTINGS_TIME)
    since, _, digest = (record or "").strip().partition(" ")
    return float(since) if text is not None and since.isdecimal() and digest == _digest(text) else None


def write(data_dir: Path, settings: Mapping[str, object]) -> None:
    """Replaces the file if it differs. A failed write is only logged.

    An invalid value is replaced by the previous one, so that this stays in effect for the next agent too.
    """
    settings = settings_document.with_usable_values(settings, read(data_dir) or {})
    text = cluster_documents.write_config(settings)
    if kept_files.write(data_dir, agent_files.SETTINGS, text) or written_at(data_dir) is None:
        with kept_files.writing(agent_files.SETTINGS_TIME):
            since = int(kept_files.path(data_dir, agent_files.SETTINGS).stat().st_mtime)
            kept_files.write(data_dir, agent_files.SETTINGS_TIME, f"{since} {_digest(text)}\n")


def _digest(text: str) -> str:
    return f"{zlib.crc32(text.encode(errors='surrogateescape')):08x}"
