"""Tells which program has managed the server last. Changes nothing.

Every program that manages a server replaces postgresql.conf with a text of its own. So the comment at the head of that
file names the last one, also after a boot.
"""

from enum import Enum, auto

from pgctl.postgresql import files
from pgctl.postgresql.config import config_text, paths
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError


class Manager(Enum):
    PGCTL = auto()
    """An agent that keeps the leader record and the failsafe promise."""
    OTHER = auto()
    """Another program, such as Patroni, or one that is unknown."""
    NONE = auto()
    """There is no configuration, as before the first clone."""


def find(instance: Instance) -> Manager:
    """Returns the program that has written postgresql.conf."""
    try:
        text = files.read_text(paths.main(instance))
    except ServerError:
        return Manager.OTHER
    if text is None:
        return Manager.NONE
    return Manager.PGCTL if text.startswith(config_text.HEADER + config_text.SIGNATURE) else Manager.OTHER
