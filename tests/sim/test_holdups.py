"""Histories about what could hold up a promotion or a commit. With seed 1 b is the first leader."""

import pytest

from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import SyncSet, WritesBegan
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


AWAY_WHILE_THE_LEADER_IS_LOST = (Act(5.0, "lose host", "a", 17.0), Act(20.0, "lose host", LEADER, 25.0))


@pytest.mark.parametrize("mode", [Mode.ASYNCHRONOUS, Mode.SYNCHRONOUS, Mode.STRICT, Mode.QUORUM])
def test_a_member_that_was_away_fetches_every_commit_from_the_one_tagged_nofailover(mode: Mode) -> None:
    outcome = run(1, Plan(5.0, "c", AWAY_WHILE_THE_LEADER_IS_LOST, mode))
    assert not outcome.violations, shorter(outcome)
    first, second, *_ = (event for event in outcome.record.events if isinstance(event, WritesBegan))
    acknowledged = [number for at, number, _ in outcome.record.acknowledged if at < second.at]
    assert (first.member, second.member) == ("b", "a")
    assert set(acknowledged[:-1]) <= set(second.log)  # without synchronous replication the last one may be on its way


def test_in_failsafe_mode_a_member_that_was_away_is_not_listed_and_waits_for_the_leader() -> None:
    outcome = run(1, Plan(5.0, "c", AWAY_WHILE_THE_LEADER_IS_LOST, Mode.FAILSAFE))
    assert not outcome.violations, shorter(outcome)
    assert [event.member for event in outcome.record.events if isinstance(event, WritesBegan)] == ["b", "b"]
    assert any("a: race.50" in line and "failsafe" in line for line in outcome.story)


def test_a_synchronous_standby_with_a_slow_disk_is_replaced_by_safe_steps() -> None:
    def published(*acts):
        outcome = run(1, Plan(5.0, "", acts, Mode.SYNCHRONOUS))
        assert not outcome.violations, shorter(outcome)
        return [event.sync.standbys for event in outcome.record.events if isinstance(event, SyncSet)]

    _, (first,) = published()
    (other,) = {"a", "c"} - {first}
    assert published(Act(5.0, "slow disk", first, 15.0, number=100.0)) == [(), (first,), (other,)]
