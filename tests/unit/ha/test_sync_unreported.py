"""A standby that does not report to the DCS stays synchronous while it confirms, until another can replace it."""

from dataclasses import replace

import pytest

from pgctl.ha.sync import candidates, next_step
from pgctl.model.settings.settings_table import CrossSite
from tests.unit.ha.sync_views import READ, seen

PRIMARY = """
host a
sync {mode}
leader a leased
server primary lsn 0/5000060
lease 27
"""
ON = PRIMARY.format(mode="on published a,b") + "names '\"b\"'\nwalsender b lsn 0/5000060 sync\n"
QUORUM = PRIMARY.format(mode="quorum published a,b,c votes 1") + "names 'ANY 1 (b,c)'\nwalsender b lsn 0/5000060 quorum\n"
C_STREAMS = "walsender c lsn 0/5000060\n"
C_REPORTS = "member c lsn 0/5000060\n" + C_STREAMS


@pytest.mark.parametrize(
    ("text", "chosen"),
    [
        (ON, {"b"}),
        (ON + C_STREAMS, {"b"}),
        (ON + C_REPORTS, {"c"}),
        (ON + "member c lsn 0/5000060\n", {"b"}),
        (ON.replace("walsender b", "walsender c"), set()),
        (QUORUM + C_REPORTS, {"c"}),
        (QUORUM + C_STREAMS, {"b"}),
    ],
    ids=["alone", "no keys", "replaced", "other is down", "does not stream", "no vote needed", "quorum without keys"],
)
def test_a_standby_without_a_key_is_the_last_choice(text, chosen):
    assert set(candidates.chosen_names(seen(READ, text))) == chosen


def test_a_standby_without_a_key_stays_although_its_site_is_unknown():
    view = seen(READ, ON)
    settings = view.settings._replace(synchronous_cross_site=CrossSite.REMOTE_ONLY)
    view = replace(view, host=replace(view.host, site="east"), cluster=view.cluster._replace(settings=settings))
    assert candidates.chosen_names(view) == ("b",)


def test_a_forgotten_standby_is_not_kept():
    assert candidates.chosen_names(replace(seen(READ, ON), forgotten=frozenset({"b"}))) == ()


@pytest.mark.parametrize(("started", "voters"), [(1, {"b"}), (4, set())])
def test_a_standby_without_a_key_has_time_to_connect_after_a_start(started, voters):
    view = seen(READ, PRIMARY.format(mode="on published a,b") + f"names '\"b\"' started {started}")
    assert candidates.goal(view, next_step.current_sync(view).published).published.voters == voters


@pytest.mark.parametrize("text", [ON, QUORUM], ids=["on", "quorum"])
def test_so_is_a_standby_whose_key_stays_although_it_does_not_report(text):
    view = seen(READ, text + "member b lsn 0/5000060\n" + C_REPORTS)
    assert "b" in candidates.chosen_names(view)
    assert candidates.chosen_names(replace(view, unreported=frozenset("b"))) == ("c",)
    assert "b" in candidates.chosen_names(replace(view, unreported=frozenset("bc")))
