"""A bounded number of seeds for every run; any other range by hand: `make simulate SEEDS=... START=... MODE=...`."""

import os
from dataclasses import replace

import pytest

from tests.sim.checkers import INVARIANTS, Result
from tests.sim.generators import LEADER, SYNCHRONOUS, Act, Plan
from tests.sim.history import run
from tests.sim.modes import LIVE, STALL, UPGRADE, Mode
from tests.sim.plans import RARE
from tests.sim.record import ActBegan, WritesBegan, WritesEnded
from tests.sim.shrink import shorter

ALIVE = 63
"""Histories that show that the simulated world is alive."""
SEEDS = int(os.environ.get("PGCTL_SIM_SEEDS", "10"))
MORE_SEEDS = 290
"""With the slow tests."""
GROUP = 10
REPLAYED = (Mode.QUORUM,)
"""In every run: a mode with many documents in the DCS."""


@pytest.mark.sim
@pytest.mark.parametrize(
    "start",
    [pytest.param(start, marks=[pytest.mark.slow] * (start >= SEEDS)) for start in range(0, SEEDS + MORE_SEEDS, GROUP)],
)
def test_no_seed_breaks_an_invariant(start: int) -> None:
    """The live modes in turn."""
    for seed in range(start, start + GROUP):
        outcome = run(seed, mode=LIVE[seed % len(LIVE)])
        assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_a_stalled_standby_is_replaced_in_time_with_a_long_lease() -> None:
    """The copy of the loop that the simulator once ran took too long for it."""
    acts = (Act(19.377, STALL, SYNCHRONOUS, 14), Act(44.377, STALL, SYNCHRONOUS, 30))
    outcome = run(770000006, Plan(30.0, "", acts, Mode.SYNCHRONOUS, 1, beside=(Mode.FAILSAFE,)))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_voters_and_names_stay_nested_while_a_nofailover_standby_leaves_the_quorum() -> None:
    five = ("a", "b", "c", "d", "e")
    outcome = run(1229043, Plan(30.0, "a", (), Mode.QUORUM, 1, members=five, voters=five))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_a_standby_keeps_its_data_while_the_leader_makes_it_synchronous() -> None:
    """The request to reinitialize it arrives when the leader has changed its names, and is about to write `/sync`."""
    acts = (
        Act(49.2504870928115, "cut store", "b", 40.3),
        Act(49.94743684536104, "pause", "c", 40.1),
        Act(53.66450919700095, "reinitialize", "a", 15.3),
    )
    sites = (("a", "north"), ("b", "east"), ("c", "west"))
    tags = (("a", "failover_priority", 2),)
    plan = Plan(5.0, "", acts, Mode.SYNCHRONOUS, 1, beside=(Mode.FAILSAFE,), tags=tags, asks_status=True, sites=sites)
    outcome = run(1231085, plan)
    assert any("reinitialize done" in line for line in outcome.story)
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_callbacks_hear_that_a_standby_leader_gives_up_in_its_second_cycle() -> None:
    acts = (Act(5.0, "pause", "a", 20.0), Act(10.0, "kill agent", LEADER, 0.3), Act(10.5, "promote cluster", "a", 5.0))
    outcome = run(1, Plan(5.0, "", acts, Mode.STANDBY))
    assert any("paused.70" in line for line in outcome.story)
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
@pytest.mark.parametrize("mode", [pytest.param(mode, marks=[pytest.mark.slow] * (mode not in REPLAYED)) for mode in LIVE])
def test_a_seed_replays_exactly_with_or_without_shortcuts(mode: Mode) -> None:
    assert run(7, mode=mode).story == run.__wrapped__(7, mode=mode).story


@pytest.mark.slow
@pytest.mark.sim
@pytest.mark.timeout(30 * ALIVE)  # as much for each history as in a group of seeds
def test_the_world_is_alive() -> None:
    """Over some seeds leaders change, records are lost and kept, and nearly every invariant is put to the test.

    Which invariant no history of so few tries is left to `test_a_rare_invariant_is_tried`.
    """
    outcomes = [run(seed, mode=LIVE[seed % len(LIVE)]) for seed in range(300, 300 + ALIVE)]
    assert sum(outcome.leaders > 1 for outcome in outcomes) >= ALIVE / 3
    assert sum(any(isinstance(event, WritesEnded) for event in outcome.record.events) for outcome in outcomes) >= ALIVE / 2
    assert min(len(outcome.record.acknowledged) for outcome in outcomes) > 400
    held = {finding.invariant for outcome in outcomes for finding in outcome.findings if finding.result is Result.YES}
    assert {invariant.name for invariant in INVARIANTS if not invariant.modes.isdisjoint(LIVE)} - held <= RARE.keys()


@pytest.mark.sim
@pytest.mark.parametrize("invariant", RARE)
def test_a_rare_invariant_is_tried(invariant: str) -> None:
    """By a history that is about it."""
    outcome = run(1, RARE[invariant])
    assert not outcome.violations, shorter(outcome)
    assert invariant in {finding.invariant for finding in outcome.findings if finding.result is Result.YES}


@pytest.mark.sim
def test_the_leader_lock_returns_to_the_preferred_leader() -> None:
    """Its host is lost and comes back; no invariant is broken on the way."""
    first = run(1, Plan(5.0, "", ())).record.end
    assert first is not None and first.holder is not None
    acts = (Act(10.0, "lose host", LEADER, 10.0),)
    outcome = run(1, Plan(5.0, "", acts, after=70.0, preferred=first.holder))
    assert not outcome.violations, shorter(outcome)
    assert outcome.leaders > 1 and outcome.record.end is not None and outcome.record.end.holder == first.holder


@pytest.mark.sim
def test_a_late_renewal_leaves_a_newer_lease_as_long_as_it_is() -> None:
    """One that was sent before there was a lease cut the next one short."""
    acts = (
        Act(28.113297394333248, "gone member", "a", 0.3206182821099922, "b"),
        Act(28.820867453914204, "jump clock", "a", 5.309761949306324, number=30.0),
        Act(29.708110181460107, "ttl", "c", 2.7528806438602187, number=30.0),
        Act(44.329460913600194, "slow disk", LEADER, 41.03017775406698, number=30.0),
        Act(46.21033872560989, "hang server", "b", 0.3435675590960453),
        Act(51.63485264373234, "lose host", LEADER, 12.611225519626753),
        Act(51.65891139581711, "late requests", LEADER, 0.48654363422189395),
        Act(60.53205547142534, "failover", "b", 2.5746447636273553, "c"),
        Act(60.83319649484467, "jump clock", "b", 11.299312705659029, number=30.0),
        Act(61.55692977963581, "late requests", LEADER, 17.264714849265353),
        Act(85.55973616543449, "pause", LEADER, 7.377041415167529),
    )
    outcome = run(9984254, Plan(5.0, "c", acts, Mode.QUORUM, count=1, first="a"))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_standbys_keep_their_data_when_the_leaders_is_another_clusters() -> None:
    """It was replaced while the leader could not reach the store: its history tells nothing of theirs."""
    acts = (
        Act(16.643927456326708, "freeze guards", "a", 6.2859393064739635, "c", 8.0),
        Act(63.2134353333489, "freeze guards", LEADER, 14.586003163113844, "c", 15.0),
        Act(73.42990123745182, "watchdog fails", LEADER, 1.612344099039575, "a", 30.0),
        Act(77.05911589994847, "cut store", LEADER, 14.852066228094216, "c", 30.0),
        Act(85.49269044098864, "replace data", LEADER, 6.555706825878399, "c", 30.0),
    )
    outcome = run(840066, Plan(15.0, "", acts, Mode.WATCHED, rewinds=False))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
@pytest.mark.parametrize(
    ("seed", "at", "kind", "lasts"),
    [
        (931313, 32.247, "cut store", 0.492),
        (357, 30.712, "cut store from all", 1.25),
        (377, 32.397, "cut store", 1.464),
    ],
)
def test_a_store_that_is_away_for_a_moment_stops_no_leader(seed: int, at: float, kind: str, lasts: float) -> None:
    """It went just as a short lease was renewed; the leader waited for that answer until there was no time for another."""
    outcome = run(seed, Plan(5.0, "", (Act(at, kind, LEADER, lasts),), Mode.FAILSAFE))
    assert not outcome.violations, shorter(outcome)


def beside_a_job(mode: Mode, fault: Act) -> list[WritesBegan | WritesEnded]:
    """What became of the primary's writes while the preparation of an upgrade took a minute."""
    acts = (Act(5.0, "slow jobs", LEADER, 60.0), Act(6.0, UPGRADE, LEADER), fault)
    outcome = run(1, Plan(15.0, "", acts, mode))
    assert not outcome.violations, shorter(outcome)
    (begun,) = (event.at for event in outcome.record.events if isinstance(event, ActBegan) and event.kind == fault.kind)
    events = (event for event in outcome.record.events if isinstance(event, WritesBegan | WritesEnded))
    return [event for event in events if begun <= event.at < begun + 40]


@pytest.mark.sim
def test_a_primary_that_dies_beside_a_long_job_is_started_again() -> None:
    events = beside_a_job(Mode.UPGRADE, Act(15.0, "crash server", LEADER))
    assert [event.how for event in events] == ["crashed", "started"]


@pytest.mark.sim
def test_an_outage_of_the_dcs_beside_a_long_job_stops_no_primary() -> None:
    assert beside_a_job(Mode.FAILSAFE, Act(15.0, "cut store from all", LEADER, 12.0)) == []


@pytest.mark.sim
def test_a_standby_takes_over_while_another_member_follows_with_a_new_major_version() -> None:
    acts = (Act(11.934, "upgrade live", "leader", 2.412, "b", 15.0), Act(18.74, "lose host", "leader", 38.716))
    outcome = run(32026, Plan(30.0, "", acts, mode=Mode.UPGRADE, primary_start_timeout=0.0, after=45.0, first="a"))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_a_standby_that_failed_to_start_many_times_is_back_soon_after_the_fault() -> None:
    """The pause changes the settings, which brings one more attempt forward, and doubles the wait again."""
    acts = (Act(43.055, "full disk", LEADER, 44.734), Act(86.683, "pause", "c", 0.376))
    outcome = run(32079, Plan(5.0, "", acts, mode=Mode.PAUSE, first="c"))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
def test_a_candidate_that_waits_out_a_lock_delay_is_not_passed_over() -> None:
    """It has the most WAL, and has had no member key since the power cut."""
    acts = (
        Act(20.749, "power cut", "b", 1.82),
        Act(21.337, "end lease", "b", 1.522),
        Act(22.227, "elect store", LEADER, 6.502),
    )
    outcome = run(33174, Plan(15.0, "", acts, first="c"))
    assert not outcome.violations, shorter(outcome)


def test_a_foreign_timeline_stays_foreign_when_a_standby_streams_it() -> None:
    """The former leader is promoted by hand while no member can acquire the lock, and its standbys still follow it."""
    acts = (
        Act(27.657, "end lease", "leader", 0.318, number=8.0),
        Act(52.247, "foreign timeline", "leader", 0.438, number=30.0),
    )
    first = tuple(Act(0.018, "fail jobs", name, 5.959) for name in "bc")
    outcome = run(31164, Plan(30.0, "", acts, mode=Mode.SYNCHRONOUS, primary_start_timeout=10.0, bootstrap_acts=first))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.parametrize(("mode", "count"), [(Mode.SYNCHRONOUS, 2), (Mode.LOGICAL, 1)])
def test_a_promotion_that_skips_the_claimed_number_is_not_foreign(mode, count) -> None:
    """The new primary loses its lease before it has written `/history`."""
    switchover = Act(89.327, "switchover", "c", 4.4, other="b", number=30.0)
    acts = (Act(20.501, "foreign timeline", "c", 24.637, other="b", number=30.0), switchover)
    plan = Plan(30.0, "", acts, mode=mode, count=count, first="b")
    undisturbed = run(50136, plan).record.events
    requested_at = next(event.at for event in undisturbed if isinstance(event, ActBegan) and event.kind == "switchover")
    promoted_at = next(event.at for event in undisturbed if isinstance(event, WritesBegan) and event.how == "promoted")
    lost = Act(switchover.at + promoted_at - requested_at + 0.001, "end lease", "c", 1.79, other="c", number=30.0)
    outcome = run(50136, replace(plan, acts=(*acts, lost)))
    assert not outcome.violations, shorter(outcome)


def test_a_foreign_timeline_is_recognized_if_the_first_promotion_never_reached_the_history() -> None:
    switchover = (
        Act(24.254, "switchover", "leader", 27.86, other="b", number=8.0),
        Act(24.677, "gone member", "leader", 7.79),
    )
    undisturbed = run(51159, Plan(30.0, "", switchover, mode=Mode.FAILSAFE)).record.events
    requested_at = next(event.at for event in undisturbed if isinstance(event, ActBegan))
    promoted_at = next(event.at for event in undisturbed if isinstance(event, WritesBegan) and event.how == "promoted")
    lost_at = switchover[0].at + promoted_at - requested_at + 0.001
    acts = (
        *switchover,
        Act(lost_at, "lose host", "leader", 16.06, other="a"),
        Act(lost_at + 1.78, "cut store", "c", 5.14, number=15.0),
        Act(lost_at + 1.82, "foreign timeline", "c", 19.5, number=15.0),
        Act(lost_at + 7.35, "cut store from all", "c", 34.48, number=30.0),
    )
    outcome = run(51159, Plan(30.0, "", acts, mode=Mode.FAILSAFE))
    assert not outcome.violations, shorter(outcome)


def test_a_foreign_timeline_is_recognized_after_a_power_cut_in_a_cluster_without_history() -> None:
    """No agent remembers the leader, whose key is gone; and only a promotion writes `/history`."""
    acts = (
        Act(10.7, "foreign timeline", "c", number=15.0),
        Act(11.3, "power cut", "c", 8.0),
        Act(11.4, "cut store", "b", 40.0),
    )
    outcome = run(20117, Plan(5.0, "", acts, primary_start_timeout=0.0, first="a"))
    assert not outcome.violations, shorter(outcome)


def test_a_standby_cluster_is_promoted_on_a_timeline_of_its_remote_that_the_dcs_has_missed() -> None:
    acts = (
        Act(56.49, "cut store from all", "c", 27.7),
        Act(56.53, "remote out of reach", "c", 23.9),
        Act(56.94, "promote cluster", "c", 1.6),
        Act(58.73, "remote replaced", "c", 0.4),
    )
    outcome = run(59147, Plan(15.0, "", acts, Mode.STANDBY, first="a"))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.parametrize("mode", [Mode.ASYNCHRONOUS, Mode.SYNCHRONOUS, Mode.STRICT, Mode.QUORUM, Mode.FAILSAFE])
def test_a_switchover_in_a_pause_does_not_wait_for_its_end(mode: Mode) -> None:
    requests = (Act(15.0 + 10 * place, "switchover", name) for place, name in enumerate("abc"))
    outcome = run(1, Plan(5.0, "", (Act(10.0, "pause", "a", 60.0), *requests), mode))
    stops, promotions = (sum(words in line for line in outcome.story) for words in ("stop by paused.60", ": resting.40"))
    assert stops == promotions > 0, shorter(outcome)
    assert not outcome.violations, shorter(outcome)


def test_a_request_that_is_replaced_during_the_handover_loses_nothing() -> None:
    """The lock is released for c, and the new request names b, which was restarting."""
    acts = (Act(49.3327, "restart", "b"), Act(49.5229, "switchover", LEADER, 42.719), Act(49.8565, "switchover", "b"))
    outcome = run(55772, Plan(15.0, "", acts, primary_start_timeout=0.0, first="a"))
    assert not outcome.violations, shorter(outcome)


def test_a_switchover_from_a_leader_that_crashed_waits_for_its_wal() -> None:
    acts = (
        Act(11.561, "lose replies", LEADER, 19.456),
        Act(15.604, "lose host", LEADER, 10.929),
        Act(21.005, "power cut", LEADER, 2.817, number=15.0),
        Act(33.599, "switchover", "b"),
    )
    outcome = run(55689, Plan(30.0, "", acts))
    assert not outcome.violations, shorter(outcome)


@pytest.mark.parametrize("seed", range(55689, 55693))
def test_a_recovering_former_leader_is_heard_in_whichever_order_the_answers_come(seed) -> None:
    """It cannot write its member key in time, which therefore does not show that it is back."""
    acts = (
        Act(11.561, "lose replies", LEADER, 19.456),
        Act(15.604, "lose host", LEADER, 10.929),
        Act(21.005, "power cut", LEADER, 2.817, number=15.0),
    )
    outcome = run(seed, Plan(30.0, "", acts))
    assert not outcome.violations, shorter(outcome)


def test_a_primary_whose_watchdog_failed_in_a_pause_stops_after_it() -> None:
    """Its new agent cannot reclaim the lock without the watchdog."""
    acts = (
        Act(62.068, "pause", LEADER, 17.722),
        Act(68.405, "kill guards", LEADER, 2.696),
        Act(68.499, "watchdog fails", "a", 19.773),
    )
    outcome = run(54959, Plan(30.0, "", acts, mode=Mode.WATCHED, first="a"))
    assert not outcome.violations, shorter(outcome)


def test_a_primary_does_not_sit_out_a_lock_delay_without_a_fence() -> None:
    acts = (Act(62.807, "pause", LEADER, 0.412), Act(63.083, "end lease", "a", 35.079), Act(66.957, "kill backend", "a"))
    outcome = run(55035, Plan(30.0, "", acts, mode=Mode.WATCHED, primary_start_timeout=10.0))
    assert not outcome.violations, shorter(outcome)


def test_a_foreign_timeline_stays_foreign_when_a_promotion_claims_a_higher_number() -> None:
    acts = (
        Act(25.491, "lose replies", "b", 6.897),
        Act(27.531, "foreign timeline", "b", 7.507, other="c", number=30.0),
        Act(32.745, "replace data", LEADER, 2.623, other="c", number=30.0),
    )
    first = tuple(Act(0.439, "fail jobs", name, 8.947) for name in "abc")
    outcome = run(54422, Plan(5.0, "", acts, bootstrap_acts=first))
    assert not outcome.violations, shorter(outcome)


def test_a_standby_that_crashes_during_a_live_upgrade_keeps_its_copy() -> None:
    acts = (
        Act(36.332, "replace data", "b", 0.372, other="c", number=15.0),
        Act(40.011, "upgrade live", "a", 2.883, other="c", number=8.0),
        Act(63.253, "kill backend", "b", 0.282, number=5.0),
    )
    outcome = run(55020, Plan(15.0, "", acts, mode=Mode.UPGRADE, rewinds=False))
    assert not outcome.violations, shorter(outcome)


def test_the_downtime_of_a_rollback_does_not_count_from_an_earlier_stop_of_its_target() -> None:
    acts = (
        Act(6.36, "upgrade live", "c", 14.073, other="b", number=15.0),
        Act(31.497, "full disk", "a", 2.91, other="b", number=5.0),
        Act(81.139, "kill agent", "a", 5.515, other="c", number=30.0),
        Act(81.595, "go back", "b", 0.253, other="c", number=15.0),
    )
    outcome = run(159, Plan(15.0, "", acts, mode=Mode.UPGRADE))
    assert not outcome.violations, shorter(outcome)
