"""Handwritten plans, for situations that random ones seldom reach."""

from dataclasses import replace

from tests.sim import callers, modes, swarm
from tests.sim.callers import Caller
from tests.sim.checks import consent, costs, dry_runs, endings, procedures, statements
from tests.sim.generators import LEADER, NAMES, SYNCHRONOUS, Act, Plan
from tests.sim.modes import BATCH, STALL, Mode

DIRTY = Act(5, BATCH, LEADER, 70, number=15.0)


def busy_plan(*acts, **settings):
    return replace(swarm.AS_SET_UP, acts=acts, probes=False, **settings)


CRASH = Act(10.1, "crash server", LEADER)
ASTRAY = Plan(5.0, "", (Act(10.0, "foreign timeline", LEADER, number=30.0), Act(10.2, "lose host", LEADER, 20.0)))
STRANDED = Plan(
    5.0,
    "a",
    (Act(12.0, "cut store", LEADER, 20.0), Act(25.0, "foreign timeline", "b", number=30.0)),
    tags=(("c", "nofailover", True),),
    first="b",
)
"""b leads, and follows a foreign timeline after its demotion. The others are tagged nofailover."""


def work(*kinds: str, **settings) -> Plan:
    """The operator does these things in turn, on the leader a, with the settings of `setup`."""
    acts = (Act(1 + number, kind, LEADER, 2.0, pause=4.0) for number, kind in enumerate(kinds))
    return busy_plan(*acts, first="a", after=0.0, **settings)


TERMINATED = busy_plan(
    Act(1, "pgctl stop", LEADER, 2.0, caller=Caller(trouble=callers.SIGTERM, step=2)), first="a", after=0.0
)
RARE = {
    consent.COVERED: work("pgctl switchover"),
    **dict.fromkeys((each.name for each in endings.INVARIANTS), TERMINATED),
    endings.LOSS_NOTICED: busy_plan(
        Act(1, "pgctl restart MEMBER", "b", caller=Caller(trouble=callers.REQUEST_LOST, step=1)), first="a", after=0.0
    ),
    dry_runs.AGREES: work("pgctl switchover"),
    costs.COSTS: work("pgctl switchover"),
    procedures.NOT_FIRST: work(modes.CHANGE_SIZE, modes.PENDING),
    procedures.TRUE: work("pgctl stop"),
    procedures.NOT_MISSED: work("pgctl drain MEMBER"),
    procedures.SUCCEEDS: work(modes.INSTALL_BINARIES, modes.MINOR_UPGRADE),
    procedures.ADVICE: work(modes.SET_UNUSABLE, modes.PENDING),
    **{each.name: Plan(5.0, "", (), questions=1) for each in statements.INVARIANTS},
    "no checkpoint delays synchronous commits": busy_plan(DIRTY, Act(8, "switchover", SYNCHRONOUS)),
    "a switchover waits for replay": busy_plan(DIRTY, Act(8, "switchover", SYNCHRONOUS)),
    "a rewind finds its WAL": busy_plan(DIRTY, Act(20, "lose host", LEADER, 40)),
    "scheduled restarts take turns": Plan(5.0, "", (Act(1.0, "scheduled restart", LEADER, 15.0, number=2.0),)),
    "a scheduled switchover is kept": Plan(5.0, "", (Act(1.0, "scheduled switchover", LEADER, number=5.0),)),
    "a synchronous standby takes over": Plan(9.0, "", (Act(10.0, "lose host", LEADER, 66.0),), Mode.SYNCHRONOUS),
    "failover goes as predicted": Plan(5.0, "", (Act(10.0, "lose host", LEADER, 40.0),), asks_status=True),
    "no data loss comes true": Plan(5.0, "", (Act(10.0, "lose host", LEADER, 40.0),), Mode.SYNCHRONOUS, asks_status=True),
    "healthy means that clients commit": Plan(
        5.0, "", (Act(5.0, "pause", "a", 40.0), Act(10.0, "lose host", LEADER, 30.0)), Mode.PAUSE, asks_status=True
    ),
    "a stalled standby is replaced": Plan(9.0, "", (Act(10.0, STALL, SYNCHRONOUS, 20.0),), Mode.SYNCHRONOUS),
    "primary without the key stops": Plan(
        5.0,
        "",
        (
            Act(5.0, "pause", "a", 28.0),
            Act(7.0, modes.ISOLATE, LEADER, 30.0),
            Act(20.0, "failover", "b"),
            Act(20.1, "failover", "c"),
        ),
        Mode.PAUSE,
    ),
    "failsafe promises kept": Plan(
        15.0,
        "",
        (
            Act(10.0, "cut store", LEADER, 60.0),
            Act(30.0, "lose host", LEADER, 40.0),
        ),
        Mode.FAILSAFE,
    ),
    "nofailover standby never leads": Plan(5.0, "a", (Act(10.0, "lose host", LEADER, 40.0),)),
    "another cluster's data untouched": Plan(5.0, "", tuple(Act(10.0, "replace data", name, 5.0) for name in NAMES)),
    "failed bootstrap frees initialize": Plan(
        5.0, "", (), bootstrap_acts=tuple(Act(0.1, "fail jobs", name, 3.0) for name in NAMES)
    ),
    "a plain fault is explained": Plan(5.0, "", (CRASH,)),
    "every change or an error": Plan(5.0, "", (Act(15.0, "switchover", LEADER),), Mode.LOGICAL),
    "routine work is quiet": Plan(5.0, "", (Act(10.0, "switchover", LEADER),)),
    "free key is taken": Plan(5.0, "", (Act(10.0, "lose host", LEADER, 40.0),)),
    "key released when start fails": Plan(5.0, "", (Act(10.0, "fail jobs", LEADER, 40.0), CRASH), primary_start_timeout=4.0),
    "the fittest member leads": Plan(5.0, "", (Act(10.0, "power cut", LEADER, 8.0),), after=45.0),
    "no foreign timeline": ASTRAY,
    "a hanging promotion ends": Plan(
        5.0,
        "",
        (Act(10.0, "promotion hangs", "a", 90.0), Act(12.0, "lose host", LEADER, 20.0)),
        primary_start_timeout=4.0,
        tags=(("a", "failover_priority", 2),),
    ),
    "foreign timeline never leads": ASTRAY,
    "stranded cluster asks for help": STRANDED,
    "clients commit while a fault lasts": busy_plan(lasting=(Act(0, "lose host", LEADER),), downtime=12.0),
    "only the last leader resumes": busy_plan(Act(3, "cut store from all", LEADER, 40), Act(8, "lose host", LEADER, 3)),
    "end of pause is noticed": Plan(5.0, "", (Act(10.0, "pause", "a", 10.0),)),
}
"""Invariants that few histories put to the test, with one that does."""
