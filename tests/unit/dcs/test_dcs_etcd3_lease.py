"""Which renewals count in etcd 3: those of a member that a majority has just spoken to."""

from itertools import cycle

import pytest

from pgctl.dcs.etcd3.store import Etcd3Lease
from pgctl.dcs.store import Applied
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from tests.unit.dcs.manual_clock import ManualClock

TTL, SOON = Seconds(12), Seconds(5)


class Balanced:
    """A client whose requests go to these members in turn; each takes a tenth of a second."""

    def __init__(self, clock, *members):
        self.clock, self.asked, self._members, self._heard = clock, [], cycle(members), {}

    def call(self, path, body, *, end, repeatable):
        if self.clock.now() >= end:
            raise StoreUnreachable("no time left")
        member, sent = next(self._members), self.clock.now()
        self.clock.sleep(0.1)
        self.asked.append(path)
        if path != "/lease/keepalive":
            self._heard[member] = sent
        return {"header": {"member_id": member}, "ID": "7", "TTL": "12"}

    def quorum_confirmed_at(self, member=None):
        return max(self._heard.values(), default=Instant(0)) if member is None else self._heard.get(member, Instant(0))


def held(client, clock):
    lease = Etcd3Lease(client, "/leader", clock)
    lease.attach(lambda grant, end: Applied(1), ttl=TTL, is_leader_key=True, budget=SOON)
    client.asked.clear()
    return lease


def test_a_renewal_right_after_a_reading_is_one_request_and_counts_from_the_reading():
    clock = ManualClock()
    client = Balanced(clock, "a")
    lease = held(client, clock)
    clock.sleep(5)
    read = clock.now()
    client.call("/kv/range", {}, end=read + 1, repeatable=True)
    assert lease.renew(TTL, SOON).deadline == pytest.approx(read + TTL)
    assert client.asked == ["/kv/range", "/lease/keepalive"]


def test_without_one_a_key_is_read_first():
    clock = ManualClock()
    client = Balanced(clock, "a")
    lease = held(client, clock)
    clock.sleep(5)
    assert lease.renew(TTL, SOON).deadline == pytest.approx(clock.now() - 0.2 + TTL)
    assert client.asked == ["/kv/range", "/lease/keepalive"]


def test_a_member_that_no_majority_has_spoken_to_proves_nothing():
    """As a balancer may choose one for the reading and another for the renewal."""
    clock = ManualClock()
    client = Balanced(clock, "a", "b", "c")
    lease = held(client, clock)
    clock.sleep(5)
    renewed = lease.renew(TTL, SOON)
    assert isinstance(renewed, Applied) and renewed.deadline <= clock.now() + TTL - 0.2
    assert client.asked == ["/kv/range", "/lease/keepalive"] * 2
    client._members = cycle(["a", "d"])
    clock.sleep(5)
    with pytest.raises(StoreUnreachable):
        lease.renew(TTL, SOON)
