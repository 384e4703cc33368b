"""An optional remedy is never clearly worse than waiting. `remedies` plays more plans."""

import pytest

from pgctl.ha.failover import crash_recovery
from tests.sim import remedies
from tests.sim.generators import NAMES
from tests.sim.modes import Mode
from tests.sim.record import JobStarted, WritesBegan, WritesEnded
from tests.sim.remedies import cost

pytestmark = pytest.mark.sim
USUAL = {"mode": Mode.SYNCHRONOUS, "members": NAMES, "beside": (), "rewinds": True}


def compared(remedy, seed, **settings):
    comparison = remedies.compare(remedy, seed, **USUAL | settings)
    assert comparison.complaint is None, comparison.complaint
    return comparison


def promotions(outcome):
    return [event for event in outcome.record.events if isinstance(event, WritesBegan) and event.how == "promoted"]


@pytest.mark.parametrize(("remedy", "seed"), [("failover_on_crash", 1), ("fast_failover", 0)])
def test_a_remedy_shortens_the_outage_that_it_is_for(remedy, seed):
    without, with_remedy = compared(remedy, seed)
    assert cost(with_remedy).downtime < cost(without).downtime - 1


def start_of_promotion(outcome):
    """How long the promotion then takes is drawn."""
    (start,) = (event for event in outcome.record.events if isinstance(event, JobStarted) and event.job == "Promote")
    return start


def failover_downtime(outcome):
    events, promotion = outcome.record.events, start_of_promotion(outcome)
    return promotion.at - max(event.at for event in events if isinstance(event, WritesEnded) and event.at < promotion.at)


@pytest.mark.parametrize("seed", [0, 7, 14])
def test_a_retried_query_moves_the_primary_once_and_the_remedy_costs_only_its_try_of_crash_recovery(seed):
    """Without the remedy the third crash moves the primary, and every other crash is recovered in place either way.

    So the remedy gains nothing here. It loses FAILOVER_DURATION, for which it first lets crash recovery run.
    """
    without, with_remedy = compared("failover_on_crash", seed)
    extra_downtime = failover_downtime(with_remedy) - failover_downtime(without)
    assert extra_downtime == pytest.approx(crash_recovery.FAILOVER_DURATION, abs=0.3)


@pytest.mark.parametrize(
    ("seed", "settings"),
    [
        (25, {"mode": Mode.QUORUM, "members": NAMES[:2], "beside": (Mode.FAILSAFE,)}),
        (6, {"rewinds": False}),
        (5, {"members": NAMES[:2], "beside": (Mode.STRICT,)}),
    ],
    ids=["backlog", "no pg_rewind", "strict"],
)
def test_crash_recovery_is_awaited_where_a_failover_would_cost_more(seed, settings):
    assert not promotions(compared("failover_on_crash", seed, **settings).with_remedy)


def test_the_return_to_the_preferred_leader_costs_little():
    assert [outcome.record.end.holder == NAMES[0] for outcome in compared("preferred_leader", 0)] == [False, True]


def test_prewarming_delays_the_switchover_and_not_the_clients():
    without, with_remedy = map(start_of_promotion, compared("prewarming", 0))
    assert with_remedy.at > without.at + 5
