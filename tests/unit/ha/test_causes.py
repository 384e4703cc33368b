"""The cause of an outage, and what it has lost, can still be read after the cluster has healed."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.reporting import event_history
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import SetSlots
from pgctl.ha.types.jobs import StartStandby
from pgctl.ha.types.memory import Memory
from pgctl.model.event_history import events, leader_change, retention
from pgctl.model.event_history.events import Event, EventHistory, Reported, WriteDowntime
from pgctl.model.server.error_messages import ErrorMessage
from pgctl.model.server.server_config import ServerConfig, SlotPlan
from pgctl.model.server.server_state import ControlData, Phase, ServerState, Slot
from pgctl.model.wal.history import History, HistoryLine
from tests.unit.ha.journals import AT, begun, did, view

PANIC = "PANIC: could not fsync file"
GUESS = leader_change.lost_host_cause("a")


def event(second, what, member="a", **fields):
    return Event(events.stamp(AT + second), what, member, **fields)


FAILOVER = event(50, "failover", "b", source="a", target="b", timeline=2, cause=GUESS, refused=WriteDowntime(8, 9))


def down(state, **fields):
    return ServerState(Phase.DOWN, control=ControlData(state, "1", 1000, 1), timeline=1, **fields)


def recorded(*cycles, memory=Memory()):
    """Returns the events in the key of a after these cycles, each of which is given by fields of its view."""
    for fields in cycles:
        memory = update_memory.update(replace(view(me="a", memory=memory), **fields))
    return events.read_list([events.to_mapping(each) for each in memory.of(OwnEvents).recent_events])


def cause(*reports):
    return leader_change.cause(EventHistory((FAILOVER, *reports)), FAILOVER)


@pytest.mark.parametrize(("second", "is_quoted"), [(0, False), (42, True), (52, True), (90, False)])
def test_a_crash_is_recorded_once_and_quoted_by_its_failover(second, is_quoted):
    logged = [ErrorMessage("crash", message, first=AT + second) for message in (PANIC, "LOG: terminated by signal 6")]
    (crash,) = recorded({"crashes": logged}, {"crashes": [each._replace(times=2) for each in logged]})
    assert (crash.what, crash.why) == ("crash", PANIC)
    assert (PANIC in cause(crash)) is is_quoted
    assert cause(crash._replace(member="c")) == GUESS


@pytest.mark.parametrize(
    ("found", "text"),
    [
        ({"server": down("shut down"), "missed_deadline": 45.0}, "a's agent did not renew its lease"),
        ({"server": down("in production", wal_written_at=AT + 41), "now": 20.0}, "booted at 2023-11-14 22:14:40 UTC"),
        ({"server": down("in production", wal_written_at=AT + 41)}, GUESS),
        ({"server": down("shut down in recovery"), "missed_deadline": 45.0}, GUESS),
    ],
)
def test_what_a_new_agent_finds_replaces_the_guess(found, text):
    reports = recorded(found, found)
    assert text in cause(*reports)
    assert len(reports) == (text != GUESS)


def test_a_host_whose_primary_was_stopped_later_was_not_lost():
    assert "stopped only at 2023-11-14 22:14:20" in cause(event(60, "demotion", rule="follow.10"))
    assert cause(event(55, "rewind"), event(60, "demotion", rule="lead.70")) == GUESS


def test_a_stop_is_kept_until_the_event_history_has_it():
    stop = event(45, "demotion", rule="cut.20")
    later = [event(second, "cancelled") for second in range(60, 90)]
    kept = recorded({"ended_requests": later}, memory=Memory().put(OwnEvents(recent_events=(stop,))))
    assert kept == (stop, *later[1 - retention.MAX_RECENT_EVENTS :])
    stored = view(known=EventHistory(kept, Reported(members={"a": kept[-1].at}), True)).cluster
    assert recorded({"cluster": stored}, memory=Memory().put(OwnEvents(recent_events=kept))) == tuple(later[-3:])


def loss(*stored, switch=HistoryLine(1, 1120, "")):
    seen = view(known=EventHistory(stored, Reported("b", 2), True), history=History((switch,), True))
    completed = event_history.with_missing_events(seen, seen.cluster, "").events
    return leader_change.show_loss(next(each for each in completed if each.what == "failover"))


@pytest.mark.parametrize(
    ("state", "lsn", "text"),
    [
        ("shut down", 1120, "nothing"),
        ("shut down", 900, "unknown"),
        ("shut down", 9000, "unknown"),
        ("in production", 1120, "unknown"),
    ],
)
def test_a_failover_at_the_shutdown_checkpoint_has_lost_nothing(state, lsn, text):
    (start,) = recorded(memory=did(replace(view(me="a"), server=down(state)), StartStandby(conf=ServerConfig()), 1))
    assert loss(FAILOVER, start, switch=HistoryLine(1, lsn, "")) == text


def test_a_stop_proves_that_only_for_the_failover_that_has_requested_it():
    stop = event(45, "demotion", by="alice", shutdown_checkpoint=(1, 1000))
    assert loss(stop, FAILOVER._replace(by="alice")) == "nothing"
    assert loss(stop, FAILOVER) == "unknown"


@pytest.mark.parametrize(("name", "is_gone", "told"), [("barman", True, ["barman"]), ("barman", False, []), ("b", True, [])])
def test_the_drop_of_an_undeclared_slot_is_one_event_however_often_it_returns(name, is_gone, told):
    without_slot = view(me="a", config={})
    with_slot = replace(without_slot, server=replace(without_slot.server, slots=(Slot(name, "physical", False),)))
    memory = Memory()
    for _ in range(2):
        memory = begun(replace(with_slot, memory=memory), "lead.90", (SetSlots(SlotPlan(drop=(name,))),), "")
        memory = update_memory.update(replace(without_slot if is_gone else with_slot, memory=memory))
    assert [each.why for each in recorded(memory=memory)] == told
