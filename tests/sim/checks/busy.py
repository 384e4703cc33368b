"""Invariants of a busy cluster: what a batch job has left to do costs neither a copy of a commit, nor a clone, nor downtime.

They judge the histories in which one thing happens to the leader after such a job, and nothing else.
"""

from tests.sim.checks.invariant import HELD, PRIMARIES, SYNCHRONOUS, Invariant, Seen
from tests.sim.modes import OF_BATCH
from tests.sim.record import ActBegan, Record, WritesBegan
from tests.sim.record_agents import PromotionWaited, RewindLackedWal, Rewound, WaitingDelayed

WAITING_WITHIN = 2.0
"""Seconds from the choice of a synchronous standby until commits wait for it."""
REPLAYED_WITHIN = 1.0
"""Seconds of replay that a switchover may leave to the promotion."""


def _act_after_batch(record: Record) -> str | None:
    """Returns the kind of the last act, if all acts before it are those of a batch job."""
    kinds = [event.kind for event in record.events if isinstance(event, ActBegan)]
    return kinds[-1] if len(kinds) > 1 and set(kinds[:-1]) <= set(OF_BATCH) else None


def _promotions(record: Record) -> Seen:
    return (HELD for event in record.events if isinstance(event, WritesBegan) and event.how == "promoted")


def standby_comes_first(record: Record) -> Seen:
    """After a switchover no checkpoint keeps commits from waiting for a standby."""
    if _act_after_batch(record) == "switchover":
        yield from _promotions(record)
        for event in record.events:
            if isinstance(event, WaitingDelayed) and event.seconds > WAITING_WITHIN:
                yield f"until {event.at:.3f} a checkpoint lets {event.member} commit alone for {event.seconds:.1f} s"


def rewind_finds_wal(record: Record) -> Seen:
    """The new primary keeps the WAL back to the last checkpoint of the former one."""
    for event in record.events if _act_after_batch(record) else ():
        if isinstance(event, RewindLackedWal):
            yield f"at {event.at:.3f} the WAL that {event.member} needs for its rewind has been recycled"
        elif isinstance(event, Rewound):
            yield HELD


def replay_comes_first(record: Record) -> Seen:
    """The candidate of a switchover replays its backlog while clients still write."""
    if _act_after_batch(record) == "switchover":
        yield from _promotions(record)
        for event in record.events:
            if isinstance(event, PromotionWaited) and event.seconds > REPLAYED_WITHIN:
                yield f"at {event.at:.3f} clients wait {event.seconds:.1f} s for the replay of {event.member}"


INVARIANTS = (
    Invariant("no checkpoint delays synchronous commits", standby_comes_first, modes=SYNCHRONOUS),
    Invariant("a rewind finds its WAL", rewind_finds_wal, modes=PRIMARIES),
    Invariant("a switchover waits for replay", replay_comes_first, modes=PRIMARIES),
)
