"""Without the DCS a standby is started with the upstream that it had, however often it crashes."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.replication import upstreams
from pgctl.ha.types.jobs import StartStandby
from pgctl.ha.types.view import JobState
from pgctl.model.server.server_config import ServerConfig, Upstream
from tests.scenarios import reader


@pytest.mark.parametrize("upstream", [Upstream("a", "10.0.0.1", 5432, "b", "postgres"), None])
def test_the_upstream_outlasts_a_start(upstream):
    view = reader.read(["host b", "member a primary", "leader a", "cluster unreadable known", "server down"])
    started = JobState(StartStandby(conf=ServerConfig(upstream=upstream)), view.now, ended=True, ok=True)
    view = replace(view, memory=update_memory.update(replace(view, job=started)))
    view = replace(view, memory=update_memory.update(view))
    assert upstreams.standby_conf(view).upstream == upstream
