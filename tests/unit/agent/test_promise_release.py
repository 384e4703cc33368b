"""A promise ends early only as far as it was made to the leader that has resigned."""

import pytest

from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.model.stored import failsafe
from pgctl.model.stored.failsafe import Offer, Ping, Promise
from tests.unit.agent.fakes import FakePromiseFile

NOW = 1000.0
TTL = 30.0
NONE_MADE = Promise(0.0, Ping("", "", ""))


def promised(*leaders, recorded=NONE_MADE):
    """Returns a member that has promised these leaders, one each second."""
    shared = SharedPromise(SharedLease(), FakePromiseFile(recorded), lambda: False)
    shared.load(NOW)
    for at, leader in enumerate(leaders, int(NOW)):
        assert shared.accept(Ping(leader, "", ""), at + TTL, lambda at=at: at) is None
    return shared


def test_a_released_member_may_ask_for_the_lock():
    shared = promised("a", "a")
    assert shared.release(shared.read(), NOW + 5)
    assert shared.begin_attempt(NOW + 5) is None


def test_a_promise_made_after_the_question_stands():
    shared = promised("a")
    asked_about = shared.read()
    shared.accept(Ping("a", "", ""), NOW + TTL, lambda: NOW)
    assert not shared.release(asked_about, NOW + 5)
    assert shared.begin_attempt(NOW + 5) is not None


@pytest.mark.parametrize(
    ("leaders", "recorded"),
    [(("c", "a", "a"), NONE_MADE), (("a", "a"), Promise(NOW + TTL, Ping("a", "", ""))), (("a", "a"), None)],
    ids=["a late ping of a former leader", "a new agent", "a boot"],
)
def test_what_may_be_promised_to_another_leader_stands(leaders, recorded):
    shared = promised(*leaders, recorded=recorded)
    assert shared.release(shared.read(), NOW + 5)
    assert shared.begin_attempt(NOW + TTL - 1) is not None
    assert shared.begin_attempt(NOW + TTL) is None


@pytest.mark.parametrize("offer", [Offer("b", 7), Offer("b", 2**63, accepts_losses=True)])
def test_an_offer_reads_as_it_was_written(offer):
    assert failsafe.read_offer("b", failsafe.write_offer(offer)) == offer


@pytest.mark.parametrize("header", [None, "", "switchover", "switchover x", "restart 7"])
def test_any_other_header_is_no_offer(header):
    assert failsafe.read_offer("b", header) is None
