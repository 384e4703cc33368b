"""What the sweep plays: protocols, the shapes of cluster that each is played on, and disturbances. Pure.

Member a leads at first, and b is its synchronous standby. An act that lasts `FOR_GOOD` ends only when everything heals,
after clients have committed again or have waited for too long.
"""

import json
import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from enum import Enum
from typing import NamedTuple

from pgctl.model.server.server_state import Phase
from tests.sim import modes
from tests.sim.generators import NAMES, WITNESS, Act, Plan
from tests.sim.modes import Mode

TTL = 9.0
FOR_GOOD = math.inf
BEGIN = 4.0
"""Each host has a snapshot from so many seconds before the protocol begins. That is more than a `loop_wait`."""

_ON = Plan(TTL, "", (), Mode.SYNCHRONOUS, 1, beside=(Mode.FAILSAFE,), tags=(("b", "sync_priority", 2),), first="a")
_PAIR = replace(_ON, members=NAMES[:2], voters=(*NAMES[:2], WITNESS))
SHAPES: Mapping[str, Plan] = {
    "on": _ON,
    "strict": replace(_ON, beside=(Mode.STRICT, Mode.FAILSAFE)),
    "quorum": replace(_ON, mode=Mode.QUORUM),
    "one-candidate": replace(_ON, tags=(("c", "nosync", True),)),
    "alone": replace(_ON, members=NAMES[:1]),
    "pair": _PAIR,
    "strict-pair": replace(_PAIR, beside=(Mode.STRICT, Mode.FAILSAFE)),
    "impatient-pair": replace(_PAIR, primary_start_timeout=10.0),
    "async-pair": replace(_PAIR, mode=Mode.FAILSAFE, beside=(), count=0, ttl=30.0),
}
"""A pair is two members and a witness. The last one has a long `ttl`, so that lowering it makes a difference."""


class Protocol(NamedTuple):
    """The `acts` set it off. Its steps are what the agents do in the first `lasts` seconds."""

    shapes: tuple[str, ...]
    lasts: float
    acts: tuple[Act, ...]
    without: tuple[str, ...] = ()
    """These disturbances are not played, because docs/reference/data-safety.md names the loss that they cause here."""


def _lose(member: str, at: float = 0, lasts: float = FOR_GOOD) -> Act:
    return Act(at, "lose host", member, lasts)


_NO_DCS = Act(0, "cut store from all", "a", FOR_GOOD)
_NO_DCS_FOR_LEADER = Act(0, "cut store", "a", FOR_GOOD)
PROTOCOLS: Mapping[str, Protocol] = {
    "failover": Protocol(("on", "strict", "pair"), 14, (_lose("a"),)),
    "partition": Protocol(("quorum", "async-pair"), 27, (Act(0, modes.ISOLATE, "a", FOR_GOOD),)),
    "lost-agent": Protocol(("pair",), 12, (Act(0, "kill agent", "a", FOR_GOOD),)),
    "lone-return": Protocol(("impatient-pair",), 30, (_lose("b"), _lose("a", 0, 3))),
    "switchover": Protocol(("on", "quorum"), 10, (Act(0, "switchover", "b"),)),
    "lost-standby": Protocol(("on", "pair"), 7, (_lose("b"),)),
    # The loss of the primary afterwards shows whether `/sync` is true.
    "standby-change": Protocol(("quorum", "strict", "strict-pair"), 7, (Act(0, modes.REFUSE_STREAM, "b", 8), _lose("a", 8))),
    "recovery": Protocol(("on", "alone"), 22, (Act(4, modes.RECOVER_ALL, "a"),)),
    "resumption": Protocol(("on",), 26, (_NO_DCS, _lose("a", 10, 2))),
    "failsafe": Protocol(("on", "strict-pair"), 28, (_NO_DCS_FOR_LEADER, _lose("b", 14, 10))),
    "failsafe-partition": Protocol(
        ("async-pair",), 55, (_NO_DCS_FOR_LEADER, Act(35, modes.ISOLATE, "a", FOR_GOOD), _lose("b", 36, 1))
    ),
    # After its start b shows less WAL than c, although only b has the last commits.
    "cold-start": Protocol(
        ("one-candidate",), 10, (Act(-1, modes.DELAY_REPLAY, "b", 20), _lose("c", 0, 4), _lose("b", 1, 2), _lose("a", 1, 5))
    ),
    "weakened-names": Protocol(
        ("strict-pair",),
        30,
        (
            Act(-8, "cut store from all", "a", 20),
            Act(-1, modes.REFUSE_STREAM, "b", 50),
            Act(-0.01, modes.ALTER_SYSTEM, "a"),
            _lose("a", 18),
        ),
        without=("frozen-agent", "hung-directory"),  # the leader is then lost before it can write to the DCS
    ),
    # The pause has disarmed the fence, and ends while the primary runs without its agent.
    "unfenced": Protocol(
        ("async-pair",),
        42,
        (Act(-3, "pause", "a", 37), Act(0, "kill agent", "a", FOR_GOOD)),
    ),
    # Here it has its agent and lacks the DCS. It answers the standby, also while it starts over after a crash.
    "unfenced-crash": Protocol(
        ("async-pair",),
        50,
        (Act(-3, "pause", "a", 37), _NO_DCS_FOR_LEADER, Act(40, "kill backend", "a")),
    ),
}


class Whom(Enum):
    """For each step a disturbance is played once with each of these members."""

    ACTOR = "the one that takes the step"
    SENDER = "the same, if the step is a request to the DCS or to other agents"
    EACH = "every member"
    ANY = "one, because the disturbance is the same for all"


class Disturbance(NamedTuple):
    """`act` returns the act for a shape. The sweep fills in its time and its member."""

    whom: Whom
    act: Callable[[Plan], Act]
    phase: Phase | None = None
    """It needs a server in this phase."""
    no_worse_than: str = ""
    """If clients commit again beside an act of this kind, they must also do so beside the disturbance."""
    suspends: frozenset[str] = frozenset()
    """These invariants do not apply."""


def _act(kind: str, lasts: float = 0.0, ttls: float = 0.0) -> Callable[[Plan], Act]:
    """The act lasts so many seconds, and so many times the `ttl`."""
    return lambda shape: Act(0, kind, "", lasts + ttls * shape.ttl)


def _set(changes: Callable[[Plan], Mapping[str, object]]) -> Callable[[Plan], Act]:
    return lambda shape: Act(0, modes.SET, "", other=json.dumps(changes(shape)))


def _other_mode(shape: Plan) -> Mapping[str, object]:
    return {"synchronous_mode": True if shape.mode is Mode.QUORUM else "quorum"}


ONE_REQUEST = 0.015
"""A request is on its way for less than so many seconds."""
_OF_DISKS = frozenset({"enters /sync with every commit", "elected with every commit"})
"""These compare `/sync` with all disks at the instant of its write. The leader cannot know what a person has just
done. What comes of it is judged by "synchronous commits kept"."""
_OF_THE_PAST = frozenset({"told losses are true", "told downtimes are true", "events happened as told"})
"""The event history cannot know what a server has done behind its agent's back, or what a snapshot has undone."""
_BEFORE_COMPARISON = frozenset({"no diverged timeline followed"})
"""Two servers have written a timeline of one number. A standby connects before its agent can have compared their WAL, and
replays nothing. That the agent then finds out is judged by "all standbys stream in the end"."""
_OF_OTHER_DATA = _OF_DISKS | _OF_THE_PAST | _BEFORE_COMPARISON
_OF_ONE_MODE = frozenset({
    "standbys in /sync confirm commits", "voters and names overlap", "only a synchronous standby promoted",
    "leaves /sync before the names", "leaves the names before the voters", "enters /sync with every commit",
    "/sync is full in the end",
})  # fmt: skip
"""These describe `/sync` in the mode with which the history began."""
DISTURBANCES: Mapping[str, Disturbance] = {
    "restart": Disturbance(Whom.ACTOR, _act("restart agent", 1)),
    "aborted-start": Disturbance(Whom.ACTOR, _act(modes.ABORT_START, 1.5)),
    "frozen-agent": Disturbance(Whom.ACTOR, _act("freeze agent", ttls=1.5)),
    "hung-directory": Disturbance(Whom.ACTOR, _act(modes.HANG_FILES, ttls=2)),
    "unwritable-directory": Disturbance(Whom.ACTOR, _act(modes.UNWRITABLE, FOR_GOOD)),
    "late-write": Disturbance(Whom.SENDER, lambda shape: Act(0, modes.DELAY_REQUESTS, "", ONE_REQUEST, number=shape.ttl)),
    "lost-answer": Disturbance(Whom.SENDER, _act("lose replies", ONE_REQUEST)),
    "power-cut": Disturbance(Whom.EACH, _act("lose host", 3)),
    "snapshot": Disturbance(Whom.EACH, _act(modes.REVERT, 3), suspends=_OF_OTHER_DATA),
    "reverted-volume": Disturbance(Whom.EACH, _act(modes.REVERT), Phase.STANDBY, suspends=_OF_OTHER_DATA),
    "started-by-hand": Disturbance(Whom.EACH, _act(modes.START_BY_HAND), Phase.DOWN, suspends=_OF_THE_PAST),
    "promoted-by-hand": Disturbance(Whom.EACH, _act(modes.PROMOTE_BY_HAND), Phase.STANDBY, suspends=_OF_OTHER_DATA),
    "alter-system": Disturbance(Whom.EACH, _act(modes.ALTER_SYSTEM), Phase.PRIMARY, suspends=_OF_DISKS | _OF_THE_PAST),
    "blackout": Disturbance(Whom.ANY, _act("power cut", 3)),
    "pause": Disturbance(Whom.ANY, _act("pause", ttls=1.5)),
    "ttl": Disturbance(Whom.ANY, _set(lambda shape: modes.timing(5.0))),
    "mode": Disturbance(Whom.ANY, _set(_other_mode), suspends=_OF_ONE_MODE),
    "failsafe-off": Disturbance(Whom.ANY, _set(lambda shape: {"failsafe_mode": False})),
    "read-only-dcs": Disturbance(Whom.ANY, _act(modes.ONLY_READS, FOR_GOOD), no_worse_than="cut store from all"),
    "emptied-dcs": Disturbance(Whom.ANY, _act(modes.EMPTY_AT_ONCE)),
}
