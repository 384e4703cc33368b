"""When the ANALYZE after a promotion begins, is interrupted, and is tried again."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.workers.analyzer import Analyzer
from pgctl.ha.types.jobs import Stop
from pgctl.model.settings import Settings
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError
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


class Agent:
    """Its threads run at once. `attempts` has the time and the timeline of each."""

    def __init__(self, work=lambda instance: None):
        self.now = 0
        self.attempts = []
        self.last_view = None
        self.work = work
        self.runner = SimpleNamespace(
            clock=SimpleNamespace(now=lambda: self.now),
            services=SimpleNamespace(published_state=self),
            server=SimpleNamespace(configured=lambda: Instance(None, "", "", None, {})),
            stopped=bool,
            start=lambda name, run: run(),
        )
        self.analyzer = Analyzer(self.runner, self.analysis)

    def analysis(self, timeline):
        def proceed(instance):
            self.attempts.append((self.now, timeline))
            self.work(instance)

        return SimpleNamespace(proceed=proceed, analyzed=0)

    def see(self, view, seconds):
        for _ in range(seconds):
            self.last_view = view
            self.analyzer.observe(view)
            self.now += 1


def test_it_runs_once_for_each_promotion():
    agent = Agent()
    agent.see(leading(2), 100)
    agent.see(leading(4), 100)
    assert agent.attempts == [(5, 2), (105, 4)]


@pytest.mark.parametrize("view", LEFT_ALONE)
def test_it_is_interrupted_and_waits_while_the_server_must_be_left_alone(view, caplog):
    def work(instance):
        assert not instance.cancelled()
        agent.last_view = view
        assert instance.cancelled()
        raise ServerError("it was interrupted")

    agent = Agent(work)
    agent.see(leading(), 6)
    agent.see(view, 94)
    agent.see(leading(), 1)
    assert agent.attempts == [(5, 2), (100, 2)]
    assert not caplog.text


def test_a_failure_is_retried_ever_less_often():
    def work(instance):
        raise ServerError("too many clients")

    agent = Agent(work)
    agent.see(leading(), 100)
    assert [at for at, _ in agent.attempts] == [5, 15, 35, 75]


def test_a_thread_is_started_until_one_runs():
    starts = []

    def start(name, run):
        starts.append(agent.now)
        if len(starts) == 1:
            raise RuntimeError("can't start new thread")

    agent = Agent()
    agent.runner.start = start
    agent.see(leading(), 100)
    assert starts == [5, 15]
