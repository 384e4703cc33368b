"""This module has the type that says whether a condition of `promises` holds, such as "a standby is synchronous"."""

from enum import StrEnum
from typing import NamedTuple


class Seen(StrEnum):
    """Whether a condition holds, as far as the reading shows. The values are published."""

    HOLDS = "holds"
    FAILS = "fails"
    UNKNOWN = "unknown"  # an answer is missing, so `pgctl status` says that failover is "unknown"
    NOT_CHECKED = "not checked"  # there is no way to ask, so `pgctl status` adds "not checked" to its forecast


class Observation(NamedTuple):
    """What was seen of a condition, with the reason unless it holds."""

    seen: Seen
    why: str = ""


HOLDS = Observation(Seen.HOLDS)


def fails(why: str) -> Observation:
    return Observation(Seen.FAILS, why)


def unknown(why: str) -> Observation:
    return Observation(Seen.UNKNOWN, why)


def not_checked(why: str) -> Observation:
    return Observation(Seen.NOT_CHECKED, why)
