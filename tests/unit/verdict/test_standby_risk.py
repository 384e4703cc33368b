"""What `doctor` says of a standby with a problem agrees with the forecast of a failover."""

from pgctl.verdict import checks, failover_forecast
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read


def test_a_standby_that_would_be_promoted_is_not_said_to_be_unable():
    cluster = healthy()
    for name in "bc":
        cluster = site.changed(cluster, name, problems=("the disk for its data is nearly full",))
    reading = read(cluster)
    risks = {each.member: each.risk for each in checks.run(checks.CHECKS, reading) if each.check == "standby"}
    winner = failover_forecast.failover(reading).candidates[0]
    assert "cannot be promoted" not in risks[winner]
