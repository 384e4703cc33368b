"""Stopping after any effect is safe: an agent dies after the n-th effect of a job, comes back, and all is well again."""

import pytest

from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.shrink import shorter

ACTS = ("switchover", "failover", "crash server", "lose host", "restart", "reinitialize", "ttl", "kill agent")
QUICK = {("switchover", 5.0), ("lose host", 5.0)}
"""In every run: the two ways in which the leader changes."""


@pytest.mark.sim
@pytest.mark.parametrize(
    ("act", "ttl"),
    [pytest.param(act, ttl, marks=[pytest.mark.slow] * ((act, ttl) not in QUICK)) for act in ACTS for ttl in (5.0, 30.0)],
)
def test_a_deed_cut_short_at_any_place_is_picked_up(act: str, ttl: float) -> None:
    member = LEADER if act in ("crash server", "lose host", "restart", "kill agent") else "b"
    for effects in range(1, 16):
        acts = (Act(10.0, "cut short", member, number=effects), Act(10.0, act, member, 3.0, number=ttl / 2 + 5))
        outcome = run(effects, Plan(ttl, "", acts))
        assert not outcome.violations, shorter(outcome)
        assert any("dies in the midst" in line for line in outcome.story)
