"""Judges a history by all invariants that apply to its mode: yes, no with what was seen, unknown, or untried.

Unknown never passes. Untried passes in one history, and not in many: `test_simulator` sees to it.

Pure. The invariants stand in `tests.sim.checks`, a file for each subject.
"""

from dataclasses import dataclass
from enum import Enum

from tests.sim.checks import (
    agents,
    bootstrap,
    busy,
    choice,
    consent,
    costs,
    data,
    dry_runs,
    endings,
    failsafe,
    guards,
    journal,
    lease,
    liveness,
    outages,
    pause,
    procedures,
    recovery,
    requests,
    restarts,
    slots,
    standby,
    statements,
    status,
    sync_writes,
    synchrony,
    upgrades,
)
from tests.sim.checks.invariant import Invariant
from tests.sim.record import Record

INVARIANTS: tuple[Invariant, ...] = (
    *lease.INVARIANTS, *data.INVARIANTS, *synchrony.INVARIANTS, *failsafe.INVARIANTS, *slots.INVARIANTS,
    *pause.INVARIANTS, *requests.INVARIANTS, *liveness.INVARIANTS, *journal.INVARIANTS, *agents.INVARIANTS,
    *bootstrap.INVARIANTS, *recovery.INVARIANTS, *sync_writes.INVARIANTS, *standby.INVARIANTS, *outages.INVARIANTS,
    *guards.INVARIANTS, *upgrades.INVARIANTS, *choice.INVARIANTS, *status.INVARIANTS, *restarts.INVARIANTS,
    *busy.INVARIANTS, *statements.INVARIANTS, *procedures.INVARIANTS, *consent.INVARIANTS, *endings.INVARIANTS,
    *costs.INVARIANTS, *dry_runs.INVARIANTS,
)  # fmt: skip


class Result(Enum):
    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"
    """It cannot be judged: the record is cut short, or nothing was ever written."""
    UNTRIED = "untried"
    """Nothing in this history put it to the test."""

    @property
    def passes(self) -> bool:
        return self in (Result.YES, Result.UNTRIED)


@dataclass(frozen=True)
class Finding:
    """`seen` is empty for yes and untried."""

    invariant: str
    result: Result
    seen: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.invariant}: {self.result.value}: {'; '.join(self.seen)}"


def check(record: Record) -> list[Finding]:
    """The finding of every invariant of this mode."""
    return [_judge(invariant, record) for invariant in INVARIANTS if invariant.applies(record.modes)]


def _judge(invariant: Invariant, record: Record) -> Finding:
    if invariant.end and record.end is None:
        return Finding(invariant.name, Result.UNKNOWN, ("the history has no end",))
    if not record.acknowledged and invariant.seen is not agents.nothing_unexpected:
        return Finding(invariant.name, Result.UNKNOWN, ("nothing was ever written",))
    if invariant.end and record.end is not None and record.end.stranded and not invariant.stranded:
        return Finding(invariant.name, Result.UNTRIED)
    seen = tuple(dict.fromkeys(invariant.seen(record)))
    wrong = tuple(each for each in seen if each)[:5]
    return Finding(invariant.name, Result.NO if wrong else Result.YES if seen else Result.UNTRIED, wrong)
