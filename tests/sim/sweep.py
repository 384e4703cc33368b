"""Plays one history for each step of a protocol and each disturbance: `python -m tests.sim.sweep [NAME...] [--jobs N]`.

Random histories seldom break a premise at the one moment at which that matters. So the sweep first plays a protocol
undisturbed, and takes its *steps* from that: its own acts, and each request of an agent that is not routine. A seed replays
exactly, so a disturbance that is planned for the instant before a step strikes right there. `sweep_tables` has the protocols
and the disturbances, and `sweep_upgrades` further protocols.

A history is called PROTOCOL/SHAPE/STEP/DISTURBANCE/MEMBER. Each NAME chooses the histories that have all its parts, as in
`failover`, `snapshot` or `switchover/quorum/pause`. If that leaves one history, its story is told. A change to the agent
may renumber the steps, so the kind of a step's request counts as a part too, as in `failover/on/HoldLease`.
"""

import argparse
import multiprocessing
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from pgctl.agent import lanes
from pgctl.ha.types import effects
from pgctl.model.server.server_state import Phase
from tests.sim import modes, shrink, sweep_tables, sweep_upgrades
from tests.sim.checkers import Finding, Result
from tests.sim.checks.invariant import SYNCHRONOUS
from tests.sim.generators import Act, Plan
from tests.sim.history import Outcome, run
from tests.sim.record import ActBegan, KeySet, Reachable
from tests.sim.record_agents import ActWithoutEffect
from tests.sim.sweep_known import KNOWN
from tests.sim.sweep_tables import BEGIN, DISTURBANCES, FOR_GOOD, ONE_REQUEST, Protocol, Whom

PROTOCOLS = {**sweep_tables.PROTOCOLS, **sweep_upgrades.PROTOCOLS}
SHAPES = {**sweep_tables.SHAPES, **sweep_upgrades.SHAPES}
SEED = 1
NO_WORSE = "a lesser fault costs no more"
NO_NEEDLESS_WAIT = "a member that answers holds up no election for longer than a dead one"
_INSTANT = 1e-6
_REPORTS = (
    effects.PublishMember,
    effects.WriteStatus,
    effects.WriteEventHistory,
    effects.RunCallback,
    effects.SetSlots,
    effects.NudgeStandbys,
    effects.RequestCheckpoint,
)
"""These requests accompany the steps of a protocol, and are none themselves. Nor are readings, but for those of peers."""


class Step(NamedTuple):
    """`at` counts as the times of acts do."""

    at: float
    member: str
    what: str
    phases: dict[str, Phase]
    """Those of all servers."""
    is_sent: bool = False
    """It is a request that goes over the network."""


class History(NamedTuple):
    protocol: str
    shape: str
    step: int
    disturbance: str
    member: str

    def __str__(self) -> str:
        return "/".join(map(str, self))


# --- what there is to play ----------------------------------------------------------------------------------------------


def _begin(row: Protocol) -> float:
    """Returns when the protocol begins. Acts at negative times only set the scene, and come before that."""
    return BEGIN - min(0, row.acts[0].at)


def undisturbed(protocol: str, shape: str) -> Plan:
    plan, row = SHAPES[shape], PROTOCOLS[protocol]
    snapshots = (Act(0, modes.TAKE_SNAPSHOT, member) for member in plan.members)
    acts = (replace(act, at=_begin(row) + act.at) for act in row.acts)
    return replace(plan, acts=(*snapshots, *acts), after=_begin(row) + row.lasts, is_brief=True)


@cache
def steps(protocol: str, shape: str) -> tuple[Step, ...]:
    """Returns the steps in the order of time. Requests that follow each other without a wait are one step."""
    row = PROTOCOLS[protocol]
    record = run(SEED, undisturbed(protocol, shape)).record
    began = next(event.at for event in record.events if isinstance(event, ActBegan))
    found: dict[float, Step] = {}
    latest: dict[tuple[str, type], str] = {}
    begin = _begin(row)
    acts = [act for act in row.acts if act.at >= 0]
    phases_before: dict[str, Phase] = {}
    for instant, member, request, phases in record.requests:
        at, what = instant - began, _describe(request)
        while acts and begin + acts[0].at <= at:
            act = acts.pop(0)
            found[begin + act.at] = Step(begin + act.at, act.member, act.kind, phases_before)
        is_routine = latest.get((member, type(request))) == what
        if _may_be_step(request) and not is_routine and begin < at < begin + row.lasts:
            found.setdefault(at, Step(at, member, what, phases, _is_sent(request)))
        latest[member, type(request)], phases_before = what, phases
    return tuple(found.values())


def _may_be_step(request: effects.Request[Any]) -> bool:
    is_reading = type(request).__name__.startswith(("Read", "Find", "Show"))
    return not is_reading and not isinstance(request, _REPORTS)


def _is_sent(request: effects.Request[Any]) -> bool:
    is_local = isinstance(request, lanes.DIRECT_REQUESTS) or type(request) in lanes.BY_REQUEST
    return not is_local or isinstance(request, effects.AskMembers)


def _describe(request: effects.Request[Any]) -> str:
    """Returns what tells a new step from the repetition of an earlier one."""
    kind = type(request).__name__
    match request:
        case effects.StartJob(job):
            return f"{kind} {job.name} by {job.rule}"
        case effects.WriteSync(sync):
            return f"{kind} {sync.leader} {','.join(sync.standbys)} {sync.quorum}"
        case effects.WriteConf(conf):
            return f"{kind} {conf.sync_names!r} {conf.upstream.name if conf.upstream else ''}"
        case effects.WriteUpgrade(plan):
            return f"{kind} {plan.step}"
        case effects.MoveFence(armed):
            return f"{kind} {'armed' if armed else 'disarmed'}"
        case effects.KeepLeaderRecord(None):
            return f"{kind} removed"
    return kind


def histories(names: Sequence[str] = ()) -> list[History]:
    """Returns all histories, or those that one of the names chooses."""
    wanted = [set(name.split("/")) for name in names] or [set()]
    variants = [(name, shape) for name, protocol in PROTOCOLS.items() for shape in protocol.shapes]
    others = {*PROTOCOLS, *SHAPES}
    chosen = (each for each in variants if any(parts & others <= set(each) for parts in wanted))
    found = (history for variant in chosen for history in _histories_of(*variant))
    return [history for history in found if any(parts <= _parts(history) for parts in wanted)]


def _parts(history: History) -> set[str]:
    return {*map(str, history), step_of(history).what.split()[0]}


def _histories_of(protocol: str, shape: str) -> Iterator[History]:
    for number, step in enumerate(steps(protocol, shape), 1):
        members = {
            Whom.ACTOR: (step.member,),
            Whom.SENDER: (step.member,) if step.is_sent else (),
            Whom.EACH: SHAPES[shape].members,
            Whom.ANY: ("a",),
        }
        for name, disturbance in DISTURBANCES.items():
            if name in PROTOCOLS[protocol].without:
                continue
            fit = (member for member in members[disturbance.whom] if disturbance.phase in (None, step.phases[member]))
            yield from (History(protocol, shape, number, name, member) for member in fit)


def step_of(history: History) -> Step:
    return steps(history.protocol, history.shape)[history.step - 1]


def plan_of(history: History) -> Plan:
    plan = undisturbed(history.protocol, history.shape)
    act = DISTURBANCES[history.disturbance].act(plan)
    return replace(plan, acts=(*plan.acts, replace(act, at=step_of(history).at - _INSTANT, member=history.member)))


# --- playing ------------------------------------------------------------------------------------------------------------


def play(history: History) -> tuple[Outcome, list[Finding]]:
    """Returns the outcome, and the violations that count in the sweep."""
    plan, disturbance = plan_of(history), DISTURBANCES[history.disturbance]
    outcome = run(SEED, plan)
    violations = [each for each in outcome.violations if each.invariant not in disturbance.suspends]
    if remedy := needless_wait(outcome):
        violations.append(Finding(NO_NEEDLESS_WAIT, Result.NO, (f"no leader for good, unless {remedy}",)))
    if (worse := disturbance.no_worse_than) and not has_served(outcome):
        # A step that the lesser fault lets pass cannot be called back, so the worse one is also tried right after the step.
        *others, act = plan.acts
        twins = (replace(plan, acts=(*others, replace(act, kind=worse, at=act.at + delay))) for delay in (0, ONE_REQUEST))
        if all(has_served(run(SEED, twin)) for twin in twins):
            violations.append(Finding(NO_WORSE, Result.NO, (f'clients commit again beside "{worse}", but not here',)))
    return outcome, violations


def needless_wait(outcome: Outcome) -> str | None:
    """Returns which further fault would have given this history a leader, without the loss of a promised commit.

    Mere doubt may hold up an election until its deadline, so the history is first played again with an early one.
    """
    record = outcome.record
    keys = [event for event in record.events if isinstance(event, KeySet) and event.at < record.healed_at]
    reachable = [event for event in record.events if isinstance(event, Reachable) and event.at < record.healed_at]
    present = reachable[-1].members
    could_lead = present & record.complete_at_healing if record.modes & SYNCHRONOUS else present
    if has_served(outcome) or keys[-1].holder is not None or not could_lead:
        return None
    plan = replace(outcome.plan, primary_start_timeout=outcome.plan.ttl)
    if has_served(run(SEED, plan)):
        return None
    at = max(plan.after, *(act.at + act.lasts for act in plan.acts if act.lasts < FOR_GOOD)) + 2 * plan.ttl
    silences = (("lose host", member, FOR_GOOD) for member in sorted(present) if could_lead - {member})
    for kind, member, lasts in (*silences, *(("restart agent", member, 1) for member in sorted(could_lead))):
        twin = run(SEED, replace(plan, acts=(*plan.acts, Act(at, kind, member, lasts))))
        if has_served(twin) and not _has_broken_promise(twin):
            return f'"{kind}" strikes {member}'
    return None


def _has_broken_promise(outcome: Outcome) -> bool:
    record = outcome.record
    if not record.modes & SYNCHRONOUS:
        return bool(outcome.violations)
    kept = {number for server in record.end.servers if server.writable for number in server.log}
    return any(number not in kept for _, number, _ in record.acknowledged)


def has_served(outcome: Outcome) -> bool:
    """Returns whether clients committed right before everything healed."""
    record = outcome.record
    return any(record.healed_at - 1 <= at <= record.healed_at for at, _, _ in record.acknowledged)


def _judge(history: History) -> list[Finding] | None:
    """Returns the violations, or None if the disturbance found nothing to strike."""
    outcome, violations = play(history)
    return None if any(isinstance(event, ActWithoutEffect) for event in outcome.record.events) else violations


def _tell(history: History) -> int:
    outcome, violations = play(history)
    step = step_of(history)
    lines = (*outcome.story, f"{history}, before {step.member}: {step.what}", shrink.words(outcome.plan), *violations)
    sys.stdout.writelines(f"{line}\n" for line in lines)
    return 1 if violations else 0


def surprises(history: History, violations: Sequence[Finding]) -> list[str]:
    """Returns a line for each violation that `sweep_known` does not expect, or one if it expects a violation in vain."""
    where = f"{history} (before {step_of(history).member}: {step_of(history).what})"
    if str(history) in KNOWN:
        return [] if violations else [f"{where}: it passes, so remove it from sweep_known.py"]
    return [f"{where}: {violation}" for violation in violations]


def _result(history: History) -> tuple[str, list[str]]:
    violations = _judge(history)
    lines = surprises(history, violations or ())
    return "wrong" if lines else "without effect" if violations is None else "known" if violations else "right", lines


def play_all(chosen: Sequence[Any], result_of: Callable[[Any], tuple[str, list[str]]], jobs: int, results_file: Path) -> int:
    """Plays the histories that the file has no line for, and adds theirs. A history that was wrong is played again.

    `result_of` returns a history's result, and the lines to print. The exit code is 1 if a result is "wrong".
    """
    recorded = dict(line.split(" ", 1) for line in results_file.read_text().splitlines()) if results_file.exists() else {}
    results = {history: recorded.get(str(history), "wrong") for history in chosen}
    left = [history for history in chosen if results[history] == "wrong"]
    with multiprocessing.get_context("fork").Pool(jobs, maxtasksperchild=5) as pool, results_file.open("a") as file:
        for history, (result, lines) in zip(left, pool.imap(result_of, left, chunksize=20), strict=True):
            results[history] = result
            print(history, result, file=file, flush=True)
            sys.stdout.writelines(f"{line}\n" for line in lines)
            sys.stdout.flush()
    counts = Counter(results.values())
    sys.stdout.write(f"{len(chosen)} histories: {', '.join(f'{count} {result}' for result, count in counts.items())}\n")
    return 1 if counts["wrong"] else 0


def command_line(description: str, names: Iterable[str]) -> argparse.ArgumentParser:
    """Returns the parser of a sweep whose histories have these parts in their names."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(names))
    parser.add_argument("--every", type=int, default=1, metavar="N", help="play only every Nth history")
    parser.add_argument("--steps", action="store_true", help="list the steps, and play nothing")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--results", type=Path, default=os.devnull, metavar="FILE", help="keep them here, and go on from it")
    return parser


def main() -> int:
    """The exit code is 1 if an invariant was violated."""
    parser = command_line(__doc__, (*PROTOCOLS, *SHAPES, *DISTURBANCES))
    options = parser.parse_args()
    chosen = histories(options.names)[:: options.every]
    if not chosen:
        parser.error("no history has such a name")
    if options.steps:
        for name, step in {f"{each.protocol}/{each.shape}/{each.step}": step_of(each) for each in chosen}.items():
            sys.stdout.write(f"{name:36} {step.at:7.3f}  {step.member}: {step.what}\n")
        return 0
    return _tell(chosen[0]) if len(chosen) == 1 else play_all(chosen, _result, options.jobs, options.results)


if __name__ == "__main__":
    raise SystemExit(main())
