"""One member's steps in a restart that is scheduled for several. `tests/sim/test_restarts.py` plays whole ones."""

from dataclasses import replace

import pytest

from pgctl.agent.commands import restart_turns
from pgctl.agent.commands.scheduled_restart import Dropped
from pgctl.model.members.member import Member, PendingParameter, Stage, State
from pgctl.model.overview import restarts
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from tests.unit.agent.command_client import planned, view

WAITING, CLAIMED, RESTARTING, FAILED = Stage


def member(name, stage, **fields):
    return Member(name, state=State.RUNNING, scheduled_restart=planned(stage=stage, **fields))


def cluster(*members):
    return Cluster("prod", leader=Leader("z", Revision(1)), members=members)


def step(stage, *members, late=0):
    seen = view(cluster=cluster(*members))
    seen = replace(seen, wall=seen.wall + late)
    restart = planned(stage=stage)
    return restart_turns.next_stage(restart, seen, restart_turns.observe(restart, seen, None), busy=False)


@pytest.mark.parametrize(
    ("stage", "published", "other", "expected"),
    [
        (WAITING, WAITING, member("b", WAITING), CLAIMED),
        (CLAIMED, CLAIMED, member("b", WAITING), RESTARTING),
        (CLAIMED, WAITING, member("b", WAITING), None),
        (CLAIMED, CLAIMED, member("b", CLAIMED), None),
        (CLAIMED, CLAIMED, Member("b", state=State.RESTARTING), None),
        (CLAIMED, CLAIMED, member("0", CLAIMED), WAITING),
        (WAITING, WAITING, member("b", WAITING, schedule="1971-01-01T00:00:00+00:00"), WAITING),
        (WAITING, WAITING, member("0", WAITING, schedule="2099-01-01T00:00:00+00:00"), CLAIMED),
        (WAITING, WAITING, member("b", FAILED), Dropped("the restart of b failed")),
    ],
)
def test_a_member_begins_only_when_it_has_read_its_own_claim_and_no_other(stage, published, other, expected):
    assert step(stage, member("a", published), other) == expected


def test_a_member_that_may_have_missed_a_claim_gives_up():
    assert step(WAITING, member("a", WAITING), late=60) == Dropped("its agent did not read the DCS for 60 s")


def test_a_standby_has_at_most_one_turn_before_the_leader_lowers_a_limit():
    changes = (PendingParameter("max_connections", "100", "90"), PendingParameter("huge_pages", "try", "off"))
    members = (member("a", WAITING, second_turn=True), member("b", WAITING), member("z", WAITING))
    pending = cluster(*(each._replace(pending_restart_reason=changes) for each in members))
    assert restarts.scheduled_turns(pending) == ("b", "z", "a", "b")


@pytest.mark.parametrize(("stage", "expected"), [(RESTARTING, WAITING), (WAITING, Dropped("its turn did not come for 3 h"))])
def test_a_long_turn_is_waited_for_and_one_that_never_begins_is_not(stage, expected):
    restart = planned(stage=WAITING)
    first = view(cluster=cluster(member("0", stage), member("a", WAITING)))
    later = replace(first, now=first.now + 3 * 3600)
    seen = restart_turns.observe(restart, first, None)._replace(read_at=later.now)
    assert restart_turns.next_stage(restart, later, restart_turns.observe(restart, later, seen), busy=False) == expected


PENDING = {"pending_restart": True, "pending_restart_reason": (PendingParameter("huge_pages", "try", "on"),)}


@pytest.mark.parametrize(
    ("standbys", "expected"),
    [
        ([Member("b", state=State.RUNNING)], CLAIMED),
        ([Member("b", state=State.RUNNING, **PENDING)], Dropped("no standby was seen to run with the pending settings")),
        ([Member("b", state=State.STOPPED)], Dropped("no standby was seen to run with the pending settings")),
        ([], Dropped("no standby was seen to run with the pending settings")),  # its key has expired, and its slot is kept
        (None, CLAIMED),  # there never was one
    ],
)
def test_the_leader_is_not_the_first_to_try_a_change_when_its_turn_comes(standbys, expected):
    members = (member("a", WAITING)._replace(**PENDING), *(standbys or ()))
    status = Status(retain_slots=() if standbys is None else ("a", "b"))
    seen = view(cluster=Cluster("prod", leader=Leader("a", Revision(1)), members=members, status=status))
    restart = planned(stage=WAITING)
    assert restart_turns.next_stage(restart, seen, restart_turns.observe(restart, seen, None), busy=False) == expected
