"""Marks the data that an operator has asked to replace, so that the next agent knows of an interrupted reinitialization.

The mark goes away with the data, and comes back if they are put back. It has the member's name, as backups copy it.
"""

import os

from pgctl.model.server import agent_files
from pgctl.postgresql import kept_files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

UNFINISHED = ServerError(
    "the clone was not finished, so the member has the data that were to be replaced", hint="Run `pgctl reinit` again."
)


def write(instance: Instance) -> None:
    """Marks the present data, if there are any. A full disk does not keep them from being replaced."""
    if os.path.exists(instance.data_dir / "PG_VERSION"):
        kept_files.write(instance.data_dir, agent_files.TO_REPLACE, instance.name)


def exists(instance: Instance) -> bool:
    return kept_files.read(instance.data_dir, agent_files.TO_REPLACE) == instance.name
