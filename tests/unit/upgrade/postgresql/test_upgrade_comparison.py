"""How a large table is compared while its transactions overlap."""

import pytest

from pgctl.primitives.errors import ServerError
from pgctl.upgrade.postgresql import rows
from pgctl.upgrade.postgresql.comparison import Comparison
from pgctl.upgrade.postgresql.meter import Meter
from tests.unit.agent.fakes import FakeClock

JOBS = rows.Relation("public.jobs", is_view=False, bytes=2**30, columns="t.id")


@pytest.fixture
def holds(monkeypatch):
    """Each transaction takes 2 s. The list gets the seconds for which each attempt may hold the writers."""
    seconds = []

    def compare(_serving, _following, _table, _catch_up, hold_for, _until):
        seconds.append(hold_for)
        return hold_for > 2 or None

    monkeypatch.setattr(rows, "compare_at_matching_points", compare)
    return seconds


def comparison(clock):
    return Comparison(clock, {"shop": None}, {"shop": None}, None)


def test_a_handover_names_the_table_and_then_holds_its_writers_longer(holds):
    clock = FakeClock()
    reports = []
    assert comparison(clock).compare_table("shop", JOBS, clock.now() + 60, Meter(clock, reports.append))
    assert holds == [0.5, 0.5, 2.5] and "writes to public.jobs of shop" in str(reports[0])


def test_a_comparison_that_nobody_waits_for_never_holds_them_longer(holds):
    clock = FakeClock()
    with pytest.raises(ServerError, match="could not be compared"):
        comparison(clock).compare_table("shop", JOBS, clock.now() + 60)
    assert set(holds) == {0.5}
