"""What a range of histories has shown: how often each act was made, in how many histories each invariant was tried.

Pure. What never happened proves nothing, so each line that counts nothing says so.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from tests.sim import swarm
from tests.sim.checkers import INVARIANTS, Finding, Result
from tests.sim.checks import costs
from tests.sim.modes import Mode, drawable
from tests.sim.record import ActBegan, Event, LastingFault, Record
from tests.sim.record_agents import ActWithoutEffect
from tests.sim.record_procedures import Ran


@dataclass
class Tally:
    """Counts by the kind of the act and by the name of the invariant; grows by one history at a time."""

    begun: Counter[str] = field(default_factory=Counter)
    without_effect: Counter[str] = field(default_factory=Counter)
    """Of those, the ones that had no effect."""
    invariants: Counter[tuple[str, Result]] = field(default_factory=Counter)
    runs: Counter[str] = field(default_factory=Counter)
    """The runs of commands that have requested something: "in all", and "with --force"."""
    unjudged_runs: Counter[str] = field(default_factory=Counter)
    """Of those, the ones whose cost could not be told from that of something else."""

    def add(self, events: Iterable[Event], findings: Iterable[Finding]) -> None:
        record = Record(list(events))
        judged = costs.judged_runs(record)
        for event in record.events:
            match event:
                case Ran() if event.requests:
                    groups = ("in all", "with --force") if "--force" in event.words else ("in all",)
                    self.runs.update(groups)
                    self.unjudged_runs.update(() if event.label in judged else groups)
                case LastingFault(kind=kind):
                    self.begun.update((kind, f"lasting: {kind}"))
                case ActBegan(kind=kind):
                    self.begun[kind] += 1
                case ActWithoutEffect(kind=kind):
                    self.without_effect[kind] += 1
                case _:
                    pass
        self.invariants.update((each.invariant, each.result) for each in findings)

    def merge(self, other: "Tally") -> None:
        self.begun.update(other.begun)
        self.without_effect.update(other.without_effect)
        self.invariants.update(other.invariants)
        self.runs.update(other.runs)
        self.unjudged_runs.update(other.unjudged_runs)

    def lines(self, modes: Iterable[Mode]) -> Iterator[str]:
        """A line for each act that these modes may draw, then one for each invariant that they may break; each by name.

        The last lines have the share of runs whose downtime and loss no check has judged. Their stops of servers always are.
        """
        chosen = frozenset(modes)
        for kind in sorted(frozenset().union(*map(drawable, chosen)) | self.begun.keys()):
            nothing = self.without_effect[kind]
            made = self.begun[kind] - nothing
            yield f"{kind:36} made {made:6}   to no effect {nothing:6}{'   NEVER MADE' if not made else ''}\n"
        played = chosen if chosen.isdisjoint((Mode.SWARM, Mode.FAST)) else chosen.union(swarm.REPLICATION, swarm.CHANCES)
        expected = {invariant.name for invariant in INVARIANTS if invariant.modes & played}
        for invariant in sorted(expected | {name for name, _ in self.invariants}):
            held, broken, untried = (self.invariants[invariant, each] for each in (Result.YES, Result.NO, Result.UNTRIED))
            never = "" if held or broken else "   NEVER TRIED"
            yield f"{invariant:36} held {held:6}   broken {broken:6}   untried {untried:6}{never}\n"
        for group, count in sorted(self.runs.items()):
            unjudged = self.unjudged_runs[group]
            yield f"{f'runs {group}':36} sent {count:6}   cost not judged {unjudged:6} ({unjudged / count:.0%})\n"
