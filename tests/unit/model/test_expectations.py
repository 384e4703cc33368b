"""What is expected of each member, and who depends on whom. The positions of Patroni are those that 4.1.6 and 3.0.2 gave."""

import pytest

from pgctl.model.members.member import Member, Tags
from pgctl.model.overview import pictures
from pgctl.model.overview.expectations import Expected
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import WalPositions
from pgctl.model.stored.cluster import Cluster, Leader, Status
from pgctl.model.stored.drains import Drain
from pgctl.rest import schema
from pgctl.verdict import availability

END = 0x5000900
REPLAYED = 0x5000100
SEGMENT = 0x5000000
NOFAILOVER = Tags(nofailover=True)


def standby(name="b", version="4.1.6", **fields):
    return Member(name, state="running", role="replica", version=version, xlog_location=REPLAYED)._replace(**fields)


def cluster(*standbys, **fields):
    primary = Member("a", state="running", role="primary", xlog_location=END)
    return Cluster("prod", leader=Leader("a", 1), members=(primary, *standbys))._replace(**fields)


def answer(name, received, *, paused=False):
    wal = WalPositions(received_location=received, replayed_location=REPLAYED, paused=paused)
    report = MemberReport(state="running", role="replica", wal=wal, replication_state="", patroni_version="4.1.6")
    return schema.status_from_report(name, report)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"replication_state": "streaming", "delayed_by": 60}, Expected.STREAMS),
        ({"delayed_by": 60}, Expected.DELAYED),
        ({"delayed_by": 60, "state": "stopped"}, Expected.STREAMS),
        ({"tags": Tags(nostream=True)}, Expected.FOLLOWS_ARCHIVE),
    ],
)
def test_a_standby_streams_unless_it_is_delayed_or_follows_the_archive(fields, expected):
    picture = pictures.draw(cluster(standby(**fields)))
    assert [each.expected for each in picture.members.values()] == [Expected.PRIMARY, expected]


def test_a_drained_standby_still_streams():
    shown = pictures.draw(cluster(standby(), drains={"b": Drain()})).members["b"]
    assert (shown.expected, shown.lacks_stream) == (Expected.DRAINED, True)


@pytest.mark.parametrize(
    ("key", "received", "expected"),
    [
        pytest.param({"receive_lsn": END, "replay_lsn": REPLAYED}, END, Expected.UNKNOWN, id="its primary has restarted"),
        pytest.param({"replay_lsn": REPLAYED}, REPLAYED, Expected.UNKNOWN, id="it has restarted"),
        pytest.param({"receive_lsn": END, "replay_lsn": REPLAYED}, REPLAYED, Expected.UNKNOWN, id="and its key is old"),
        pytest.param({"receive_lsn": REPLAYED, "replay_lsn": REPLAYED}, REPLAYED, Expected.STREAMS, id="connection lost"),
        pytest.param({"replay_lsn": REPLAYED}, SEGMENT, Expected.STREAMS, id="it cannot connect, and its key is old"),
        pytest.param({}, END, Expected.UNKNOWN, id="before 4.1, its primary has restarted"),
        pytest.param({"tags": NOFAILOVER}, REPLAYED, Expected.UNKNOWN, id="before 4.1, it has restarted"),
        pytest.param({"tags": NOFAILOVER}, SEGMENT, Expected.STREAMS, id="before 4.1, it cannot connect"),
        pytest.param({}, REPLAYED, Expected.STREAMS, id="before 4.1, a candidate"),
    ],
)
def test_a_standby_of_patroni_may_be_delayed_while_it_has_not_needed_its_upstream(key, received, expected):
    picture = pictures.draw(cluster(standby(**key)), [answer("b", received)])
    assert picture.members["b"].expected is expected
    assert ("b does not stream" in availability.problems(picture)) == (expected is Expected.STREAMS)
    assert ("b" in availability.delays(picture)) == (expected is Expected.UNKNOWN)


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ({"tags": NOFAILOVER}, Expected.UNKNOWN),
        ({"tags": NOFAILOVER, "receive_lsn": REPLAYED}, Expected.STREAMS),
        ({"tags": NOFAILOVER, "problems": ("its replay is paused",)}, Expected.STREAMS),
        ({}, Expected.STREAMS),
    ],
)
def test_a_key_that_may_be_from_either_program_is_judged_by_its_tag(key, expected):
    member = standby(version="4.1.0", receive_lsn=END, replay_lsn=REPLAYED)._replace(**key)
    assert pictures.draw(cluster(member)).members["b"].expected is expected


def test_its_slot_shows_wal_that_it_has_not_replayed():
    with_slot = cluster(standby(), status=Status(optime=END, slots={"b": END}))
    assert pictures.draw(with_slot, [answer("b", REPLAYED)]).members["b"].expected is Expected.UNKNOWN


def test_a_paused_replay_is_no_delay():
    assert pictures.draw(cluster(standby()), [answer("b", END, paused=True)]).members["b"].lacks_stream


@pytest.mark.parametrize(("tags", "is_problem"), [(Tags(), True), (NOFAILOVER, False)])
def test_a_candidate_that_may_be_delayed_must_still_keep_up(tags, is_problem):
    behind = cluster(standby(tags=tags), status=Status(optime=END + 2**30))
    assert bool(availability.problems(pictures.draw(behind, [answer("b", END)]))) is is_problem


def test_a_cascade_depends_on_its_upstreams():
    upstreams = {"b": None, "c": "b", "d": "c", "e": "gone", "f": "g", "g": "f"}
    members = [standby(name, tags=Tags(replicatefrom=upstream)) for name, upstream in upstreams.items()]
    picture = pictures.draw(cluster(*members, standby("h", tags=Tags(nostream=True))))
    assert {name: "".join(picture.dependents(name)) for name in "abcdf"} == {
        "a": "bcde",
        "b": "cd",
        "c": "d",
        "d": "",
        "f": "g",
    }
