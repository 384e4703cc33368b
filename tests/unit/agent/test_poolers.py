"""Poolers are paused right before a primary stops, and none stays paused, whoever dies or is held up."""

import threading
from collections.abc import Iterator

import pytest

from pgctl.agent.workers import poolers
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.model.settings.poolers import Pooler
from pgctl.postgresql.failures import Failures
from pgctl.primitives.errors import ServerError
from tests.unit.agent.fakes import PATIENCE, FakeClock, FakeServer, eventually

APP = Pooler("192.0.2.20", 6432, "app")
RESUMED = f"resume {APP}"


@pytest.fixture
def server() -> FakeServer:
    server = FakeServer()
    server.named_poolers = (APP,)
    return server


@pytest.fixture
def worker(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[PoolerWorker]:
    monkeypatch.setattr(poolers, "_RETRY_INTERVAL_S", 0.001)
    worker = PoolerWorker(server)
    yield worker
    worker.tell("on_stop", "primary")


@pytest.mark.parametrize("action", ["on_start", "on_restart", "on_role_change"])
def test_whoever_has_a_primary_resumes_them(server: FakeServer, worker: PoolerWorker, action: str) -> None:
    worker.tell(action, "primary")
    assert eventually(lambda: server.calls == [RESUMED])


def test_only_who_has_paused_them_resumes_them_as_a_standby(server: FakeServer, worker: PoolerWorker) -> None:
    worker.tell("on_start", "replica")
    assert worker.pause(lambda: True) == "all paused"
    worker.tell("on_stop", "demoted")
    assert server.calls == ["pause poolers"]
    worker.tell("on_role_change", "replica")
    assert eventually(lambda: server.calls == ["pause poolers", RESUMED])


def test_an_agent_that_lost_its_lease_meanwhile_takes_its_pause_back(server: FakeServer, worker: PoolerWorker) -> None:
    worker.pause(lambda: False)
    assert eventually(lambda: server.calls == ["pause poolers", RESUMED])


def test_a_pooler_that_does_not_answer_is_asked_again(server: FakeServer, worker: PoolerWorker) -> None:
    server.fails["resume 192.0.2.20:6432/app"] = [ServerError("no answer"), ServerError("no answer")]
    worker.tell("on_role_change", "primary")
    assert eventually(lambda: server.calls == [RESUMED] * 3)


def test_a_pause_ends_what_still_resumes(server: FakeServer, worker: PoolerWorker) -> None:
    server.fails[RESUMED] = [ServerError("no answer")] * 100_000
    worker.tell("on_start", "primary")
    assert eventually(lambda: len(server.calls) > 1)
    worker.pause(lambda: True)
    assert server.calls[-1] == "pause poolers"


def test_a_pause_waits_for_an_earlier_resume_that_is_still_on_its_way(server: FakeServer, worker: PoolerWorker) -> None:
    server.holds[RESUMED] = slow = threading.Event()
    worker.tell("on_start", "primary")
    assert eventually(lambda: server.calls == [RESUMED])
    worker.resume()  # nothing was paused, so this starts no thread
    pausing = threading.Thread(target=worker.pause, args=(lambda: True,))
    pausing.start()
    pausing.join(0.2)
    early = list(server.calls)
    slow.set()
    pausing.join(PATIENCE)
    assert (early, server.calls) == ([RESUMED], [RESUMED, "pause poolers"])


def test_a_promotion_resumes_them_at_once_unless_a_callback_must_run_first(server: FakeServer, worker: PoolerWorker) -> None:
    server.configured_callbacks = ("on_role_change",)
    worker.resume_after_promotion()
    worker.pause(lambda: True)  # which waits for any resume that has begun
    assert server.calls == ["pause poolers"]
    server.configured_callbacks = ("on_stop",)
    worker.resume_after_promotion()
    assert eventually(lambda: server.calls == ["pause poolers", RESUMED])


def test_the_cycle_does_not_repeat_the_resume_of_a_promotion(server: FakeServer, worker: PoolerWorker) -> None:
    worker.resume_after_promotion()
    assert eventually(lambda: server.calls == [RESUMED])
    worker.tell("on_role_change", "primary")
    worker.pause(lambda: True)
    assert server.calls == [RESUMED, "pause poolers"]
    worker.tell("on_role_change", "primary")
    assert eventually(lambda: server.calls == [RESUMED, "pause poolers", RESUMED])


def test_a_pooler_that_cannot_be_resumed_is_a_failure_until_it_is(server: FakeServer, worker: PoolerWorker) -> None:
    clock = FakeClock()
    server.failures = Failures(clock)
    server.resume_pooler = lambda pooler: clock.sleep(1) or "login refused"
    worker.tell("on_start", "primary")
    assert eventually(lambda: [quote.message for quote in server.failures.published()] == ["login refused"])
    server.resume_pooler = lambda pooler: None
    assert eventually(lambda: not server.failures.published())


@pytest.mark.parametrize("role", ["standby_leader", "replica", "primary"])
def test_a_pooler_that_misses_the_resume_ahead_is_resumed_after_the_start(server, worker, role):
    server.fails[RESUMED] = [ServerError("no answer")]
    worker.pause(lambda: True)
    worker.resume_before_promotion()
    assert eventually(lambda: server.calls == ["pause poolers", RESUMED])
    worker.tell("on_start", role)
    assert eventually(lambda: server.calls == ["pause poolers", RESUMED, RESUMED])


def test_a_resume_ahead_waits_for_the_balancers_and_outlasts_the_news_of_the_stop(server):
    asked = []
    dropped = threading.Event()
    worker = PoolerWorker(server, lambda leads: asked.append(leads) or dropped.wait(PATIENCE))
    worker.pause(lambda: True)
    worker.resume_before_promotion()
    assert eventually(lambda: asked == [False])
    worker.tell("on_stop", "primary")
    assert server.calls == ["pause poolers"]
    dropped.set()
    assert eventually(lambda: server.calls == ["pause poolers", RESUMED])
