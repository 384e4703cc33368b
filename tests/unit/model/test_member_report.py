"""The codec keeps the bodies of earlier releases, and tells an unknown field from an empty one."""

import dataclasses
import json
from pathlib import Path

import pytest

from pgctl.model.documents import report_document
from pgctl.rest import schema

RELEASED = [
    json.loads(line)
    for path in sorted(Path(__file__).parent.glob("released/*/status.jsonl"))
    for line in path.read_text().splitlines()
]
"""Each has a body that the release wrote, and the fields of `PeerStatus` that it read from it, but for defaults."""
FALSE_BY_DEFAULT = ("replay_hangs", "checkpointer_busy", "watchdog_failed", "failsafe")
"""Those releases did not tell false from unknown in these fields."""
EMPTY_BY_DEFAULT = {"withdrawn": "", "hazard": "", "unready_slots": (), "holdups": (), "may_lead_in": 0.0}
"""Nor did they tell empty from unknown in these."""
STANDBY = {"state": "running", "role": "replica", "xlog": {"received_location": 5, "replayed_location": 5}}


@pytest.mark.parametrize("released", RELEASED)
def test_a_body_of_an_earlier_release_is_read_and_written_alike(released):
    answer = schema.read_status("a", json.dumps(released["body"]))
    assert report_document.write(answer.report) == released["body"]
    for field in dataclasses.fields(answer):
        if field.name in released["read"]:
            assert repr(getattr(answer, field.name)) == released["read"][field.name]
        elif field.name in FALSE_BY_DEFAULT:
            assert not getattr(answer, field.name)
        elif field.name in EMPTY_BY_DEFAULT:
            assert getattr(answer, field.name) == EMPTY_BY_DEFAULT[field.name]
        elif field.name != "report":
            assert getattr(answer, field.name) == field.default


@pytest.mark.parametrize("flag", ["replay_hangs", "checkpointer_busy"])
def test_a_flag_that_patroni_does_not_report_stays_unknown_in_its_status(flag):
    assert getattr(schema.read_status("a", json.dumps(STANDBY)), flag) is None
    assert getattr(schema.read_status("a", json.dumps(STANDBY | {"pgctl": {}})), flag) is False


@pytest.mark.parametrize(("field", "empty"), EMPTY_BY_DEFAULT.items())
def test_a_value_that_patroni_does_not_report_stays_unknown_in_its_status(field, empty):
    assert getattr(schema.read_status("a", json.dumps(STANDBY)), field) is None
    assert getattr(schema.read_status("a", json.dumps(STANDBY | {"pgctl": {}})), field) == empty


@pytest.mark.parametrize(
    ("body", "field", "value"),
    [
        (STANDBY | {"patroni": {"version": "3.0.2"}}, "replication_state", None),
        (STANDBY | {"patroni": {"version": "4.1.0"}}, "replication_state", ""),
        ({"state": "stopped", "pgctl": {}}, "replication", None),
        (STANDBY, "replication", ()),
        (STANDBY | {"pending_restart": True}, "pending_restart_reason", None),
        (STANDBY, "replay_hangs", None),
        ({"pgctl": {}}, "replay_hangs", False),
        ({"pgctl": {}}, "errors", None),
        ({"pgctl": {"lag": []}}, "errors", ()),
        ({"pgctl": {"lag": [], "quotes": 7}}, "errors", None),
        ({"pgctl": {"lag": []}}, "unlogged_tables", None),
        ({"pgctl": {"failed_trials": []}}, "unlogged_tables", ()),
        ({"pgctl": {"failed_trials": []}}, "obstacles", None),
    ],
)
def test_a_missing_field_is_empty_only_if_the_member_would_report_it(body, field, value):
    assert getattr(report_document.read(body), field) == value
