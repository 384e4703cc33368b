"""An incident that repeats itself leaves few events, and displaces no failover."""

from pgctl.model.event_history import event_text, events, leader_change, retention
from pgctl.model.event_history.events import Event, EventHistory, Reported, WriteDowntime
from pgctl.model.stored import settings_events

EPOCH = 1_900_000_000


def event(second, what="start", member="c", **fields):
    return Event(events.stamp(EPOCH + second), what, member, **fields)


def told(all_events):
    """Returns the history after the events were added one by one, each time through its document."""
    history = EventHistory(reported=Reported("b"), known=True)
    for each in all_events:
        kept = retention.trimmed(retention.folded(sorted((*history.events, each), key=lambda one: one.at)))
        history = events.read(events.write(history._replace(events=kept)))
    return history


def test_repetitions_are_counted_in_the_last_one_and_the_first_stays():
    history = told(event(second, rule="down.70", crashed=True) for second in range(50))
    first, last = history.events
    assert (first.at, first.times) == (event(0).at, 1)
    assert (last.since, last.at, last.times) == (event(1).at, event(49).at, 49)
    assert event_text.describe(history, last) == (
        "The server on c crashed and was restarted as a standby. This happened 49 times since 2030-03-17 17:46:41 UTC."
    )


def test_events_that_alternate_fold_and_end_as_they_did():
    history = told(event(second, "joined" if second % 2 else "gone") for second in range(21))
    assert [(each.what, each.times) for each in history.events] == [("gone", 1), ("joined", 1), ("joined", 9), ("gone", 10)]


def test_a_repetition_that_is_reported_twice_is_counted_once():
    assert told(map(event, (0, 1, 2, 3, 4, 2, 3))).events[-1].times == 4


def test_nothing_folds_across_a_failover_or_an_hour_and_no_request_or_downtime_does():
    for apart in (
        [event(0), event(1), event(2, "failover", "b"), event(3), event(4)],
        [event(hour * 4000) for hour in range(4)],
        [event(second, by="alice") for second in range(4)],
        [event(second, refused=WriteDowntime(1, 2)) for second in range(4)],
    ):
        assert retention.folded(apart) == tuple(apart)


def test_only_failovers_displace_a_failover_and_its_cause():
    stop = event(0, "demotion", "a", rule="cut.20")
    failover = event(5, "failover", "b", source="a", target="b", cause="a's host stopped answering")
    routine = [event(second, ("switchover", "settings", "start")[second % 3], by="cron") for second in range(10, 900)]
    kept = retention.trimmed([stop, failover, *routine])
    assert len(kept) == retention.MAX_EVENTS and kept[:2] == (stop, failover) and kept[-1] == routine[-1]
    assert "could not reach the DCS" in leader_change.cause(EventHistory(kept), failover)
    later = [event(second, "failover") for second in range(1000, 1000 + retention.KEPT_FAILOVERS)]
    assert failover not in retention.trimmed([*kept, *later])


def test_a_value_that_gives_way_to_a_section_is_told():
    assert settings_events.changed_settings({"x": [1]}, {"x": {"a": 2}}) == ("x [1] -> {}", "x.a unset -> 2")
    assert settings_events.changed_settings({"x": {}}, {"x": ""}) == ('x {} -> ""',)
    assert "s3cret" not in settings_events.changed_names({"password": "s3cret"}, {"password": {}})
    assert "s3cret" not in settings_events.changed_names({"notify": "https://example.org/s3cret"}, {"notify": {}})


def test_changed_settings_that_do_not_fit_are_counted():
    said = settings_events.changed_names({}, {f"setting_{number:03}": 1 for number in range(100)})
    assert said.endswith("setting_040 unset -> 1, and 59 more")
