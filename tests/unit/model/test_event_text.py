"""Events are shown as sentences, also those that an earlier or a later release has stored."""

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.model.event_history import event_text, events, leader_change
from pgctl.model.event_history.events import (
    AFTER_BOOT,
    AFTER_LEASE,
    AT_AGENT_EXIT,
    Event,
    EventHistory,
    EventKind,
    LostWal,
    WriteDowntime,
)

AT = "2030-01-02T00:00:20+00:00"
EARLIER = "2030-01-02T00:00:10+00:00"
RULE_SENTENCE = "this member holds the leader lock, and its server is down: start it"
START = Event(AT, "start", "a", rule="lame.90", why=RULE_SENTENCE, refused=WriteDowntime(0.5, 0.5))
FAILOVER = Event(AT, "failover", "b", "a", "b", 3, "race.85", why="no candidate has more WAL", refused=WriteDowntime(7, 9))


def describe(event, *earlier):
    return event_text.describe(EventHistory((*earlier, event)), event)


def test_a_crash_is_named_only_if_it_is_known_and_the_agent_did_not_kill_the_server():
    crashed = events.from_mapping(events.to_mapping(START._replace(crashed=True)))
    assert describe(crashed) == "The server on a crashed and was restarted. Writes paused for about 0.5 s."
    assert describe(START).startswith("The server on a was down and was restarted.")
    assert describe(crashed, Event(EARLIER, "demotion", "a", rule="lead.27")).startswith("The server on a was down and")


def test_a_failover_begins_with_its_cause_and_keeps_the_case_of_a_name():
    stop = Event(EARLIER, "demotion", "a", rule="lead.25", why="its disk does not complete writes")
    assert describe(FAILOVER).startswith(
        "a lost the leader lock, so b was promoted to primary (timeline 3). Writes paused for 7 s to"
    )
    assert describe(FAILOVER, stop).startswith(
        "The server on a was stopped because it no longer served clients (its disk does not complete writes), so b was"
    )
    assert describe(FAILOVER._replace(by="al"), stop).startswith("b was promoted to primary in place of a (timeline 3).")


@pytest.mark.parametrize(
    ("synchronous", "lost", "sentence"),
    [
        (False, None, "It is not known whether commits were lost."),
        (True, LostWal(0), "It is not known whether commits were lost."),
        (True, None, "All acknowledged commits were kept."),
        (False, LostWal(0, 0), "No data was lost."),
        (False, LostWal(120, 0), "Only uncommitted work was lost (120 B of WAL)."),
        (False, LostWal(120), "The cluster lost at least 120 B of WAL."),
        (True, LostWal(120, 2), "The cluster lost 2 transactions (120 B of WAL), but kept all synchronous commits."),
    ],
)
def test_a_failover_says_what_was_lost(synchronous, lost, sentence):
    assert describe(FAILOVER._replace(synchronous=synchronous, lost=lost)).endswith(f" s. {sentence}")


def test_a_failure_is_followed_by_its_hint():
    failed = Event(AT, "clone", "c", "a", failed="pg_basebackup failed: {no} space  hint: Free some disk space.")
    assert describe(failed) == "c could not be cloned: pg_basebackup failed: {no} space. Free some disk space."


def test_a_kind_or_rule_of_a_later_release_shows_its_stored_reason():
    assert describe(Event(AT, "vacuum", "a", why="it was due")) == "a reported this event. Reason: it was due."
    stop = Event(AT, "stop", "a", rule="lead.99", why="it was due")
    assert describe(stop) == "The server on a was stopped. Reason: it was due."


@pytest.mark.parametrize("what", event_text.WORDINGS)
def test_an_event_without_any_field_has_a_sentence(what):
    rules = ["", *(rule for rules in event_text.WORDINGS[what].by_rule for rule in rules.split())]
    for event in (Event("?", what, rule=rule, failed=failed) for rule in rules for failed in ("", "it broke")):
        text = describe(event)
        assert text.endswith(".") and "None" not in text and "  " not in text and " ." not in text, text


def test_the_wordings_name_rules_that_exist():
    named = {rule for wording in event_text.WORDINGS.values() for rules in wording.by_rule for rule in rules.split()}
    assert named | leader_change.STOP_REASONS.keys() <= {*RULES.by_id, AFTER_BOOT, AFTER_LEASE, AT_AGENT_EXIT}


def test_every_kind_of_event_has_a_wording():
    assert set(event_text.WORDINGS) == set(EventKind)


def test_a_kind_of_another_release_is_shown_and_written_back_unchanged():
    stored = {"at": "2030-01-01T00:00:00.000+00:00", "what": "Split brain", "member": "a"}
    event = events.from_mapping(stored)
    assert events.to_mapping(event) == stored
    assert {event} == {events.from_mapping(stored)}
    assert event.what not in set(EventKind)
    assert event_text.describe(EventHistory(), event) == "a reported this event."


@pytest.mark.parametrize(
    ("crashed_at", "member", "has_served"),
    [("00:09.930", "a", False), ("00:09.930", "b", True), ("00:10.070", "a", True)],
)
def test_a_stop_just_after_a_crash_is_not_told_as_that_of_a_primary(crashed_at, member, has_served):
    """No cycle has seen the crash, so the agent has recorded the stop as that of a primary."""
    crash = Event(f"2030-01-02T00:{crashed_at}+00:00", "crash", member, why="terminated by signal 9")
    stop = Event(EARLIER, "demotion", "a", rule="lead.70", by="alice")
    assert describe(stop, crash).startswith("The primary on a" if has_served else "The server on a")


def test_a_switchover_that_is_given_up_does_not_turn_its_stop_into_a_crash():
    stop = Event(EARLIER, "demotion", "a", rule="lead.70")
    given_up = Event("2030-01-02T00:00:15+00:00", "unfulfilled", "a", rule="lame.90", why="a did not stop cleanly in time")
    assert describe(START._replace(crashed=True), stop, given_up).startswith("The server on a was down and was restarted")
