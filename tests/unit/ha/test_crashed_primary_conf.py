"""A primary in crash recovery, whoever has started it, keeps the names for which its commits wait."""

import pytest

from pgctl.ha.actions import reconcile
from pgctl.ha.types.effects import WriteConf
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import View
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase, ServerState
from tests.unit.agent import snapshots


@pytest.mark.parametrize("written", [ServerConfig(standby=False, sync_names='"b"'), ServerConfig(standby=True)])
@pytest.mark.parametrize("stays_in_recovery", [False, True])
def test_only_a_server_that_stays_in_recovery_gets_a_standbys_configuration(stays_in_recovery, written):
    server = ServerState(Phase.STARTING, standby_signal=stays_in_recovery)
    memory = Memory(conf=written)
    view = View(100.0, 100.0, snapshots.host(), server, snapshots.cluster(None), memory=memory)
    assert any(isinstance(effect, WriteConf) for effect in reconcile.standby_routine(view).effects) is stays_in_recovery
