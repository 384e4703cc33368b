"""Marks the data that an operator has asked to replace, so that the next agent knows of an interrupted reinitialization.

The mark goes away with the data, and comes back if they are put back. It has the member's name, because clones copy it.
"""

from contextlib import suppress

from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

_FILE = "pgctl.to-replace"
UNFINISHED = ServerError(
    "the clone was not finished, so the member has the data that were to be replaced", hint="Run `pgctl reinit` again."
)


def write(instance: Instance) -> None:
    """Marks the present data, if there are any. A full disk does not keep them from being replaced."""
    with suppress(ServerError, OSError):
        if (instance.data_dir / "PG_VERSION").exists():
            files.write(instance.data_dir / _FILE, instance.name)


def exists(instance: Instance) -> bool:
    with suppress(OSError):
        return (instance.data_dir / _FILE).read_bytes() == instance.name.encode()
    return False


def remove(instance: Instance) -> None:
    """Removes the mark. If that fails, the next agent only repeats its finding."""
    with suppress(ServerError):
        files.remove_if_there(instance.data_dir / _FILE)
