"""Before `pgctl restart` makes its plan, it gives a standby time to stream."""

from dataclasses import replace

from pgctl.cli.operations.restart.restart_forecast import await_streams
from pgctl.cli.procedures.procedure import Observation
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read


def test_a_standby_that_lacked_its_stream_is_still_awaited_while_another_run_restarts_it():
    restarting = site.changed(healthy(), "b", state="restarting", replication_state=None)
    seen = Observation(read(restarting), 0)
    assert await_streams(seen) is None
    assert await_streams(replace(seen, without_stream=frozenset("b"))).reason == "b does not stream"
