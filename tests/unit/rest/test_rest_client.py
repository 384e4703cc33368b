"""Calls to members that answer, refuse, keep silent, drip, or are not there. No test waits for a fixed time."""

import base64
import json
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest

from pgctl.config.sections import CtlSection
from pgctl.model.members import member as model
from pgctl.model.members.identity import ClusterId
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PeerError
from pgctl.primitives.units import Seconds
from pgctl.rest import operations
from pgctl.rest.calls import ApiCall
from pgctl.rest.client import MemberClient
from tests.unit.agent.fakes import FakeClock

FOREVER = Seconds(3600)
"""A budget that no test outlasts."""
Behaviour = Callable[[socket.socket], None]


class Member:
    """A listening socket; each connection is handed to `behave` in a thread. Remembers what it was sent."""

    def __init__(self, behave: Behaviour) -> None:
        self._listening = socket.create_server(("127.0.0.1", 0))
        self._open: list[socket.socket] = []
        self._behave = behave
        self.url = f"http://127.0.0.1:{self._listening.getsockname()[1]}/patroni"
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()

    def _accept(self) -> None:
        while True:
            try:
                wire, _ = self._listening.accept()
            except OSError:
                return
            self._open.append(wire)
            threading.Thread(target=self._serve, args=(wire,), daemon=True).start()

    def _serve(self, wire: socket.socket) -> None:
        try:
            self._behave(wire)
        except OSError:
            if wire.fileno() != -1:  # otherwise the test has ended, and `close` has come first
                raise

    def close(self) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self._thread.join(5)
        for wire in self._open:
            wire.close()


Start = Callable[[Behaviour], Member]


@pytest.fixture
def start() -> Iterator[Start]:
    members: list[Member] = []

    def begin(behave: Behaviour) -> Member:
        members.append(Member(behave))
        return members[-1]

    yield begin
    for member in members:
        member.close()


def answers(status: int, body: object, seen: list[bytes] | None = None) -> Behaviour:
    """As a Patroni: HTTP/1.0, no length, the connection ends the body."""

    def behave(wire: socket.socket) -> None:
        raw = b""
        while b"\r\n\r\n" not in raw:
            raw += wire.recv(65536)
        if seen is not None:
            seen.append(raw)
        text = body if isinstance(body, str) else json.dumps(body)
        wire.sendall(f"HTTP/1.0 {status} X\r\nContent-Type: application/json\r\n\r\n{text}".encode())
        wire.shutdown(socket.SHUT_WR)

    return behave


def silent(wire: socket.socket) -> None:
    """Accepts, reads, and never says a word."""
    try:
        while wire.recv(65536):
            pass
    except OSError:
        pass


def drips(wire: socket.socket) -> None:
    """A byte of an endless answer every hundredth of a second."""
    try:
        wire.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n")
        while True:
            wire.sendall(b" ")
            threading.Event().wait(0.01)
    except OSError:
        pass


def at(name, url):
    return model.Member.from_addresses("prod", name, url)


def nobody() -> str:
    """A URL where nothing listens."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"http://127.0.0.1:{probe.getsockname()[1]}/patroni"


STATUS = {
    "state": "running",
    "role": "replica",
    "xlog": {"received_location": 9, "replayed_location": 9},
    "patroni": {"scope": "prod"},
}
CLIENT = MemberClient(CtlSection())


def test_status_of_members_in_the_order_asked(start: Start) -> None:
    good, down = start(answers(503, STATUS)), start(answers(200, {"state": "stopped", "role": "replica"}))
    page = start(answers(502, "<html>bad gateway</html>"))
    found = CLIENT.status([at("a", nobody()), at("b", good.url), at("c", down.url), at("d", page.url)], budget=FOREVER)
    assert [(status.name, status.reachable) for status in found] == [("a", False), ("b", True), ("c", False), ("d", False)]
    assert found[1].lsn == 9, "the HTTP status is not looked at"
    assert "refused" in found[0].problem and found[3].problem == "answered 502"


def test_a_refused_connection_is_an_answer_at_once() -> None:
    assert CLIENT.status([at("a", nobody())], budget=FOREVER)[0].unserved


def test_a_host_without_an_agent_is_told_from_one_that_is_silent(start: Start) -> None:
    found = [
        *CLIENT.status([at("a", nobody())], budget=FOREVER),
        *CLIENT.status([at("b", start(silent).url)], budget=Seconds(0.3)),
    ]
    assert [(status.reachable, status.unserved) for status in found] == [(False, True), (False, False)]


def test_a_silent_member_does_not_delay_the_others_beyond_the_deadline(start: Start) -> None:
    good, mute, slow = start(answers(200, STATUS)), start(silent), start(drips)
    found = CLIENT.status([at("a", mute.url), at("b", good.url), at("c", slow.url)], budget=Seconds(2))
    assert [status.reachable for status in found] == [False, True, False]


def test_the_optional_are_not_waited_for(start: Start) -> None:
    good, mute = start(answers(200, STATUS)), start(silent)
    ask = [at("dead", mute.url), at("b", good.url)]
    assert [status.reachable for status in CLIENT.status(ask, budget=FOREVER, optional=frozenset({"dead"}))] == [
        False,
        True,
    ]


def test_the_wait_ends_when_the_answers_are_enough(start: Start) -> None:
    ask = [at("a", start(silent).url), at("b", start(answers(200, STATUS)).url)]
    found = CLIENT.status(ask, budget=FOREVER, are_enough=lambda statuses: statuses[1].reachable)
    assert [(status.problem, status.is_cut_short) for status in found] == [("its answer was not needed", True), ("", False)]


@pytest.mark.parametrize(("needed", "asked"), [(1, "b"), (2, "bac")])
def test_the_others_are_asked_only_if_the_first_are_not_enough(start: Start, needed: int, asked: str) -> None:
    begun = []

    class Client(MemberClient):
        def begin(self, call, *, budget):
            begun.append(call.name)
            return super().begin(call, budget=budget)

    client = Client(CtlSection(), clock=FakeClock())  # its time stands still, so the head start never ends
    ask = [at(name, start(answers(200, STATUS)).url) for name in "abc"]
    found = client.status(ask, budget=FOREVER, first=frozenset("b"), are_enough=lambda each: each[needed].reachable)
    assert found[needed].reachable and begun == list(asked)


def test_a_silent_member_that_comes_first_does_not_hold_up_the_others(start: Start) -> None:
    ask = [at("a", start(silent).url), at("b", start(answers(200, STATUS)).url)]
    assert CLIENT.status(ask, budget=FOREVER, first=frozenset("a"), are_enough=lambda each: each[1].reachable)[1].reachable


def test_a_silent_member_is_waited_for_once_and_counts_again_when_it_answers(start: Start) -> None:
    behaviours = [silent]
    member = model.Member.from_addresses("prod", "a", start(lambda wire: behaviours[-1](wire)).url)
    client = MemberClient(CtlSection()).waiting_once()
    for budget in (Seconds(1.6), FOREVER):
        assert not client.status([member], budget=budget)[0].answered
    behaviours.append(answers(200, {**STATUS, "patroni": {"scope": "prod", "name": "a"}}))
    assert any(client.status([member], budget=FOREVER)[0].answered for _ in range(300))


def test_when_all_are_optional_all_are_waited_for(start: Start) -> None:
    good = start(answers(200, STATUS))
    assert CLIENT.status([at("b", good.url)], budget=FOREVER, optional=frozenset({"b"}))[0].reachable


def test_nobody_to_ask() -> None:
    assert CLIENT.status([], budget=FOREVER) == ()


def test_many_members_at_once(start: Start) -> None:
    members = [at(str(number), start(answers(200, STATUS)).url) for number in range(40)]
    assert all(status.reachable for status in CLIENT.status(members, budget=Seconds(10)))


def test_an_order_carries_its_body_and_the_credentials(start: Start) -> None:
    seen: list[bytes] = []
    member = start(answers(202, "reload scheduled", seen))
    client = MemberClient(CtlSection(username="admin", password="secret"))
    response = client.call(ApiCall("a", member.url, "POST", "/switchover", {"leader": "a"}), budget=FOREVER)
    assert (response.status, response.text) == (202, "reload scheduled")
    head = seen[0].lower()
    assert head.startswith(b"post /switchover http/1.1\r\n") and b"connection: close" in head
    assert b"authorization: Basic " + base64.b64encode(b"admin:secret") in seen[0]
    client.adopt(MemberClient(CtlSection(username="admin", password="renewed")))
    client.call(ApiCall("a", member.url, "POST", "/switchover"), budget=FOREVER)
    assert b"authorization: Basic " + base64.b64encode(b"admin:renewed") in seen[-1]


def test_a_member_that_does_not_know_the_new_password_is_given_the_previous_one(start: Start) -> None:
    seen: list[bytes] = []
    member = start(answers(401, "not authenticated", seen))
    client = MemberClient(CtlSection(username="admin", password="new", previous_password="old"))
    assert client.get(at("a", member.url), "/patroni", budget=FOREVER).status == 401
    sent = [base64.b64decode(request.partition(b"Basic ")[2].partition(b"\r\n")[0]) for request in seen]
    assert sent == [b"admin:new", b"admin:old"]
    seen.clear()
    fine = start(answers(200, STATUS, seen))
    assert client.get(at("a", fine.url), "/patroni", budget=FOREVER).status == 200 and len(seen) == 1


def test_each_verb(start: Start) -> None:
    seen: list[bytes] = []
    url = start(answers(200, {"ttl": 30}, seen)).url
    assert CLIENT.call(ApiCall("a", url, "GET", "/config"), budget=FOREVER).json() == {"ttl": 30}
    CLIENT.call(ApiCall("a", url, "PATCH", "/config", {"pause": None}), budget=FOREVER)
    CLIENT.call(ApiCall("a", url, "DELETE", "/restart"), budget=FOREVER)
    assert [raw.split(b" ")[0] for raw in seen] == [b"GET", b"PATCH", b"DELETE"]


def test_an_order_that_was_never_sent_is_not_an_unknown_outcome() -> None:
    with pytest.raises(PeerError, match="could not reach b"):
        CLIENT.call(ApiCall("b", nobody(), "POST", "/restart"), budget=FOREVER)


def test_an_order_without_an_answer_may_have_been_carried_out(start: Start) -> None:
    with pytest.raises(OutcomeUnknown, match="no answer from b to POST /restart"):
        CLIENT.call(ApiCall("b", start(silent).url, "POST", "/restart"), budget=Seconds(1))


def test_a_short_question_is_asked_again_long_before_its_budget_ends(start: Start) -> None:
    behaviours = iter((silent, answers(200, "a plan")))
    member = start(lambda wire: next(behaviours)(wire))
    call = ApiCall("a", member.url, "POST", "/reinitialize-check", is_question=True, usually_within=0.3)
    assert CLIENT.call(call, budget=FOREVER).text == "a plan"


def test_a_question_without_an_answer_has_no_outcome(start: Start) -> None:
    with pytest.raises(PeerError):
        CLIENT.get(at("a", start(silent).url), "/config", budget=Seconds(0.3))


@pytest.mark.parametrize("url", ["", "not a url", "http://", "http://[::1", "ftp://127.0.0.1/x", "http://a b/"])
def test_an_unusable_address_is_a_problem_and_no_crash(url: str) -> None:
    answer = CLIENT.call_all([ApiCall("a", url, "GET", "/config")], budget=FOREVER)[0]
    assert answer.response is None and answer.problem


def test_unusable_certificate_files_are_a_fault_of_the_configuration() -> None:
    with pytest.raises(ConfigError):
        MemberClient(CtlSection(cacert="/nowhere/ca.pem"))


def test_the_answer_is_given_when_it_comes_and_not_waited_for_longer() -> None:
    client = MemberClient(CtlSection())
    with socket.create_server(("127.0.0.1", 0)) as server:
        pending = client.begin(ApiCall("a", f"http://127.0.0.1:{server.getsockname()[1]}/patroni"), budget=FOREVER)
        assert pending.answer(Seconds(0.1)) is None
        connection, _ = server.accept()
        with connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")
            answer = pending.answer(FOREVER)
    client.close()
    assert answer is not None and answer.response is not None and answer.response.text == "ok"


def test_a_refused_connection_is_known_at_once() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    client = MemberClient(CtlSection())
    answer = client.begin(
        ApiCall("a", f"http://127.0.0.1:{port}/patroni", "POST", "/switchover", {}), budget=FOREVER
    ).answer(FOREVER)
    client.close()
    assert answer is not None and answer.response is None and not answer.unknown


def test_polls_keep_their_connection_and_get_a_new_one_if_the_member_has_forgotten_it(start: Start) -> None:
    requests_by_connection: list[int] = []

    def answers_twice(wire: socket.socket) -> None:
        requests_by_connection.append(0)
        while wire.recv(65536):
            requests_by_connection[-1] += 1
            if requests_by_connection[-1] == 3:
                wire.shutdown(socket.SHUT_WR)
                return
            wire.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")

    poll = ApiCall("a", start(answers_twice).url, is_poll=True)
    with closing(MemberClient(CtlSection())) as client:
        assert [client.call(poll, budget=FOREVER).status for _ in range(3)] == [200] * 3
    assert requests_by_connection == [3, 1]


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ({"patroni": {"scope": "shop", "name": "a"}}, 'belongs to the cluster "shop", not to "prod"'),
        ({"patroni": {"scope": "preprod"}}, 'belongs to the cluster "preprod"'),
        ({"patroni": {"scope": "prod", "name": "b"}}, 'is the member "b", not "a"'),
        ({"database_system_identifier": "8"}, 'another cluster called "prod"'),
        ({"patroni": None}, "does not say which cluster"),
    ],
)
def test_another_agent_is_not_believed_and_gets_no_request(start, body, problem):
    seen = []
    member = at("a", start(answers(200, STATUS | body, seen)).url)._replace(cluster=ClusterId("prod", "7"))
    (status,) = CLIENT.status([member], budget=FOREVER)
    assert status.other_agent and not status.answered and status.lsn is None and problem in status.problem
    calls = [ApiCall.for_operation(member, operations.PROMISE, {}), ApiCall.for_path(member, "GET", "/explain")]
    for result in CLIENT.call_all(calls, budget=FOREVER):
        assert result.response is None and not result.unknown and problem in result.problem
    assert [request.partition(b" HTTP")[0] for request in seen] == [b"GET /patroni"] * 3


@pytest.mark.parametrize("agent", [{"scope": "prod", "name": 1}, {"scope": "prod"}, {"scope": "/team/prod/"}])
def test_the_member_that_was_meant_gets_the_request(start, agent):
    seen = []
    member = at("1", start(answers(200, {"patroni": agent}, seen)).url)
    assert CLIENT.call(ApiCall.for_operation(member, operations.RELOAD, None), budget=FOREVER).status == 200
    assert seen[-1].startswith(b"POST /reload ")


@pytest.mark.parametrize("status", [401, 403, 500])
def test_an_agent_that_does_not_say_who_it_is_gets_no_request(start, status):
    seen = []
    member = at("a", start(answers(status, "no", seen)).url)
    CLIENT.call_all([ApiCall.for_operation(member, operations.RELOAD, None)], budget=FOREVER)
    assert [request.partition(b" HTTP")[0] for request in seen] == [b"GET /patroni"]
