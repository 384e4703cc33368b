"""Reads and writes the mark by which data yield to those of another major version (`ha.replication.yielding`)."""

from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.values import json_values
from pgctl.postgresql import kept_files


def read(data_dir: Path) -> str:
    """Returns the system identifier that the mark names; empty without a mark. One that cannot be read still binds."""
    if (text := kept_files.read(data_dir, agent_files.YIELDS)) is None:
        return ""
    return json_values.text(json_values.fields(json_values.load(text)).get("to")) or "unknown"


def write(data_dir: Path, identifier: str) -> None:
    """Writes the mark durably, or removes it if the identifier is empty. Raises ServerError."""
    kept_files.write(data_dir, agent_files.YIELDS, {"to": identifier} if identifier else None)
