"""A clean stop and start is recorded as what it is, and not as a fault or a restart."""

from dataclasses import replace

import pytest

from pgctl.ha.reporting import own_events
from pgctl.ha.reporting.downtime import Outage
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Promote, Restart, Stop
from pgctl.ha.types.view import JobState, RequestedStop
from pgctl.model.event_history import event_text, events, leader_change
from pgctl.model.event_history.events import Event, EventHistory, EventKind, WriteDowntime
from pgctl.model.overview import forecast
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.history import History, HistoryLine
from tests.scenarios import reader

SHUT_DOWN = 'server down control "shut down" checkpoint 0/5000060'
STANDBY = "server standby lsn 0/50000D8"


def with_events(view, own):
    return replace(view, memory=view.memory.put(own))


def opened(view, job):
    return own_events.record_effects(view, "race.85", (StartJob(job),), "").open_event.event


def test_a_requested_stop_names_who_asked():
    view = with_events(reader.read(["host a", "cluster pause", SHUT_DOWN]), OwnEvents(last_running_phase=Phase.PRIMARY))
    (event,) = own_events.observe(replace(view, requested_stop=RequestedStop("alice"))).recent_events
    assert event_text.describe(EventHistory(), event) == "The primary on a was stopped. Requested by alice."
    assert own_events.observe(view).recent_events[0].noticed


def test_a_stop_that_ends_a_crash_recovery_is_dated_to_the_end_of_writes():
    view = with_events(reader.read(["host a", "cluster pause", SHUT_DOWN]), OwnEvents(last_running_phase=Phase.PRIMARY))
    view = with_events(view, Outage(refused_since=view.now - 7, was_serving=True, is_recovering=True))
    (event,) = own_events.observe(replace(view, requested_stop=RequestedStop("alice", view.now))).recent_events
    assert event.at == events.stamp(view.wall - 7)


def test_the_stop_at_an_agents_exit_has_the_checkpoint_by_which_the_next_start_is_compared():
    view = with_events(reader.read(["host a", SHUT_DOWN]), OwnEvents(last_running_phase=Phase.PRIMARY))
    stop = JobState(Stop(), view.now, True, True, writes_refused_at=view.now)
    (event,) = own_events.at_exit(view, stop, interrupted=False).recent_events
    assert event.shutdown_checkpoint == (view.server.control.last_timeline, 0x5000060)


def test_the_restart_of_a_server_that_is_down_is_a_start():
    assert opened(reader.read(["host a", "cluster pause", SHUT_DOWN]), Restart()).what == EventKind.START
    assert opened(reader.read(["host a", "cluster pause", STANDBY]), Restart()).what == EventKind.RESTART


def test_a_start_that_an_earlier_release_has_called_a_restart_is_no_measure_for_the_next():
    stop = Event(events.stamp(1000), EventKind.DEMOTION, "a")
    start = Event(events.stamp(4600), EventKind.RESTART, "a", refused=WriteDowntime(3600, 3600))
    assert forecast.measured_downtime(EventHistory((start,)), EventKind.RESTART).last == 3600
    assert forecast.measured_downtime(EventHistory((stop, start)), EventKind.RESTART).last is None


@pytest.mark.parametrize(
    ("at_start", "at_promotion", "history", "loss"),
    [
        ([SHUT_DOWN], [], History(), "nothing"),
        (['server down control "in production" checkpoint 0/5000060'], [], History(), "unknown"),
        (['server down control "shut down in recovery" checkpoint 0/5000060'], [], History(), "unknown"),
        ([SHUT_DOWN, "leader b"], [], History(), "unknown"),
        ([SHUT_DOWN], ["cluster optime 0/6000000"], History(), "unknown"),  # the data are an older snapshot
        ([SHUT_DOWN], [], History((HistoryLine(1, 0x50000D8, "", "", "b"),)), "unknown"),
    ],
)
def test_only_the_last_primary_loses_nothing_after_its_clean_shutdown(at_start, at_promotion, history, loss):
    view = with_events(
        reader.read(["host a", STANDBY, *at_promotion]), own_events.observe(reader.read(["host a", *at_start]))
    )
    event = opened(replace(view, cluster=view.cluster._replace(history=history)), Promote())
    stored = events.from_mapping(events.to_mapping(event._replace(at=events.stamp(1000))))
    assert leader_change.show_loss(stored) == loss
