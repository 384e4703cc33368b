"""The list of events and findings is complete. `test_docs_current` keeps its page current."""

import pytest

from pgctl.ha.types.jobs import Job
from pgctl.model.event_history import event_text, events, leader_change
from tests.docs import messages_page
from tests.docs.finding_examples import EXAMPLES
from tests.docs.messages_page import EVENTS


def kinds_of_job(base=Job):
    for kind in base.__subclasses__():
        yield kind
        yield from kinds_of_job(kind)


def test_every_kind_of_event_has_a_wording_and_an_example() -> None:
    recorded = {job.event for job in kinds_of_job() if job.event} | events.LEADER_CHANGES | events.MINOR
    assert recorded <= event_text.WORDINGS.keys() == {event.what for event in EVENTS}


def test_every_sentence_for_a_rule_has_an_example() -> None:
    shown = {(event.what, event.rule) for event in EVENTS}
    for what, wording in event_text.WORDINGS.items():
        for rules in wording.by_rule:
            assert any((what, rule) in shown for rule in rules.split()), f"add a {what} by {rules} to messages_page.EVENTS"
    reasons = leader_change.STOP_REASONS
    assert {reasons[each.rule] for each in EVENTS if each.what in events.STOPS and not each.noticed} == set(reasons.values())


@pytest.mark.parametrize("check", messages_page.check_ids())
def test_every_check_has_an_example_in_which_it_finds_something(check: str) -> None:
    assert check in EXAMPLES, "add a state in which the check finds something to tests/docs/finding_examples.py"
    assert len(list(messages_page.findings(check))) == len(EXAMPLES[check])


def test_no_example_is_of_a_check_that_is_gone() -> None:
    assert EXAMPLES.keys() <= set(messages_page.check_ids())
