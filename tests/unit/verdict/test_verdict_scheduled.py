"""`pgctl status` shows a scheduled switchover, and warns if it would fail."""

from datetime import timedelta

from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.verdict.judge import judge
from tests.unit.verdict.readings import NOW, healthy, read


def verdict_with(request, **more):
    verdict = judge(read(healthy()._replace(failover_request=request), **more))
    warnings = [each.problem for each in verdict.advice if each.check == "scheduled-switchover"]
    return dict(verdict.lines).get("Scheduled", ""), warnings


def test_a_scheduled_switchover_is_shown_and_judged_as_if_it_were_due():
    next_week = FailoverRequest("a", "b", NOW + timedelta(days=7))
    line, warnings = verdict_with(next_week)
    assert line.startswith("a switchover from a to b at 20") and warnings == []
    assert verdict_with(next_week, lost=("b",)) == (
        line,
        ["the scheduled switchover would fail now: b is not eligible"],
    )
    assert verdict_with(next_week._replace(leader="c"))[1] == [
        "the scheduled switchover would fail now: c is not the leader"
    ]
    assert verdict_with(None) == ("", [])
