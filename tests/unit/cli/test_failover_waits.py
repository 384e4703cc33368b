"""`pgctl failover` says why its candidate does not take over yet."""

from pgctl.cli.operations.switchover import switchover_course
from pgctl.cli.procedures.procedure import Observation, SentRequest
from pgctl.model.reports.explanation import Explanation
from pgctl.model.stored.failover_request import FailoverRequest
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read


def test_without_a_leader_the_candidate_is_asked_what_it_waits_for():
    leaderless = site.cluster("b", "c", leader=None, failover_request=FailoverRequest(candidate="b"))
    waits = Explanation(rule="job.46", reason="a still runs as a primary")
    seen = Observation(read(leaderless), 5, explanations={"b": waits})
    sent = SentRequest(0, read(healthy()), (), was_answered_at_once=False)
    assert [member.name for member in switchover_course.sources(seen, sent).explained] == ["b"]
    expected = "b is waiting until the last leader can no longer commit (a still runs as a primary)."
    assert expected in switchover_course.phase_sentences(seen, sent).values()
