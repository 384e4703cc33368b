"""A promotion that does not come to its end, because the archive does not answer."""

import math
from pathlib import Path

import pytest

from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.ha.types.jobs import Promote
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase
from pgctl.postgresql.process import controldata
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, member, soon
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.mark.parametrize("is_cancelled_early", [False, True])
def test_a_promotion_that_hangs_ends_with_its_server(
    tmp_path: Path, pg_bindir: Path, monkeypatch: pytest.MonkeyPatch, is_cancelled_early: bool
) -> None:
    """Before it takes a write: the order stands as long as the server lives."""
    monkeypatch.setattr("pgctl.agent.workers.jobs.SLOW_PROMOTION_S", math.inf)
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        alpha.bootstrap()
        stall = f"case %f in *.history) ;; *) while test -e {tmp_path}/stalled; do sleep 0.1; done;; esac; false"
        conf = ServerConfig(True, alpha.upstream(beta), postgresql={**DYNAMIC, "recovery_conf": {"restore_command": stall}})
        beta.server.clone(alpha.upstream(beta), conf)
        beta.server.start(conf, deadline=soon())
        (tmp_path / "stalled").touch()
        jobs = Jobs(Steps(beta.server, PoolerWorker(beta.server), None, CLOCK, lambda: True, Wakeup().set))
        assert jobs.start(Promote()) is None
        wait_for(lambda: jobs.latest().irrevocable, what="the point of no return")
        if is_cancelled_early:
            jobs.cancel("the promotion is not slow yet")
        assert not jobs.wait(Seconds(1))
        assert beta.look().phase is Phase.STANDBY
        assert controldata.is_in_production(alpha.server.configured())
        assert not controldata.is_in_production(beta.server.configured())
        monkeypatch.setattr("pgctl.agent.workers.jobs.SLOW_PROMOTION_S", 0.5)
        jobs.cancel("somebody else can lead")
        assert jobs.wait(Seconds(60))
        found, control = jobs.latest(), beta.look_until(Phase.DOWN).control
        assert found is not None and not found.ok and "ended while it was being promoted" in found.message
        assert control is not None and control.state == "in archive recovery"
