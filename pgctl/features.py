"""The features that are built around the core, and the one place where they are registered.

A feature is a package with some of these parts. Each is imported only by the program that needs it:

* `rules.table` has `EXTENSION`, its rules and what they remember (`ha.rules.tables.Extension`).
* `agent.extension` has `EXTENSION`, its jobs, handlers, probes and cleanups (`agent.extension.Extension`).
* `operations` has what its agents can be asked, for both ends (`rest.operation`).
* `verdict` has `EXTENSION`, its checks and lines in the verdict on a cluster (`verdict.checks.Extension`).
* `cli.table` has `COMMANDS`, its rows for `cli.command_table`, and `cli.doctor` has `CHECKS`, its checks for `pgctl doctor`.

`load_setup` returns what the core's commands use of the hosts that `pgctl setup` made (`cli.own_hosts`).

`load_pair` returns what `switchover` and `promote-cluster` use of the cluster at another site (`cli.other_site`).

`ORIGINS` are the modules by which `pgctl setup` fills a new cluster with existing data: from another cluster, or from a
backup. Each has `options` for that command, and `take`, which reads those options and returns a `setup.cli.origin.Origin`
or None. `pgctl setup` uses the first origin that is returned, and the last module always returns one.
"""

import importlib
from typing import Any

_ALL_PARTS = ("rules.table", "agent.extension", "verdict", "cli.table", "cli.doctor")
_PARTS = {
    "pgctl.upgrade": _ALL_PARTS,
    "pgctl.backup": _ALL_PARTS,
    "pgctl.pair": ("rules.table", "agent.extension", "verdict", "cli.table"),
    "pgctl.setup": ("agent.extension", "verdict", "cli.table"),
}
PACKAGES = tuple(_PARTS)
ORIGINS = ("pgctl.pair.cli.standby_of", "pgctl.backup.cli.from_backup")


def load_origins() -> tuple[Any, ...]:
    return tuple(map(importlib.import_module, ORIGINS))


def load_pair(module: str) -> Any:
    return importlib.import_module(f"pgctl.pair.cli.{module}")


def load_setup(module: str) -> Any:
    return importlib.import_module(f"pgctl.setup.cli.{module}")


def command_rows(name: str = "COMMANDS") -> dict[str, tuple[str, str]]:
    """Returns the command table called `name`, merged from each feature's `cli.table`.

    A feature that is not installed has no commands. Its other parts are not optional in this way: an agent must not decide
    without a feature's rules.
    """
    rows: dict[str, tuple[str, str]] = {}
    for package in PACKAGES:
        try:
            rows |= getattr(importlib.import_module(f"{package}.cli.table"), name, {})
        except ModuleNotFoundError as error:
            is_feature_missing = (error.name or "").startswith(package)
            if not is_feature_missing:
                raise
    return rows


def load(part: str, name: str) -> tuple[Any, ...]:
    """Imports the module `part` of each feature that has one, and returns the values that they define as `name`."""
    modules = (importlib.import_module(f"{package}.{part}") for package, parts in _PARTS.items() if part in parts)
    return tuple(getattr(module, name) for module in modules)
