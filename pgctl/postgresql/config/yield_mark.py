"""Reads and writes the mark by which data yield to those of another major version (`ha.replication.yielding`)."""

import os
from pathlib import Path

from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError

_FILE = "pgctl.yields.json"
_UNKNOWN = "unknown"


def read(data_dir: Path) -> str:
    """Returns the system identifier that the mark names; empty without a mark. One that cannot be read still binds."""
    path = data_dir / _FILE
    if not os.path.lexists(path):
        return ""
    try:
        identifier = json_values.fields(json_values.load(files.read_versioned(path) or "")).get("to")
    except ServerError:
        return _UNKNOWN
    return identifier if isinstance(identifier, str) and identifier else _UNKNOWN


def write(data_dir: Path, identifier: str) -> None:
    """Writes the mark durably, or removes it if the identifier is empty. Raises ServerError."""
    if identifier:
        files.write(data_dir / _FILE, file_versions.dumps({"to": identifier}))
    else:
        files.remove_if_there(data_dir / _FILE)
