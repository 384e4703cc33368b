"""The command line without a store: selecting members, times, trees, phases, tables, progress."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from pgctl.cli import options, target
from pgctl.cli.changes.record import Outcome
from pgctl.cli.commands.control import reinit
from pgctl.cli.output import formats, times
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.views import cluster_view
from pgctl.cli.views.cluster_view import MemberRow
from pgctl.model.documents import explanation_document
from pgctl.model.event_history.events import Event, EventHistory, EventKind
from pgctl.model.members.member import Member, MemberName, Tags
from pgctl.model.overview import pictures
from pgctl.model.overview import switchover_phases as phases
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import PgctlError, UsageError
from pgctl.primitives.units import Wall
from pgctl.rest import schema
from pgctl.verdict import availability

NOW = times.local_time(Wall(1903860000.0))


def standby(name: str, timeline: int = 3, state: str = "running", replication: str | None = "streaming") -> Member:
    return Member(
        MemberName(name),
        state=state,
        role="replica",
        timeline=timeline,
        replication_state=replication,
        receive_lsn=Lsn(100),
        replay_lsn=Lsn(100),
    )


def primary(name: str, timeline: int = 3) -> Member:
    return Member(MemberName(name), state="running", role="primary", timeline=timeline)


def cluster(leader: str | None, *found: Member, optime: int = 100) -> Cluster:
    held = Leader(MemberName(leader), Revision(1)) if leader else None
    return Cluster("prod", leader=held, members=found, status=Status(Lsn(optime)))


# --- choosing ---------------------------------------------------------------------------------------------------------


def test_roles_are_what_the_leader_key_says() -> None:
    found = cluster("a", primary("a"), standby("b"), primary("c"))
    chosen = {role: [member.name for member in target.select_members(found, role=role)] for role in options.ROLES}
    assert chosen == {
        "leader": ["a"],
        "primary": ["a"],
        "standby-leader": [],
        "replica": ["b", "c"],
        "standby": ["b", "c"],
        "any": ["a", "b", "c"],
    }


def test_names_and_roles_must_fit() -> None:
    found = cluster("a", primary("a"), standby("b"))
    with pytest.raises(PgctlError) as caught:
        target.select_members(found, ("b", "bb"))
    assert caught.value.hint == 'Did you mean "b"? Members of prod: a, b.'
    with pytest.raises(UsageError):
        target.select_members(found, ("a",), "replica")


# --- times ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("+90s", NOW + timedelta(seconds=90)),
        ("+1h", NOW + timedelta(hours=1)),
        ("18:00", NOW.replace(hour=18, minute=0, second=0)),
        ("8:30:15", NOW.replace(hour=8, minute=30, second=15) + timedelta(days=1)),
        ("2030-06-01T10:00:00+00:00", datetime(2030, 6, 1, 10, tzinfo=UTC)),
        ("2030-06-01 10:00Z", datetime(2030, 6, 1, 10, tzinfo=UTC)),
        ("2030-06-01 10:00 UTC", datetime(2030, 6, 1, 10, tzinfo=UTC)),
        ("2027-12-19 2:00", datetime(2027, 12, 19, 2).astimezone()),
        ("2027/12/19 02:00", datetime(2027, 12, 19, 2).astimezone()),
        ("19.12.2027 02:00", datetime(2027, 12, 19, 2).astimezone()),
        ("19/12/2027 02:00", datetime(2027, 12, 19, 2).astimezone()),
        ("12/19/2027 02:00", datetime(2027, 12, 19, 2).astimezone()),
        ("01/01/2027 02:00", datetime(2027, 1, 1, 2).astimezone()),
        ("Dec 19 2027 02:00", datetime(2027, 12, 19, 2).astimezone()),
        ("19 December 2027, 2 am", datetime(2027, 12, 19, 2).astimezone()),
        ("Sun Dec 19 02:00:00 UTC 2027", datetime(2027, 12, 19, 2, tzinfo=UTC)),
        ("Sun 19 Dec 2027 02:00:00 PM UTC", datetime(2027, 12, 19, 14, tzinfo=UTC)),
        ("Sun, 19 Dec 2027 02:00:00 +0100 (CET)", datetime(2027, 12, 19, 1, tzinfo=UTC)),
        ("2027-07-01 2:00 Europe/Berlin", datetime(2027, 7, 1, tzinfo=UTC)),
        ("11:30 PM", NOW.replace(hour=23, minute=30, second=0)),
        ("tomorrow 18:00", NOW.replace(hour=18, minute=0, second=0) + timedelta(days=1)),
        ("yesterday at 14:05", NOW.replace(hour=14, minute=5, second=0) - timedelta(days=1)),
        ("now", None),
        ("NOW", None),
        ("", None),
        (None, None),
    ],
)
def test_times(text: str | None, wanted: datetime | None) -> None:
    assert times.parse(text, NOW) == wanted


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("-2h", 7200),
        ("2h", 7200),
        ("30min", 1800),
        ("30 minutes ago", 1800),
        ("1 Minute Ago", 60),
        ("an hour ago", 3600),
        ("1.5 hours ago", 5400),
        ("3 days", 259200),
        ("90 s ago", 90),
        ("2 weeks ago", 1209600),
    ],
)
def test_how_long_ago_it_was(text: str, seconds: int) -> None:
    assert times.parse_past(text, NOW + timedelta(microseconds=5)) == NOW - timedelta(seconds=seconds)


def test_a_past_time_may_be_written_like_any_other() -> None:
    assert times.parse_past("yesterday 14:05", NOW) == times.parse("yesterday 14:05", NOW)
    assert times.parse_past("11 PM", NOW) == times.parse("yesterday 11 PM", NOW)
    for text in ("30 parsecs ago", "minutes ago", "9e99 days ago", f"{'9' * 400} days ago", "9999999 days ago"):
        with pytest.raises(UsageError, match="is not a time"):
            times.parse_past(text, NOW)


@pytest.mark.parametrize(
    "text",
    [
        "soon",
        "+1parsec",
        "10",
        "2030-01-01T10:00 Mars/Olympus",
        "../x 10:00",
        "25:00",
        "14:00 PM",
        "10:00 11:00",
        "Dec 32 10:00",
    ],
)
def test_what_is_no_time(text: str) -> None:
    with pytest.raises(UsageError, match="is not a time"):
        times.parse(text, NOW)


def test_what_has_two_meanings_is_refused_with_both() -> None:
    with pytest.raises(UsageError) as refused:
        times.parse("01/02/2027 10:00", NOW)
    assert refused.value.message == '"01/02/2027" is ambiguous: 2 January 2027 or 1 February 2027'
    with pytest.raises(UsageError, match="2027-12-19 is a Sunday, not a Mon"):
        times.parse("Mon Dec 19 02:00:00 UTC 2027", NOW)


def test_without_a_zone_it_is_the_local_one() -> None:
    found = times.parse("2030-06-01T10:00:00", times.local_time(Wall(0)))
    assert found is not None and found.tzinfo is not None
    assert found.replace(tzinfo=None) == datetime(2030, 6, 1, 10)  # noqa: DTZ001


# --- members and health -----------------------------------------------------------------------------------------------


def test_nobody_is_lost_from_a_tree() -> None:
    upstreams = {"b": "c", "c": "b", "d": "a", "e": "d", "f": "gone", "g": "g"}
    standbys = [MemberRow(Member(MemberName(name), tags=Tags(replicatefrom=of))) for name, of in upstreams.items()]
    rows = (MemberRow(Member(MemberName("a")), leader=True), *standbys)
    assert [(row.name, row.depth) for row in cluster_view.as_tree(rows)] == [
        ("a", 0),
        ("d", 1),
        ("e", 2),
        ("f", 1),
        ("g", 1),
        ("b", 1),
        ("c", 1),
    ]


def test_an_old_members_single_position() -> None:
    streaming = Member(MemberName("b"), xlog_location=Lsn(50), replication_state="streaming")
    restoring = Member(MemberName("c"), xlog_location=Lsn(50))
    first, second = cluster_view.rows(pictures.draw(cluster(None, streaming, restoring)))
    assert (first.receive.lag, first.replay.lsn) == (50, None)
    assert (second.receive.lsn, second.replay.lag) == (None, 50)


def test_ports_are_shown_when_they_tell_members_apart() -> None:
    def hosts(*places: tuple[str, int] | None) -> list[str]:
        rows = [MemberRow(Member(MemberName("a")), address=place) for place in places]
        return [row[1] for row in cluster_view.table("", rows).rows]

    assert hosts(("h", 5432), ("h", 5432)) == ["h:5432", "h:5432"]
    assert hosts(("h", 5433)) == ["h:5433"]
    assert hosts(("h1", 5432), ("h2", 5432), None, None) == ["h1", "h2", "", ""]


def test_health() -> None:
    assert availability.problems(pictures.draw(cluster("a", primary("a"), standby("b")))) == ()
    archive = Member(MemberName("c"), state="running", role="replica", tags=Tags(nostream=True))
    assert availability.problems(pictures.draw(cluster("a", primary("a"), archive))) == ()
    assert availability.problems(pictures.draw(cluster("a", standby("a"), standby("b", state="crashed")))) == (
        "a holds the leader lock and runs as replica",
        "b has crashed",
    )
    assert availability.problems(pictures.draw(cluster("x", standby("b")))) == (
        "x holds the leader lock and is unreachable",
    )


# --- following --------------------------------------------------------------------------------------------------------


def test_standings_of_a_switchover() -> None:
    before = cluster("a", primary("a"), standby("b"), standby("c"))
    steps = [
        (before, "another leader"),
        (cluster(None, standby("a", state="stopped"), standby("b"), standby("c")), "another leader"),
        (cluster("b", standby("b"), standby("c")), "the promotion of b"),
        (cluster("b", primary("b", 4), standby("c")), "a, c"),
        (cluster("b", primary("b", 4), standby("a"), standby("c", 4)), "a"),
        (cluster("b", primary("b", 4), standby("a", 4), standby("c", 4)), None),
    ]
    assert [phases.waiting_for(before, step) for step, _ in steps] == [wanted for _, wanted in steps]
    assert [phases.is_promoted(before, step) for step, _ in steps] == [False, False, False, True, True, True]
    assert phases.describe_phases(before, steps[5][0])[-1] == "c streams from b."


def test_a_standby_that_did_not_stream_before_is_not_waited_for() -> None:
    before = cluster("a", primary("a"), standby("b"), standby("c", replication=None))
    assert phases.waiting_for(before, cluster("b", primary("b", 4), standby("a", 4))) is None


def test_the_phases_of_a_switchover_appear_in_their_order_although_member_keys_lag() -> None:
    def demoted(at: str) -> Event:
        return Event(at, "demotion", "a", poolers=f"paused at {at}")

    before = cluster("a", primary("a"), standby("b"))._replace(event_history=EventHistory((demoted("2026-01-01"),)))
    reports = {"recent_events": (demoted("2026-01-02"),)}
    readings = [
        before,
        cluster("a", primary("a")._replace(state="stopping"), standby("b")),
        cluster(None, primary("a")._replace(state="stopping"), standby("b")),
        cluster("b", standby("a", state="stopped", replication=None)._replace(**reports), standby("b")),
        cluster("b", standby("a", 4)._replace(**reports), primary("b", 4)),
    ]
    assert list(dict.fromkeys(phase for now in readings for phase in phases.describe_phases(before, now))) == [
        "The primary on a is stopping.",
        "The primary on a has stopped.",
        "a has released the leader lock.",
        "b has acquired the leader lock.",
        "b is the primary now, on timeline 4.",
        "a streams from b.",
        "Before the stop, the poolers were asked to hold their clients (paused at 2026-01-02).",
    ]


def test_progress_of_a_copy() -> None:
    def status(**fields: object) -> PeerStatus:
        return schema.read_status("b", formats.format_output(CommandOutput(value={"patroni": {}, **fields}), Format.JSON))

    before = status(state="running", postmaster_start_time="1")
    silent = PeerStatus("b", False, problem="refused")
    looks: list[tuple[PeerStatus, dict[str, object], Outcome]] = [
        (silent, {}, Outcome.UNKNOWN),
        (before, {}, Outcome.UNKNOWN),
        (before, {"last_failure": "the source cannot be cloned from now"}, Outcome.FAILED),
        (before, {"job": {"name": "clone", "ended": False}}, Outcome.STARTED),
        (status(state="creating replica"), {}, Outcome.STARTED),
        (status(state="restored"), {}, Outcome.UNKNOWN),
        (status(state="stopped"), {}, Outcome.UNKNOWN),
        (status(state="stopped"), {"last_failure": "no space left"}, Outcome.FAILED),
        (status(state="running", postmaster_start_time="2"), {"job": {"name": "clone", "ended": True}}, Outcome.DONE),
    ]
    assert [
        reinit.judge_progress(reinit.StateBefore(before), now, explanation_document.read(told))[0] for now, told, _ in looks
    ] == [wanted for *_, wanted in looks]


@pytest.mark.parametrize(
    ("role", "events", "wanted"),
    [
        ("replica", (), Outcome.UNKNOWN),
        ("primary", (), Outcome.FAILED),
        ("replica", (Event("1", EventKind.CLONE),), Outcome.UNKNOWN),
        ("replica", (Event("1", EventKind.CLONE), Event("2", EventKind.REINITIALIZE)), Outcome.DONE),
    ],
)
def test_a_restart_without_a_new_clone_is_no_reinitialization(role, events, wanted):
    def status(started):
        fields = {"patroni": {}, "pgctl": {"version": "1"}, "state": "running", "role": role}
        return schema.read_status("b", json.dumps({**fields, "postmaster_start_time": started}))

    before = reinit.StateBefore(status("1"), clone=Event("1", EventKind.CLONE))
    assert reinit.judge_progress(before, status("2"), Explanation(recent_events=events))[0] is wanted


# --- output -----------------------------------------------------------------------------------------------------------


def test_a_rule_between_rows_when_a_cell_has_lines() -> None:
    lines = formats.draw(Table(("A", "B"), (("x", "1\n2"), ("y", "3")), title=" T ")).splitlines()
    assert [line[0] for line in lines] == ["+", "|", "+", "|", "|", "+", "|", "+"]


def test_wide_letters_keep_the_box_straight() -> None:
    lines = formats.draw(Table(("N", "Size"), (("表", "1"), ("a", "2")), title=" T ")).splitlines()
    assert lines[3] == "| 表 | 1    |" and lines[4] == "| a  | 2    |"


def test_alignment() -> None:
    text = formats.draw(Table(("N", "Size"), (("a", "1"), ("bb", "1000")), frozenset({1})))
    assert "| a  |    1 |" in text


def test_an_empty_table_is_its_header() -> None:
    assert formats.to_tsv(Table(("A", "B"), ())) == "A\tB\n"
    assert "| A | B |" in formats.draw(Table(("A", "B"), ()))


@pytest.mark.parametrize("cell", ["=1+1", "+A1", "-2+3", "@SUM(A1)", ' "=1"', "-1 +cmd|' /C calc'!A0", "-1 +SUM(A1)"])
def test_no_cell_of_tsv_is_a_formula(cell: str) -> None:
    assert formats.to_tsv(Table((cell,), ((cell,),))) == f"\\{cell}\n" * 2


@pytest.mark.parametrize("cell", ["-1", "-1.5e-07", "+01:00", "-1 days -02:00:00", "-Infinity", "-", "a=b", "db-1"])
def test_a_signed_value_stays_as_it_is_in_tsv(cell: str) -> None:
    assert formats.to_tsv(Table((cell,), ())) == f"{cell}\n"


def test_values_become_plain() -> None:
    shown = CommandOutput(value=[{"a": (1, 2.5), "b": Lsn(7), "c": None, "ü": Format.TSV}])
    assert formats.format_output(shown, Format.JSON) == '[{"a": [1, 2.5], "b": 7, "c": null, "ü": "tsv"}]\n'
    assert formats.format_output(shown, Format.YAML) == "- a:\n  - 1\n  - 2.5\n  b: 7\n  c: null\n  ü: tsv\n"
