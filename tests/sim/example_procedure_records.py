"""Records in which a command violates one invariant of procedures, and the sound runs that they are made from."""

from dataclasses import replace

from pgctl.model.overview import announcement
from pgctl.model.overview.announcement import NO_LOSS, NO_WAIT, Announcement, WritesWait
from pgctl.model.server.server_state import Phase
from tests.sim import callers, modes
from tests.sim.checks import consent, costs, dry_runs, endings, procedures
from tests.sim.example_records import A_LEADS, record
from tests.sim.record import JobStarted, KeySet, LastingFault
from tests.sim.record_agents import AgentBegan
from tests.sim.record_procedures import (
    NOTHING,
    AdviceFollowed,
    Aftermath,
    ChangeTried,
    Cost,
    DryRun,
    Effect,
    MemberSight,
    Ran,
    Request,
    RequestAccepted,
    Sight,
    StoppedOnRequest,
    SwitchedOff,
)

SIZE = "shared_buffers=1GB"
PRIMARY = MemberSight(Phase.PRIMARY, receives=False)
SOUND = Sight("a", {"a": PRIMARY, "b": MemberSight(), "c": MemberSight()})
NO_PAUSE = Announcement("restart", ("b will be restarted, and stream.",), WritesWait(NO_WAIT), NO_LOSS, keeps_commits=True)
SHORT_PAUSE = NO_PAUSE._replace(steps=("a will be restarted.",), writes=WritesWait("Writes will pause for 0.5 s.", 0.5))
RECOVERY = Announcement("recovery", ("After that, a stops and b is promoted.", "Today's data is kept on a."))


def costing(what: str, amount: float = 0.0, action: str = "failover") -> Announcement:
    return Announcement(action, costs=(announcement.Cost(what, amount),))


def changed(sight: Sight, name: str, **fields: object) -> Sight:
    return sight._replace(members={**sight.members, name: sight.members[name]._replace(**fields)})


B_RESTARTED = changed(SOUND, "b", starts=2)
B_PENDING = changed(SOUND, "b", changes=frozenset({SIZE}), pending=frozenset({SIZE}))
B_DRAINED = changed(SOUND, "b", is_drained=True)


def ran(line: str, after: Sight = B_RESTARTED, cost: Cost = Cost(), before: Sight = SOUND, **fields: object) -> Ran:
    effects = {"sim": Effect(before, after, cost)}
    return replace(Ran(20, 10, ("pgctl", *line.split()), 0, effects, label="run1", announcement=NO_PAUSE), **fields)


def dry_run(code: int = 0, announced: Announcement = NO_PAUSE, *requests: Request) -> DryRun:
    return DryRun(code, announced, {"sim": SOUND}, requests)


def switched_off(cost: Cost = Cost(), **fields: object) -> SwitchedOff:
    return replace(SwitchedOff(20, 15, frozenset("b"), {"sim": Effect(B_DRAINED, B_DRAINED, cost)}), **fields)


RESTARTS_LEADER = ran("restart --pending", before=B_PENDING, code=None, requests=(Request(12, "a", "POST /restart"),))
LEADER_TRIES = ChangeTried(13, "a", SIZE, is_leader=True)
TO_B = Request(12, "b", "POST /restart")
SAID_YES = {"answered_at": 11, "requests": (TO_B,)}
FOR_FLEET = SAID_YES | {"announcement": SHORT_PAUSE._replace(steps=("sim: b, a (the leader)",))}
STOPS_B = StoppedOnRequest(13, "run1", "b", primary="a")
B_UNAWARE = changed(SOUND, "b", is_unaware=True)
STANDBY_CLUSTER = SOUND._replace(is_standby_cluster=True, remote_accepts_writes=True)
TIMED_OUT = {"trouble": callers.DEADLINE, "troubled_at": 19, "requests": (TO_B,)}
ARRIVES_LATE = RequestAccepted(25, "run1", TO_B, arrived_at=25)
SWITCHES = (StoppedOnRequest(13, "run1", "a", primary="a"), ran("switchover", code=3, **TIMED_OUT))
STOPS_A = SWITCHES[0]
STOPS_A_AGAIN = (JobStarted(15, "a", "Stop", "lead.70", paused=False), replace(STOPS_A, at=16))
SWITCHED = ran("switchover", announcement=SHORT_PAUSE, **SAID_YES)
LOST = {"trouble": callers.REQUEST_LOST, "troubled_at": 12, "requests": (TO_B,), "code": 3}
C_IS_LOST = LastingFault(5, "lose host", "c", 90)
WITHOUT_C = changed(SOUND._replace(is_sound=False), "c", phase=Phase.DOWN, is_well=False, has_lasting_fault=True)
TWICE_IN_VAIN = ran(modes.PENDING.removeprefix("pgctl "), changed(B_PENDING, "b", starts=3), requests=(TO_B,))
B_READS_ARCHIVE = changed(STANDBY_CLUSTER, "b", should_stream=False)


def advised(line: str, cost: Cost = Cost()) -> Ran:
    return ran(line, cost=cost, began=20, at=30, label="run2", advised_by="run1")


SOUND_EVENTS = {
    consent.COVERED: (STOPS_B, ran("restart b", **SAID_YES)),
    endings.NAMED: (ran("restart b", code=1, output="requested, and may still happen: the restart of b"), ARRIVES_LATE),
    endings.IN_TIME: (ran("restart b", code=3, **TIMED_OUT),),
    endings.UNKNOWN: (ran("restart b", code=3, **TIMED_OUT),),
    endings.SAFE_ADVICE: (*SWITCHES, advised("flush switchover")),
    endings.LOSS_NOTICED: (ran("restart b", idle=30.0, **LOST),),
    dry_runs.AGREES: (STOPS_B, ran("restart b", dry_run=dry_run(), **SAID_YES)),
    costs.COSTS: (C_IS_LOST, ran("restart a --force", WITHOUT_C, Cost(1, 0.9), WITHOUT_C, announcement=SHORT_PAUSE)),
    procedures.NOT_FIRST: (ChangeTried(11, "b", SIZE), LEADER_TRIES, RESTARTS_LEADER),
    procedures.TRUE: (ran("restart b"),),
    procedures.NOT_MISSED: (switched_off(),),
    procedures.SUCCEEDS: (ran("restart b"),),
    procedures.ADVICE: (AdviceFollowed(20, 10, "b is still drained", "run `pgctl undrain b`", is_gone=True),),
}
_VIOLATING_EVENTS = (
    (dry_runs.AGREES, ran("restart b", dry_run=dry_run(0, NO_PAUSE, TO_B))),
    (dry_runs.AGREES, ran("reinit a", code=1, dry_run=dry_run(0))),
    (dry_runs.AGREES, ran("restart b", dry_run=dry_run(1))),
    (dry_runs.AGREES, STOPS_B, ran("restart b", code=1, dry_run=dry_run(1, NOTHING))),
    (dry_runs.AGREES, STOPS_A, ran("restart --force", code=1, dry_run=dry_run(1, SHORT_PAUSE))),
    (dry_runs.AGREES, ran("restart", dry_run=dry_run(), announcement=SHORT_PAUSE, **SAID_YES)),
    (endings.LOSS_NOTICED, ran("restart b", idle=670.0, **LOST)),
    (endings.UNKNOWN, C_IS_LOST, ran("restart b", WITHOUT_C, before=WITHOUT_C, code=3, requests=(TO_B,))),
    (procedures.SUCCEEDS, C_IS_LOST, ran("restart b", WITHOUT_C, before=WITHOUT_C, code=1, idle=420.0)),
    (procedures.TRUE, C_IS_LOST, ran("restart b", changed(WITHOUT_C, "b", starts=2, receives=False), before=WITHOUT_C)),
    (procedures.NOT_FIRST, LEADER_TRIES, replace(RESTARTS_LEADER, words=("pgctl", "restart", "--role", "primary"))),
    (procedures.NOT_FIRST, LEADER_TRIES, replace(RESTARTS_LEADER, announcement=costing("a restart of a out of turn"))),
    (costs.COSTS, C_IS_LOST, ran("restart a --force", WITHOUT_C, Cost(1, 600.0), WITHOUT_C, announcement=SHORT_PAUSE)),
    (costs.COSTS, ran("failover b", SOUND, Cost(lost_commits=9), announcement=costing("the loss of the WAL", 512))),
    (costs.COSTS, ran("failover b", SOUND._replace(leader="c"), announcement=costing("the promotion of b"))),
    (costs.COSTS, ran("restart b", code=None), Aftermath(30, "run1", {"sim": Effect(SOUND, SOUND, Cost(1))})),
    (costs.COSTS, TWICE_IN_VAIN, replace(TWICE_IN_VAIN, label="run2")),
    (costs.COSTS, ran("promote-cluster", before=B_READS_ARCHIVE, announcement=Announcement("promotion"))),
    (consent.COVERED, C_IS_LOST, STOPS_A, ran("restart --force", WITHOUT_C, before=WITHOUT_C)),
    (consent.COVERED, STOPS_A, ran("drain b", announcement=costing("a switchover of sim", action="drain"))),
    (
        consent.COVERED,
        KeySet(11, "c"),
        StoppedOnRequest(13, "run1", "c", primary="c"),
        ran("recover", announcement=RECOVERY, **SAID_YES),
    ),
    (consent.COVERED, replace(STOPS_B, primary="b"), ran("restart b", **SAID_YES)),
    (consent.COVERED, replace(STOPS_B, member="c"), ran("restart b", **SAID_YES)),
    (consent.COVERED, STOPS_B, STOPS_B, ran("restart b", **SAID_YES)),
    (consent.COVERED, STOPS_A, *STOPS_A_AGAIN, SWITCHED),
    (consent.COVERED, STOPS_A, AgentBegan(14, "a"), replace(STOPS_A, at=16), SWITCHED),
    (consent.COVERED, STOPS_A, KeySet(13.5, "b"), AgentBegan(14, "a"), *STOPS_A_AGAIN, SWITCHED),
    (consent.COVERED, STOPS_B, STOPS_B, ran("restart --pending --all", **FOR_FLEET)),
    (consent.COVERED, replace(STOPS_B, member="c"), ran("restart --pending --all", **FOR_FLEET)),
    (consent.COVERED, STOPS_B, ran("stop", **SAID_YES)),
    (
        consent.COVERED,
        ran(
            "promote-cluster",
            before=STANDBY_CLUSTER,
            announcement=Announcement("", ("The remote primary has stopped",)),
            requests=(TO_B,),
        ),
    ),
    (endings.NAMED, ran("restart b", code=1), ARRIVES_LATE),
    (endings.NAMED, ran("restart", code=4, output="requested, and may still happen: the restart of c"), ARRIVES_LATE),
    (endings.NAMED, STOPS_B, ran("restart b", code=1, output="error: interrupted, and nothing was changed")),
    (endings.IN_TIME, ran("restart b", code=3, **TIMED_OUT | {"troubled_at": 11, "at": 12.5})),
    (endings.IN_TIME, ran("restart b", code=3, **TIMED_OUT | {"troubled_at": 13, "trouble": callers.SIGTERM})),
    (endings.UNKNOWN, ran("restart b", code=3, **TIMED_OUT | {"requests": ()})),
    (endings.UNKNOWN, ran("restart b", code=3, requests=(TO_B,))),
    (endings.UNKNOWN, ran("restart b", code=3, **TIMED_OUT | {"trouble": callers.STDOUT_FAILS})),
    (endings.SAFE_ADVICE, *SWITCHES, StoppedOnRequest(22, "run2", "b", primary="b"), advised("switchover")),
    (endings.SAFE_ADVICE, *SWITCHES, advised("failover c", Cost(lost_commits=1))),
    (costs.COSTS, ran("restart --pending", cost=Cost(lost_commits=1), before=B_UNAWARE)),
    (costs.COSTS, ran("restart --pending", cost=Cost(interruptions=1), before=B_UNAWARE)),
    (costs.COSTS, ran("restart --pending", changed(SOUND, "c", starts=2), before=B_UNAWARE)),
    (procedures.TRUE, ran("restart b", cost=Cost(lost_commits=1), **SAID_YES)),
    (costs.COSTS, ran("recover", SOUND, Cost(destroyed_commits=1), announcement=RECOVERY)),
    (consent.COVERED, STOPS_B, ran("start", announcement=Announcement("start"))),
    (procedures.TRUE, ran("restart b --scheduled +1h", requests=(TO_B,))),
    (procedures.TRUE, ran("pause --wait")),
    (procedures.TRUE, ran("recover --member b --only")),
    (procedures.TRUE, ran("promote-cluster", STANDBY_CLUSTER)),
    (costs.COSTS, ran("restart b", cost=Cost(interruptions=1))),
    (costs.COSTS, ran("restart b", cost=Cost(longest_gap=5.0))),
    (costs.COSTS, ran("restart b", cost=Cost(lost_commits=1))),
    (costs.COSTS, ran("restart b", cost=Cost(needless_downtime=29.0))),
    (costs.COSTS, ran("restart b", changed(SOUND, "b", starts=3))),
    (costs.COSTS, ran("restart b", changed(B_RESTARTED, "c", starts=2))),
    (costs.COSTS, ran("restart b", B_RESTARTED._replace(leader="c"))),
    (procedures.NOT_FIRST, LEADER_TRIES, RESTARTS_LEADER),
    (procedures.NOT_FIRST, ChangeTried(11, "c", SIZE, works=False), LEADER_TRIES, RESTARTS_LEADER),
    (procedures.TRUE, ran("restart b", SOUND)),
    (procedures.TRUE, ran("restart b", changed(B_RESTARTED, "b", receives=False))),
    (procedures.TRUE, ran("restart --pending", B_PENDING, before=B_PENDING)),
    (procedures.TRUE, ran("switchover b")),
    (procedures.TRUE, ran("reinit b --wait")),
    (procedures.TRUE, ran("drain b", changed(B_DRAINED, "b", is_synchronous=True))),
    (procedures.TRUE, ran("undrain b", B_DRAINED)),
    (procedures.TRUE, ran("stop")),
    (procedures.TRUE, ran("start", SOUND._replace(is_paused=True))),
    (procedures.TRUE, ran("upgrade", changed(SOUND, "a", has_old_binaries=True))),
    (procedures.NOT_MISSED, switched_off(Cost(longest_gap=5.0))),
    (procedures.NOT_MISSED, switched_off(Cost(disturbed=frozenset("bc")))),
    (procedures.NOT_MISSED, switched_off(readable=frozenset("b"))),
    (procedures.SUCCEEDS, ran("restart b", code=1)),
    (procedures.SUCCEEDS, ran("restart b", idle=60.0)),
    (procedures.ADVICE, AdviceFollowed(20, 10, "b is still drained", "run `pgctl undrain b`", is_gone=False)),
    (
        procedures.ADVICE,
        STOPS_B,
        ChangeTried(14, "c", SIZE, is_requested=False, works=False),
        AdviceFollowed(20, 10, "b is the leader", "Use `pgctl switchover` first.", is_gone=False),
    ),
)
VIOLATIONS = tuple((invariant, record(*A_LEADS, *events)) for invariant, *events in _VIOLATING_EVENTS)
