"""The invariants of who leads, on records made by hand."""

from dataclasses import replace

import pytest

from tests.sim import checkers
from tests.sim.checkers import Result
from tests.sim.record import ActBegan, End, Event, FinalServer, KeySet, Record, WritesBegan
from tests.sim.record_agents import AgentBegan, TimelineTaken

BEGUN = tuple(AgentBegan(0, member) for member in "abc")
FITTEST, HANGING, FOREIGN = "the fittest member leads", "a hanging promotion ends", "no foreign timeline"


def result(invariant: str, *events: Event, timeline: int = 2, nofailover: str = "") -> Result:
    """a led until 5 s; the history ends at 999 s."""
    end = End(999, "b", (FinalServer("b", "primary", False, True, (1,), timeline=timeline),))
    record = Record([KeySet(0, "a", "primary"), *BEGUN, *events], [(2, 1, "a")], frozenset(nofailover), end)
    return next(finding.result for finding in checkers.check(record) if finding.invariant == invariant)


def test_a_standby_that_leads_although_another_has_more_is_found() -> None:
    taken = KeySet(9, "b", "standby", fitter=frozenset("c"))
    assert result(FITTEST, taken) is Result.NO
    assert result(FITTEST, replace(taken, fitter=frozenset())) is Result.YES
    assert result(FITTEST, taken, nofailover="c") is Result.YES


@pytest.mark.parametrize(
    ("kind", "until", "found"), [("lose host", 20, False), ("lose host", 7, True), ("slow replay", 20, True)]
)
def test_a_member_that_cannot_be_asked_counts_only_once_it_is_back(kind: str, until: float, found: bool) -> None:
    broken = result(FITTEST, ActBegan(4, kind, "c", until), KeySet(9, "b", "standby", fitter=frozenset("c")))
    assert (broken is Result.NO) == found


def test_a_promotion_that_never_ends_is_found() -> None:
    taken = KeySet(9, "b", "standby")
    assert result(HANGING, taken) is Result.NO
    assert result(HANGING, taken, WritesBegan(20, "b", "promoted", (1,), 2)) is Result.YES


def test_a_member_on_another_clusters_timeline_is_found() -> None:
    assert result(FOREIGN, TimelineTaken(3, 2)) is Result.NO
    assert result(FOREIGN, TimelineTaken(3, 2), timeline=3) is Result.YES
