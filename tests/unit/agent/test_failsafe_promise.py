"""Promises to a leader without the store: made or kept from making, and remembered by the agent's next life."""

import threading
from pathlib import Path

import pytest

from pgctl.agent.shared import failsafe_promise
from pgctl.agent.shared.failsafe_promise import PromiseFile, SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.model.stored import failsafe
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from tests.unit.agent.fakes import FakePromiseFile

NOW = Instant(1000.0)
PING = Ping("a", "postgres://10.0.0.1:5432/postgres", "http://10.0.0.1:8008/patroni", {"a": 5}, 30.0)

LEADS = "this member is the leader, or is about to be, or its server may still accept writes"


def cell(record: failsafe_promise.PromiseFile | None = None) -> SharedPromise:
    made = SharedPromise(SharedLease(), record or FakePromiseFile(Promise(Instant(0), PING)), lambda: False)
    made.load(NOW)
    return made


def accept(cell: SharedPromise, seconds: float = 30.0, now: Instant = NOW) -> str | None:
    return cell.accept(PING, Instant(now + seconds), lambda: now)


def test_a_promise_keeps_the_key_from_being_asked_for_until_it_ends() -> None:
    own = cell()
    assert accept(own) is None
    assert own.begin_attempt(NOW) == "promised to a for 30 s more"
    assert own.begin_attempt(Instant(NOW + 30)) is None


def test_nothing_is_promised_while_the_key_is_asked_for() -> None:
    own = cell()
    assert own.begin_attempt(NOW) is None
    assert accept(own) == LEADS
    own.end_attempt()
    assert accept(own) is None


def test_a_member_that_leads_promises_nothing() -> None:
    lease = SharedLease()
    own = SharedPromise(lease, FakePromiseFile(), lambda: False)
    lease.hold(Instant(NOW + 10))
    assert accept(own) == LEADS
    assert accept(own, now=Instant(NOW + 10)) is None


def test_a_server_that_an_earlier_life_left_writable_keeps_from_promising() -> None:
    """Its lease is not in this life's cell, but the fence guards it."""
    armed = [True]
    own = SharedPromise(SharedLease(), FakePromiseFile(), lambda: armed[0])
    assert accept(own) == LEADS
    armed.clear()
    armed.append(False)
    assert accept(own) is None


def test_a_longer_promise_stays() -> None:
    own = cell()
    accept(own, 30)
    accept(own, 5)
    assert own.begin_attempt(Instant(NOW + 6)) is not None


def test_what_cannot_be_kept_is_not_promised() -> None:
    record = FakePromiseFile(Promise(Instant(0), PING))
    own = cell(record)
    record.full = True
    assert "No space left" in accept(own)
    assert own.begin_attempt(NOW) is None


def test_either_a_promise_or_an_attempt_but_never_both() -> None:
    for _ in range(200):
        own, gate = cell(), threading.Barrier(2)
        said: list[str] = []

        def ask(own: SharedPromise = own, gate: threading.Barrier = gate, said: list[str] = said) -> None:
            gate.wait()
            said.append(accept(own))

        other = threading.Thread(target=ask)
        other.start()
        gate.wait()
        attempt = own.begin_attempt(NOW)
        other.join()
        assert bool(attempt) != bool(said[0])


def test_the_next_life_of_an_agent_keeps_the_promise(tmp_path: Path) -> None:
    assert accept(cell(PromiseFile(str(tmp_path)))) is None
    found = cell(PromiseFile(str(tmp_path))).read()
    assert found is not None and found.ping is not None
    assert (found.until, found.ping.name) == (NOW + 30, "a")


@pytest.mark.parametrize("spoiled", [0, 1, 16], ids=["empty", "torn", "another boot"])
def test_after_a_boot_or_a_torn_write_nothing_is_known(tmp_path: Path, spoiled: int) -> None:
    """So an agent that finds no record does not stand for a ttl, where the mode is on; nor does the next one."""
    record = PromiseFile(str(tmp_path))
    accept(cell(record))
    path = tmp_path / failsafe_promise.FILE
    data = path.read_bytes()
    # Inverted, as any fixed value could be part of this machine's boot id.
    path.write_bytes(
        data[:8] + bytes(255 - byte for byte in data[8 : 8 + spoiled]) + data[8 + spoiled :] if spoiled else b""
    )
    own = cell(record)
    assert own.read() == Promise(NOW)
    assert own.begin_attempt(NOW) is None
    assert Promise(NOW).end(20) == NOW + 20
    again = cell(record).read()
    assert again is not None and again.end(20) == NOW + 20


def test_a_run_directory_that_cannot_be_written_is_told(tmp_path: Path) -> None:
    with pytest.raises(ServerError, match="file of promises"):
        cell(PromiseFile(str(tmp_path / "missing")))


def test_the_document_reads_as_it_was_written() -> None:
    assert failsafe.read(failsafe.write(PING)) == PING
    body = {**failsafe.write(PING), "slots": {"a": "7", "b": None, "c": -1}, "pgctl": {"ttl": 1e9}}
    assert failsafe.read(body) == Ping("a", PING.conn_url, PING.api_url, {"a": 7})
    assert failsafe.read({"name": "a", "conn_url": "x"}) is None
