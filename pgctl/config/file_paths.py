"""Resolves the paths in a configuration file: `~`, and paths relative to that file."""

import os.path
from collections.abc import Mapping
from typing import Any

from pgctl.config import table

_CREATED_BY_AGENT = frozenset(
    {"postgresql.data_dir", "postgresql.config_dir", "postgresql.pgpass", "pgctl.run_dir", "log.dir"}
)
"""The paths that an agent creates if they are missing.

They are never looked up relative to the configuration file, where a directory of that name may be another server's.
"""


def resolve(section: Mapping[str, Any], directory: str, prefix: str = "") -> dict[str, Any]:
    """Returns the section with its paths resolved. A path that exists as written stays.

    `directory` holds the configuration file. `prefix` is the section's key path with a dot, or empty for the whole document.
    """
    resolved = dict(section)
    for name, value in section.items():
        key_path = f"{prefix}{name}"
        if isinstance(value, Mapping) and any(path.startswith(f"{key_path}.") for path in table.PATH_KEYS):
            resolved[name] = resolve(value, directory, f"{key_path}.")
        elif key_path in table.PATH_KEYS and isinstance(value, str) and value:
            resolved[name] = _resolve_path(key_path, value, directory)
    return resolved


def _resolve_path(key_path: str, path: str, directory: str) -> str:
    """Looks for the path as it is written, and then in `directory`. If it is in neither place, only `~` is expanded."""
    if os.path.lexists(path) or "\0" in path:  # no file has a NUL in its name, and `expanduser` may raise for one
        return path
    in_directory = os.path.join(directory, path)
    if key_path not in _CREATED_BY_AGENT and os.path.exists(in_directory):
        return os.path.abspath(in_directory)
    return os.path.expanduser(path)
