"""How far a recovery is, by what the member says."""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from pgctl.backup.cli import follow, plan
from pgctl.backup.cli.follow import Recovery
from pgctl.backup.cli.plan import RecoveryPlan
from pgctl.backup.rules.catalog import Backup
from pgctl.cli.changes.record import Outcome
from pgctl.model.documents import explanation_document, report_document
from pgctl.model.members.member import Member, MemberName, Tags
from pgctl.model.reports.explanation import NO_EXPLANATION
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import PgctlError
from pgctl.rest import schema

TO = datetime(2026, 12, 18, 14, 5, tzinfo=UTC)


def said(state="running", restored_to="", **explanation):
    body = {"state": state, "pgctl": {"restored_to": restored_to} if restored_to else {}}
    status = PeerStatus("b", True, state=state, report=report_document.read(body))
    return follow.read_progress(status, explanation_document.read(explanation), TO)


def test_how_far_it_is():
    running = {"ended": False, "name": "recover", "progress": "3 MB of 9 MB restored"}
    assert said("creating replica", job=running) == (Outcome.STARTED, "recover: 3 MB of 9 MB restored")
    assert said("restored", "2026-12-18T15:05:00+01:00")[0] is Outcome.DONE
    assert said("starting", TO.isoformat())[0] is Outcome.STARTED


def test_why_it_failed():
    assert said("start failed", TO.isoformat(), last_failure="no WAL") == (Outcome.FAILED, "no WAL")
    deeds = [{"what": "recover", "at": "1", "failed": "no room"}, {"what": "clone", "at": "2"}]
    assert said(deeds=deeds) == (Outcome.FAILED, "no room")
    assert "cut short" in said()[1]
    assert said("restored", "2026-12-17T14:05:00+00:00")[0] is Outcome.FAILED
    assert follow.read_progress(PeerStatus("b", False, problem="gone"), NO_EXPLANATION, TO)[0] is Outcome.UNKNOWN


def test_data_at_the_target_are_no_success_if_this_recovery_has_failed():
    status = PeerStatus("b", True, state="restored", report=report_document.read({"pgctl": {"restored_to": TO.isoformat()}}))
    explanation = {"deeds": [{"what": "recover", "at": "2", "failed": "DROP DATABASE had begun"}]}
    outcomes = [
        follow.read_progress(status, explanation_document.read(explanation), TO, before)[0] for before in ("1", "2", None)
    ]
    assert outcomes == [Outcome.FAILED, Outcome.DONE, Outcome.DONE]


def member(name, **tags):
    return Member(MemberName(name), state="running", tags=Tags(**tags))


def cluster(*members, sync=()):
    return Cluster("prod", leader=Leader(MemberName("a"), Revision(1)), members=members, sync=SyncState("a", sync))


THREE = cluster(member("a"), member("b"), member("c"), sync=("b",))


def chosen(found, name=None, *, only=False, holds="", lost=()):
    body = {"pgctl": {"restored_to": TO.isoformat()}}
    statuses = [PeerStatus(holds, True, report=report_document.read(body))] if holds else []
    return plan.select_members(found, statuses, name, TO, only=only, lost=lost)[0].name


def test_the_member_that_is_missed_least_is_restored():
    assert chosen(THREE) == "c", "commits wait for b"
    assert chosen(THREE, holds="b") == "b", "it has that data already"
    assert chosen(THREE, "b") == "b"
    assert chosen(cluster(member("a"))) == "a", "there is no other"


def test_who_cannot_be_restored():
    late = cluster(member("a"), member("b", nofailover=True))
    assert chosen(late, "b", only=True) == "b"
    for found, name, only in ((THREE, "a", False), (THREE, "a", True), (late, "b", False), (late, None, False)):
        with pytest.raises(PgctlError):
            chosen(found, name, only=only)
    with pytest.raises(PgctlError, match='no member "d"'):
        chosen(THREE, "d")


def test_a_lost_standby_is_called_unreachable_and_is_not_counted_on():
    without_key = cluster(member("a"), member("c"))._replace(status=Status(retain_members=("b",)))
    for found in (THREE, without_key):
        with pytest.raises(PgctlError, match="b is unreachable"):
            chosen(found, "b", only=True, lost={"b"})
    assert chosen(THREE, lost={"c"}) == "b"
    with pytest.raises(PgctlError) as refusal:
        chosen(THREE, lost={"b", "c"})
    assert "Bring b and c back" in refusal.value.hint
    streaming = cluster(*(each._replace(replication_state="streaming") for each in THREE.members))
    assert plan._has_other_candidate(streaming, ["c"]) and not plan._has_other_candidate(streaming, ["c", "b"])


def test_a_standby_that_lacks_the_repository_is_passed_over(monkeypatch):
    def make(context, found, candidate, to):
        if candidate.name in without:
            raise PgctlError(f"{candidate.name} did not list its backups")
        return "a plan"

    monkeypatch.setattr(plan, "make", make)
    context, candidates, without = Mock(), [member("c"), member("b")], "c"
    assert plan._first_with_backup(context, THREE, candidates, [], TO) == (member("b"), "a plan")
    context.warn.assert_called_once_with("c is passed over: c did not list its backups")
    without = "bc"
    with pytest.raises(PgctlError, match="c did not list"):
        plan._first_with_backup(context, THREE, candidates, [], TO)


def test_what_is_said_before_anybody_is_asked():
    backup = Backup("monday", TO.timestamp() - 3600, 1, Lsn(0), 5 * 1024**2)
    found = RecoveryPlan("pgBackRest", backup, 3 * 1024**2, 2 * 1024**2, 600.0)
    told = plan.announce(Recovery(THREE, THREE.members[2], TO, only=False), found)
    steps = " ".join(told.steps)
    assert "monday" in steps and "5 MB, in pgBackRest" in steps and "After that, a stops and c is promoted" in steps
    assert "about 2 MB of WAL" in told.loss
    beside = plan.announce(Recovery(THREE, THREE.members[2], TO, only=True), found)
    assert (beside.loss, beside.writes.text) == ("No data will be lost.", "Writes will not pause.")


def test_only_its_own_event_ends_the_recovery_of_an_only_member():
    recovery = Recovery(cluster(member("a")), member("a"), TO, only=False, previous_event_at="1")

    def outcome(**event):
        explanation = explanation_document.read({"deeds": [{"what": "recover", "why": f"to {TO.isoformat()}", **event}]})
        return follow.read_progress_of_leader(recovery, PeerStatus("a", True), explanation)[0]

    assert outcome(at="2") is Outcome.DONE and outcome(at="2", failed="no WAL") is Outcome.FAILED
    assert outcome(at="1") is outcome(at="2", why="to 2020-01-01T00:00:00+00:00") is Outcome.UNKNOWN


def test_a_member_that_does_not_answer_is_the_last_choice():
    statuses = [PeerStatus("b", True, report=report_document.read({"state": "running"})), PeerStatus("c", False)]
    assert plan.select_members(THREE, statuses, None, TO, only=True)[0].name == "b"


def test_only_a_standby_that_is_meant_to_stream_is_awaited():
    delayed = Member(MemberName("d"), state="running", delayed_by=3600)
    rebuilt = Member(MemberName("e"), state="creating replica", delayed_by=3600)
    before = cluster(member("a"), member("b"), member("c", nostream=True), delayed, rebuilt)
    after = cluster(*before.members, member("joined"))
    assert [each.name for each in follow._standbys_not_streaming(before, after)] == ["b", "e"]


def test_a_repetition_does_not_wait_for_a_server_that_maintenance_mode_keeps_stopped(monkeypatch):
    report = report_document.read({"state": "stopped", "pgctl": {"restored_to": TO.isoformat()}})
    stopped = PeerStatus("b", False, state="stopped", report=report)
    monkeypatch.setattr(plan.survey, "ask_members", lambda *_, **__: Mock(answers=(), picture=Mock(members={})))
    monkeypatch.setattr(plan, "_first_with_backup", lambda *_: (member("b"), None))
    monkeypatch.setattr(plan.member_operations, "explain", lambda *_: (NO_EXPLANATION,))
    monkeypatch.setattr(plan.member_operations, "ask_status", lambda *_: (stopped,))
    paused = THREE._replace(settings=THREE.settings._replace(pause=True))
    with pytest.raises(PgctlError, match="stays so in maintenance mode"):
        plan.propose(Mock(read_cluster=lambda _: paused), None, "b", TO, only=True, dry_run=False, is_asked=True)


@pytest.mark.parametrize(("answer", "said"), [('{"state": "running"}', "has just ended"), ("", "did not say")])
@pytest.mark.parametrize("names", ["a", "ab"])
def test_a_repetition_begins_no_recovery_if_the_first_one_is_seen_no_more(monkeypatch, answer, said, names):
    recovering = PeerStatus("a", False, report=report_document.read({"pgctl": {"restored_to": TO.isoformat()}}))
    monkeypatch.setattr(plan.survey, "ask_members", lambda *_, **__: Mock(answers=(recovering,), picture=Mock(members={})))
    monkeypatch.setattr(plan, "select_members", lambda *_, **__: ())
    monkeypatch.setattr(plan, "_first_with_backup", lambda *_: (member("a"), None))
    monkeypatch.setattr(plan.member_operations, "explain", lambda *_: (Mock(answered=True),))
    monkeypatch.setattr(plan.member_operations, "ask_status", lambda *_: (schema.read_status("a", answer),))
    context = Mock(read_cluster=lambda _: cluster(*map(member, names)))
    with pytest.raises(PgctlError, match=said):
        plan.propose(context, None, None, TO, only=False, dry_run=False, is_asked=False)
