"""Who waits for the load balancers to know of a new primary, and for which of them."""

import threading

from pgctl.agent.shared.balancers import Balancers
from pgctl.primitives.units import Instant, Seconds
from tests.unit.agent.fakes import PATIENCE

NOW = Seconds(0)


def test_those_that_ask_often_have_to_hear_yes():
    balancers = Balancers()
    assert balancers.wait(NOW, leads=True)
    for at in (1.0, 1.1):
        balancers.note("192.0.2.20", Instant(at), leads=False)
    assert not balancers.wait(NOW, leads=True)
    later = threading.Timer(0.01, balancers.note, ("192.0.2.20", Instant(1.2)), {"leads": True})
    later.start()
    assert balancers.wait(PATIENCE, leads=True)
    later.join()


def test_nobody_waits_for_one_that_asks_seldom_or_no_more():
    balancers = Balancers()
    for at in (1.0, 2.0):
        balancers.note("seldom", Instant(at), leads=False)
    assert balancers.wait(NOW, leads=True)
    for at in (2.1, 2.2):
        balancers.note("gone", Instant(at), leads=False)
    balancers.note("another", Instant(3.0), leads=True)
    assert balancers.wait(NOW, leads=True)


def test_a_former_primary_is_out_after_three_noes():
    balancers = Balancers()
    for at in (1.0, 1.1, 1.2, 1.3):
        assert balancers.wait(NOW, leads=False) is (at < 1.2)
        balancers.note("192.0.2.20", Instant(at), leads=at == 1.0)
    assert balancers.wait(NOW, leads=False)
