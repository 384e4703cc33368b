"""What a lease is in every store that grants one of a fixed length, against a DCS in a dictionary."""

import pytest

from pgctl.dcs.client_errors import LeaseGone
from pgctl.dcs.leases import LEASE_ENDED, Grant, GrantedLease
from pgctl.dcs.store import Applied, Rejected
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from tests.unit.dcs.manual_clock import ManualClock

TTL = Seconds(10)
SOON = Seconds(5)


class NumberedLease(GrantedLease[int]):
    """`keys` says on which lease each key is; `late` seconds pass before an answer is here."""

    def __init__(self, clock):
        super().__init__(clock)
        self.leases, self.keys, self.late = [], {}, Seconds(0)
        self._granted = 0
        self.rewrite = self.move

    def _grant(self, ttl, end):
        sent = self._clock.now()
        self.wait()
        self._granted += 1
        self.leases.append(self._granted)
        return Grant(self._granted, ttl, Instant(sent + ttl))

    def _renew(self, grant, ttl, end):
        self.wait()
        return ttl if grant.id in self.leases else None

    def move(self, grant, end):
        self.keys = dict.fromkeys(self.keys, grant.id)
        return dict.fromkeys(self.keys, Revision(7))

    def _give_up(self, lease, end):
        self.end(lease)

    def wait(self):
        if self.late:
            self._clock.sleep(self.late)

    def end(self, lease):
        self.leases.remove(lease)
        self.keys = {key: on for key, on in self.keys.items() if on != lease}

    def put(self, key, *, answered=True):
        def write(grant, end):
            if grant.id not in self.leases:
                raise LeaseGone("the store", "no such lease")
            self.keys[key] = grant.id
            if not answered:
                raise OutcomeUnknown("no answer")
            return Applied(Revision(1))

        return self.attach(write, ttl=TTL, is_leader_key=key == "leader", budget=SOON)


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def lease(clock):
    return NumberedLease(clock)


def test_a_deadline_counts_from_before_the_request_was_sent(lease, clock):
    lease.late = 2.0
    sent = clock.time
    assert lease.put("a").deadline == sent + TTL
    assert lease.put("b").deadline == sent + TTL  # writing a key extends nothing
    sent = clock.time
    assert lease.renew(TTL, SOON).deadline == sent + TTL
    sent = clock.time
    assert lease.put("leader").deadline == sent + TTL


def test_a_lease_that_the_dcs_does_not_know_any_more_is_replaced_once(lease):
    lease.put("a")
    lease.end(1)
    assert isinstance(lease.put("a"), Applied) and lease.ids() == {2}
    lease.end(2)
    assert lease.renew(TTL, SOON) == LEASE_ENDED == lease.renew(TTL, SOON)
    lease._grant = lambda ttl, end: Grant(99, ttl, Instant(0))
    with pytest.raises(StoreUnreachable, match="lost a lease that it had just granted"):
        lease.put("a")


def test_the_leader_lock_ends_with_the_lease_that_its_key_was_on(lease):
    """A member key that was put on a new one meanwhile changes nothing about that; to take the leader lock again does."""
    lease.put("leader")
    lease.put("members/a")
    lease.end(1)
    assert isinstance(lease.put("members/a"), Applied)
    assert lease.renew(TTL, SOON) == LEASE_ENDED and isinstance(lease.renew(TTL, SOON), Applied)
    lease.put("leader")
    lease.end(2)
    lease.put("members/a")
    lease.put("leader")
    assert isinstance(lease.renew(TTL, SOON), Applied)


def test_a_lead_that_was_given_up_cannot_be_lost(lease):
    lease.put("leader")
    lease.note_lock_released()
    lease.end(1)
    lease.put("members/a")
    assert isinstance(lease.renew(TTL, SOON), Applied)


def test_with_another_ttl_the_leader_lock_is_lost_when_its_key_cannot_be_moved(lease):
    lease.put("leader")
    lease.put("members/a")
    del lease.keys["leader"]
    assert lease.renew(Seconds(20), SOON) == LEASE_ENDED
    assert lease.keys == {"members/a": 2} and isinstance(lease.renew(Seconds(20), SOON), Applied)


def test_a_key_whose_writing_was_never_answered_moves_with_the_others(lease):
    lease.put("a")
    with pytest.raises(OutcomeUnknown):
        lease.put("b", answered=False)
    assert isinstance(lease.renew(Seconds(20), SOON), Applied)
    assert lease.keys == {"a": 2, "b": 2} and lease.leases == [2] and lease.ids() == {2}


def test_when_no_key_is_left_to_move_the_lease_has_ended(lease):
    lease.put("a")
    lease.keys.clear()
    assert isinstance(lease.renew(Seconds(20), SOON), Rejected)
    assert lease.leases == [] and not lease.ids()


def test_who_does_not_get_the_turn_in_time_sent_nothing(lease):
    with lease.exclusive_use(SOON), pytest.raises(StoreUnreachable, match="the lease is busy"):
        lease.attach(None, ttl=TTL, is_leader_key=False, budget=Seconds(0))
