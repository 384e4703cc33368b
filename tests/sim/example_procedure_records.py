"""Records in which a command violates one invariant of procedures, and the sound runs that they are made from."""

from dataclasses import replace

from pgctl.model.server.server_state import Phase
from tests.sim import callers
from tests.sim.checks import consent, endings, procedures
from tests.sim.example_records import A_LEADS, record
from tests.sim.record_procedures import (
    AdviceFollowed,
    ChangeTried,
    Cost,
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
NO_PAUSE = "b will be restarted, and stream again. Writes will not pause. No data will be lost."


def changed(sight: Sight, name: str, **fields: object) -> Sight:
    return sight._replace(members={**sight.members, name: sight.members[name]._replace(**fields)})


B_RESTARTED = changed(SOUND, "b", starts=2)
B_PENDING = changed(SOUND, "b", changes=frozenset({SIZE}), pending=frozenset({SIZE}))
B_DRAINED = changed(SOUND, "b", is_drained=True)


def ran(line: str, after: Sight = B_RESTARTED, cost: Cost = Cost(), before: Sight = SOUND, **fields: object) -> Ran:
    return replace(
        Ran(20, 10, ("pgctl", *line.split()), 0, {"sim": Effect(before, after, cost, NO_PAUSE)}, label="run1"), **fields
    )


def switched_off(cost: Cost = Cost(), **fields: object) -> SwitchedOff:
    return replace(SwitchedOff(20, 15, frozenset("b"), {"sim": Effect(B_DRAINED, B_DRAINED, cost)}), **fields)


RESTARTS_LEADER = ran("restart --pending", before=B_PENDING, code=None, requests=(Request(12, "a", "POST /restart"),))
LEADER_TRIES = ChangeTried(13, "a", SIZE, is_leader=True)
TO_B = Request(12, "b", "POST /restart")
SAID_YES = {"consented_at": 11, "announcement": NO_PAUSE, "requests": (TO_B,)}
FOR_FLEET = SAID_YES | {"announcement": "sim: b, a (the leader)\nIn each cluster, writes pause for a switchover."}
STOPS_B = StoppedOnRequest(13, "run1", "b", primary="a")
B_UNAWARE = changed(SOUND, "b", is_unaware=True)
STANDBY_CLUSTER = SOUND._replace(is_standby_cluster=True, remote_accepts_writes=True)
TIMED_OUT = {"trouble": callers.DEADLINE, "troubled_at": 19, "requests": (TO_B,)}
ARRIVES_LATE = RequestAccepted(25, "run1", TO_B, arrived_at=25)
SWITCHES = (StoppedOnRequest(13, "run1", "a", primary="a"), ran("switchover", code=3, **TIMED_OUT))


def advised(line: str, cost: Cost = Cost()) -> Ran:
    return ran(line, cost=cost, began=20, at=30, label="run2", advised_by="run1")


SOUND_EVENTS = {
    consent.COVERED: (STOPS_B, ran("restart b", **SAID_YES)),
    endings.NAMED: (ran("restart b", code=1, output="requested, and may still happen: the restart of b"), ARRIVES_LATE),
    endings.IN_TIME: (ran("restart b", code=3, **TIMED_OUT),),
    endings.UNKNOWN: (ran("restart b", code=3, **TIMED_OUT),),
    endings.SAFE_ADVICE: (*SWITCHES, advised("flush switchover")),
    procedures.COSTS: (ran("restart b"),),
    procedures.NOT_FIRST: (ChangeTried(11, "b", SIZE), LEADER_TRIES, RESTARTS_LEADER),
    procedures.TRUE: (ran("restart b"),),
    procedures.NOT_MISSED: (switched_off(),),
    procedures.SUCCEEDS: (ran("restart b"),),
    procedures.ADVICE: (AdviceFollowed(20, 10, "b is still drained", "run `pgctl undrain b`", is_gone=True),),
}
_VIOLATING_EVENTS = (
    (consent.COVERED, replace(STOPS_B, primary="b"), ran("restart b", **SAID_YES)),
    (consent.COVERED, replace(STOPS_B, member="c"), ran("restart b", **SAID_YES)),
    (consent.COVERED, STOPS_B, STOPS_B, ran("restart b", **SAID_YES)),
    (consent.COVERED, STOPS_B, STOPS_B, ran("restart --pending --all", **FOR_FLEET)),
    (consent.COVERED, replace(STOPS_B, member="c"), ran("restart --pending --all", **FOR_FLEET)),
    (consent.COVERED, STOPS_B, ran("stop", **SAID_YES)),
    (
        consent.COVERED,
        ran("promote-cluster", before=STANDBY_CLUSTER, consented_at=11, announcement="The remote primary has stopped"),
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
    (procedures.COSTS, ran("restart --pending", cost=Cost(lost_commits=1), before=B_UNAWARE)),
    (procedures.COSTS, ran("restart --pending", cost=Cost(interruptions=1), before=B_UNAWARE)),
    (procedures.COSTS, ran("restart --pending", changed(SOUND, "c", starts=2), before=B_UNAWARE)),
    (procedures.TRUE, ran("restart b", cost=Cost(lost_commits=1), **SAID_YES)),
    (procedures.COSTS, ran("recover", SOUND, Cost(destroyed_commits=1), announcement="Today's data is kept on a")),
    (consent.COVERED, STOPS_B, ran("start")),
    (procedures.TRUE, ran("restart b", dry_run_requests=(TO_B,))),
    (procedures.TRUE, ran("restart b --scheduled +1h", requests=(TO_B,))),
    (procedures.TRUE, ran("pause --wait")),
    (procedures.TRUE, ran("recover --member b --only")),
    (procedures.TRUE, ran("promote-cluster", STANDBY_CLUSTER)),
    (procedures.COSTS, ran("restart b", cost=Cost(interruptions=1))),
    (procedures.COSTS, ran("restart b", cost=Cost(longest_gap=5.0))),
    (procedures.COSTS, ran("restart b", cost=Cost(lost_commits=1))),
    (procedures.COSTS, ran("restart b", cost=Cost(needless_downtime=29.0))),
    (procedures.COSTS, ran("restart b", changed(SOUND, "b", starts=3))),
    (procedures.COSTS, ran("restart b", changed(B_RESTARTED, "c", starts=2))),
    (procedures.COSTS, ran("restart b", B_RESTARTED._replace(leader="c"))),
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
    (procedures.SUCCEEDS, ran("reinit a", code=1, dry_run_code=0)),
    (procedures.ADVICE, AdviceFollowed(20, 10, "b is still drained", "run `pgctl undrain b`", is_gone=False)),
    (
        procedures.ADVICE,
        STOPS_B,
        ChangeTried(14, "c", SIZE, is_requested=False, works=False),
        AdviceFollowed(20, 10, "b is the leader", "Use `pgctl switchover` first.", is_gone=False),
    ),
)
VIOLATIONS = tuple((invariant, record(*A_LEADS, *events)) for invariant, *events in _VIOLATING_EVENTS)
