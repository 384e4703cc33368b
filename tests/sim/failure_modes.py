"""The mode `liveness`: a fault is never repaired, ordinary events come on top, and clients must commit again. Pure.

A history that heals before it is judged cannot show that a cluster is stuck until somebody repairs it. These histories are
judged before they heal (`checks.liveness`). The cluster has the settings of `pgctl setup`, and a DCS on hosts of its own.
"""

import math
import random
from dataclasses import replace
from typing import NamedTuple

from tests.sim import modes
from tests.sim.generators import LEADER, NAMES, OTHER, SYNCHRONOUS, Act, Plan


class Downtime(NamedTuple):
    """The manual begins the downtime with these `words`. They mean at most so many `seconds`, plus a start or promotion."""

    words: str
    seconds: float


NONE = Downtime("none", 0.0)
SECONDS = Downtime("seconds", 9.0)
DETECTION = Downtime("a little more than the time to detect the loss", 4.0)
ONE_TTL = Downtime("about one `ttl`", 12.0)
PROBE_TIMEOUT = Downtime("`primary_probe_timeout` (30 s), and up to 13 s", 40.0)
TWO_TTL = Downtime("about two `ttl`", 24.0)
UNTIL_REPAIRED = Downtime("until one of the two is back", math.inf)


class FailureMode(NamedTuple):
    """A row of the failure modes in docs/reference/failover.md. Each of its `cases` has the faults that strike together."""

    what_fails: str
    downtime: Downtime
    cases: tuple[tuple[Act, ...], ...]


def _any(kind: str, *members: str) -> tuple[tuple[Act, ...], ...]:
    return tuple((Act(0.0, kind, member),) for member in members)


def _both(first: tuple[str, str], second: tuple[str, str]) -> tuple[tuple[Act, ...], ...]:
    return ((Act(0.0, *first), Act(0.0, *second)),)


_NO_DCS = ("cut store from all", LEADER)
TABLE = (
    FailureMode("The DCS", NONE, _any(*_NO_DCS)),
    FailureMode("The DCS, for the leader alone", NONE, _any("cut store", LEADER)),
    FailureMode(
        "The DCS for the leader alone, and its synchronous standby's stream",
        TWO_TTL,
        _both(("cut store", LEADER), (modes.REFUSE_STREAM, SYNCHRONOUS))
        + _both(("cut store", LEADER), ("full disk", SYNCHRONOUS)),
    ),
    FailureMode("The DCS, for a standby", NONE, _any("cut store", SYNCHRONOUS, OTHER)),
    FailureMode("The primary's host", ONE_TTL, _any("lose host", LEADER)),
    FailureMode("The primary's network", ONE_TTL, _any(modes.ISOLATE, LEADER)),
    FailureMode(
        "The primary's disk hangs, or it accepts no new session",
        PROBE_TIMEOUT,
        _any("hang disk", LEADER) + _any("hang postmaster", LEADER),
    ),
    FailureMode("The primary's postmaster or a backend crashes", SECONDS, _any("full disk", LEADER)),
    FailureMode("The primary's agent is frozen, or stays dead", SECONDS, _any("kill agent", LEADER)),
    FailureMode(
        "The synchronous standby's host", DETECTION, _any("lose host", SYNCHRONOUS) + _any(modes.ISOLATE, SYNCHRONOUS)
    ),
    FailureMode("The asynchronous standby's host", NONE, _any("lose host", OTHER) + _any(modes.ISOLATE, OTHER)),
    FailureMode("A standby's agent", NONE, _any("kill agent", SYNCHRONOUS, OTHER)),
    FailureMode(
        "A standby cannot stream", SECONDS, _any(modes.REFUSE_STREAM, SYNCHRONOUS, OTHER) + _any(modes.STALL, SYNCHRONOUS)
    ),
    FailureMode("A member's REST port", NONE, _any(modes.BLOCK_REST, LEADER, SYNCHRONOUS, OTHER)),
    FailureMode("The servers of both standbys", SECONDS, _both(("full disk", SYNCHRONOUS), ("full disk", OTHER))),
    # The third member may lack commits.
    FailureMode(
        "The servers of both the primary and the synchronous standby",
        UNTIL_REPAIRED,
        _both(("full disk", SYNCHRONOUS), ("full disk", LEADER)),
    ),
    # The member that does not answer may have the DCS, and be the leader.
    FailureMode("Two hosts, or the DCS and one member", UNTIL_REPAIRED, _both(_NO_DCS, ("lose host", OTHER))),
)
RECOVERS_WITHIN = 30.0
"""Seconds from the end of the last passing event until clients commit again, plus a start or promotion."""
PASSING = (
    "kill agent", "restart agent", modes.STOP_AGENT, "freeze agent", modes.REBOOT, "lose host", "power cut",
    "crash server", "stop server", "kill backend", "cut link", modes.ISOLATE, "cut store", "cut store from all",
    "restart", "switchover",
)  # fmt: skip


def draw(seed: int, cluster: Plan) -> Plan:
    """Returns a plan with one to three passing events. The seeds take the rows in turn."""
    rng = random.Random(f"liveness {seed}")
    row = TABLE[seed % len(TABLE)]
    acts = []
    at = 1.0
    for _ in range(rng.randint(1, 3)):
        member = rng.choice((LEADER, LEADER, SYNCHRONOUS, SYNCHRONOUS, OTHER))
        lasts = rng.choice((2.0, 8.0, 20.0)) * rng.uniform(0.5, 1.0)
        acts.append(Act(at, rng.choice(PASSING), member, lasts, rng.choice(NAMES)))
        at += rng.choice((1.0, 10.0, 30.0)) * rng.random()
    return replace(cluster, acts=tuple(acts), lasting=rng.choice(row.cases), downtime=row.downtime.seconds, after=0.0)
