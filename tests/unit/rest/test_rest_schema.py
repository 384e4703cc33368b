"""A member's status body, by Patroni or by us, and what a race makes of it."""

import json
from typing import Any

import pytest

from pgctl.model.documents import report_document
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Sender
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd, WalSender
from pgctl.model.wal.lsns import Lsn
from pgctl.rest import schema

PRIMARY = {
    "state": "running",
    "role": "primary",
    "server_version": 160004,
    "xlog": {"location": 500},
    "timeline": 4,
    "patroni": {"version": "4.1.4", "scope": "prod", "name": "a"},
}
STANDBY = {
    "state": "running",
    "role": "replica",
    "timeline": 4,
    "tags": {"nofailover": True},
    "xlog": {"received_location": 400, "replayed_location": 300, "replayed_timestamp": None, "paused": False},
}


def read(body: Any) -> PeerStatus:
    return schema.read_status("a", json.dumps(body))


def test_a_primary() -> None:
    found = read(PRIMARY)
    assert (found.reachable, found.primary, found.lsn, found.timeline, found.version, found.software) == (
        True,
        True,
        500,
        4,
        160004,
        "Patroni 4.1.4",
    )


def test_a_standby_is_as_far_as_the_larger_of_its_positions() -> None:
    found = read(STANDBY)
    assert (found.reachable, found.primary, found.lsn, found.received, found.replayed) == (True, False, 400, 400, 300)
    assert found.tags.nofailover
    assert read(STANDBY | {"xlog": {"received_location": 200, "replayed_location": 300}}).lsn == 300


def test_older_members_say_wal_and_master() -> None:
    found = read({"role": "master", "wal": {"location": 0, "received_location": 7}, "xlog": {"received_location": 9}})
    assert (found.primary, found.role, found.lsn) == (True, "primary", 7)


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"state": "stopped", "role": "replica"},
        STANDBY | {"xlog": None},
        STANDBY | {"xlog": {"received_location": None, "replayed_location": 5}},
        [],
        5,
        None,
        "text",
    ],
)
def test_who_does_not_say_how_far_it_is_counts_as_unreachable(body: Any) -> None:
    found = read(body)
    assert not found.reachable and found.problem


def test_a_body_without_positions_is_kept_for_who_wants_the_rest() -> None:
    found = read({"state": "creating replica", "role": "uninitialized"})
    assert (found.state, found.role, found.report.state) == ("creating replica", "uninitialized", "creating replica")


def test_missing_positions_are_unknown() -> None:
    assert (read(STANDBY | {"xlog": {}}).reachable, read(STANDBY | {"xlog": {}}).lsn) == (True, None)


@pytest.mark.parametrize(
    ("extra", "looked"),
    [
        ({}, True),
        ({"cluster_unlocked": True}, True),
        ({"pgctl": {"version": "1"}}, False),
        ({"pgctl": {"version": "1"}, "cluster_unlocked": True}, True),
        ({"pgctl": {"version": "1", "current_lsn": True}}, True),
    ],
)
def test_positions_are_up_to_date_if_just_read_or_without_a_leader(extra: dict[str, object], looked: bool) -> None:
    assert read(STANDBY | extra).up_to_date is looked


@pytest.mark.parametrize("text", ["", "<html>", "{", "[" * 9999, '{"xlog": {"location": 1e999}}', "\ufffd"])
def test_no_text_raises(text: str) -> None:
    assert schema.read_status("a", text).name == "a"


@pytest.mark.parametrize(
    ("api_url", "path", "wanted"),
    [
        ("http://10.0.0.1:8008/patroni", "/restart", "http://10.0.0.1:8008/restart"),
        ("https://[::1]:8008", "/config", "https://[::1]:8008/config"),
        ("http://10.0.0.1:8008/patroni?x=1#y", "/config", "http://10.0.0.1:8008/config"),
    ],
)
def test_an_endpoint_replaces_the_path(api_url: str, path: str, wanted: str) -> None:
    assert schema.endpoint(api_url, path) == wanted


def test_a_server_that_recovers_tells_where_its_wal_ends() -> None:
    end = WalEnd(3, Lsn(500))
    found = read(
        {"state": "starting", "role": "replica", "pgctl": report_document.write_pgctl_fields(MemberReport(wal_end=end))}
    )
    assert (found.reachable, found.lsn, found.timeline, found.wal_end) == (False, None, 3, end)
    assert (
        read({"state": "starting", "pgctl": report_document.write_pgctl_fields(MemberReport(wal_end=UNKNOWN_END))}).wal_end
        == UNKNOWN_END
    )
    assert (
        read({"state": "starting", "pgctl": report_document.write_pgctl_fields(MemberReport(wal_end=None))}).wal_end is None
    )
    assert read({"state": "starting", "pgctl": {"wal_end": {"location": -1, "timeline": "x"}}}).wal_end == UNKNOWN_END


def test_patroni_does_not_tell_it() -> None:
    assert read({"state": "starting", "role": "replica"}).wal_end == UNKNOWN_END
    assert read({"state": "start failed", "role": "replica"}).wal_end is None
    assert read(STANDBY | {"state": "starting"}).wal_end is None


def test_what_the_election_needs_of_a_member_is_read_from_its_status() -> None:
    sender = WalSender("", "b", None, "streaming", "", 0, flush_lsn=Lsn(7))
    own = {
        **report_document.write_pgctl_fields(MemberReport(senders=(Sender("b", "streaming", Lsn(7)),))),
        "withdrawn": "is on a foreign timeline",
    }
    text = json.dumps({"dcs_last_seen": 1_700_000_000, "pgctl": own})
    status = schema.read_status("a", text, "Tue, 14 Nov 2023 22:14:00 GMT")
    assert (status.senders, status.withdrawn, status.dcs_unseen_for) == ((sender,), "is on a foreign timeline", 40)
    assert schema.read_status("a", "{}").senders is None
    assert schema.read_status("a", text, "yesterday").dcs_unseen_for == 0


@pytest.mark.parametrize("age", [0, 7])
def test_a_clock_that_was_set_does_not_age_the_last_reading_of_the_dcs(age):
    text = json.dumps({"dcs_last_seen": 1_700_000_000, "pgctl": {"dcs_age_s": age}})
    assert schema.read_status("a", text, "Tue, 14 Nov 2023 23:14:00 GMT").dcs_unseen_for == age


@pytest.mark.parametrize(("state", "wal", "seconds"), [("running", {"received_location": 9}, 40), ("starting", None, 0)])
def test_a_new_agent_counts_as_partitioned_only_once_its_server_runs(state, wal, seconds):
    text = json.dumps({"state": state, "role": "replica", "xlog": wal, "dcs_last_seen": 0, "pgctl": {"dcs_awaited_s": 40}})
    assert schema.read_status("a", text, "").dcs_unseen_for == seconds
