"""A sample of the sweep, and that its disturbances strike where they should."""

from dataclasses import replace
from multiprocessing.pool import ThreadPool
from types import SimpleNamespace

import pytest

from pgctl.ha.failover import succession
from pgctl.ha.remembered import vacancy
from tests.sim import sweep
from tests.sim.checkers import Finding, Result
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
    assert [line for each in sample for line in sweep.surprises(each, sweep.play(each)[1])] == []


def test_a_change_of_names_is_finished_although_the_dcs_accepts_no_more_writes():
    histories = sweep.histories(["failover/strict/WriteConf/read-only-dcs"])
    assert histories and [line for each in histories for line in sweep.surprises(each, sweep.play(each)[1])] == []


def test_a_known_history_may_fail_and_must(monkeypatch):
    known, other = sweep.histories(["switchover/on"])[:2]
    violation = Finding("one writable server", Result.NO)
    monkeypatch.setitem(sweep.KNOWN, str(known), "its cause")
    assert not sweep.surprises(known, [violation]) and not sweep.surprises(other, [])
    assert sweep.surprises(known, []) and sweep.surprises(other, [violation])


def lost_in_a_pause():
    plan = sweep.undisturbed("unfenced", "async-pair")
    acts = (replace(act, kind="lose host") if act.kind == "kill agent" else act for act in plan.acts)
    return replace(plan, acts=tuple(acts))


def test_doubt_that_has_a_deadline_is_no_needless_wait():
    outcome = run(sweep.SEED, lost_in_a_pause())
    assert not sweep.has_served(outcome)
    assert sweep.needless_wait(outcome) is None


def test_a_wait_that_only_a_new_agent_would_end_is_needless(monkeypatch):
    monkeypatch.setattr(vacancy, "doubt_left", lambda view: 1.0)
    assert sweep.needless_wait(run(sweep.SEED, lost_in_a_pause())) == '"restart agent" strikes b'


def test_without_the_gate_a_primary_commits_after_its_successors_start(monkeypatch):
    monkeypatch.setattr(succession, "objection", lambda view: None)
    outcome = run(sweep.SEED, sweep.undisturbed("unfenced", "async-pair"))
    assert "no commit after the successor's start" in {violation.invariant for violation in outcome.violations}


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


def _right_but_for_c(name):
    return ("wrong", [f"{name} fails"]) if name == "c" else ("right", [])


def test_a_sweep_continues_from_its_results_and_plays_a_wrong_history_again(tmp_path, capsys, monkeypatch):
    threads = SimpleNamespace(Pool=lambda jobs, **_: ThreadPool(jobs))  # a worker of pytest must not fork
    monkeypatch.setattr(sweep.multiprocessing, "get_context", lambda _: threads)
    results = tmp_path / "results"
    results.write_text("a known\nb wrong\n")
    assert sweep.play_all("abc", _right_but_for_c, 1, results) == 1
    assert results.read_text() == "a known\nb wrong\nb right\nc wrong\n"
    assert capsys.readouterr().out == "c fails\n3 histories: 1 known, 1 right, 1 wrong\n"
