"""Stopping after any effect is safe: an agent dies after the n-th effect of a job, comes back, and all is well again."""

from itertools import product

import pytest

from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.shrink import shorter

ACTS = ("switchover", "failover", "crash server", "lose host", "restart", "reinitialize", "ttl", "kill agent")
QUICK = {("switchover", 5.0, 1), ("lose host", 5.0, 2)}
"""In every run: the two ways in which the leader changes, at every second effect."""


@pytest.mark.sim
@pytest.mark.parametrize(
    ("act", "ttl", "first"),
    [pytest.param(*case, marks=[pytest.mark.slow] * (case not in QUICK)) for case in product(ACTS, (5.0, 30.0), (1, 2))],
)
def test_a_deed_cut_short_at_any_place_is_picked_up(act: str, ttl: float, first: int) -> None:
    member = LEADER if act in ("crash server", "lose host", "restart", "kill agent") else "b"
    for effects in range(first, 16, 2):
        acts = (Act(1.0, "cut short", member, number=effects), Act(1.0, act, member, 3.0, number=ttl / 2 + 5))
        outcome = run(effects, Plan(ttl, "", acts))
        assert not outcome.violations, shorter(outcome)
        assert any("dies in the midst" in line for line in outcome.story)
