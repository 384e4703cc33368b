"""The setting `accepted_findings`: what it makes of the level and of `doctor`, and what it can never hide."""

from dataclasses import replace

import pytest

from pgctl.cli.commands.inspect import doctor
from pgctl.cli.doctor import checks as doctor_checks
from pgctl.model.members.member import ProblemKind, Role, State
from pgctl.model.settings import settings_document
from pgctl.primitives.errors import ExitCode
from pgctl.verdict import accepted, judge
from pgctl.verdict.judge import Level
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read


def accepting(cluster, *entries):
    return cluster._replace(settings=cluster.settings._replace(accepted_findings=entries))


def names(findings):
    return [f"{each.check}/{each.member}".rstrip("/") for each in findings]


def test_a_single_member_is_healthy_once_that_is_accepted_and_doctor_still_shows_it():
    alone = site.cluster("a", leader="a")
    (finding,) = judge.judge(read(alone)).needs_person
    assert "pgctl edit-config prod -s 'accepted_findings=[successor]'" in finding.remedy
    reading = read(accepting(alone, "successor"))
    verdict = judge.judge(reading)
    assert (verdict.level, verdict.failover.text) == (Level.HEALTHY, "not possible: there is no standby")
    shown = doctor.render(reading, doctor_checks.findings(reading)).pretty
    assert "accepted: no member could take over from a" in shown and shown[-1].endswith(", 1 accepted")


def test_an_entry_with_a_member_accepts_nothing_of_another_one():
    stopped = site.changed(site.changed(healthy(), "b", state=State.STOPPED), "c", state=State.STOPPED)
    assert names(judge.judge(read(accepting(stopped, "standby/c"))).needs_person) == ["standby/b"]


def test_an_accepted_error_fails_neither_doctor_nor_the_check_of_list():
    reading = read(accepting(site.changed(healthy(), "c", state=State.STOPPED), "standby/c"))
    assert not judge.judge(reading).check_errors
    assert doctor.render(reading, doctor_checks.findings(reading)).code is ExitCode.DONE


def test_the_consequence_of_an_accepted_finding_is_not_accepted_with_it():
    stopped = {"state": State.STOPPED}
    reading = read(accepting(site.changed(site.cluster("a", "b", leader="a"), "b", **stopped), "standby"))
    answers = tuple(replace(each, reachable=each.name == "a") for each in reading.answers)
    assert names(judge.judge(replace(reading, answers=answers)).needs_person) == ["successor"]


def test_a_split_brain_cannot_be_accepted():
    reading = read(accepting(healthy(), "split-brain"))
    answers = tuple(replace(each, role=Role.PRIMARY) if each.name == "b" else each for each in reading.answers)
    assert "split-brain" in names(judge.judge(replace(reading, answers=answers)).problems)


@pytest.mark.parametrize("streams", ["streaming", None])
@pytest.mark.parametrize("kinds", [(ProblemKind.ABANDONED_DATA,), (ProblemKind.NEEDS_DECISION,), ()])
def test_data_that_may_have_lost_writes_cannot_be_accepted(kinds, streams):
    cluster = site.changed(healthy(), "b", problems=("it is so",), problem_kinds=kinds, replication_state=streams)
    assert names(judge.judge(read(accepting(cluster, "standby", "standby/b"))).problems) == ["standby/b"]


def test_no_outage_can_be_accepted_and_each_exception_is_a_check():
    table = doctor_checks.all_checks()
    assert {check.id for check in table if check.is_outage} <= accepted.NEVER_ACCEPTABLE <= {check.id for check in table}


def test_doctor_names_the_entries_that_have_no_effect():
    found = doctor_checks.findings(read(accepting(healthy(), "sucessor", "split-brain", "no-backups", "disk/b")))
    mistyped, refused = (each.evidence for each in found if each.check == "settings")
    assert "successor" in mistyped and "cannot be accepted" in refused


@pytest.mark.parametrize("value", [["successor", "standby/c"], "successor, standby/c"])
def test_the_setting_is_a_list_or_a_text(value):
    assert settings_document.read({"accepted_findings": value})[0].accepted_findings == ("successor", "standby/c")


@pytest.mark.parametrize("value", [True, {"successor": True}, [1]])
def test_another_value_is_an_error_and_accepts_nothing(value):
    assert settings_document.errors({"accepted_findings": value})
    assert settings_document.read({"accepted_findings": value})[0].accepted_findings == ()
