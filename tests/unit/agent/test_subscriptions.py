"""Which samples of a subscription's worker make a failure."""

import pytest

from pgctl.agent.collectors.subscriptions import SubscriptionWatch
from pgctl.postgresql.failures import Failures
from pgctl.postgresql.sql.observations import Worker
from tests.unit.agent.fakes import FakeClock


def worker(pid=None, errors=0, transaction=None):
    return {"orders": Worker(True, pid, errors, transaction)}


@pytest.mark.parametrize(
    ("samples", "fails"),
    [
        pytest.param([worker(1)] * 5, False, id="sound"),
        pytest.param([worker(1), worker(), worker(2)], False, id="restarted once"),
        pytest.param([worker()] * 3, True, id="no worker"),
        pytest.param([worker(1, errors) for errors in range(4)], True, id="a table's copy fails"),
        pytest.param([worker(pid // 3, 0, str(pid // 3)) for pid in range(12)], True, id="late in a transaction"),
        pytest.param([worker()] * 3 + [worker(1)] * 2, False, id="repaired"),
        pytest.param([worker()] * 3 + [{}], False, id="dropped"),
    ],
)
def test_the_server_decides_and_the_log_supplies_the_words(samples, fails):
    clock = FakeClock()
    failures = Failures(clock)
    watch = SubscriptionWatch(failures)
    for sample in samples:
        watch.note_logged("duplicate key")
        clock.sleep(6)
        watch.compare(sample, clock.now())
    assert [quote.message.endswith("duplicate key") for quote in failures.published()] == [True] * fails
