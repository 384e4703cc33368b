"""`history` says how long a change of leader took, why it happened, and what was lost."""

import pytest

from pgctl.cli.context import local_user
from pgctl.model.event_history import events, leader_change
from pgctl.model.event_history.events import Event, EventHistory, LostWal, WriteDowntime
from pgctl.model.wal.history import SKIPPED_REASON

KEPT = "nothing (all acknowledged commits kept)"
GUESS = "a stopped reporting (its host was probably lost)"
FAILOVER = Event("2030-01-02T00:00:20+00:00", "failover", "b", "a", "b", 3, why="it has the most WAL")
HOST_LOST = FAILOVER._replace(cause="a's host was lost", synchronous=True, refused=WriteDowntime(18.1, 19.1))


@pytest.mark.parametrize(
    ("synchronous", "lost", "said"),
    [
        (False, None, "unknown"),
        (True, None, KEPT),
        (False, LostWal(0, 0), "nothing"),
        (False, LostWal(120, 0), "only uncommitted work (120 B of WAL)"),
        (False, LostWal(120), "at least 120 B of WAL"),
        (True, LostWal(120), "at least 120 B of WAL; all synchronous commits kept"),
        (True, LostWal(120, 2), "2 transactions (120 B of WAL); all synchronous commits kept"),
    ],
)
def test_commits_are_said_to_be_kept_only_where_that_is_proven(synchronous, lost, said):
    assert leader_change.show_loss(FAILOVER._replace(synchronous=synchronous, lost=lost)) == said


def test_a_stop_without_a_reason_does_not_hide_that_the_server_failed_to_start():
    stop = Event("2030-01-02T00:00:10+00:00", "stop", "a", noticed=True)
    failover = FAILOVER._replace(cause="a's server failed to start")
    assert leader_change.cause(EventHistory((stop,)), failover) == failover.cause


def test_the_cause_is_what_happened_and_never_the_election():
    stop = Event("2030-01-02T00:00:10+00:00", "demotion", "a", rule="lead.20", why="the sentence of the rule")
    assert leader_change.cause(EventHistory(), FAILOVER) == "a lost the leader lock"
    assert leader_change.cause(EventHistory((stop,)), HOST_LOST) == (
        f"{GUESS}; by its own account, "
        "the server on a was stopped because its agent could not renew the leader lock in the DCS in time"
    )
    stopping = FAILOVER._replace(cause="a's server was stopping")
    assert leader_change.cause(EventHistory((stop,)), stopping).startswith("the server on a was stopped because")
    assert leader_change.cause(EventHistory((stop,)), HOST_LOST._replace(by="al")) == "requested by al"


@pytest.fixture
def failed_over(prod):
    prod.put("history", [[1, 100, "why", "2030-01-01T00:00:00+00:00", "a"], [2, 200, "why", FAILOVER.at, "b"]])
    prod.put("events", {"seen": {"leader": "b"}, "events": [events.to_mapping(HOST_LOST)]})
    return prod


def test_the_summary_is_there_in_every_format(failed_over):
    cells = ["3", "2030-01-02 00:00", f"failover a -> b: {GUESS}", "18s to 19s", KEPT]
    assert failed_over.run("history", "--summary", "-f", "tsv").stdout.splitlines()[-1].split("\t") == cells
    assert all(cell in failed_over.run("history", "--summary").stdout for cell in (*cells, "2030-01-02 00:00:20 UTC"))
    before, last = failed_over.rows("history", "--summary")
    assert (before["timeline"], before["downtime"], before["lost"]) == (2, "unknown", "unknown")
    assert (last["cause"], last["refused_s"], last["lost"]) == (GUESS, [18.1, 19.1], KEPT)


def test_a_pipe_gets_cause_downtime_and_loss_after_the_columns_of_patronictl(failed_over):
    header, _, last = (line.split("|")[1:-1] for line in failed_over.run("history").stdout.splitlines() if "|" in line)
    assert {title.strip(): cell.strip() for title, cell in zip(header, last, strict=True)} == {
        "TL": "2",
        "LSN": "0/C8",
        "Reason": "why",
        "Timestamp": FAILOVER.at,
        "New Leader": "b",
        "Cause": f"failover: {GUESS}",
        "Downtime": "18s to 19s",
        "Lost": KEPT,
    }
    assert list(failed_over.rows("history")[-1]) == ["TL", "LSN", "Reason", "Timestamp", "New Leader"]
    assert GUESS not in failed_over.run("history", "-f", "tsv").stdout


@pytest.mark.parametrize("only", [("-n", "1"), ("--since", "2030-01-01T12:00Z")])
def test_timelines_can_be_limited(failed_over, only):
    assert [row["TL"] for row in failed_over.rows("history", *only)] == [2]
    assert [row["timeline"] for row in failed_over.rows("history", "--summary", *only)] == [3]


def test_the_former_leaders_account_is_the_stop_that_ended_its_time_as_the_primary():
    stop = Event("2030-01-02T00:00:10+00:00", "demotion", "a", rule="cut.20")
    start = Event("2030-01-02T00:00:12+00:00", "start", "a", rule="cut.50")
    assert "could not reach the DCS" in leader_change.cause(EventHistory((stop, start)), HOST_LOST)
    assert leader_change.cause(EventHistory((stop, start._replace(refused=WriteDowntime(2, 2)))), HOST_LOST) == GUESS
    for no_cause in ({"failed": "it was left running"}, {"at": "2030-01-01T00:00:00Z"}, {"at": "2030-01-03T00:00:00Z"}):
        assert leader_change.cause(EventHistory((stop._replace(**no_cause),)), HOST_LOST) == GUESS


def test_a_timeline_that_was_only_claimed_has_no_row(failed_over):
    failed_over.put("history", [[1, 100, "why"], [2, 100, SKIPPED_REASON, FAILOVER.at, "b"]])
    assert [row["timeline"] for row in failed_over.rows("history", "--summary")] == [3]
    assert [(row["TL"], row["Reason"], row["New Leader"]) for row in failed_over.rows("history")] == [(1, "why", "b")]


def test_a_point_in_time_recovery_is_one_change(prod):
    prod.put("history", [[1, 100, "before 2030-01-01"], [2, 200, "why", FAILOVER.at, "b"]])
    prod.put("events", {"seen": {"leader": "b"}, "events": [events.to_mapping(FAILOVER._replace(restored_to="2030-01-01"))]})
    assert [row["timeline"] for row in prod.rows("history", "--summary")] == [3]


@pytest.mark.parametrize(
    ("rule", "failed", "timelines"),
    [("restored.30", "", [3]), ("restored.55", "", [3]), ("restored.30", "no WAL", [2, 3]), ("backup.40", "", [2, 3])],
)
def test_the_event_of_a_standbys_recovery_shows_that_its_timeline_has_never_served(prod, rule, failed, timelines):
    prod.put("history", [[1, 100, "before 2030-01-01"], [2, 200, "why", FAILOVER.at, "b"]])
    recovery = events.Event(FAILOVER.at, events.EventKind.RECOVER, "b", timeline=2, rule=rule, failed=failed)
    prod.put("events", {"seen": {"leader": "b"}, "events": [events.to_mapping(each) for each in (recovery, FAILOVER)]})
    assert [row["timeline"] for row in prod.rows("history", "--summary")] == timelines


def test_a_failover_during_a_recovery_makes_no_change_of_its_timeline(prod):
    prod.put("history", [[1, 100, "before 2030-01-01"], [2, 200, "why"], [3, 200, SKIPPED_REASON, FAILOVER.at, "b"]])
    meanwhile = FAILOVER._replace(at="2030-01-02T00:00:10+00:00", member="c", target="c")
    told = (meanwhile, FAILOVER._replace(timeline=4, restored_to="2030-01-01"))
    prod.put("events", {"seen": {"leader": "b"}, "events": [events.to_mapping(each) for each in told]})
    assert [row["timeline"] for row in prod.rows("history", "--summary")] == [3, 4]


def test_a_start_of_the_server_that_is_kept_for_a_rollback_is_no_change(prod):
    """It has begun timeline 4. Timeline 2 is from before the event history."""
    prod.put("history", [[1, 100, "why"], [2, 200, "why"], [3, 300, "why"], [4, 400, "why"]])
    told = (FAILOVER._replace(what="upgrade", timeline=timeline) for timeline in (3, 5))
    prod.put("events", {"seen": {"leader": "b"}, "events": [events.to_mapping(each) for each in told]})
    assert [row["timeline"] for row in prod.rows("history", "--summary")] == [2, 3, 5]


def test_the_promotion_of_a_standby_for_its_conversion_is_no_change(prod):
    prod.put("history", [[1, 100, "before LSN 0/64"], [2, 200, "upgraded to PostgreSQL 17"]])
    told = FAILOVER._replace(what="upgrade", timeline=3)
    prod.put("events", {"seen": {"leader": "b"}, "events": [events.to_mapping(told)]})
    assert [row["timeline"] for row in prod.rows("history", "--summary")] == [3]


def test_edit_config_names_its_user(failed_over):
    failed_over.run("edit-config", "--set", "ttl=77", "--force")
    (change,) = (row for row in failed_over.rows("history", "--events") if row["what"] == "settings")
    assert change["text"].endswith(f"-> 77. Requested by {local_user()}.")


def test_the_timeline_that_has_begun_has_another_heading_than_the_one_that_has_ended(failed_over):
    assert "| New TL |" in failed_over.run("history", "--summary").stdout
    assert "| TL |" in failed_over.run("history").stdout


def test_under_sudo_the_person_is_named_too(monkeypatch):
    account = local_user()
    for person, expected in (("alice", f"alice as {account}"), ("a\nb", account), (account.partition("@")[0], account)):
        monkeypatch.setenv("SUDO_USER", person)
        assert local_user() == expected


def test_list_keeps_the_address_of_a_silent_member(prod):
    prod.put("status", {"optime": 1, "retain_members": ["d"]})
    prod.put("events", {"seen": {"leader": "a", "addresses": {"d": "192.0.2.4:5433"}}, "events": []})
    (row,) = (row for row in prod.rows("list") if row["Member"] == "d")
    assert (row["Host"], row["State"]) == ("192.0.2.4:5433", "silent")
