"""Each invariant can be broken, and is then heard of: by a second writer made by hand, and by rows that are missing."""

import time
from contextlib import closing
from types import SimpleNamespace

import psycopg2
import pytest

from pgctl.model.event_history.events import Event, WriteDowntime
from tests.chaos import invariants, status
from tests.chaos.clients import Outage
from tests.chaos.invariants import Taken, Watch
from tests.chaos.status import Status
from tests.contract.pg_fixtures import PASSWORDS, member
from tests.e2e.split_brain import Span
from tests.e2e.writer import TABLE
from tests.writing import Acknowledged

ROW = Acknowledged(7, 9.9, 10.0, "a")
LATER = (Span("a", "1", 0.0, 11.0), Span("b", "1", 30.0, 40.0))


@pytest.mark.contract
@pytest.mark.pg("")
def test_a_second_writer_made_by_hand_is_seen(tmp_path, pg_bindir):
    """A primary and its standby without agents, which somebody promotes."""
    with member(tmp_path, "a", pg_bindir) as a, member(tmp_path, "b", pg_bindir) as b:
        ports = {each.name: each.section.port for each in (a, b)}

        def connect(name):
            login = {"user": "postgres", "password": PASSWORDS["postgres"], "dbname": "postgres"}
            session = psycopg2.connect(host="127.0.0.1", port=ports[name], **login)
            session.autocommit = True
            return session

        a.bootstrap()
        with closing(connect("a")) as session:
            session.cursor().execute(TABLE)
        b.clone_of(a)
        with Watch(SimpleNamespace(names=("a", "b"), connect=connect)) as watch:
            assert list(invariants.one_writer(watch.spans, (), 5.0)) == []
            b.sql("SELECT pg_promote()")
            until = time.monotonic() + 20
            while not (found := list(invariants.one_writer(watch.spans, (), 5.0))) and time.monotonic() < until:
                time.sleep(0.05)
    assert found and set(found[0].members) == {"a", "b"} and not found[0].void


def test_two_writers_on_a_machine_that_stood_still_prove_nothing():
    spans = (Span("a", "1", 0.0, 11.0), Span("b", "1", 10.0, 40.0))
    assert [violation.void for violation in invariants.one_writer(spans, [(4.0, 6.0)], 5.0)] == [True]
    assert [violation.void for violation in invariants.one_writer(spans, [(1.0, 2.0)], 5.0)] == [False]


def judged(rows, *, taken=(), spans=LATER, data_lost=(), synchronous=False):
    """Whom the loss of ROW is laid at, when members had shown these rows last."""
    watch = Watch(SimpleNamespace(names=tuple(rows)))
    watch.rows = {name: [(9.0, last)] for name, last in rows.items()}
    watch._spans = {(span.member, span.life): span for span in spans}
    return [
        violation.members for violation in invariants.no_row_lost([ROW], watch, taken, data_lost, synchronous=synchronous)
    ]


def test_no_row_may_be_lost_with_synchronous_replication():
    assert judged({"a": 7, "b": 5}, taken=[Taken("a", 11.0, 40.0)], synchronous=True) == [("a",)]


def test_a_row_that_a_primary_without_standbys_had_alone_is_lost_with_its_data():
    assert judged({"a": 7, "b": 5}, data_lost=[("a", 12.0)], synchronous=True) == []
    assert judged({"a": 7, "b": 5}, data_lost=[("a", 9.0), ("b", 12.0)], synchronous=True) == [("a",)]
    assert judged({"a": 7, "b": 7}, data_lost=[("a", 12.0)], synchronous=True) == [("a",)]


def test_a_row_is_lost_when_the_data_of_all_who_had_it_was_replaced():
    for synchronous in (True, False):
        assert judged({"a": 7, "b": 7, "c": 5}, data_lost=[("a", 12.0), ("b", 13.0)], synchronous=synchronous) == []


def test_a_restart_of_a_primary_in_place_loses_nothing():
    """What it had may be lost later, when all data were replaced."""
    spans = (Span("a", "1", 0.0, 11.0), Span("a", "2", 12.0, 20.0), Span("b", "1", 30.0, 40.0))
    assert judged({"a": 7, "b": 7}, spans=spans, data_lost=[("a", 21.0), ("b", 22.0)], synchronous=True) == []
    assert judged({"a": 7, "b": 7}, spans=spans, data_lost=[("a", 21.0)], synchronous=True) == [("a",)]


def test_a_row_is_lost_with_the_only_host_that_had_it():
    assert judged({"a": 7, "b": 5, "c": 6}, taken=[Taken("a", 11.0, 40.0)]) == []


def test_a_row_that_another_host_had_may_not_be_lost():
    assert judged({"a": 7, "b": 5, "c": 7}, taken=[Taken("a", 11.0, 40.0)]) == [("c",)]


def test_a_host_that_was_back_in_time_counts():
    assert judged({"a": 7, "b": 5}, taken=[Taken("a", 11.0, 15.0)]) == [("a",)]
    assert judged({"a": 7, "b": 5}, taken=[Taken("a", 11.0, 25.0)]) == []


def test_a_row_may_not_be_lost_without_a_new_leader():
    assert judged({"a": 7, "b": 5}, spans=LATER[:1]) == [("a",)]


@pytest.mark.parametrize(
    ("real", "own", "broken"), [(100, 100, False), (170, 110, False), (130, 125, True), (190, 50, True)]
)
def test_a_cluster_that_does_not_heal_is_told(real, own, broken):
    """What others cost this machine is left out, up to a third of all."""
    looks = iter([["b"], []])
    found = list(invariants.everybody_streams(lambda: next(looks), SimpleNamespace(real=real, own=own)))
    assert [violation.members for violation in found] == [("b",)] * broken


@pytest.mark.parametrize(("sent_in", "broken"), [(-1, True), (7, True), (3600, False)])
def test_only_a_commit_after_the_lease_shows_that_writes_are_back(sent_in, broken):
    sent = time.monotonic() + sent_in
    found = invariants.commits_return([Acknowledged(1, sent, sent, "a")], 8, SimpleNamespace(real=47, own=47), "it", "abc")
    assert [violation.what for violation in found] == ["no client commits 47 s after it"] * broken


def test_a_consumer_that_has_caught_up_may_lack_no_row():
    assert list(invariants.no_gap({1, 2, 3}, {1, 2, 3, 4}, "a")) == []
    assert [violation.what[-14:] for violation in invariants.no_gap({1, 2, 3, 4}, {1, 4}, "a")] == ["2 rows, 2 to 3"]


def test_a_consumer_that_has_caught_up_may_have_no_row_that_the_cluster_has_lost():
    assert list(invariants.no_phantom({1, 2}, {1, 2, 3}, "a")) == []
    assert [violation.what[-6:] for violation in invariants.no_phantom({1, 2, 3, 4}, {1, 4}, "a")] == ["2 to 3"]


def untrue(reported, measured, *, at=100.0, taken=(), stalls=()):
    """Whether each violation is void, on an event at `at` about an outage that ended at 100."""
    outages = [
        Outage(100.0 - measured, 99.9, 100.0),
        *(Outage(100 + n / 10, 100 + n / 10, 100.1 + n / 10) for n in range(99)),
    ]
    events = [(at, Event("", "failover", "b", refused=WriteDowntime(*reported)))]
    return [violation.void for violation in invariants.true_downtime(events, outages, taken, stalls)]


@pytest.mark.parametrize(("reported", "measured"), [((1.2, 4.7), 9.3), ((1.0, 1.0), 17.7), ((2.5, 2.5), 33), ((9, None), 2)])
def test_a_downtime_that_a_client_did_not_measure_is_told(reported, measured):
    assert untrue(reported, measured) == [False]
    assert untrue(reported, measured, taken=[Taken("b", 90.0, 110.0)]) == [False]
    assert untrue(reported, measured, stalls=[(98.0, 99.0)]) == [True]


@pytest.mark.parametrize("reported", [(1.2, 9.4), (8.5, 8.5), (10.0, 10.0), (1.0, None)])
def test_a_downtime_may_be_close_or_a_range_around_the_truth(reported):
    assert untrue(reported, 9.3) == []


@pytest.mark.parametrize(("synchronous", "last_row", "broken"), [(True, 81, False), (True, 90, True), (False, 81, True)])
def test_a_synchronous_standby_may_count_the_time_in_which_commits_waited_for_it(synchronous, last_row, broken):
    event = Event("", "failover", "b", refused=WriteDowntime(18, 19), synchronous=synchronous)
    rows = [Acknowledged(1, last_row, last_row, "a"), Acknowledged(2, 100, 100.1, "b")]
    assert len(list(invariants.true_downtime([(100, event)], [Outage(96, 99.9, 100)], (), (), rows))) == broken


@pytest.mark.parametrize(
    ("reported", "first_row", "broken"), [(4.8, 102.2, False), (7.0, 102.2, True), (2.7, 102.2, True), (4.8, 100.5, True)]
)
def test_the_wait_for_a_standby_after_a_promotion_is_compared_with_the_rows(reported, first_row, broken):
    event = Event("", "promotion", "b", refused=WriteDowntime(reported, reported), waited=WriteDowntime(2.1, 2.3))
    rows = [Acknowledged(1, 90, 90, "b"), Acknowledged(2, 100.1, first_row, "b")]
    assert len(list(invariants.true_downtime([(100, event)], [Outage(97.3, 99.9, 100)], (), (), rows))) == broken


def test_an_event_that_is_recorded_late_is_compared_with_the_outage_that_it_reports():
    assert untrue((5.2, 21.6), 20.4, at=101.2) == []
    assert untrue((5.2, 18.0), 20.4, at=101.2) == [False]
    assert untrue((21.6, 21.6), 20.4, at=101.2) == [False]


def test_only_a_fault_on_its_member_excuses_an_event_at_another_time():
    for at, reported in (95.0, (4, 4)), (105.0, (14, 14)):
        assert untrue(reported, 9, at=at) == [False]
        assert untrue(reported, 9, at=at, taken=[Taken("b", 94.0, 105.0)]) == []


@pytest.mark.parametrize(
    ("level", "at", "resumed", "violated"),
    [("healthy", 30, 60, True), ("degraded", 30, 60, False), ("healthy", 20, 60, False), ("healthy", 30, 32, False)],
)
def test_a_cluster_is_not_healthy_long_after_the_last_commit(level, at, resumed, violated):
    rows = (ROW, Acknowledged(8, resumed, resumed + 0.1, "b"))
    assert bool(list(status.healthy_means_commits([Status(at, at + 1, level)], rows, (), "ab"))) is violated


@pytest.mark.parametrize(
    ("candidates", "lossless", "promoted", "lost", "violated"),
    [("b", True, "b", 0, False), ("bc", False, "c", 3, False), ("", False, "", 0, False),
     ("b", False, "c", 0, True), ("b", False, "", 0, True), ("", False, "b", 0, True), ("b", True, "b", 1, True)],
)  # fmt: skip
def test_a_failover_is_compared_with_its_prediction(candidates, lossless, promoted, lost, violated):
    said = Status(0, 1, "healthy", "", tuple(candidates), lossless)
    assert bool(list(status.as_predicted(said, "a", promoted, lost))) is violated
