"""The tally of a range says what happened in it, and above all what did not."""

import random

import pytest

from tests.sim.checkers import INVARIANTS, Finding, Result
from tests.sim.example_procedure_records import C_IS_LOST, SAID_YES, ran
from tests.sim.generators import LEADER, NAMES, Act, Plan, draw
from tests.sim.history import run
from tests.sim.modes import LIVE, Mode, acts, drawable
from tests.sim.record import ActBegan
from tests.sim.record_agents import ActWithoutEffect
from tests.sim.tally import Tally

HELD, OTHER = "leader key never overwritten", "nofailover standby never leads"


def line(tally: Tally, name: str, mode: Mode = Mode.ASYNCHRONOUS) -> str:
    """The words that follow `name`."""
    found = [each for each in tally.lines([mode]) if each.startswith(f"{name} ")]
    assert len(found) == 1
    return " ".join(found[0].removeprefix(name).split())


def test_what_was_made_came_to_nothing_and_never_happened_is_told() -> None:
    tally, second = Tally(), Tally()
    tally.add(
        [ActBegan(1, "lose host", "a", 2), ActBegan(3, "hang server", "a", 4), ActWithoutEffect(3, "hang server", "a")],
        [Finding(HELD, Result.YES), Finding(OTHER, Result.UNTRIED)],
    )
    second.add([ActBegan(1, "lose host", "b", 2)], [Finding(HELD, Result.NO, ("seen",))])
    tally.merge(second)
    assert line(tally, "lose host") == "made 2 to no effect 0"
    assert line(tally, "hang server") == "made 0 to no effect 1 NEVER MADE"
    assert line(tally, "full disk") == "made 0 to no effect 0 NEVER MADE"
    assert line(tally, HELD) == "held 1 broken 1 untried 0"
    assert line(tally, OTHER) == "held 0 broken 0 untried 1 NEVER TRIED"


def test_the_share_of_runs_whose_cost_is_not_judged_is_told() -> None:
    tally, second = Tally(), Tally()
    tally.add([C_IS_LOST, ran("restart b --force", **SAID_YES)], [])
    second.add([ActBegan(12, "lose host", "c", 15), ran("restart b", **SAID_YES)], [])
    tally.merge(second)
    assert line(tally, "runs in all") == "sent 2 cost not judged 1 (50%)"
    assert line(tally, "runs with --force") == "sent 1 cost not judged 0 (0%)"


@pytest.mark.parametrize("mode", LIVE)
def test_every_act_and_every_invariant_of_the_mode_has_its_line(mode: Mode) -> None:
    lines = "".join(Tally().lines([mode]))
    for name in drawable(mode) | {invariant.name for invariant in INVARIANTS if mode in invariant.modes}:
        assert f"{name} " in lines
    assert lines.count("NEVER") == lines.count("\n")


@pytest.mark.parametrize(
    "name", ["synchronous commits kept", "voters and names overlap", "strict mode never confirms alone"]
)
def test_the_swarm_has_the_lines_of_the_modes_that_it_combines(name: str) -> None:
    assert line(Tally(), name, Mode.SWARM).endswith("NEVER TRIED")


@pytest.mark.parametrize("mode", LIVE)
def test_no_act_is_drawn_that_has_no_line(mode: Mode) -> None:
    drawn = {kind for seed in range(40) for kind in acts(mode, random.Random(seed))}
    plans = [draw(seed, mode) for seed in range(40)]
    drawn |= {act.kind for plan in plans for act in plan.acts + plan.bootstrap_acts}
    assert drawn <= drawable(mode)


@pytest.mark.sim
def test_an_act_that_finds_nothing_to_strike_is_not_counted_as_made() -> None:
    """Another server hangs in place of one that is down, if one runs; and a fence does not freeze while its agent does."""
    outcome = run(1, Plan(5.0, "", (
        Act(10.0, "freeze agent", "a", 8.0), Act(10.5, "freeze fence", "a", 2.0),
        Act(30.0, "lose host", LEADER, 20.0), Act(35.0, "hang server", LEADER, 1.0),
        *(Act(60.0, "lose host", name, 20.0) for name in NAMES), Act(60.5, "hang server", "a", 1.0),
    )))  # fmt: skip
    tally = Tally()
    tally.add(outcome.record.events, outcome.findings)
    assert line(tally, "freeze agent") == "made 1 to no effect 0"
    assert line(tally, "freeze fence") == "made 0 to no effect 1 NEVER MADE"
    assert line(tally, "hang server") == "made 1 to no effect 1"
