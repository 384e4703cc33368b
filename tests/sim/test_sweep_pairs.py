"""A sample of the sweep of a pair, and that it notices when the last check before the stop is missing."""

import pytest

from pgctl.pair.agent import last_check
from tests.sim import sweep_pairs

pytestmark = pytest.mark.sim

STOP = "StartJob stop by job.52"


def play(name, before):
    history = next(each for each in sweep_pairs.histories([name]) if sweep_pairs.step_of(each).what == before)
    return sweep_pairs.play(history)


@pytest.mark.parametrize(
    ("name", "before"),
    [
        ("site-switch/read-only-dcs/west", STOP),
        ("site-switch/pause/east", STOP),
        ("site-switch/read-only-dcs/east", "WriteConfig term 2 handed over"),
        ("site-switch/emptied-dcs/east", "WriteConfig term 2 handed over"),
        ("site-switch/pause/west", "WriteConfig term 2 taking over"),
        ("site-switch/power-cut/w1", "WriteConfig term 2 settled"),
        ("site-promotion/frozen-agent", "StartJob stop by lead.05"),
        ("site-loss/emptied-dcs/east", "ClaimTimeline"),
        ("site-loss/restart", "ClaimTimeline"),
        ("site-loss/restored-dcs/west", "WriteHistory"),
    ],
)
def test_a_disturbance_between_two_steps(name, before):
    outcome = play(name, before)
    assert outcome.violations == {}, "\n".join(outcome.story)


@pytest.mark.parametrize("is_checked", [True, False])
def test_the_primary_does_not_stop_for_a_partner_whose_dcs_is_full(monkeypatch, is_checked):
    if not is_checked:
        monkeypatch.setattr(last_check, "_partners_obstacle", lambda *_: None)
    story = "\n".join(play("site-switch/read-only-dcs/west", STOP).story)
    assert ("handed over" not in story) == is_checked
