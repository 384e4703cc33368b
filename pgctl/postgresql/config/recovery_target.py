"""Reads and writes the file `recovery.target`, which marks data that come from a point-in-time recovery.

While it exists, a standby is configured without any source of WAL. So it stays at the recovery target after every restart of
the server, the agent or the host. A promotion removes the file.
"""

from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.primitives import file_versions

WITHOUT_WAL_SOURCE = {
    "primary_conninfo": "",
    "primary_slot_name": "",
    "restore_command": "",
    "archive_cleanup_command": "",
    "recovery_min_apply_delay": "0",
}
"""Recovery settings that cut a standby off from every source of WAL."""


def write(data_dir: Path, to: datetime, recovery: Mapping[str, str]) -> None:
    """Writes the mark, with the settings by which the server reaches the target. Raises ServerError."""
    text = file_versions.dumps({"to": to.isoformat(), "recovery": dict(recovery)})
    files.write(_marker_path(data_dir), text)


def target_time(data_dir: Path) -> str:
    """Returns the recovery target in ISO 8601; empty if the data are not marked. Raises ServerError."""
    return json_values.text(_read(data_dir).get("to")) or ""


def recovery_settings(data_dir: Path) -> dict[str, str]:
    """Returns the settings by which the server reaches the target. Raises ServerError."""
    settings = json_values.fields(_read(data_dir).get("recovery"))
    return {name: str(value) for name, value in settings.items()}


def remove(data_dir: Path) -> bool:
    """Removes the mark, and returns whether there was one. Raises ServerError."""
    return files.remove_if_there(_marker_path(data_dir))


def _marker_path(data_dir: Path) -> Path:
    return data_dir / "recovery.target"


def _read(data_dir: Path) -> Mapping[str, object]:
    return json_values.fields(json_values.load(files.read_versioned(_marker_path(data_dir)) or "{}"))
