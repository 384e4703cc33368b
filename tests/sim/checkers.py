"""Judges a history by all laws that apply to its mode: yes, no with what was seen, unknown, or untried.

Unknown never passes. Untried passes in one history, and not in many: `test_simulator` sees to it.

Pure. The laws stand in `tests.sim.checks`, a file for each subject.
"""

from dataclasses import dataclass
from enum import Enum

from tests.sim.checks import (
    agents,
    bootstrap,
    choice,
    data,
    failsafe,
    guards,
    journal,
    lease,
    liveness,
    outages,
    pause,
    recovery,
    requests,
    slots,
    standby,
    status,
    sync_writes,
    synchrony,
    upgrades,
)
from tests.sim.checks.law import Law
from tests.sim.record import Record

LAWS: tuple[Law, ...] = (
    *lease.LAWS, *data.LAWS, *synchrony.LAWS, *failsafe.LAWS, *slots.LAWS, *pause.LAWS, *requests.LAWS, *liveness.LAWS,
    *journal.LAWS, *agents.LAWS, *bootstrap.LAWS, *recovery.LAWS, *sync_writes.LAWS, *standby.LAWS, *outages.LAWS,
    *guards.LAWS, *upgrades.LAWS, *choice.LAWS, *status.LAWS,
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

    law: str
    result: Result
    seen: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.law}: {self.result.value}: {'; '.join(self.seen)}"


def check(record: Record) -> list[Finding]:
    """The finding of every law of this mode."""
    return [_judge(law, record) for law in LAWS if law.applies(record.modes)]


def _judge(law: Law, record: Record) -> Finding:
    if law.end and record.end is None:
        return Finding(law.name, Result.UNKNOWN, ("the history has no end",))
    if not record.acknowledged:
        return Finding(law.name, Result.UNKNOWN, ("nothing was ever written",))
    if law.end and record.end is not None and record.end.stranded and not law.stranded:
        return Finding(law.name, Result.UNTRIED)
    seen = tuple(dict.fromkeys(law.seen(record)))
    wrong = tuple(each for each in seen if each)[:5]
    return Finding(law.name, Result.NO if wrong else Result.YES if seen else Result.UNTRIED, wrong)
