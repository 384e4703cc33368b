"""What the verdict says of the standby that a live upgrade stops in order to convert it."""

import pytest

from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import State
from pgctl.verdict import availability, blockers, judge
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read

CONVERTING_C = UpgradePlan(17, LIVE, Step.PUBLISHED, "a", new_primary="c", former=15)


def reading_with_stopped(name, plan, **changes):
    cluster = site.changed(healthy(), name, state=State.STOPPED, replication_state=None, **changes)
    return read(cluster._replace(upgrade=plan))


def test_a_standby_that_is_stopped_for_its_conversion_needs_no_person():
    reading = reading_with_stopped("c", CONVERTING_C)
    assert judge.judge(reading).needs_person == ()
    assert availability.problems(reading.picture) == ()


@pytest.mark.parametrize(
    ("name", "plan"),
    [
        pytest.param("b", CONVERTING_C, id="another standby"),
        pytest.param("c", CONVERTING_C._replace(step=Step.ORDERED), id="before the conversion"),
        pytest.param("c", CONVERTING_C._replace(step=Step.FOLLOWING), id="after the conversion"),
        pytest.param("c", CONVERTING_C._replace(fault="pg_upgrade has failed"), id="the conversion has failed"),
    ],
)
def test_any_other_stop_during_an_upgrade_is_reported(name, plan):
    assert availability.problems(reading_with_stopped(name, plan).picture) == (f"{name} is stopped",)


def test_the_member_that_keeps_the_rollback_is_not_to_be_reinitialized():
    plan = UpgradePlan(17, LIVE, Step.DONE, "c", new_primary="a", former=15, rollback_member="c")
    advice = blockers.fix(read(healthy()._replace(upgrade=plan)), "c", Blocker(Reason.WRONG_DATA, ""))
    assert "reinit" not in advice and "--finish" in advice
    assert "reinit" in blockers.fix(read(healthy()), "c", Blocker(Reason.WRONG_DATA, ""))


def test_a_problem_of_the_standby_that_is_converted_is_still_reported():
    reading = reading_with_stopped("c", CONVERTING_C, problems=("the disk for pg_wal is nearly full",))
    assert availability.problems(reading.picture) == ("c: the disk for pg_wal is nearly full",)
