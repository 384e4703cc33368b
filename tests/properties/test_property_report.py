"""Every known field of a member's report survives the wire, and any body can be read."""

import json
from collections.abc import Mapping
from typing import get_args, get_origin

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pgctl.model.documents import report_document
from pgctl.model.members.member import PendingParameter, ScheduledRestart
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import Lag, WalPositions
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from pgctl.rest import schema

WORDS = st.sampled_from(("a", 'ü "b"', "7"))
NUMBERS = st.integers(0, 2**31)
LEAVES = {
    str: WORDS | st.just(""),
    object: WORDS,
    bool: st.booleans(),
    int: NUMBERS,
    Lsn: NUMBERS,
    float: st.floats(0, 1e9),
    Lag: st.builds(Lag, NUMBERS, st.none() | NUMBERS, st.none() | NUMBERS),
    WalPositions: st.one_of(st.tuples(NUMBERS), st.tuples(st.none(), NUMBERS, NUMBERS, WORDS, st.booleans())).map(
        lambda fields: WalPositions(*fields)
    ),
    History: WORDS.map(lambda leader: History((HistoryLine(1, 5, "why", "then", leader, 5),), True)),
    tuple[PendingParameter, ...]: WORDS.map(lambda new: (PendingParameter("work_mem", "1", new),)),
    ScheduledRestart: WORDS.map(lambda by: ScheduledRestart("2030-01-31T09:30:00+00:00", None, by=by)),
}
JUNK = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | WORDS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(WORDS, inner),
    max_leaves=4,
)


def values_of(kind):
    """Follows the annotations, so that a new field is covered."""
    arguments = get_args(kind)
    if kind in LEAVES:
        return LEAVES[kind]
    if type(None) in arguments:
        return values_of(arguments[0]) | st.none()
    if get_origin(kind) is tuple:
        return st.lists(values_of(arguments[0]), max_size=2).map(tuple)
    if get_origin(kind) is Mapping:
        return st.dictionaries(WORDS, values_of(arguments[1]), max_size=2)
    return st.tuples(*map(values_of, kind.__annotations__.values())).map(kind._make)


REPORTS = values_of(MemberReport).map(
    lambda report: report._replace(
        pgctl_version="1.0",
        timeline=report.timeline or None,
        wal=report.wal or WalPositions(1),
        lag=report.lag or (),
        failed_trials=report.failed_trials or (),
    )
)
"""The detailed reports of an agent whose server answers, and that has run its trials."""


@settings(suppress_health_check=[HealthCheck.too_slow])
@given(REPORTS)
def test_a_report_is_read_as_it_was_written(report):
    body = json.loads(json.dumps(report_document.write(report)))
    read = report_document.read(body)
    for name, value in report._asdict().items():
        assert not getattr(read, name) if value is None else getattr(read, name) == value, name
    assert report_document.write(read) == body


@settings(suppress_health_check=[HealthCheck.too_slow])
@given(REPORTS, JUNK, st.integers(1, 5))
def test_values_of_any_type_are_read_without_an_error(report, junk, depth):
    def spoiled(value, depth):
        if depth and isinstance(value, dict):
            return {key: spoiled(each, depth - 1) for key, each in value.items()}
        return [spoiled(each, depth - 1) for each in value] if depth and isinstance(value, list) else junk

    assert schema.read_status("a", json.dumps(spoiled(report_document.write(report), depth))).answered
