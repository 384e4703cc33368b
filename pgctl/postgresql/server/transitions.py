"""Lists which operation is possible in which phase of the server. `ha` decides whether to do it."""

from enum import StrEnum

from pgctl.model.server.server_state import RUNNING, Phase
from pgctl.primitives.errors import ServerError


class Operation(StrEnum):
    """Each value completes the message "cannot ... the server"."""

    BOOTSTRAP = "bootstrap"
    CLONE = "clone"
    START = "start"
    STOP = "stop"
    PROMOTE = "promote"
    REWIND = "rewind"
    REMOVE = "remove the data directory of"


ALLOWED: dict[Operation, frozenset[Phase]] = {
    Operation.BOOTSTRAP: frozenset({Phase.EMPTY}),
    Operation.CLONE: frozenset({Phase.EMPTY}),
    Operation.START: frozenset({Phase.DOWN}),
    Operation.STOP: RUNNING,
    Operation.PROMOTE: frozenset({Phase.STANDBY}),
    Operation.REWIND: frozenset({Phase.DOWN}),
    Operation.REMOVE: frozenset({Phase.EMPTY, Phase.UNREADABLE, Phase.DOWN}),
}


def require(operation: Operation, phase: Phase) -> None:
    """Raises ServerError if `operation` is not possible in `phase`: it has changed since the operation was decided on."""
    if phase not in ALLOWED[operation]:
        raise ServerError(f"cannot {operation} the server", detail=f"its state is now: {phase}")
