"""A pair of clusters keeps its invariants, and the histories notice when a part of the guard is missing."""

import pytest

from pgctl.ha import superseded
from tests.sim import two_sites

pytestmark = pytest.mark.sim


@pytest.mark.parametrize("act", ["interrupted switch", "lost site"])
def test_the_primary_role_moves_safely(act):
    outcome = two_sites.run(1, [act])
    assert outcome.violations == [], "\n".join(outcome.story)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_a_history_of_two_sites(seed):
    outcome = two_sites.run(seed)
    assert outcome.violations == [], "\n".join(outcome.story)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "answer", "act", "violation"),
    [
        ("is_cleared", True, "lost site", "two servers accept writes"),
        ("keeps_own_wal", False, "promotion while cut off", "acknowledged commits are lost"),
    ],
)
def test_a_guard_that_is_broken_is_noticed(monkeypatch, function, answer, act, violation):
    monkeypatch.setattr(superseded, function, lambda view: answer)
    assert any(violation in each for seed in range(6) for each in two_sites.run(seed, [act]).violations)
