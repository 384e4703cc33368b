"""Records in which a command violates one invariant of procedures, and the sound runs that they are made from."""

from dataclasses import replace

from pgctl.model.server.server_state import Phase
from tests.sim.checks import procedures
from tests.sim.example_records import A_LEADS, record
from tests.sim.record_procedures import AdviceFollowed, ChangeTried, Cost, Effect, MemberSight, Ran, Sight, SwitchedOff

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
    return replace(Ran(20, 10, ("pgctl", *line.split()), 0, {"sim": Effect(before, after, cost, NO_PAUSE)}), **fields)


def switched_off(cost: Cost = Cost(), **fields: object) -> SwitchedOff:
    return replace(SwitchedOff(20, 15, frozenset("b"), {"sim": Effect(B_DRAINED, B_DRAINED, cost)}), **fields)


RESTARTS_LEADER = ran("restart --pending", before=B_PENDING, code=None, restart_requests=((12, "a"),))
LEADER_TRIES = ChangeTried(13, "a", SIZE, is_leader=True)
SOUND_EVENTS = {
    procedures.COSTS: (ran("restart b"),),
    procedures.NOT_FIRST: (ChangeTried(11, "b", SIZE), LEADER_TRIES, RESTARTS_LEADER),
    procedures.TRUE: (ran("restart b"),),
    procedures.NOT_MISSED: (switched_off(),),
    procedures.SUCCEEDS: (ran("restart b"),),
    procedures.ADVICE: (AdviceFollowed(20, 10, "b is still drained", "run `pgctl undrain b`", is_gone=True),),
}
_VIOLATING_EVENTS = (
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
)
VIOLATIONS = tuple((invariant, record(*A_LEADS, *events)) for invariant, *events in _VIOLATING_EVENTS)
