"""What the verdict and the forecasts say of a promotion's losses, and of crashes on several members."""

import pytest

from pgctl.model.members.member import BackendCrashes
from pgctl.model.overview import forecast
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.verdict import judge
from tests.unit.agent import site
from tests.unit.verdict.readings import NOW, healthy, read

SLOT = "the slots that are not copied to c (feed)"


def test_the_verdict_and_the_forecasts_name_the_same_losses():
    own = {"a": {"unmanaged_slots": ["feed"], "async_subscriptions": [{"database": "shop", "name": "orders"}]}}
    reading = read(healthy(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("c",))), own=own)
    failover = judge.judge(reading).failover
    assert failover.text == f"ready, to c (synchronous, but rows of a subscription may be lost, and {SLOT} may be lost)"
    assert not failover.lossless
    planned = forecast.of_switchover(reading.cluster, FailoverRequest("a", "c"), reading.statuses)
    assert planned.loss == f"The new leader receives all WAL, but {SLOT} will be lost."
    forced = forecast.of_switchover(reading.cluster, FailoverRequest(None, "c"), reading.statuses)
    assert forced.loss.endswith(f"may also lose rows of a subscription and {SLOT}.")


@pytest.mark.parametrize(
    ("ages", "is_reported"), [({"a": 5, "b": 900}, True), ({"a": 5}, False), ({"a": 301, "b": 310}, False)]
)
def test_a_query_is_suspected_while_crashes_follow_the_primary(ages, is_reported):
    cluster = healthy()
    now = read(cluster).now.timestamp()
    crashes = {name: BackendCrashes(2, now - age) for name, age in ages.items()}
    members = tuple(each._replace(backend_crashes=crashes.get(each.name, BackendCrashes())) for each in cluster.members)
    verdict = judge.judge(read(cluster._replace(members=members)))
    assert ("a query is the likely cause" in verdict.summary) is is_reported
    assert ("4 times (2 on a, 2 on b)" in str(verdict.risks)) is is_reported


@pytest.mark.parametrize(("times", "level"), [(2, "healthy"), (3, "degraded")])
def test_a_primary_that_keeps_crashing_is_reported_without_its_log(times, level):
    cluster = site.changed(healthy(), "a", backend_crashes=BackendCrashes(times, NOW.timestamp()))
    assert judge.judge(read(cluster)).level == level
