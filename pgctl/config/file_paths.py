"""Resolves the paths in a configuration file: `~`, and paths relative to that file."""

import os.path
from collections.abc import Mapping
from typing import Any

from pgctl.config import table

_CREATED = frozenset({"postgresql.data_dir", "postgresql.config_dir", "postgresql.pgpass", "pgctl.run_dir", "log.dir"})
"""What an agent creates if it is missing. A directory of that name beside the file may be another server's."""


def resolve(section: Mapping[str, Any], directory: str, prefix: str = "") -> dict[str, Any]:
    """Returns the document of a file in that directory, with its paths resolved. A path that exists as written stays."""
    resolved = dict(section)
    for name, value in section.items():
        key_path = f"{prefix}{name}"
        if isinstance(value, Mapping) and any(path.startswith(f"{key_path}.") for path in table.PATH_KEYS):
            resolved[name] = resolve(value, directory, f"{key_path}.")
        elif key_path in table.PATH_KEYS and isinstance(value, str) and value:
            resolved[name] = _resolve_path(key_path, value, directory)
    return resolved


def _resolve_path(key_path: str, path: str, directory: str) -> str:
    if os.path.lexists(path) or "\0" in path:
        return path
    beside = os.path.join(directory, path)
    return os.path.abspath(beside) if key_path not in _CREATED and os.path.exists(beside) else os.path.expanduser(path)
