"""The first line and the headers of requests and replies."""

import pytest

from pgctl.agent.api import heads
from pgctl.agent.shared.command_queue import Refused


@pytest.mark.parametrize(
    ("text", "keeps_connection"),
    [
        (b"GET /primary HTTP/1.1\r\n\r\n", True),
        (b"GET  //primary HTTP/1.1\n\n", True),
        (b"GET /primary HTTP/1.1\r\nConnection: TE, Close\r\n\r\n", False),
        (b"GET /primary HTTP/1.0\r\n\r\n", False),
        (b"GET /primary HTTP/1.0\r\nCONNECTION: Keep-Alive\r\n\r\n", True),
        (b"GET /primary\r\n\r\n", False),
    ],
)
def test_the_version_and_a_header_decide_whether_the_connection_stays(text, keeps_connection):
    head = heads.parse_request(text)
    assert (head.method, head.path, head.keeps_connection) == ("GET", "/primary", keeps_connection)


@pytest.mark.parametrize("line", [b"GET", b"POST /reload", b"PRI * HTTP/2.0", b"GET /a b HTTP/1.1", b"GET / FTP/1.1", b" "])
def test_another_first_line_is_refused(line):
    with pytest.raises(Refused) as refused:
        heads.parse_request(line + b"\r\n\r\n")
    assert refused.value.reply.status == 400


def test_a_reply_has_the_phrase_of_its_status():
    assert heads.format_reply(503, {"Server": "a"}) == b"HTTP/1.1 503 Service Unavailable\r\nServer: a\r\n\r\n"


def test_a_hundred_headers_are_too_many():
    assert heads.parse_request(b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 99 + b"\r\n").headers["a"].count("b") == 99
    with pytest.raises(Refused) as refused:
        heads.parse_request(b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 100 + b"\r\n")
    assert refused.value.reply.status == 431
