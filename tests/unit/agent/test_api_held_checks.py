"""A health check of HAProxy is held until its answer would be news."""

import select
from dataclasses import replace

import pytest

from tests.unit.agent import snapshots
from tests.unit.agent.api_server import Site, reply, status, timed  # noqa: F401 - a fixture


def check(state: str, query: str = "wait=20s") -> bytes:
    header = f"X-Haproxy-Server-State: {state}; address=192.0.2.1; name=is_primary/a\r\n" if state else ""
    return f"OPTIONS /primary?{query} HTTP/1.0\r\n{header}\r\n".encode()


@pytest.mark.parametrize("state", ["", "DOWN", "DOWN 3/1", "NOLB", "UP 5/6", "NOLB 5/6", "no check"])
def test_news_is_told_at_once(timed: Site, state: str) -> None:  # noqa: F811
    assert status(timed.send(check(state))) == 200


def test_only_a_check_that_asks_for_it_is_held(timed: Site) -> None:  # noqa: F811
    assert status(timed.send(check("UP", ""))) == 200
    assert status(timed.send(check("UP", "wait=long"))) == 400


@pytest.mark.parametrize(("end", "answer"), [("a cycle", 503), ("no cycle", 503), ("the time", 200)])
def test_a_held_check_ends_with_a_change_or_in_time(timed: Site, end: str, answer: int) -> None:  # noqa: F811
    with timed.connect() as wire:
        wire.sendall(check("UP"))
        timed.pass_time(2)
        timed.lead()
        timed.pass_time(2)
        assert select.select([wire], [], [], 0)[0] == []
        if end == "a cycle":
            timed.published_state.set_view(replace(timed.published_state.last_view, server=snapshots.standby()))
        elif end == "no cycle":
            timed.lease.give_up()
            timed.pass_time(1)
        else:
            timed.pass_time(16)
        assert reply(wire)[0] == answer


def test_each_of_many_checks_gets_its_own_news_also_after_the_oldest_has_ended(timed: Site) -> None:  # noqa: F811
    other_role = check("DOWN").replace(b"/primary", b"/standby-leader")
    with timed.connect() as oldest, timed.connect() as unconcerned, timed.connect() as concerned:
        for wire, request in ((oldest, check("UP", "wait=4s")), (unconcerned, other_role), (concerned, check("UP"))):
            wire.sendall(request)
            timed.pass_time(1)
            timed.lead()
        timed.pass_time(2)
        assert reply(oldest)[0] == 200
        timed.lease.give_up()
        timed.pass_time(1)
        assert reply(concerned)[0] == 503
        assert select.select([unconcerned], [], [], 0)[0] == []
