"""A sample of the sweep, and that its disturbances strike where they should."""

import pytest

from tests.sim import sweep
from tests.sim.history import run
from tests.sim.record import ActBegan
from tests.sim.sweep_tables import DISTURBANCES, PROTOCOLS

pytestmark = pytest.mark.sim

VARIANTS = [f"{name}/{shape}" for name, protocol in PROTOCOLS.items() for shape in protocol.shapes]
SAMPLED = 29
"""Every 29th history is played. No step has as many, so the sample moves through the disturbances."""


@pytest.mark.parametrize("variant", VARIANTS)
def test_a_sample_keeps_the_invariants(variant):
    sample = sweep.histories([variant])[VARIANTS.index(variant) :: SAMPLED]
    assert {str(each): violations for each in sample if (violations := sweep.play(each)[1])} == {}


def test_the_steps_are_the_requests_of_an_undisturbed_run():
    steps = [f"{step.member}: {step.what}" for step in sweep.steps("switchover", "on")]
    assert steps.index("a: ReleaseLease") < steps.index("b: HoldLease") < steps.index("b: WriteSync b  0")
    assert not run(sweep.SEED, sweep.undisturbed("switchover", "on")).violations


def test_a_disturbance_strikes_right_before_its_step():
    history = next(each for each in sweep.histories(["switchover/on/pause"]) if sweep.step_of(each).what == "HoldLease")
    record = sweep.play(history)[0].record
    paused_at = next(event.at for event in record.events if isinstance(event, ActBegan) and event.kind == "pause")
    requests = [(member, type(request).__name__) for at, member, request, _ in record.requests if 0 < at - paused_at < 1e-5]
    assert ("b", "HoldLease") in requests


def test_names_choose_histories():
    chosen = sweep.histories(["switchover/on"])
    assert {each.disturbance for each in chosen} == DISTURBANCES.keys()
    assert sweep.histories([str(chosen[40])]) == [chosen[40]]
    assert sweep.histories(["switchover/on/no-such-disturbance"]) == []
