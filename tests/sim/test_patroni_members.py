"""Histories in which the operator meets Patroni. With seed 1 b is the first leader."""

import pytest

from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.patroni_model import OLD, VERSIONS
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim

ACTS = (
    Act(1, "restart", "a"),
    Act(10, "reinitialize", "c"),
    Act(25, "switchover", "a"),
    Act(35, "drain", "c", 5),
    Act(45, "lose host", LEADER, 20),
)


@pytest.mark.parametrize("patroni", [(("a", OLD), ("b", OLD), ("c", OLD)), (("c", VERSIONS[0]),)], ids=["alone", "mixed"])
def test_patroni_does_what_it_can_and_refuses_the_rest(patroni):
    outcome = run(1, Plan(9.0, "", ACTS, patroni=patroni))
    assert not outcome.violations, shorter(outcome)
    story = "\n".join(outcome.story)
    assert "a answers POST /restart: 200 restarted successfully" in story
    assert "c answers POST /reinitialize: 200 reinitialize started" in story
    assert 'b answers POST /switchover: 200 Successfully switched over to "a"' in story
    assert "c answers POST /drain: 501" in story
