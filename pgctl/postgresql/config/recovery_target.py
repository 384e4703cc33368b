"""Reads and writes the file `recovery.target`, which marks data that come from a point-in-time recovery.

While it exists, a standby is configured without any source of WAL. So it stays at the recovery target after every restart of
the server, the agent or the host. A promotion removes the file.
"""

from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.values import json_values
from pgctl.postgresql import kept_files
from pgctl.primitives.errors import ServerError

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
    kept_files.write(data_dir, agent_files.RECOVERY_TARGET, {"to": to.isoformat(), "recovery": dict(recovery)})


def target_time(data_dir: Path) -> str:
    """Returns the recovery target in ISO 8601; empty if the data are not marked. Raises ServerError."""
    if (text := kept_files.read(data_dir, agent_files.RECOVERY_TARGET)) is None:
        return ""
    if target := json_values.text(json_values.fields(json_values.load(text)).get("to")):
        return target
    raise ServerError(
        f'"{agent_files.RECOVERY_TARGET.path(data_dir)}" is damaged',
        hint="These data come from a point-in-time recovery. Delete the file only if they may receive later WAL.",
    )


def recovery_settings(data_dir: Path) -> dict[str, str]:
    """Returns the settings by which the server reaches the target. Raises ServerError."""
    settings = json_values.fields(kept_files.load(data_dir, agent_files.RECOVERY_TARGET).get("recovery"))
    return {name: str(value) for name, value in settings.items()}
