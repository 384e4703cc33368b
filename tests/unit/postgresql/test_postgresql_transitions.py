"""Which operation is possible in which phase."""

import pytest

from pgctl.model.server.server_state import Phase
from pgctl.postgresql.server import transitions
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.errors import ServerError


def test_every_operation_and_phase_stands_in_the_table() -> None:
    assert set(transitions.ALLOWED) == set(Operation)
    assert set().union(*transitions.ALLOWED.values()) == set(Phase)
    for operation in Operation:
        for phase in Phase:
            if phase in transitions.ALLOWED[operation]:
                transitions.require(operation, phase)
            else:
                with pytest.raises(ServerError, match=f"cannot {operation} the server: its state is now: {phase}"):
                    transitions.require(operation, phase)


def test_a_directory_with_data_is_never_cloned_into() -> None:
    with pytest.raises(ServerError):
        transitions.require(Operation.CLONE, Phase.DOWN)
