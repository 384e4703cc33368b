"""The state of a server whose data directory changes while it is read."""

import os

import pytest

from pgctl.model.server.server_state import Phase
from pgctl.postgresql.server.configuration import Configuration
from pgctl.postgresql.server.state import StateReader
from pgctl.primitives.units import Seconds


@pytest.mark.skipif(os.geteuid() == 0, reason="root may read every directory")
def test_a_directory_that_becomes_inaccessible_meanwhile_is_reported(instance):
    def lock_out(state, data_dir):
        data_dir.chmod(0)
        (data_dir / "standby.signal").stat()

    configuration = Configuration(instance)
    try:
        state = StateReader(configuration, (lock_out,)).read(instance, Seconds(60))
    finally:
        instance.data_dir.chmod(0o700)
    assert state.phase is Phase.UNREADABLE
    assert "Permission denied" in state.problem
