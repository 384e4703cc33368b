"""Breaks each rule in turn, and says what notices: `python -m tests.mutants.mutate [--seeds N] [--start S] [RULE...]`.

With `--seeds` the simulator is put to the test as well: it plays up to so many seeds, in all its modes, against each mutant,
whatever the scenarios say. What it does not notice is listed; it is no judge of what only costs time or words.
"""

import argparse
import sys
from collections.abc import Iterable

from pgctl.primitives.clock import SystemClock
from tests.mutants import rules
from tests.mutants.rules import Mutant
from tests.sim.history import run
from tests.sim.modes import LIVE


def invariant(mutant: Mutant, seeds: Iterable[int]) -> str:
    """The invariant that the first of these histories breaks, and which it was; empty when none does."""
    with rules.planted(mutant):
        for seed in seeds:
            for mode in LIVE:
                try:
                    violations = run(seed, mode=mode).violations
                except Exception as error:  # noqa: BLE001 -- a rule out of place may ask for what is impossible
                    return f"{type(error).__name__} (seed {seed}, {mode})"
                if violations:
                    return f"{violations[0].invariant} (seed {seed}, {mode})"
    return ""


def main() -> int:
    """Exit code 1 when a mutant is noticed by nothing."""
    parser = argparse.ArgumentParser(prog="mutate", description=__doc__)
    parser.add_argument("rules", nargs="*", metavar="RULE", help="such as lead.80, or lead; all, when none is named")
    parser.add_argument("--seeds", type=int, default=0, help="seeds that the simulator plays against each mutant, at most")
    parser.add_argument("--start", type=int, default=0)
    options = parser.parse_args()
    began, given = SystemClock().now(), rules.views()
    mutants = [each for each in rules.every() if not options.rules or each.name.startswith(tuple(options.rules))]
    unseen, survivors = [], []
    for mutant in mutants:
        noticed = rules.noticed(mutant, given)
        broken = invariant(mutant, range(options.start, options.start + options.seeds))
        sys.stdout.write(f"{mutant.name:<60} {'a scenario' if noticed else '':<12}{broken}\n")
        sys.stdout.flush()
        unseen += [mutant.name] if options.seeds and not broken else []
        survivors += [mutant.name] if not noticed and not broken else []
    sys.stdout.writelines(f"not noticed by the simulator: {name}\n" for name in unseen)
    sys.stdout.writelines(f"not noticed at all: {name}\n" for name in survivors)
    took = SystemClock().now() - began
    sys.stdout.write(f"{len(mutants)} mutants in {took:.1f} s: {len(survivors)} noticed by nothing\n")
    return 1 if survivors else 0


if __name__ == "__main__":
    raise SystemExit(main())
