"""A sample of the sweep of a pair, and that it notices when the last check before the stop is missing."""

import pytest

from pgctl.model.server.server_state import Phase
from pgctl.pair.agent import last_check
from pgctl.pair.rules import reports
from tests.sim import sweep, sweep_pairs, two_sites
from tests.sim.two_sites import Act, Plan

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
    monkeypatch.setattr(reports, "_dcs_refuses_writes", lambda _view: False)  # a routine write may fail in time, by chance
    if not is_checked:
        monkeypatch.setattr(last_check, "_partners_obstacle", lambda *_: None)
    story = "\n".join(play("site-switch/read-only-dcs/west", STOP).story)
    assert ("takes no more writes" not in story) == is_checked


def test_the_primary_starts_again_if_the_partners_dcs_fills_during_its_shutdown():
    def script(history):
        history.begin()
        history.east.host().slow_stop = 3.0
        history.play(Act(0, "switch"), Act(1, "fill DCS", "west", lasts=30))
        assert not history.east.writes
        history.expect("the primary stays down", lambda: history.east.writes, within=25)
        assert history.east.pair.failure == "the DCS of west accepts no writes, or is too slow"

    assert two_sites.run(sweep.SEED, Plan(), script).violations == {}


def recover_slowly(history):
    history.play(Act(0, "recover slowly"))


def recover_without_the_agent(history):
    history.east.host().server.dirty = 25.0
    history.east.host().kill_backend()


def restart_slowly(history):
    history.east.host().slow_stop = 22.0
    history.play(Act(0, "restart"))


@pytest.mark.parametrize("begin_to_open", [recover_slowly, recover_without_the_agent, restart_slowly])
def test_a_server_that_is_on_its_way_up_does_not_open_after_the_partners_promotion(begin_to_open):
    def script(history):
        history.begin()
        history.checks.must_stop_first = True
        begin_to_open(history)
        history.play(Act(1, "promote", "west"))
        history.expect("the pair does not settle", lambda: history.west.writes and history.is_settled(), steady=3)

    outcome = two_sites.run(sweep.SEED, Plan(), script)
    assert outcome.violations == {}, "\n".join(outcome.story)


def test_a_slow_failover_does_not_open_a_server_after_the_partners_promotion():
    def script(history):
        history.begin()
        history.checks.must_stop_first = True
        (successor,) = (host for host in history.east.hosts if not host.server.writable)
        successor.server.promotion_hangs = True
        history.play(Act(0, "lose host", lasts=200))
        history.expect("no failover begins", lambda: successor.server.promoted_in == successor.server.starts)
        history.play(Act(1, "promote", "west"))
        history.expect("west is not promoted", lambda: history.west.writes)
        successor.server.promotion_hangs = False
        history.expect("the former successor does not follow", lambda: successor.server.phase is Phase.STANDBY, steady=5)

    outcome = two_sites.run(sweep.SEED, Plan(sizes=(2, 1)), script)
    assert outcome.violations == {}, "\n".join(outcome.story)
