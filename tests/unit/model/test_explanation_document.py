"""The body of `/explain` keeps its keys, and any other answer is read leniently."""

import json

from pgctl.model.documents import explanation_document
from pgctl.model.event_history import events
from pgctl.model.reports.explanation import NO_EXPLANATION, Explanation, SkippedRule, TaskReport
from pgctl.model.server.observations import JobProgress

KEYS = """name scope role state rule sentence reason facts passed_over since_s cycle_age_s looked_age_s next_look_s job
lease_left_s failsafe leader former_leader leaderless_s cut server data problem last_failure withheld timeline pause
overrides problems deeds tasks"""


def test_an_explanation_is_read_as_it_was_written():
    explanation = Explanation(
        dcs_problem="timed out",
        job=JobProgress("clone"),
        passed_over=(SkippedRule("lead.10"),),
        recent_events=events.read_list([{"at": "2026-01-02T03:04:05+00:00", "what": "restart", "from": "a"}]),
        tasks=(TaskReport("alerts", next_s=2.0),),
    )
    body = json.loads(json.dumps(explanation_document.write(explanation)))
    assert list(body) == KEYS.split()
    assert (body["cut"], body["deeds"][0]["from"]) == ("timed out", "a")
    assert explanation_document.read(body) == explanation


def test_other_answers_are_read_as_far_as_they_fit():
    assert explanation_document.read({}) == NO_EXPLANATION
    assert explanation_document.read({"state": "running", "patroni": {}}) == Explanation(state="running")
    assert explanation_document.read({"job": 7, "tasks": [7], "since_s": "long", "deeds": {}}) == Explanation()
