"""What an agent has seen fail is one finding, and the server is believed before pgctl's settings."""

from dataclasses import replace

import pytest

from pgctl.model.documents import report_document
from pgctl.model.event_history.events import Event
from pgctl.model.stored import sync
from pgctl.verdict import failover_forecast, judge, reboot
from tests.unit.agent import site
from tests.unit.verdict.causes import REFUSED, THEN, findings, ids
from tests.unit.verdict.readings import EVENT_HISTORY, NOW, healthy, read


def failed(subject, work, ago=0, **more):
    return {"subject": subject, "work": work, "message": "it says no", "hint": "Fix it.", "last": THEN - ago, **more}


@pytest.mark.parametrize(
    ("quote", "urgent", "advice"),
    [
        (failed("script", "on_start"), ["script b"], []),
        (failed("script", "on_start", ago=4000), [], ["script b"]),
        (failed("task", "certificate"), ["task b"], []),
        (failed("optional task", "analyze"), [], ["task b"]),
        (failed("job", "reinitialize"), [], ["job b"]),
        (failed("job", "reinitialize", ago=4000), [], []),
        (failed("method", "wal_g"), [], ["job b"]),
        (failed("subscription", "orders"), ["subscription-worker b"], []),
    ],
)
def test_each_kind_of_failure_is_a_finding_in_its_own_words(quote, urgent, advice):
    verdict = judge.judge(read(healthy(), own={"b": {"quotes": [quote]}}))
    assert (ids(verdict.needs_person), ids(verdict.advice)) == (urgent, advice)
    assert all(finding.cause.endswith("it says no") for finding in (*verdict.needs_person, *verdict.advice))


def test_a_task_gets_no_finding_beside_the_one_that_covers_it():
    own = {"quotes": [failed("task", "WAL archive", covered_by=["archive"])], "archive_failure": "0001"}
    assert ids(findings(a=own)) == ["archive a"]


def test_a_failed_promotion_explains_the_missing_leader_and_outranks_the_log():
    cluster = site.changed(site.cluster("b", leader=None), "b", replication_state=None)
    (finding,) = findings(cluster, b={"quotes": [failed("script", "pre_promote"), failed("job", "promote"), REFUSED]})
    assert (finding.check, finding.remedy) == ("leader", "Fix it.") and finding.cause.endswith("b: it says no")
    (finding,) = findings(
        site.changed(healthy(), "c", state="stopped"), c={"quotes": [failed("job", "rewind", 20), REFUSED]}
    )
    assert "it says no" in finding.cause and "no sender" not in finding.cause


def test_a_failed_pre_promote_is_in_the_forecast_and_keeps_the_leader_up():
    reading = read(healthy(), own={name: {"quotes": [failed("script", "pre_promote")]} for name in "bc"})
    assert "pre_promote" in failover_forecast.failover(reading).text and "pre_promote" in reboot.blockers(reading, "a")[0]


@pytest.mark.parametrize(("idle", "severity"), [(0, "warning"), (30, "warning"), (60, "error")])
def test_long_work_shows_its_progress_and_is_an_error_when_it_stalls(idle, severity):
    job = {"name": "clone", "for_s": 7200, "progress": "40/100 kB (40%)", "idle_s": idle}
    (finding,) = findings(site.changed(healthy(), "c", state="creating replica"), c={"job": job})
    assert finding.severity == severity and "40%" in finding.cause and ("no progress" in finding.cause) is bool(idle)


@pytest.mark.parametrize(("idle", "severity"), [(2, "warning"), (60, "error")])
def test_a_clone_that_has_not_reported_a_step_yet_is_no_error(idle, severity):
    job = {"name": "clone", "for_s": idle, "progress": "", "idle_s": idle}
    (finding,) = findings(site.changed(healthy(), "c", state="creating replica"), c={"job": job})
    assert finding.severity == severity and "preparing" in finding.cause


def test_files_with_which_a_server_would_not_start_are_one_problem_and_keep_its_host_up():
    reading = read(
        site.changed(healthy(), "b", problems=("it says no",)), own={"b": {"quotes": [failed("files", "server")]}}
    )
    assert ids(judge.judge(reading).problems) == ["next-start b"]
    assert reboot.blockers(reading, "b") == ("its server would stay down: it says no",)


def test_the_refusal_of_an_agent_is_quoted_until_it_has_started():
    refusal = Event(NOW.isoformat(), "agent", "c", failed="port 8008 is in use  hint: Free it.")

    def finding(*events):
        return judge.judge(
            read(healthy()._replace(event_history=EVENT_HISTORY._replace(events=events)), lost="c")
        ).needs_person[0]

    assert finding(refusal).cause.endswith("port 8008 is in use") and finding(refusal).remedy == "Free it."
    assert not finding(refusal, refusal._replace(failed="")).cause


@pytest.mark.parametrize(
    ("names", "states", "writes", "may_reboot"),
    [
        ("", ["async", "async"], True, True),
        ("gone", ["async", "async"], False, True),
        ("b", ["sync", "async"], True, False),
        ("b, c", ["sync", "potential"], True, True),
        ("ANY 3 (*)", ["quorum", "quorum"], False, False),
    ],
)
def test_the_server_says_whether_commits_wait_without_synchronous_mode(names, states, writes, may_reboot):
    reading = read(healthy(), own={"a": {"standbys_needed": sync.standbys_needed(names)}})
    primary, *others = reading.answers
    senders = [{"application_name": name, "sync_state": state} for name, state in zip("bc", states, strict=True)]
    reading = replace(
        reading,
        answers=(
            replace(primary, report=report_document.read({**report_document.write(primary.report), "replication": senders})),
            *others,
        ),
    )
    verdict = judge.judge(reading)
    assert verdict.writes.work is writes and ids(verdict.needs_person) == ([] if writes else ["commits a"])
    assert bool(reboot.blockers(reading, "b")) is not may_reboot
