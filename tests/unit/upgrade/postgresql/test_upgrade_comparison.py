"""How a large table is compared while its transactions overlap."""

import pytest

from pgctl.primitives.errors import ServerError
from pgctl.upgrade.postgresql import rows
from pgctl.upgrade.postgresql.comparison import Comparison, Unverified
from pgctl.upgrade.postgresql.meter import Meter
from pgctl.upgrade.postgresql.sessions import Difference
from tests.unit.agent.fakes import FakeClock

UNTOUCHED = rows.Stamp(1, is_altered=False, ambiguous_changes="")
JOBS = Unverified("shop", rows.Relation("public.jobs", is_view=False, bytes=2**30, columns="t.id"), UNTOUCHED)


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


def test_a_handover_names_the_table_and_then_holds_its_writers_longer(holds, monkeypatch):
    monkeypatch.setattr(Comparison, "unverified", lambda *_: [JOBS])
    clock = FakeClock()
    reports = []
    comparison(clock).compare_while_writable(lambda: clock.now() + 60, Meter(clock, reports.append))
    assert holds == [0.5, 0.5, 2.5] and "writes to public.jobs of shop" in str(reports[1])


def test_a_comparison_that_nobody_waits_for_never_holds_them_longer(holds):
    clock = FakeClock()
    with pytest.raises(ServerError, match="could not be compared"):
        comparison(clock).compare_table(JOBS, clock.now() + 60)
    assert set(holds) == {0.5}


@pytest.mark.parametrize(
    ("generated", "stamp", "causes"),
    [
        (None, UNTOUCHED, ["ALTER COLUMN TYPE"]),
        ("factor", UNTOUCHED, ["generated columns (factor)"]),
        ("factor", UNTOUCHED._replace(is_altered=True), ["generated columns (factor)", "ALTER COLUMN TYPE"]),
        ("factor", UNTOUCHED._replace(ambiguous_changes="3"), ["generated columns (factor)", "ALTER COLUMN TYPE"]),
    ],
)
def test_rows_that_differ_get_the_causes_that_their_table_can_have(monkeypatch, generated, stamp, causes):
    monkeypatch.setattr(rows, "compare_at_matching_points", lambda *_: False)
    clock = FakeClock()
    table = Unverified("shop", JOBS.relation._replace(generated_columns=generated), stamp)
    with pytest.raises(Difference) as caught:
        comparison(clock).compare_table(table, clock.now() + 60)
    assert [cause for cause in ("generated columns (factor)", "ALTER COLUMN TYPE") if cause in caught.value.hint] == causes
