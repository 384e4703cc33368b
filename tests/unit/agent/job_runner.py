"""Runs the function of a job against fakes."""

from collections.abc import Callable
from dataclasses import dataclass, field

from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.wiring import FEATURES
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.job_kinds.table import TABLE
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.config.sections import BootstrapSection
from pgctl.ha.types.jobs import Job
from pgctl.ha.types.view import JobState
from pgctl.primitives.threads import Pool
from tests.unit.agent.fakes import PATIENCE, FakeClock, FakeServer

FUNCTIONS = {**TABLE, **FEATURES.jobs}


@dataclass
class JobRunner:
    server: FakeServer = field(default_factory=FakeServer)
    clock: FakeClock = field(default_factory=FakeClock)
    wakeup: Wakeup = field(default_factory=Wakeup)
    may_write: Callable[[], bool] = lambda: True
    contradiction: str | None = None

    def jobs(self) -> Jobs:
        poolers = PoolerWorker(self.server)
        return Jobs(
            Steps(
                self.server,
                poolers,
                BootstrapSection(),
                self.clock,
                lambda: self.may_write(),
                self.wakeup.set,
                contradiction=lambda: self.contradiction,
            ),
            FUNCTIONS,
            pool=Pool(spare=0),
        )

    def outcome(self, job: Job) -> JobState:
        jobs = self.jobs()
        assert jobs.start(job) is None
        assert jobs.wait(PATIENCE)
        found = jobs.latest()
        assert found is not None and found.ended
        return found
