"""When a disk will be full."""

from dataclasses import replace

import pytest

from pgctl.ha.reporting import exhaustion
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import DiskSpace
from tests.unit.agent import snapshots

MB = 1024**2


@pytest.mark.parametrize(("wal", "minutes", "fills"), [(30, 30, False), (0, 30, True), (30, 90, True)])
def test_the_growth_of_pg_wal_up_to_max_wal_size_is_no_trend(wal, minutes, fills):
    view = View(0.0, 0.0, snapshots.host(), snapshots.primary())
    for minute in range(minutes):
        free = (9000 - 30 * minute) * MB
        server = replace(view.server, lsn=(48 + wal * minute) * MB, disk=DiskSpace(free, 20000 * MB, free, 20000 * MB))
        view = replace(view, now=60.0 * minute, server=server)
        view = replace(view, memory=view.memory.put(exhaustion.observe(view)))
    assert (exhaustion.seconds_until_full(view, wal=False) is not None) is fills
