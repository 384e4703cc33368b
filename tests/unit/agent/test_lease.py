"""The lease's cell: answers on their way do not undo what the cycle did meanwhile."""

from dataclasses import replace

from pgctl.agent.shared.lease import SharedLease
from pgctl.ha.types.view import Lease
from pgctl.primitives.units import Instant

NOW = Instant(15)


def test_nothing_is_held_at_first() -> None:
    cell = SharedLease()
    assert cell.read() == Lease() and cell.session == 0


def test_a_renewal_moves_the_deadline_and_a_lowered_ttl_shortens_it() -> None:
    cell = SharedLease()
    cell.hold(Instant(30))
    assert cell.extend(cell.token(), Instant(40), NOW) == Lease(True, Instant(40))
    assert cell.extend(cell.token(), Instant(20), NOW) == Lease(True, Instant(20))
    assert cell.session == 20


def test_a_lowered_ttl_is_believed_before_it_is_asked_for() -> None:
    cell = SharedLease()
    cell.hold(Instant(40))
    token = cell.token()
    assert cell.limit(Instant(20), 1.0) == Lease(True, Instant(20), 1.0)
    assert cell.read().deadline == cell.session == 20
    assert cell.limit(Instant(45)) is None
    assert cell.extend(token, Instant(21), NOW).deadline == 21


def test_without_the_leader_lock_there_is_nothing_to_limit() -> None:
    cell = SharedLease()
    cell.note_key_attached(Instant(40))
    assert cell.limit(Instant(20)) is None
    assert cell.session == 40


def test_a_renewal_without_the_leader_lock_moves_the_session_alone() -> None:
    cell = SharedLease()
    cell.note_key_attached(Instant(10))
    assert cell.session == 10
    assert cell.extend(cell.token(), Instant(20), NOW) == Lease()
    assert cell.session == 20
    cell.note_key_attached(Instant(15))
    assert cell.session == 20


def test_an_answer_sent_before_the_leader_lock_was_acquired_does_not_count() -> None:
    cell = SharedLease()
    token = cell.token()
    cell.hold(Instant(30))
    assert cell.extend(token, Instant(25), NOW) == Lease(True, Instant(30))
    assert not cell.lose(token)
    assert cell.read().held


def test_an_answer_sent_before_the_leader_lock_was_released_does_not_bring_it_back() -> None:
    cell = SharedLease()
    cell.hold(Instant(30))
    token = cell.token()
    cell.give_up()
    assert cell.extend(token, Instant(40), NOW) == Lease()
    assert not cell.read().held


def test_a_lost_lease_is_lost_whole() -> None:
    cell = SharedLease()
    cell.hold(Instant(30))
    assert cell.lose(cell.token())
    assert cell.read() == Lease() and cell.session == 0


def test_a_lead_that_lapsed_is_not_brought_back_by_a_renewal() -> None:
    """The lease ended, a new one was granted for the member key, and that one was renewed."""
    cell = SharedLease()
    cell.hold(Instant(30))
    late = cell.token()
    cell.note_key_attached(Instant(41))
    assert cell.extend(cell.token(), Instant(42), Instant(32)) == Lease()
    assert cell.session == 42
    assert not cell.lose(late)


# --- without the store ------------------------------------------------------------------------------------------------


def test_promises_move_the_deadline_and_the_fences_margin_bounds_them() -> None:
    cell = SharedLease()
    cell.hold(Instant(30), 2.0)
    assert cell.prolong(Instant(45), NOW, 2.0) == Lease(True, Instant(45), 2.0, failsafe=True, session=Instant(30))
    assert cell.prolong(Instant(60), Instant(44), 2.0) is None
    assert SharedLease().prolong(Instant(60), NOW, 2.0) is None


def test_a_lead_by_promises_is_deaf_to_renewals_and_to_their_refusal() -> None:
    """What is renewed may be a lease that carries the member key alone, and what is gone is known to be gone."""
    cell = SharedLease()
    cell.hold(Instant(30), 2.0)
    late = cell.token()
    lead = cell.prolong(Instant(45), NOW, 2.0)
    assert lead is not None
    assert cell.extend(late, Instant(33), NOW) == lead
    assert cell.extend(cell.token(), Instant(50), NOW) == replace(lead, session=Instant(50)) and cell.session == 50
    assert cell.lose(cell.token()) and cell.read() == replace(lead, session=None) and cell.session == 0
    assert cell.hold(Instant(40), 2.0) == Lease(True, Instant(40), 2.0)


def test_a_lead_by_promises_can_be_limited_and_given_up() -> None:
    cell = SharedLease()
    cell.hold(Instant(30), 2.0)
    cell.prolong(Instant(45), NOW, 2.0)
    assert cell.limit(Instant(35), 2.0) == Lease(True, Instant(35), 2.0, failsafe=True, session=Instant(30))
    cell.give_up()
    assert cell.read() == Lease()
