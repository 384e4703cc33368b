"""What will happen, and in which order: all of it follows from the seed."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random

from tests.chaos.faults import FAULTS, Fault
from tests.chaos.holdups import HOLDUPS
from tests.chaos.people import DEEDS

MOST = 24
"""Faults in a round, of which about five overlap."""


@dataclass(frozen=True)
class Event:
    """Seconds count from the beginning of the round."""

    fault: Fault
    at_leader: bool
    place: int
    """Else this one of the members."""
    begin: float
    end: float


def round_of(seed: int, number: int) -> Sequence[Event]:
    """The faults between two moments of calm; by themselves, so that any round can be repeated alone."""
    random = Random(f"{seed}/{number}")
    table = (*FAULTS, *HOLDUPS, *DEEDS)

    def events() -> Iterator[Event]:
        count = random.randint(1, MOST)
        for fault in random.choices(table, [each.weight for each in table], k=count):
            begin = random.uniform(0, 6 + count / 2)
            yield Event(fault, random.random() < 0.5, random.randrange(3), begin, begin + random.uniform(1, 12))

    return tuple(events())


_LASTING = ("power cut of one host", "agent frozen", "host cut off", "host cut off from the store only")
"""Faults of a standby that last, and whose whole effect shows in a verdict."""


def trouble_of(seed: int, number: int) -> Sequence[tuple[Fault, int]] | None:
    """After every other round the verdict's prediction is tried: with which faults, and on which of the two standbys."""
    if number % 2:
        return None
    random = Random(f"{seed}/{number}/prediction")
    lasting = [fault for fault in FAULTS if fault.name in _LASTING]
    return tuple((random.choice(lasting), place) for place in random.sample(range(2), random.randint(0, 2)))
