"""A problem that a member reports of itself gets the risk and the advice of its kind."""

import pytest

from pgctl.model.documents import member_document
from pgctl.model.members.member import ProblemKind
from pgctl.verdict import judge
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read


def verdict_with(name, *kinds, **changes):
    problems = tuple(f"problem {place}" for place in range(len(kinds)))
    known = tuple(kind for kind in kinds if kind)
    return judge.judge(read(site.changed(healthy(), name, problems=problems, problem_kinds=known, **changes)))


@pytest.mark.parametrize("name", ["a", "b"])
def test_each_kind_has_its_own_risk_and_advice(name):
    findings = verdict_with(name, *ProblemKind).problems
    assert len({each.risk for each in findings}) == len({each.remedy for each in findings}) == len(ProblemKind)


@pytest.mark.parametrize("kind", [*ProblemKind, None, "of a later release"])
def test_no_finding_denies_the_promotion_of_a_candidate(kind):
    verdict = verdict_with("b", kind)
    (finding,) = verdict.problems
    assert "b" in verdict.failover.candidates and "cannot be promoted" not in finding.risk


def test_only_a_cause_of_its_absence_gives_the_advice_for_a_member_that_is_out_of_service():
    (finding,) = verdict_with("b", ProblemKind.REJECTED_PARAMETER, replication_state=None).problems
    assert "edit-config" not in finding.remedy
    (finding,) = verdict_with("b", ProblemKind.REJECTED_PARAMETER, ProblemKind.HELD_REPLAY, replication_state=None).problems
    assert "pg_wal_replay_resume" in finding.remedy


def test_the_kinds_are_stored_in_the_key():
    member = healthy().member("b")._replace(problems=("it is so",), problem_kinds=(ProblemKind.NAME,))
    assert member_document.read_member("b", member_document.write_member(member)).problem_kinds == ("name",)
