"""What one more member or slot costs, in calls of functions: a count is the same on every machine, and a time is not."""

import itertools
import select
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pgctl.ha.slots import slot_changes
from pgctl.model.failover import failover_outcome
from pgctl.model.failover.election import Election
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.sync import SyncState
from tests.unit.sized_cluster import END, SOON, Size, agent_of, command, cycle, member, name_of

NEW_POSITIONS = itertools.count(2 * END)
"""A member's key with one of these is in no cache of an earlier test."""


def calls(run: Callable[[], object]) -> int:
    """How many functions are called, Python's own included."""
    count = 0

    def note(_frame: Any, event: str, _argument: object) -> None:
        nonlocal count
        count += event in ("call", "c_call")

    sys.setprofile(note)
    try:
        run()
    finally:
        sys.setprofile(None)
    return count


def cycle_calls(size: Size, phase: Phase) -> int:
    """Of a cycle in which all has moved."""
    work = cycle(size, phase)
    work.before()
    return calls(work.run)


@pytest.mark.parametrize("phase", [Phase.PRIMARY, Phase.STANDBY])
@pytest.mark.parametrize("members", [3, 40])
def test_a_slot_costs_a_cycle_the_same_however_many_members_and_slots_there_are(phase: Phase, members: int) -> None:
    few, many = (cycle_calls(Size(members=members, slots=slots), phase) for slots in (20, 220))
    assert (many - few) / 200 < 80


def planning_calls(slots: int, plan: Callable[[Any], object]) -> int:
    """Of a standby that has all its slots."""
    agent = agent_of(Size(slots=slots), Phase.STANDBY)
    agent.loop.turn()
    return calls(lambda: plan(agent.services.published_state.last_view))


@pytest.mark.parametrize(
    "plan", [slot_changes.missing_for_leader, partial(slot_changes.plan, leading=False, writes_wait=True)]
)
def test_no_slot_is_examined_while_writes_wait(plan: Callable[[Any], object]) -> None:
    assert (planning_calls(220, plan) - planning_calls(20, plan)) / 200 < 2


def election_calls(members: int) -> int:
    """Of the election that a failing synchronous leader plays through."""
    standbys = [PeerStatus(name_of(number), reachable=True, lsn=END, timeline=1) for number in range(1, members)]
    sync = SyncState(name_of(0), (name_of(1),))
    cluster = Cluster("prod", settings=Settings(synchronous_mode=SyncMode.ON), sync=sync)
    return calls(lambda: failover_outcome.outcome(Election(cluster), standbys))


def test_an_election_judges_only_the_members_in_sync_for_each_other_member() -> None:
    assert election_calls(40) / 40**2 < 100


def reading_calls(size: Size) -> int:
    """Of a reading of the DCS in which one member has moved. A cycle does that in another thread, which is not counted."""
    agent = agent_of(size, Phase.STANDBY)
    agent.store.read(budget=SOON)
    agent.write("members/m01", member(1, next(NEW_POSITIONS)))
    return calls(lambda: agent.store.read(budget=SOON))


@pytest.mark.parametrize("size", [Size(changes=1000), Size(slots=1000), Size(settings=100)])
def test_a_reading_parses_no_long_document_again_because_a_member_has_moved(size: Size) -> None:
    assert reading_calls(size) < reading_calls(Size()) + 100


def test_the_list_of_members_reads_no_journal(tmp_path: Path) -> None:
    """Of 200 changes of leader it reads the lines of the history, and not the events, which cost more."""
    command(Size(), "list", tmp_path).run()  # loads the modules
    few, many = (calls(command(Size(changes=changes), "list", tmp_path).run) for changes in (20, 220))
    assert (many - few) / 200 < 100


class SynchronousLeader:
    """The leader of 20 members, each of which has written its key. It runs a cycle whenever its watch wakes it."""

    def __init__(self) -> None:
        self.agent = agent_of(Size(members=20, synchronous=True), Phase.PRIMARY)
        self.agent.shared_store.listeners.append(self.agent.watcher.on_change)
        for place in range(1, 20):
            self.cycles_after(f"members/{name_of(place)}", member(place, END))

    def cycles_after(self, key: str, text: str) -> int:
        self.agent.write(key, text)
        cycles = 0
        while select.select([self.agent.wakeup.fileno()], [], [], 0)[0]:
            self.agent.loop.turn()
            cycles += 1
        return cycles


def test_standbys_that_only_move_on_cost_a_synchronous_leader_no_cycle() -> None:
    leader = SynchronousLeader()
    assert sum(leader.cycles_after(f"members/{name_of(place)}", member(place, END + 8192)) for place in range(1, 20)) == 0


@pytest.mark.parametrize(
    ("old", "new"),
    [('"running"', '"stopping"'), ('"xlog_location"', '"nothing"'), ('"timeline"', '"tags":{"nosync":true},"timeline"')],
)
def test_any_other_change_of_a_standby_wakes_a_synchronous_leader_and_so_does_its_end(old: str, new: str) -> None:
    leader = SynchronousLeader()
    assert leader.cycles_after("members/m07", member(7, END + 1).replace(old, new))
    assert leader.cycles_after("members/m07", member(7, END + 2))


def test_a_key_that_the_last_cycle_has_missed_wakes_a_synchronous_leader() -> None:
    leader = SynchronousLeader()
    watcher = leader.agent.watcher
    watcher.awaited = replace(watcher.awaited, known_members=watcher.awaited.known_members - {"m07"})
    assert leader.cycles_after("members/m07", member(7, END + 1))


def test_positions_wake_a_synchronous_leader_while_a_switchover_is_requested() -> None:
    leader = SynchronousLeader()
    leader.cycles_after("failover", '{"leader":"a","member":"m07","scheduled_at":"2099-01-01T00:00:00+00:00"}')
    assert leader.cycles_after("members/m07", member(7, END + 1))
