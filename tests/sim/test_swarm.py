"""The seeds of the swarm that every run plays. They break nothing, and they find the faults that once got past all tests."""

from dataclasses import replace

import pytest

from pgctl.ha.failover import vote
from pgctl.ha.sync import next_step, slow
from tests.sim import simulate, swarm
from tests.sim.callers import Caller
from tests.sim.checkers import INVARIANTS
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode, drawable
from tests.sim.postgres_model import Server
from tests.sim.shrink import shorter

SEEDS = range(20)
"""The even ones tell each story."""


@pytest.mark.sim
@pytest.mark.parametrize("seed", [*SEEDS, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(len(SEEDS), 60))])
@pytest.mark.sample
def test_no_seed_breaks_an_invariant(seed):
    outcome = run(seed, mode=Mode.SWARM)
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
@pytest.mark.parametrize("seed", [0, 1, 2, 3, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(4, 24))])
def test_no_suspicion_true_or_false_breaks_an_invariant(seed):
    outcome = run(seed, mode=Mode.FAST)
    assert not outcome.violations, shorter(outcome)


@pytest.mark.sim
@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        *(65000130, 66000040, 67000204, 67000386, 67000529, 67000601, 67000732, 67000844, 68000283, 68000457),
        *(69000101, 69000163, 69000481, 69000521, 69000608, 69000730),
        *(71000217, 71000303, 72000512, 72000981, 73000303, 73000581, 73000824, 73000923),
        *(70000119, 72000127, 73000075, 74000109, 74000161, 74000606, 76000643, 76000879),
    ],
)
def test_a_seed_that_once_broke_an_invariant_keeps_them(seed):
    assert not simulate.play((seed, Mode.SWARM, (), swarm.QUESTIONS))[0]


def test_the_seeds_play_what_setup_makes_and_other_combinations():
    plans = [swarm.draw(seed) for seed in SEEDS]
    assert sum((plan.mode, plan.beside) == (Mode.SYNCHRONOUS, (Mode.FAILSAFE,)) for plan in plans) >= 5
    assert any(plan.mode is Mode.QUORUM and {Mode.STRICT, Mode.FAILSAFE} <= {*plan.beside} for plan in plans)
    assert {(len(plan.members), len(plan.voters)) for plan in plans} == {(3, 0), (5, 5), (2, 3)}
    assert len(SEEDS) >= 2 * len(swarm.STORIES)
    assert {act.kind for plan in plans for act in plan.acts} <= drawable(Mode.SWARM)


def test_a_combination_is_judged_by_the_invariants_of_its_parts():
    names = {
        invariant.name for invariant in INVARIANTS if invariant.applies(frozenset({Mode.QUORUM, Mode.STRICT, Mode.FAILSAFE}))
    }
    assert {"voters and names overlap", "strict mode never confirms alone", "failsafe promises kept"} <= names
    assert not {"standbys in /sync confirm commits", "only the key's holder confirms"} & names


def probed_as(monkeypatch, **fields):
    look = Server.look
    monkeypatch.setattr(Server, "look", lambda *given: replace(look(*given), **fields))


def unread_is_empty(monkeypatch):
    names = next_step.names_at_start
    monkeypatch.setattr(next_step, "names_at_start", lambda view: names(view) if view.cluster is not None else "")


def voters_go_on_confirming(monkeypatch):
    monkeypatch.setattr(vote, "must_detach", lambda view: False)
    probed_as(monkeypatch, detached=True)


def half_a_record_counts(monkeypatch):
    probed_as(monkeypatch, next_record_end=None)


def only_remembered_evidence(monkeypatch):
    for name in ("overdue", "stalled"):
        monkeypatch.setattr(slow, name, lambda view: frozenset())


@pytest.mark.sim
@pytest.mark.parametrize(
    ("mutate", "seed", "invariant"),
    [
        (unread_is_empty, 0, "voters and names overlap"),
        (voters_go_on_confirming, 2, "synchronous commits kept"),
        (half_a_record_counts, 4, "a synchronous standby takes over"),
        (only_remembered_evidence, 6, "a stalled standby is replaced"),
    ],
)
def test_a_fix_that_is_taken_out_is_missed(monkeypatch, mutate, seed, invariant):
    mutate(monkeypatch)
    assert seed in SEEDS and invariant in {finding.invariant for finding in run(seed, mode=Mode.SWARM).violations}


ONCE_FAILED = {
    "a forced restart of a fleet takes members that report late": (32000438, Plan(
        15.0, "",
        (Act(1.5, "lower a limit", "b", 1.0), Act(2, "pgctl restart --pending --all --force", "c", 8.0, pause=0.27)),
        Mode.SYNCHRONOUS, after=0.0, first="a", patroni=(("a", "4.1.0"), ("b", "4.1.0")),
    )),
    "--pg-version leaves out the members that a lowered limit would hold up": (32000652, Plan(
        9.0, "",
        (
            Act(1, "lower a limit", "b", 1.0),
            Act(2, "pgctl restart --pending --force", "a", 8.0, caller=Caller(("--pg-version", "14.1"))),
        ),
        first="a", after=0.0,
    )),
    "commits wait for a drained standby whose packets are dropped": (32000997, Plan(
        9.0, "", (Act(2, "drain", "b", 45.0), Act(12, "cut link", "a", 30.0, "b")), Mode.QUORUM, beside=(Mode.STRICT,),
        members=("a", "b"), voters=("a", "b", "w"), first="a", after=0.0, asks_status=True,
    )),
    "the new leader's earlier stop as a standby has not begun the downtime": (32001229, Plan(
        9.0, "", (Act(2.5, "reboot the host", "b", 1.0), Act(10.2, "lose host", "b", 90), Act(13.2, "lose host", "a", 90)),
        Mode.QUORUM, count=2, after=0.0, members=tuple("abcd"), voters=tuple("abcd"), first="a",
        primary_start_timeout=0.0, lasting=(Act(0, "kill agent", "other"),),
    )),
    "strict mode's only standby is recovered": (32000522, Plan(
        30.0, "", (Act(2, "pgctl recover --to TARGET --member MEMBER --only", "b", 2.0, pause=3.0),),
        Mode.QUORUM, after=0.0, beside=(Mode.STRICT,), members=("a", "b"), first="a",
    )),
}  # fmt: skip


@pytest.mark.parametrize("name", ONCE_FAILED)
def test_a_history_that_once_failed_breaks_nothing(name):
    outcome = run(*ONCE_FAILED[name])
    assert not outcome.violations, shorter(outcome)
