"""When a cycle stops waiting for a third member, c. The leader is or was a, and the candidate is b."""

from dataclasses import replace

import pytest

from pgctl.ha import decide, readings
from pgctl.ha.failover import takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import RequestSwitchover
from pgctl.ha.update_memory import update
from pgctl.model.members.member import Tags
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from tests.scenarios import reader

CHECKPOINT = 0x5000060
END = 0x50000D8
STOPPED = PeerStatus("a", reachable=False, state="stopped", report=MemberReport(shutdown_lsn=CHECKPOINT))
B = PeerStatus("b", reachable=True, state="running", lsn=END)
SILENT = PeerStatus("c", reachable=False)
TO_B = "request leader a candidate b"
LEADER = ("leader a leased", "lease 27")
SHUT_DOWN = 'server down control "shut down" checkpoint 0/5000060'


def seen(host, *lines):
    view = reader.read([f"host {host}", "cluster optime 0/5000060", "member a", "member b", "member c", *lines])
    return replace(view, memory=update(view))


def election(host="b", request=TO_B, lsn="0/50000D8"):
    view = seen(host, f"server standby lsn {lsn}", request)
    return replace(view, memory=view.memory.put(Vacancy(view.now, "a")))


def with_sync(view, *standbys, quorum=0):
    settings = Settings(synchronous_mode=SyncMode.QUORUM if quorum else SyncMode.ON)
    return replace(view, cluster=view.cluster._replace(settings=settings, sync=SyncState("a", standbys, quorum)))


def are_enough(view, *answers):
    return readings.peers(view).are_enough((*answers, SILENT))


@pytest.mark.parametrize("view", [election(), with_sync(election(), "b", "c"), election(request="request candidate b")])
def test_a_candidate_needs_only_the_word_of_the_leader_that_has_handed_over(view):
    assert are_enough(view, STOPPED)
    assert are_enough(view, replace(STOPPED, primary=True))  # its role until its next cycle
    assert decide.decide(replace(view, peers=(STOPPED, SILENT)), CORE).rule == "race.40"


@pytest.mark.parametrize(
    "leader",
    [
        pytest.param(PeerStatus("a", reachable=False), id="it is lost"),
        pytest.param(replace(STOPPED, report=MemberReport()), id="it has crashed"),
        pytest.param(replace(STOPPED, report=MemberReport(shutdown_lsn=END)), id="the DCS has another position"),
        pytest.param(replace(STOPPED, reachable=True, primary=True), id="it is a primary again"),
        pytest.param(replace(STOPPED, failsafe=True), id="it is in failsafe mode"),
        pytest.param(replace(STOPPED, name="d"), id="it was not the last leader"),
    ],
)
def test_without_that_word_all_are_awaited(leader):
    assert not are_enough(election(), leader)


def test_all_are_awaited_if_one_may_have_more_wal_or_a_higher_rank():
    assert not are_enough(election(lsn="0/5000060"), STOPPED)
    assert not are_enough(election(request="request leader a"), STOPPED)
    assert readings.peers(seen("b", "server standby lsn 0/50000D8")).are_enough is None


def test_a_voter_is_awaited_until_the_quorum_is_complete():
    view = with_sync(election(), "b", "c", "d", quorum=1)
    assert not are_enough(view, STOPPED)
    assert are_enough(view, STOPPED, replace(B, name="d"))


def test_another_standby_stands_back_once_the_candidate_has_answered():
    assert are_enough(election("d"), STOPPED, B)
    assert not are_enough(election("d"), STOPPED, PeerStatus("b", reachable=False))


def automatic_election(host, *standbys, leaderless_for=0):
    view = with_sync(seen(host, "server standby lsn 0/50000D8"), *standbys)
    return replace(view, memory=view.memory.put(Vacancy(view.now - leaderless_for, "a")))


def test_a_standby_outside_sync_leaves_the_others_unasked_while_a_synchronous_one_can_take_over():
    view = automatic_election("d", "b")
    assert readings.peers(view).first == {"a", "b"}
    assert are_enough(view, B)
    assert not are_enough(view, STOPPED) and not are_enough(view, replace(B, tags=Tags(nofailover=True)))


@pytest.mark.parametrize("view", [automatic_election("b", "b", "c"), automatic_election("d", "b", leaderless_for=4)])
def test_all_are_asked_by_a_synchronous_standby_and_by_any_other_after_a_moment(view):
    assert readings.peers(view).are_enough is None


@pytest.mark.parametrize(("third", "rule"), [(SILENT, "race.85"), (replace(SILENT, is_cut_short=True), "race.70")])
def test_no_member_wins_an_automatic_election_unless_all_answers_were_awaited(third, rule):
    view = replace(automatic_election("b", "b", leaderless_for=2), peers=(STOPPED, third))
    assert decide.decide(view, CORE).rule == rule


def test_a_member_whose_answer_was_not_awaited_is_not_called_unreachable():
    view = replace(automatic_election("b", "b", leaderless_for=2), peers=(STOPPED, replace(SILENT, is_cut_short=True)))
    assert decide.decide(view, CORE).reason == "c"
    assert takeover.explain_blockers(view, FailoverRequest(candidate="c")).count("the answer of c was not awaited") == 1


def test_no_member_comes_first_if_the_request_names_none():
    assert not readings.peers(election(request="request leader a")).first


def test_a_stopped_leader_asks_only_the_candidate_if_that_has_all_wal():
    view = seen("a", *LEADER, SHUT_DOWN, TO_B, "memory handover b")
    assert readings.peers(view).first == {"b"}
    assert are_enough(view, B) and not are_enough(view, replace(B, lsn=CHECKPOINT - 8))


@pytest.mark.parametrize(("request_line", "is_enough"), [(TO_B, True), ("request leader a", False)])
def test_a_leader_awaits_all_members_only_to_choose_among_them(request_line, is_enough):
    assert are_enough(seen("a", *LEADER, "server primary lsn 0/5000060", request_line), B) is is_enough


def test_a_leader_gives_a_voter_its_whole_time_before_it_does_without():
    assert not are_enough(with_sync(seen("a", *LEADER, "server primary lsn 0/5000060", TO_B), "b", "c", quorum=1), B)


def test_the_new_leader_asks_nobody_about_the_request_that_it_has_fulfilled():
    assert readings.peers(seen("b", "leader b leased", "lease 27", "server primary", TO_B)) is None


def test_a_leader_whose_server_does_not_start_needs_one_candidate_and_the_synchronous_standbys():
    view = seen("a", *LEADER, SHUT_DOWN, "memory failures 3 seen-primary")
    assert are_enough(view, B) and are_enough(with_sync(view, "b"), B)
    assert not are_enough(view) and not are_enough(with_sync(view, "b", "c"), B)


def test_only_a_clean_shutdown_for_a_handover_is_reported():
    stopped = seen("a", *LEADER, SHUT_DOWN, "memory handover b")
    assert stopped.recall(Handover).shutdown_lsn == CHECKPOINT
    assert update(replace(seen("a", *LEADER, "server primary"), memory=stopped.memory)).of(Handover).shutdown_lsn is None
    for lines in ([SHUT_DOWN], ['server down control "in production"', "memory handover b"]):
        assert seen("a", *LEADER, *lines).recall(Handover).shutdown_lsn is None


@pytest.mark.parametrize(("unanswered", "named"), [({"c"}, ["b"]), (set(), [])])
def test_a_leader_names_the_winner_if_a_member_has_not_answered(unanswered, named):
    view = seen("a", *LEADER, SHUT_DOWN, "request leader a")
    view = replace(view, peers=(B, SILENT), memory=view.memory.put(Handover("b", unanswered=frozenset(unanswered))))
    effects = decide.decide(view, CORE).effects
    assert [effect.request.candidate for effect in effects if isinstance(effect, RequestSwitchover)] == named
