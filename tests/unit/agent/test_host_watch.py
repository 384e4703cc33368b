"""The probes, against real kernels on loopback. A listener whose backlog is full drops handshakes, as a lost host does."""

import select
import socket
import time
from contextlib import ExitStack

import pytest

from pgctl.agent.workers.host_watch import HostWatch
from pgctl.ha.sync.host_loss import Watch
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import StoreUnreachable


class Peer:
    def __init__(self, stack):
        self.stack, self.listener = stack, stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        self.place = self.listener.getsockname()

    def fall_silent(self):
        self.stack.enter_context(socket.create_connection(self.place, timeout=30))

    def answer_again(self):
        self.listener.accept()[0].close()


class Prober:
    """A watch that the test turns by hand."""

    def __init__(self, dcs_answers=True):
        self.isolations, self.dcs_reads, self.dcs_answers = 0, 0, dcs_answers
        self.watch = HostWatch(SystemClock(), lambda: None, self.read_dcs, self.isolated)

    def read_dcs(self, budget):
        self.dcs_reads += 1
        if not self.dcs_answers:
            raise StoreUnreachable("no answer")

    def isolated(self):
        self.isolations += 1

    def turn_until(self, condition):
        deadline = time.monotonic() + 30
        while not condition():
            assert time.monotonic() < deadline
            self.watch.turn()

    def follow(self, isolated_after=0, **places):
        """Returns when each has answered."""
        self.watch.follow(Watch(places, 3, isolated_after))
        self.turn_until(lambda: [host.answered for host in self.watch._hosts.values()] == [True] * len(places))

    def send(self, name, probes):
        self.turn_until(lambda: self.watch._hosts[name].unanswered > probes)
        self.watch.turn()


@pytest.fixture
def stack():
    with ExitStack() as found:
        yield found


@pytest.fixture
def prober():
    found = Prober()
    yield found
    for file in tuple(found.watch._probes):
        found.watch._close(file)


@pytest.mark.parametrize("address", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_a_host_is_silent_from_its_missed_probes_until_its_next_answer(stack, prober, address):
    peer = Peer(stack)
    prober.follow(b=((address, peer.place[1]),))
    peer.fall_silent()
    prober.turn_until(lambda: prober.watch.silent == {"b"})
    peer.answer_again()
    prober.turn_until(lambda: not prober.watch.silent)


def test_a_name_is_looked_up(stack, prober):
    prober.follow(b=(("localhost", Peer(stack).place[1]),))
    assert prober.watch._hosts["b"].addresses[0][0] in ("127.0.0.1", "::1")


def test_no_program_sees_a_probe(stack, prober):
    peer = Peer(stack)
    prober.follow(b=(peer.place,))
    assert select.select([peer.listener], [], [], 0.3)[0] == []


def test_a_refusal_at_its_other_port_is_an_answer(stack, prober):
    peer, closed = Peer(stack), stack.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    prober.follow(b=(peer.place, closed.getsockname()))
    peer.fall_silent()
    prober.turn_until(lambda: prober.watch.silent or prober.watch._hosts["b"].addresses[0] == closed.getsockname())
    assert not prober.watch.silent


def test_a_host_that_has_never_answered_is_not_silent(stack, prober):
    peer = Peer(stack)
    peer.fall_silent()
    prober.watch.follow(Watch({"b": (peer.place,)}, 1))
    prober.watch.turn()
    prober.send("b", 2)
    assert not prober.watch.silent


@pytest.mark.parametrize(
    ("lost", "dcs_answers", "isolations"), [("bc", False, 1), ("bc", True, 0), ("b", False, 0)], ids=["all", "DCS", "host"]
)
def test_a_leader_is_isolated_only_if_nothing_answers(stack, prober, lost, dcs_answers, isolations):
    peers, prober.dcs_answers = {name: Peer(stack) for name in "bc"}, dcs_answers
    prober.follow(isolated_after=5, **{name: (peer.place,) for name, peer in peers.items()})
    for name in lost:
        peers[name].fall_silent()
    for name in lost:
        prober.send(name, 7)
    assert (prober.watch.silent, prober.isolations, prober.dcs_reads) == (set(lost), isolations, len(lost) - 1)


@pytest.mark.parametrize(("dcs_answers", "isolations"), [(False, 1), (True, 0)])
def test_a_leader_is_isolated_although_no_host_has_ever_answered_its_agent(stack, prober, dcs_answers, isolations):
    peer, prober.dcs_answers = Peer(stack), dcs_answers
    peer.fall_silent()
    prober.watch.follow(Watch({"b": (peer.place,)}, 3, 5))
    prober.watch.turn()
    prober.send("b", 6)
    assert (prober.isolations, prober.dcs_reads) == (isolations, 1)


def test_a_host_lacks_its_agent_from_a_refusal_until_a_new_one_has_listened_for_a_while(stack, prober):
    peer = Peer(stack)
    prober.follow(b=(peer.place,))
    assert not prober.watch.without_agent
    peer.listener.close()
    prober.turn_until(lambda: prober.watch.without_agent == {"b"})
    stack.enter_context(socket.create_server(peer.place))
    prober.turn_until(lambda: prober.watch._hosts["b"].lacks_agent_for < 10)
    assert prober.watch.without_agent == {"b"}
    prober.turn_until(lambda: not prober.watch.without_agent)


def test_a_port_that_has_always_refused_says_nothing_of_the_agent(stack, prober):
    closed = stack.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    prober.follow(b=(closed.getsockname(),))
    prober.watch.turn()
    assert not prober.watch.without_agent
