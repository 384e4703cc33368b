"""Reads and writes the mark by which data yield to those of another major version (`ha.replication.yielding`)."""

from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.postgresql import kept_files

_UNKNOWN = "unknown"


def read(data_dir: Path) -> str:
    """Returns the system identifier that the mark names; empty without a mark. One that cannot be read still binds."""
    if not kept_files.exists(data_dir, agent_files.YIELDS):
        return ""
    identifier = kept_files.load(data_dir, agent_files.YIELDS).get("to")
    return identifier if isinstance(identifier, str) and identifier else _UNKNOWN


def write(data_dir: Path, identifier: str) -> None:
    """Writes the mark durably, or removes it if the identifier is empty. Raises ServerError."""
    kept_files.write(data_dir, agent_files.YIELDS, {"to": identifier} if identifier else None)
