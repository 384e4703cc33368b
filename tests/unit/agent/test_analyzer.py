"""When the ANALYZE after a promotion begins, is interrupted, and is tried again."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.workers import analyzer
from pgctl.agent.workers.analyzer import Analyzer
from pgctl.config.sections import PostgresSection
from pgctl.ha.types.jobs import Stop
from pgctl.model.settings.settings_table import Settings
from pgctl.postgresql.server import Server
from pgctl.primitives.errors import ServerError
from tests.unit.agent.fakes import FakeClock, SteppedTasks, shared_services
from tests.unit.agent.snapshots import cluster, primary, snapshot, standby


def leading(timeline=2, job=None, **settings):
    server = replace(primary(), timeline=timeline)
    return snapshot(server, cluster("a", settings=Settings(**settings)), leads=True, job=job).view


LEFT_ALONE = [
    leading(timeline=1),
    leading(job=Stop()),
    leading(pause=True),
    leading(analyze_after_promotion=False),
    snapshot(replace(standby(), timeline=2), cluster()).view,
]


class Agent(SteppedTasks):
    """`attempts` has the time and the timeline of each."""

    def __init__(self):
        super().__init__(FakeClock())
        self.attempts = []
        self.work = lambda instance: None
        self._began = self._clock.now()
        server = Server(PostgresSection("/nonexistent"), "prod", self._clock, name="a", environment={})
        self.start([Analyzer(shared_services(tasks=self, published_state=self, server=server)).task])

    def analysis(self, timeline):
        def proceed(instance):
            self.attempts.append((self._clock.now() - self._began, timeline))
            self.work(instance)

        return SimpleNamespace(proceed=proceed, analyzed=0)


@pytest.fixture
def agent(monkeypatch):
    agent = Agent()
    monkeypatch.setattr(analyzer, "Analysis", agent.analysis)
    yield agent
    agent.stop()


def test_it_runs_once_for_each_promotion(agent):
    agent.see(leading(2), 50)
    agent.see(leading(2, pause=True), 10)
    agent.see(leading(2), 40)
    agent.see(leading(4), 100)
    assert agent.attempts == [(5, 2), (105, 4)]


@pytest.mark.parametrize("view", LEFT_ALONE)
def test_it_is_interrupted_and_waits_while_the_server_must_be_left_alone(agent, view, caplog):
    def work(instance):
        assert not instance.cancelled()
        agent.last_view = view
        assert instance.cancelled()
        raise ServerError("it was interrupted")

    agent.work = work
    agent.see(leading(), 6)
    agent.see(view, 94)
    agent.see(leading(), 6)
    assert agent.attempts == [(5, 2), (105, 2)]
    assert not caplog.text


def test_a_failure_is_retried_ever_less_often(agent):
    def work(instance):
        raise ServerError("too many clients")

    agent.work = work
    agent.see(leading(), 100)
    assert [at for at, _ in agent.attempts] == [5, 15, 35, 75]
    assert [quote.subject for quote in agent.failures.published()] == ["optional task"]
