"""etcd's gateway in words: documents, and refusals and what they mean."""

import json

import pytest

from pgctl.dcs.client_errors import Refusal, RequestOutcome
from pgctl.dcs.etcd3 import messages
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import NoReply, NotSent

ERRORS = {RequestOutcome.NOT_DONE: NotSent, RequestOutcome.UNKNOWN: NoReply}


def test_ranges_and_numbers() -> None:
    assert messages.prefix_range("/service/prod/") == {
        "key": messages.b64("/service/prod/"),
        "range_end": messages.b64("/service/prod0"),
    }
    written: list[object] = ["177", 5, None, "x", "-1", []]
    assert [messages.number(value) for value in written] == [177, 5, 0, 0, -1, 0]
    assert messages.unb64(messages.b64("Zo\u00eb")) == "Zo\u00eb"


def test_a_revision_of_zero_compares_with_absence() -> None:
    assert messages.revision_check("k", Revision(0))["target"] == "CREATE"
    assert messages.revision_check("k", Revision(7)) == {
        "key": "aw==",
        "target": "MOD",
        "result": "EQUAL",
        "mod_revision": "7",
    }


def test_a_stream_answers_with_its_first_result() -> None:
    first = {"header": {"revision": "3"}, "ID": "1", "TTL": "30"}
    assert messages.read_answer(200, json.dumps({"result": first}).encode() + b'\n{"result":{}}') == first
    assert messages.read_answer(200, b'{"header":{"revision":"3"}}') == {"header": {"revision": "3"}}


@pytest.mark.parametrize(
    ("code", "text", "outcome"),
    [
        (3, "etcdserver: user name is empty", RequestOutcome.TOKEN_REFUSED),
        (16, "etcdserver: invalid auth token", RequestOutcome.TOKEN_REFUSED),
        (5, "etcdserver: requested lease not found", RequestOutcome.LEASE_GONE),
        (14, "etcdserver: no leader", RequestOutcome.NOT_DONE),
        (2, "lease: not a primary lessor", RequestOutcome.NOT_DONE),
        (14, "etcdserver: request timed out", RequestOutcome.UNKNOWN),
        (14, "etcdserver: request timed out, possibly due to previous leader failure", RequestOutcome.UNKNOWN),
        (4, "context deadline exceeded", RequestOutcome.UNKNOWN),
        (2, "something new", RequestOutcome.UNKNOWN),
        (8, "etcdserver: mvcc: database space exceeded", RequestOutcome.REFUSED),
        (3, "etcdserver: key is not provided", RequestOutcome.REFUSED),
    ],
)
def test_what_a_refusal_means(code, text, outcome) -> None:
    for body in (
        {"error": text, "message": text, "code": code},
        {"code": code, "message": text},
        {"error": {"grpc_code": code, "http_code": 503, "message": text}},
    ):
        with pytest.raises(ERRORS.get(outcome, Refusal)) as caught:
            messages.read_answer(503, json.dumps(body).encode())
        assert caught.value.detail == text and getattr(caught.value, "outcome", outcome) is outcome


def test_an_error_within_a_stream_is_an_error() -> None:
    with pytest.raises(Refusal, match="user name is empty"):
        messages.read_answer(200, b'{"error":{"grpc_code":3,"http_code":400,"message":"etcdserver: user name is empty"}}')


@pytest.mark.parametrize("body", [b"", b"<html>", b"\xff", b'{"a":', b"{}", b"[]", b'{"result": {"ID": "1"}}'])
def test_what_is_not_an_answer_of_etcd_leaves_the_outcome_open(body: bytes) -> None:
    for status in (200, 502):
        with pytest.raises(NoReply):
            messages.read_answer(status, body)


def test_news_of_a_watch() -> None:
    put = {"kv": {"key": messages.b64("/p/leader"), "mod_revision": "8", "value": "YQ=="}}
    gone = {"type": "DELETE", "kv": {"key": messages.b64("/p/sync"), "mod_revision": "9"}}
    heard = messages.read_watch_message({"header": {"revision": "9"}, "events": [put, gone]})
    assert heard.keys == (("/p/leader", 8), ("/p/sync", 9)) and heard.revision == 9
    assert heard.texts == {"/p/leader": "a", "/p/sync": ""}
    assert messages.read_watch_message({"created": True, "header": {"revision": "3"}}).created
    lost = messages.read_watch_message({"canceled": True, "compact_revision": "5"})
    assert lost.compacted and lost.ended and not messages.read_watch_message({}).compacted


@pytest.mark.parametrize(
    ("cluster", "prefix"),
    [
        ("3.4.0", "/v3"),
        ("3.5.16", "/v3"),
        ("4.0.0", "/v3"),
        ("3.3.0", "/v3beta"),
        ("3.2.1", None),
        ("3.0.0", "/v3"),
        ("2.3.0", None),
        ("not_decided", None),
        ("", None),
    ],
)
def test_the_prefix_follows_the_clusters_version(cluster: str, prefix: str | None) -> None:
    assert messages.api_prefix({"etcdserver": "3.5.0", "etcdcluster": cluster}) == prefix
