"""What a reading shows of one condition of a promise. Values only."""

from enum import StrEnum
from typing import NamedTuple


class Seen(StrEnum):
    """The values are published."""

    HOLDS = "holds"
    FAILS = "fails"
    UNKNOWN = "unknown"  # it was asked for, and the answer is missing: nothing is promised
    NOT_CHECKED = "not checked"  # there is no way to ask: the promise is qualified


class Observation(NamedTuple):
    seen: Seen
    why: str = ""


HOLDS = Observation(Seen.HOLDS)


def fails(why: str) -> Observation:
    return Observation(Seen.FAILS, why)


def unknown(why: str) -> Observation:
    return Observation(Seen.UNKNOWN, why)


def not_checked(why: str) -> Observation:
    return Observation(Seen.NOT_CHECKED, why)
