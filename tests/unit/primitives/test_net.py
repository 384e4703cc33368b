"""net: what a caller learns when the other side refuses, is silent, drips, breaks off or answers."""

import os
import select
import socket
import ssl
import subprocess
import threading
import time
from pathlib import Path

import pytest

from pgctl.dcs.endpoints import Endpoints
from pgctl.primitives.errors import ConfigError, NoReply, NotSent
from pgctl.primitives.net import (
    Http,
    Tls,
    accepts_connection,
    answers_greeting,
    basic_auth_header,
    is_own_address,
    json_body,
)
from pgctl.primitives.units import Seconds
from tests.unit.agent.fakes import PATIENCE, FakeClock, eventually
from tests.unit.primitives.servers import OK, Handler, answering, listening, read_request


def refused() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def dripping(begin: bytes, drop: bytes, end: bytes) -> Handler:
    """Sends `drop` again and again. A client that has not left after PATIENCE gets a complete answer."""

    def handler(connection: socket.socket) -> None:
        read_request(connection)
        connection.sendall(begin)
        for _ in range(int(PATIENCE / 0.02)):
            if select.select([connection], [], [], 0.02)[0]:
                return
            connection.sendall(drop)
        connection.sendall(end)

    return handler


def test_a_complete_answer_whatever_its_status() -> None:
    with listening(answering(b'HTTP/1.1 503 Busy\r\nX-Some: One\r\nContent-Length: 7\r\n\r\n{"a":1}')) as place:
        response = Http().request("POST", f"http://{place}/x", body=b"{}", timeout=PATIENCE)
    assert (response.status, response.headers["x-some"], response.json()) == (503, "One", {"a": 1})


def test_no_redirect_is_followed() -> None:
    redirect = b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n"
    with listening(answering(redirect)) as place:
        assert Http().request("GET", f"http://{place}/", timeout=PATIENCE).status == 302


def test_refused_is_not_sent_at_once_and_names_the_place() -> None:
    place = refused()
    with pytest.raises(NotSent) as caught:
        Http().request("GET", f"http://{place}/", timeout=PATIENCE)
    assert str(caught.value) == f"could not connect to {place}: connection refused"


def test_an_unknown_name_is_not_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with pytest.raises(NotSent, match="host name not found"):
        Http().request("GET", "http://no-such-host.invalid:1/", timeout=PATIENCE)


def test_no_time_is_not_sent() -> None:
    with pytest.raises(NotSent, match="no time left"):
        Http().request("GET", "http://127.0.0.1:1/", timeout=Seconds(0))


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab",
        b"nonsense\r\n\r\n",
    ],
)
def test_a_broken_answer_is_no_reply(text: bytes) -> None:
    with listening(answering(text)) as place, pytest.raises(NoReply):
        Http().request("GET", f"http://{place}/", timeout=PATIENCE)


@pytest.mark.parametrize(
    "handler",
    [
        pytest.param(dripping(b"", b"", OK), id="silence"),
        pytest.param(dripping(b"HTTP/1.1 200 OK", b"K", b"\r\n\r\n"), id="head"),
        pytest.param(dripping(b"HTTP/1.1 200 OK\r\n\r\n", b"x", b""), id="body"),
    ],
)
def test_silence_and_an_answer_that_drips_end_at_the_timeout(handler: Handler) -> None:
    started = time.monotonic()
    with listening(handler) as place, pytest.raises((NoReply, NotSent), match="timed out"):
        Http().request("GET", f"http://{place}/", timeout=Seconds(0.2))
    assert time.monotonic() - started >= 0.2


def test_a_name_server_that_is_slow_ends_at_the_timeout_and_nothing_is_sent_later(monkeypatch: pytest.MonkeyPatch) -> None:
    look_up, heard, resolved = socket.getaddrinfo, [], threading.Event()

    def slowly(host: str, *rest: object, **more: object) -> object:
        resolved.wait(PATIENCE)
        return look_up(host, *rest, **more)

    def hear(connection: socket.socket) -> None:
        heard.append(read_request(connection))

    with listening(hear) as place:
        monkeypatch.setattr(socket, "getaddrinfo", slowly)
        with pytest.raises(NotSent, match="timed out"):
            Http().request("POST", f"http://{place}/", timeout=Seconds(0.2), body=b"{}")
        resolved.set()
        assert eventually(lambda: heard)
    assert heard == [b""], "it connects too late, and leaves"


def test_too_much_is_no_reply() -> None:
    large = b"HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\n" + b"x" * 5000
    with listening(answering(large)) as place, pytest.raises(NoReply, match="too large"):
        Http().request("GET", f"http://{place}/", timeout=PATIENCE, limit=1000)


def chunk(text: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(text), text)


def test_a_stream_yields_lines_as_they_come_and_ends_in_time() -> None:
    def slowly(connection: socket.socket) -> None:
        read_request(connection)
        connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk(b'{"a":1}\n{"b"'))
        first_read.wait(PATIENCE)
        connection.sendall(chunk(b":2}\n"))
        select.select([connection], [], [], PATIENCE)  # then it ends the stream, which is an error

    clock, first_read = FakeClock(), threading.Event()
    with listening(slowly) as place:
        stream = Http(clock=clock).stream("POST", f"http://{place}/", body=b"{}", timeout=PATIENCE)
        lines = stream.lines(Seconds(10 * PATIENCE))
        assert next(lines) == b'{"a":1}'
        first_read.set()
        assert next(lines) == b'{"b":2}'
        clock.sleep(Seconds(10 * PATIENCE - 0.05))
        assert list(lines) == []
        stream.close()


def test_a_stream_ended_by_the_other_side_is_no_reply() -> None:
    text = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk(b"one\n") + b"0\r\n\r\n"
    with listening(answering(text)) as place:
        lines = Http().stream("GET", f"http://{place}/", timeout=PATIENCE).lines(PATIENCE)
        assert next(lines) == b"one"
        with pytest.raises(NoReply, match="ended by the other side"):
            next(lines)


def hang(connection: socket.socket) -> None:
    """After the first line."""
    read_request(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk(b"one\n"))
    connection.recv(1)


def test_closing_a_stream_wakes_its_reader() -> None:
    with listening(hang) as place:
        stream = Http().stream("GET", f"http://{place}/", timeout=PATIENCE)
        got: list[bytes] = []
        reader = threading.Thread(target=lambda: got.extend(stream.lines(Seconds(10 * PATIENCE))), daemon=True)
        reader.start()
        assert eventually(lambda: got)
        stream.close()
        reader.join(PATIENCE)
        assert not reader.is_alive() and got == [b"one"]


def test_a_stream_that_is_read_from_keeps_its_file_until_the_reader_lets_go() -> None:
    """OpenSSL knows a file by its number: a reader would take what is another connection's."""
    with listening(hang) as place:
        stream = Http().stream("GET", f"http://{place}/", timeout=PATIENCE)
        number, lines = stream._exchange.used_socket.fileno(), stream.lines(PATIENCE)
        assert next(lines) == b"one"
        stream.close()
        assert stream._exchange.used_socket.fileno() == number
        assert list(lines) == []
        assert stream._exchange.used_socket.fileno() == -1


def test_a_stream_whose_head_comes_too_late_is_closed() -> None:
    """The timeout ends the head, so the helper thread gets an answer. Nobody else would close it."""

    def hang_in_the_head(connection: socket.socket) -> None:
        read_request(connection)
        connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n")
        connection.recv(1)

    def open_files() -> int:
        return len(os.listdir("/proc/self/fd"))

    with listening(hang_in_the_head) as place:
        before = open_files()
        with pytest.raises(NoReply) as kept:  # its traceback holds the answer
            Http().stream("GET", f"http://{place}/", timeout=Seconds(1))
        assert eventually(lambda: open_files() <= before), kept.value


def test_closing_a_stream_that_has_ended_cuts_no_other_request() -> None:
    def close_before_answering(connection: socket.socket) -> None:
        while read_request(connection):
            for stream in ended:
                stream.close()
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n")
            connection.settimeout(0.2)  # then the next connection is served

    ended, http = [], Http()
    with listening(close_before_answering) as place:
        stream = http.stream("GET", f"http://{place}/", timeout=PATIENCE)
        with pytest.raises(NoReply, match="ended by the other side"):
            list(stream.lines(PATIENCE))
        ended.append(stream)
        assert http.request("GET", f"http://{place}/", timeout=PATIENCE).body == b"ok\n"


def test_no_url_gets_into_the_log(caplog: pytest.LogCaptureFixture) -> None:
    with listening(answering(b"HTTP/1.1 204 No Content\r\n\r\n")) as place, caplog.at_level("DEBUG"):
        Http().request("GET", f"http://{place}/?token=secret", timeout=PATIENCE)
    assert "secret" not in caplog.text


def test_connections_are_kept_and_a_dropped_one_is_replaced() -> None:
    dropped = threading.Semaphore(0)

    def twice(connection: socket.socket) -> None:
        for _ in range(2):
            read_request(connection)
            connection.sendall(OK)
        connection.close()
        dropped.release()

    with listening(twice) as place:
        http = Http()
        for _ in range(2):
            assert [http.request("GET", f"http://{place}/", timeout=PATIENCE).body for _ in range(2)] == [b"ok"] * 2
            assert dropped.acquire(timeout=PATIENCE)
        http.close()


def test_a_kept_connection_has_the_time_of_its_new_request() -> None:
    def note(connection: socket.socket) -> None:
        while read_request(connection):
            wires.extend(exchange.used_socket for exchange in http._running_exchanges)
            connection.sendall(OK)

    http, wires = Http(), []
    with listening(note) as place:
        for timeout in (PATIENCE, Seconds(2 * PATIENCE)):
            assert http.request("GET", f"http://{place}/", timeout=timeout).body == b"ok"
        assert wires[0] is wires[1] and wires[1].gettimeout() > PATIENCE
        http.close()


def test_every_way_to_end_an_answer_is_understood_and_only_a_whole_one_keeps_its_connection() -> None:
    answers = [
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        + chunk(b"ab")
        + chunk(b"c")
        + b"0\r\n\r\n",
        b"HTTP/1.1 204 No Content\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nConnection: close\r\n\r\nd",
        b"HTTP/1.1 200 OK\r\n\r\nto the end",
    ]
    used: list[int] = []

    def answer(connection: socket.socket) -> None:
        while answers and read_request(connection):
            used.append(connection.fileno())
            text = answers.pop(0)
            connection.sendall(text)
            if b"close" in text or b"end" in text:
                return

    with listening(answer) as place:
        http = Http()
        bodies = [http.request("GET", f"http://{place}/", timeout=PATIENCE).body for _ in range(4)]
        http.close()
    assert bodies == [b"abc", b"", b"d", b"to the end"]
    assert used[0] == used[1] == used[2]


def test_what_is_sent() -> None:
    sent: list[bytes] = []

    def note(connection: socket.socket) -> None:
        sent.append(read_request(connection))
        connection.sendall(b"HTTP/1.1 200 OK\r\nSet-Cookie: a\r\nSet-Cookie: b\r\nEmpty:\r\nContent-Length: 0\r\n\r\n")

    with listening(note) as place:
        url = f"http://user:secret@{place}/a b/\u00e4%2F?q=1&r=\u00e4 b"
        response = Http().request("POST", url, timeout=PATIENCE, headers={"authorization": "Basic x"})
    line, *headers = sent[0].decode().lower().removesuffix("\r\n\r\n").split("\r\n")
    assert line == "post /a%20b/%c3%a4%2f?q=1&r=%c3%a4%20b http/1.1"
    given = [
        f"host: {place}",
        "user-agent: pgctl",
        "accept-encoding: identity",
        "authorization: basic x",
        "content-length: 0",
    ]
    assert sorted(headers) == sorted(given)
    assert response.headers == {"set-cookie": "a, b", "empty": "", "content-length": "0"}


@pytest.mark.parametrize("url", ["http://h:port/", "ftp://h/", "http://[::1/", "h:80"])
def test_what_is_no_address_is_not_sent(url: str) -> None:
    with pytest.raises(NotSent, match="not the address of an HTTP server"):
        Http().request("GET", url, timeout=PATIENCE)


def test_a_header_cannot_bring_others_with_it() -> None:
    with pytest.raises(NotSent, match="a header holds a line break"):
        Http().request("GET", f"http://{refused()}/", timeout=PATIENCE, headers={"authorization": "a\r\nb: c"})


def test_a_head_without_end_is_no_reply() -> None:
    def endless(connection: socket.socket) -> None:
        read_request(connection)
        connection.sendall(b"HTTP/1.1 200 OK\r\n")
        while True:
            connection.sendall(b"a: " + b"b" * 60000 + b"\r\n")

    with listening(endless) as place, pytest.raises(NoReply, match="got more than 100 headers"):
        Http().request("GET", f"http://{place}/", timeout=PATIENCE)


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("tls")
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=lab",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            str(path / "key.pem"),
            "-out",
            str(path / "cert.pem"),
        ],
        check=True,
        capture_output=True,
    )
    return path


def over_tls(certificate: Path) -> Handler:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate / "cert.pem", certificate / "key.pem")

    def handler(connection: socket.socket) -> None:
        with context.wrap_socket(connection, server_side=True) as secure:
            read_request(secure)
            secure.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    return handler


def test_tls_trusts_the_given_ca_only(certificate: Path) -> None:
    with listening(over_tls(certificate)) as place:
        trusting = Http(Tls(cacert=str(certificate / "cert.pem")))
        assert trusting.request("GET", f"https://{place}/", timeout=PATIENCE).body == b"ok"
        anyone = Http(Tls(verify=False))
        assert anyone.request("GET", f"https://{place}/", timeout=PATIENCE).body == b"ok"
        with pytest.raises(NotSent, match="certificate not accepted"):
            Http(Tls()).request("GET", f"https://{place}/", timeout=PATIENCE)


def test_a_host_may_go_by_another_name_than_its_certificate_where_names_do_not_count(certificate: Path) -> None:
    with listening(over_tls(certificate)) as place:
        url = f"https://localhost:{place.rpartition(':')[2]}/"
        authority = str(certificate / "cert.pem")
        with pytest.raises(NotSent, match="certificate not accepted"):
            Http(Tls(cacert=authority)).request("GET", url, timeout=PATIENCE)
        by_any_name = Http(Tls(cacert=authority, check_host=False))
        assert by_any_name.request("GET", url, timeout=PATIENCE).body == b"ok"
        with pytest.raises(NotSent, match="certificate not accepted"):
            Http(Tls(check_host=False)).request("GET", url, timeout=PATIENCE)


def test_names_are_checked_also_where_python_etcd_has_put_pyopenssl_into_urllib3(
    certificate: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """urllib3 then compares names itself, and switches that off in the context, which later connections share."""
    monkeypatch.setattr("urllib3.util.ssl_.IS_PYOPENSSL", True)
    http = Http(Tls(cacert=str(certificate / "cert.pem")))
    with listening(over_tls(certificate)) as place:
        for _ in range(2):
            with pytest.raises(NotSent, match="localhost"):
                http.request("GET", f"https://localhost:{place.rpartition(':')[2]}/", timeout=PATIENCE)


def test_plain_text_where_tls_is_expected_is_not_sent() -> None:
    def refuse(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(b"HTTP/1.1 400 Bad\r\n\r\n")

    with listening(refuse) as place, pytest.raises(NotSent) as caught:
        Http(Tls(verify=False)).request("GET", f"https://{place}/", timeout=PATIENCE)
    assert "timed out" not in str(caught.value)


def test_unusable_tls_files_are_the_operators_to_fix(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="could not load TLS files .*absent.pem: no such file or directory"):
        Http(Tls(cacert=str(tmp_path / "absent.pem")))
    garbage = tmp_path / "garbage.pem"
    garbage.write_text("garbage")
    with pytest.raises(ConfigError, match="garbage.pem"):
        Http(Tls(cert=str(garbage)))


def test_aborting_ends_what_is_under_way_in_another_thread() -> None:
    def abort(connection: socket.socket) -> None:
        read_request(connection)
        http.abort()
        if not select.select([connection], [], [], PATIENCE)[0]:
            connection.sendall(OK)

    http = Http()
    with listening(abort) as address:
        with pytest.raises(NoReply):
            http.request("GET", f"http://{address}/", timeout=Seconds(10 * PATIENCE))
        with pytest.raises(NotSent, match="closed meanwhile"):
            http.request("GET", f"http://{address}/", timeout=PATIENCE)


class TestEndpoints:
    def test_the_one_that_answered_is_asked_first_next_time(self) -> None:
        asked: list[str] = []

        def call(url: str, timeout: Seconds) -> str:
            asked.append(url)
            if url == "a":
                raise NotSent("down")
            return url

        endpoints = Endpoints("etcd", ["a", "b", "c"], FakeClock())
        for _ in range(2):
            assert endpoints.ask(call, budget=Seconds(6), repeatable=False) == "b"
        assert asked == ["a", "b", "b"]

    def test_a_write_without_reply_is_not_sent_again(self) -> None:
        def call(url: str, timeout: Seconds) -> str:
            assert url == "a" and timeout == 6  # all the time there is
            raise NoReply("silent")

        endpoints = Endpoints("etcd", ["a", "b"], FakeClock())
        with pytest.raises(NoReply):
            endpoints.ask(call, budget=Seconds(6), repeatable=False)
        assert endpoints.urls == ("b", "a")

    def test_a_reading_shares_the_time_between_servers(self) -> None:
        def call(url: str, timeout: Seconds) -> float:
            if url != "c":
                raise NoReply("silent")
            return timeout

        left = Endpoints("etcd", ["a", "b", "c"], FakeClock()).ask(call, budget=Seconds(6), repeatable=True)
        assert left == 6  # a and b took no time of theirs

    def test_the_last_failure_is_told(self) -> None:
        def call(url: str, timeout: Seconds) -> None:
            raise NotSent(url)

        with pytest.raises(NotSent, match="b"):
            Endpoints("etcd", ["a", "b"], FakeClock()).ask(call, budget=Seconds(1), repeatable=True)


def test_headers_and_bodies() -> None:
    assert basic_auth_header("u", "p\u00e4") == {"authorization": "Basic dTpww6Q="}
    assert basic_auth_header("", "x") == {}
    assert json_body({"a": ["\u00e4", None, "\ud83d"]}) == rb'{"a":["\u00e4",null,"\ud83d"]}'


def test_a_program_that_hangs_does_not_respond() -> None:
    """Though it can be connected to."""
    with listening(lambda connection: connection.sendall(connection.recv(5)[:1])) as address:
        assert answers_greeting("127.0.0.1", int(address.rpartition(":")[2]), b"hello", PATIENCE)
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        port = hanging.getsockname()[1]
        assert not answers_greeting("127.0.0.1", port, b"hello", Seconds(0.2))
    assert not answers_greeting("127.0.0.1", port, b"hello", Seconds(0.2)), "nobody is there"


def test_an_address_of_this_host_is_known_as_its_own() -> None:
    """The other one is reached over loopback too, but is on no interface."""
    assert is_own_address("127.0.0.1") and not is_own_address("127.0.0.2")


def test_a_probe_without_time_fails_and_leaves_no_socket_open() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not accepts_connection(*server.getsockname(), Seconds(-0.01))
