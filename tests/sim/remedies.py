"""Plays the same plans with and without each optional remedy: `python -m tests.sim.remedies START COUNT [REMEDY...]`.

It prints each plan that comes out clearly worse with the remedy, and the totals of lost commits, clones and downtime.
"""

import argparse
import random
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import NamedTuple

from tests.sim import modes
from tests.sim.generators import LEADER, NAMES, OTHER, SYNCHRONOUS, Act, Plan
from tests.sim.history import Outcome, run
from tests.sim.modes import HOT_PAGES, RETRIED_QUERY, Mode
from tests.sim.record import ActBegan, JobStarted
from tests.sim.swarm import SETUP_TTL

NOTICED = 0.75
"""A longer pause between two commits is downtime. A healthy primary acknowledges them up to 0.55 s apart."""
CLEARLY_LONGER = 5.0
"""Seconds of downtime. The two histories draw different delays, and so differ by a cycle or two by chance."""


@dataclass(frozen=True)
class Trial(Plan):
    prewarm_timeout: float = 0.0

    @property
    def document(self) -> dict[str, object]:
        return {**super().document, "prewarm_timeout": self.prewarm_timeout}


class Remedy(NamedTuple):
    turn_on: Callable[[Trial], Trial]
    occasions: tuple[tuple[Act, ...], ...]
    """The acts on which it may take effect. The seeds play them in turn."""


_BUSY = Act(5, modes.BATCH, LEADER, 40, number=6.0)
_SWITCHOVER = (Act(0, HOT_PAGES, LEADER, 30, number=15.0), Act(8, "switchover", SYNCHRONOUS))
_RETRIES = Act(5, RETRIED_QUERY, LEADER, 40, number=3.0)
REMEDIES: Mapping[str, Remedy] = {
    "failover_on_crash": Remedy(
        lambda plan: replace(plan, failover_on_crash=True),
        (
            (_RETRIES,),
            (_BUSY, Act(8, "crash server", LEADER)),
            (_BUSY, Act(8, "crash server", LEADER), Act(11, "crash server", LEADER)),
            (Act(0, "lose host", OTHER, 40), _BUSY, Act(8, "kill backend", LEADER)),
            (_BUSY, Act(7, modes.BACKLOG, LEADER, 20, number=15.0), Act(8, "kill backend", LEADER)),
            (_BUSY, Act(7, "slow jobs", LEADER, 30), Act(8, "kill backend", LEADER)),
            (replace(_RETRIES, lasts=5),),
        ),
    ),
    "fast_failover": Remedy(
        lambda plan: replace(plan, beside=(*plan.beside, Mode.FAST)),
        (
            (Act(8, "lose host", LEADER, 20),),
            (Act(8, modes.ISOLATE, LEADER, 3),),
            (Act(8, modes.SUSPECT, SYNCHRONOUS, 8),),
            (Act(8, modes.FREEZE, LEADER, 4),),
            (_RETRIES,),
        ),
    ),
    "preferred_leader": Remedy(
        lambda plan: replace(plan, preferred=plan.first),
        (
            (Act(5, "lose host", LEADER, 15),),
            (_RETRIES,),
            (Act(5, "lose host", LEADER, 15), Act(60, modes.BATCH, LEADER, 70, number=15.0)),
            (Act(5, "lose host", LEADER, 15), Act(60, "lose host", NAMES[0], 15)),
        ),
    ),
    "prewarming": Remedy(
        lambda plan: replace(plan, prewarm_timeout=10.0),
        (
            _SWITCHOVER,
            (*_SWITCHOVER, Act(12, "lose host", LEADER, 20)),
            (*_SWITCHOVER, Act(12, "lose host", SYNCHRONOUS, 20)),
            (*_SWITCHOVER, _RETRIES),
        ),
    ),
}


class Cost(NamedTuple):
    lost: int
    clones: int
    downtime: float

    def __str__(self) -> str:
        return f"{self.lost} commits lost, {self.clones} clones, {self.downtime:.1f} s down"

    def clearly_exceeds(self, other: "Cost") -> bool:
        return self.lost > other.lost or self.clones > other.clones or self.downtime > other.downtime + CLEARLY_LONGER


def cost(outcome: Outcome) -> Cost:
    """Returns what the history has cost since its first act."""
    record = outcome.record
    begin = next(event.at for event in record.events if isinstance(event, ActBegan))
    kept = {commit for server in record.end.servers if server.writable for commit in server.log}
    jobs = [event.job for event in record.events if isinstance(event, JobStarted) and event.at >= begin]
    times = sorted((begin, *(at for at, _, _ in record.acknowledged if at >= begin), record.end.at))
    return Cost(
        lost=sum(commit not in kept for _, commit, _ in record.acknowledged),
        clones=jobs.count("clone") + jobs.count("reinitialize"),
        downtime=sum(later - earlier for earlier, later in pairwise(times) if later - earlier > NOTICED),
    )


def draw(remedy: str, seed: int) -> Trial:
    """Returns a plan without any remedy. Its replication is synchronous, because otherwise chance decides what is lost."""
    rng = random.Random(f"{remedy} {seed}")
    occasions = REMEDIES[remedy].occasions
    stretch = rng.uniform(0.7, 1.5)
    acts = (replace(act, at=act.at * stretch, number=act.number * stretch) for act in occasions[seed % len(occasions)])
    return Trial(
        SETUP_TTL,
        "",
        tuple(sorted(acts, key=lambda act: act.at)),
        mode=rng.choice((Mode.SYNCHRONOUS, Mode.SYNCHRONOUS, Mode.QUORUM)),
        count=1,
        beside=tuple(mode for mode in (Mode.FAILSAFE, Mode.STRICT) if rng.random() < 0.4),
        members=rng.choice((NAMES, NAMES, NAMES[:2])),
        rewinds=rng.random() < 0.75,
        first=NAMES[0],
        probes=remedy in ("fast_failover", "prewarming"),  # without them, chance decides when a lost standby is noticed
        is_never_slow=True,
        after=12 * SETUP_TTL if remedy == "preferred_leader" else 10.0,
    )


class Comparison(NamedTuple):
    without: Outcome
    with_remedy: Outcome

    @property
    def complaint(self) -> str | None:
        """Describes the plan if an invariant is broken, or if the remedy is clearly worse."""
        violations = [str(finding) for outcome in self for finding in outcome.violations]
        if not violations and not cost(self.with_remedy).clearly_exceeds(cost(self.without)):
            return None
        plan = self.without.plan
        settings = (f"{len(plan.members)} members", plan.mode, *plan.beside, *(() if plan.rewinds else ("no pg_rewind",)))
        costs = f"  with: {cost(self.with_remedy)}; without: {cost(self.without)}"
        return "\n".join((f"seed {self.without.seed}: {', '.join(settings)}", *map(str, plan.acts), costs, *violations))


def compare(remedy: str, seed: int, **settings: object) -> Comparison:
    """Plays the seed's plan twice. `settings` replace the drawn ones."""
    plan = replace(draw(remedy, seed), **settings)
    return Comparison(run(seed, plan), run(seed, REMEDIES[remedy].turn_on(plan)))


def main() -> int:
    """Returns 1 if there was a complaint."""
    parser = argparse.ArgumentParser(prog="remedies", description=__doc__)
    parser.add_argument("start", type=int)
    parser.add_argument("count", type=int, help="plans for each remedy")
    parser.add_argument("remedies", nargs="*", metavar="REMEDY", default=tuple(REMEDIES), help=", ".join(REMEDIES))
    options = parser.parse_args()
    if options.count < 1 or not set(options.remedies) <= REMEDIES.keys():
        parser.error(f"give a positive count, and remedies out of {', '.join(REMEDIES)}")
    complaints = 0
    for remedy in options.remedies:
        costs = []
        for seed in range(options.start, options.start + options.count):
            comparison = compare(remedy, seed)
            costs.append(tuple(map(cost, comparison)))
            if complaint := comparison.complaint:
                complaints += 1
                sys.stdout.write(f"{remedy}, {complaint}\n")
        without, with_remedy = (Cost(*map(sum, zip(*side, strict=True))) for side in zip(*costs, strict=True))
        sys.stdout.write(f"{remedy} in {options.count} plans. With: {with_remedy}. Without: {without}.\n")
        sys.stdout.flush()
    return 1 if complaints else 0


if __name__ == "__main__":
    raise SystemExit(main())
