"""The features that are built around the core, and the one place where they are registered.

A feature is a package. Each of its parts is imported only by the program that needs it:

* `rules.table` has `EXTENSION`, its rules and what they remember (`ha.rules.tables.Extension`).
* `agent.extension` has `EXTENSION`, its jobs, routes, commands, probes and cleanups (`agent.extension.Extension`).
* `verdict` has `EXTENSION`, its checks and lines in the verdict on a cluster (`verdict.checks.Extension`).
* `cli.table` has `COMMANDS`, its rows for `cli.command_table`, and `cli.doctor` has `CHECKS`, its checks for `pgctl doctor`.

`ORIGIN` is the module by which `pgctl setup` restores a cluster. It has `options`, and `take`, which returns a
`cli.setup.origin.Origin`.
"""

import importlib
from typing import Any

PACKAGES = ("pgctl.upgrade", "pgctl.backup")
ORIGIN = "pgctl.backup.cli.from_backup"


def load_origin() -> Any:
    return importlib.import_module(ORIGIN)


def load(part: str, name: str) -> tuple[Any, ...]:
    """The value `name` in the module `part` of each feature."""
    return tuple(getattr(importlib.import_module(f"{package}.{part}"), name) for package in PACKAGES)
