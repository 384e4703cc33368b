"""What each document's reader takes from the forms that peers, old members and broken writers leave."""

from datetime import UTC, datetime

import pytest

from pgctl.model.documents import cluster_documents
from pgctl.model.event_history import events
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import addresses
from pgctl.model.wal.history import HistoryLine
from pgctl.model.wal.lsns import Lsn

AT = datetime(2026, 5, 1, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("100", Status(Lsn(100))),
        ('"100"', Status()),
        ('{"optime":"100"}', Status(Lsn(100))),
        (
            '{"optime":5,"slots":{"a":7,"b":"8","c":"x","d":null},"retain_slots":["b","a",1]}',
            Status(Lsn(5), {"a": 7, "b": 8, "c": 0, "d": 0}, ("b", "a")),
        ),
        ('{"optime":"5","slots":"{\\"a\\":7}","retain_slots":"[\\"b\\", \\"c\\"]"}', Status(Lsn(5), {"a": 7}, ("b", "c"))),
        ('{"optime":5,"slots":[1],"retain_slots":{"a":1}}', Status(Lsn(5))),
        ('{"optime":-1}', Status()),
        ("true", Status()),
        ("[]", Status()),
        ("no json", Status()),
    ],
)
def test_read_status(text: str, status: Status) -> None:
    assert cluster_documents.read_status(text) == status


def test_optime_is_decimal_text() -> None:
    assert cluster_documents.read_optime("83886176") == Status(Lsn(83886176))
    assert cluster_documents.read_optime("0/5000060") == Status()


def test_status_is_written_compactly_without_empty_parts() -> None:
    assert cluster_documents.write_status(Status(Lsn(5))) == '{"optime":5}'
    full = Status(Lsn(5), {"a": 7}, ("z", "b"))
    assert cluster_documents.write_status(full) == '{"optime":5,"slots":{"a":7},"retain_slots":["b","z"]}'


@pytest.mark.parametrize(
    ("text", "sync"),
    [
        ('{"leader":"a","sync_standby":" b , c,","quorum":1}', SyncState("a", ("b", "c"), 1)),
        ('{"leader":"a","sync_standby":null,"quorum":"0"}', SyncState("a")),
        ('{"leader":"a","sync_standby":["b"]}', SyncState("a", ("b",))),
        ('{"leader":"a","sync_standby":"b","quorum":-1}', SyncState("a", ("b",), 0)),
        ('{"leader":null,"sync_standby":"b"}', SyncState()),
        ('{"leader":"a","sync_standby":"b","quorum":"many"}', SyncState()),
        ('{"leader":"a","sync_standby":"b","quorum":[]}', SyncState()),
        ("{}", SyncState()),
        ("[1]", SyncState()),
        ("{", SyncState()),
    ],
)
def test_read_sync(text: str, sync: SyncState) -> None:
    assert cluster_documents.read_sync(text) == sync


def test_sync_is_written_with_nulls_and_sorted_names() -> None:
    assert cluster_documents.write_sync(SyncState("a", ("c", "b"), 1)) == '{"leader":"a","sync_standby":"b,c","quorum":1}'
    assert cluster_documents.write_sync(SyncState("a")) == '{"leader":"a","sync_standby":null,"quorum":0}'
    assert cluster_documents.write_sync(SyncState()) == "{}"


@pytest.mark.parametrize(
    ("text", "timeline"),
    [
        ("[]", 1),
        ('[[1,100,"no reason"],[2,200,"why","2026-01-01T00:00:00+00:00","b"]]', 3),
        ('[["4","100","text numbers"]]', 5),
        ('[[1,100,"fine"],["x",1,"last line unusable"]]', 0),
        ("[[1,100]]", 0),
        ("{}", 0),
        ("[", 0),
    ],
)
def test_history_gives_the_cluster_timeline(text: str, timeline: int) -> None:
    assert cluster_documents.read_history(text).timeline == timeline


def test_history_keeps_as_many_fields_as_a_line_had() -> None:
    text = '[[1,100,"r"],[2,200,"r","t"],[3,300,"r","t","b"]]'
    history = cluster_documents.read_history(text)
    assert history.lines[2] == HistoryLine(3, Lsn(300), "r", "t", "b")
    assert cluster_documents.write_history(history) == text


@pytest.mark.parametrize(
    ("text", "failover_request"),
    [
        ("{}", None),
        ('{"scheduled_at":"2026-05-01T12:00:00+00:00"}', None),
        ('{"leader":"a"}', FailoverRequest("a")),
        ('{"member":"b"}', FailoverRequest(None, "b")),
        ('{"leader":"a","candidate":"b"}', FailoverRequest("a")),
        ('{"leader":"a","member":"b","scheduled_at":"2026-05-01T12:00:00Z"}', FailoverRequest("a", "b", AT)),
        ("a : b", FailoverRequest("a", "b")),
        ("a:", FailoverRequest("a")),
        (":b", FailoverRequest(None, "b")),
        (":", None),
        ("a", None),
        ('{"leader":"a"', None),
        ("[1]", None),
        ("null", None),
        ('{"leader":5,"member":"b"}', FailoverRequest("5", "b")),
    ],
)
def test_read_failover_request(text: str, failover_request: FailoverRequest | None) -> None:
    assert cluster_documents.read_failover_request(text) == failover_request


@pytest.mark.parametrize("written", ['"tomorrow"', '"2026-05-01T12:00:00"', "5", "[]", '""', '"0001-01-01T00:00:00+23:59"'])
def test_a_time_that_cannot_be_read_is_a_fault_and_not_now(written: str) -> None:
    failover_request = cluster_documents.read_failover_request(f'{{"leader":"a","scheduled_at":{written}}}')
    assert failover_request is not None and failover_request.scheduled_at is None and failover_request.schedule_error


def test_failover_requests_are_written_without_empty_fields() -> None:
    assert cluster_documents.write_failover_request(None) == "{}"
    written = '{"leader":"a","member":"b","scheduled_at":"2026-05-01T12:00:00+00:00"}'
    assert cluster_documents.write_failover_request(FailoverRequest("a", "b", AT)) == written


def test_failsafe_keeps_a_member_whose_url_is_of_no_use() -> None:
    assert cluster_documents.read_failsafe('{"a":"http://a:8008/patroni","b":null}') == {
        "a": "http://a:8008/patroni",
        "b": "",
    }
    assert cluster_documents.read_failsafe("[]") is None


def test_config_is_an_object_or_nothing() -> None:
    assert cluster_documents.read_config('{"ttl":30,"mine":{"a":null}}') == {"ttl": 30, "mine": {"a": None}}
    assert cluster_documents.read_config("[1]") is None and cluster_documents.read_config("x") is None
    assert cluster_documents.write_config({"ttl": 30, "pause": True}) == '{"ttl":30,"pause":true}'


def test_what_json_does_not_have_is_read_as_text_that_can_be_written() -> None:
    found = cluster_documents.read_config(r'{"a":NaN,"b":1e999,"c":-Infinity,"d":"\ud83d!","e":"\ud83d\ude00"}')
    assert found == {"a": "NaN", "b": "1e999", "c": "-Infinity", "d": "\ufffd!", "e": "\U0001f600"}
    assert cluster_documents.read_config(cluster_documents.write_config(found)) == found


def test_leader_and_initialize_are_plain_text() -> None:
    assert cluster_documents.read_leader("a b") == "a b"
    assert cluster_documents.read_leader("") is None
    assert cluster_documents.read_initialize(" 7301234567890123456\n") == "7301234567890123456"


def test_the_journal_leaves_out_what_is_no_event() -> None:
    found = events.read('{"seen":{"leader":"a"},"events":[{"at":"t","what":"pause"},{"what":"x"},2,null]}')
    assert found.known and found.reported.leader == "a" and [event.what for event in found.events] == ["pause"]
    assert not events.read('[{"at":"t","what":"pause"}]').known


@pytest.mark.parametrize(
    ("url", "pair"),
    [
        ("postgres://10.0.0.1:5433/postgres", ("10.0.0.1", 5433)),
        ("postgres://user:secret@host:5433/db?x=y", ("host", 5433)),
        ("postgres://[::1]:5433/db", ("::1", 5433)),
        ("postgres://host/db", ("host", 5432)),
        ("postgres://a:1,b:2/db", None),
        ("postgres://host:0/db", None),
        ("postgres://host:70000/db", None),
        ("postgres:///db", None),
        ("postgres://[/db", None),
        ("", None),
    ],
)
def test_host_port(url: str, pair: tuple[str, int] | None) -> None:
    assert addresses.host_port(url) == pair


def test_postgres_url_brackets_ipv6() -> None:
    assert addresses.postgres_url("::1", 5432) == "postgres://[::1]:5432/postgres"
    assert addresses.postgres_url("h", 5433, "db") == "postgres://h:5433/db"
