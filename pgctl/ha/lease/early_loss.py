"""This module notices when the leader lock vanishes before its lease can have ended. It does no I/O.

The fence stops a primary by the deadline that the DCS has granted. If the DCS drops the lease earlier, the missing lock does
not prove that the primary has stopped. etcd before 3.4.31 and 3.5.13 drops every lease when its leader wakes from a stalled
disk. An operator's `etcdctl lease revoke` or `etcdctl del` has the same effect. A leader whose agent works notices that at
once, but a frozen or partitioned leader continues to accept writes.

So a standby asks the DCS now and then how long the leader's lease will last at least. If the lock is gone before that time,
the lease may have been renewed until a moment ago, and `succession` waits for one TTL. The premises: the DCS can say how
long a lease lasts, which only etcd v3 does, and this agent has run since before the lock vanished.
"""

from typing import NamedTuple

from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import ReadLeaderLease
from pgctl.ha.types.view import View, was_read
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.units import Instant

_SPARE_TIME = 1.0
"""The lease must be known to last this many seconds beyond the next cycle. Otherwise the DCS is asked again."""


class LeaderLease(NamedTuple):
    """A standby remembers this about the leader's lease. It holds for one revision of the leader key."""

    revision: Revision = Revision(0)
    lasts_until: Instant | None = None
    """The DCS has said that the lease lasts at least until this time."""
    asked_at: Instant | None = None
    vanished_at: Instant | None = None
    """If the key vanished before `lasts_until`, this is when the standby noticed it."""


def lease_question(view: View) -> ReadLeaderLease | None:
    """Returns the question about the leader's lease, if the last answer does not reach beyond the next cycle.

    The DCS is asked at most twice in `loop_wait`, and not while the leader's host is suspected to be lost.
    """
    if not was_read(view) or not view.another_leads or view.cluster.leader_name in host_loss.suspected(view):
        return None
    lease = view.recall(LeaderLease)
    loop_wait = view.settings.loop_wait
    asked_recently = lease.asked_at is not None and view.since(lease.asked_at) < loop_wait / 2
    outlasts_next_cycle = lease.lasts_until is not None and lease.lasts_until > view.now + loop_wait + _SPARE_TIME
    return None if asked_recently or outlasts_next_cycle else ReadLeaderLease()


def record_lease_answer(view: View, lasts_until: Instant | None) -> LeaderLease:
    """Returns the memory with the answer to `lease_question`. If the DCS gave no answer, the earlier one still holds."""
    lease = view.recall(LeaderLease)
    return lease._replace(lasts_until=lasts_until or lease.lasts_until, asked_at=view.now)


def has_lock_just_vanished(view: View) -> bool:
    """Returns whether the leader key has vanished since the last reading, and the end of its lease was known."""
    return was_read(view) and view.cluster.leader is None and view.recall(LeaderLease).lasts_until is not None


def record_vanished_lock(view: View, now: Instant) -> LeaderLease:
    """Returns the memory after the leader key has just vanished. `now` must be read after the DCS, not before."""
    lasts_until = view.recall(LeaderLease).lasts_until
    vanished_early = lasts_until is not None and now < lasts_until
    return LeaderLease(vanished_at=now if vanished_early else None)


def observe(view: View) -> LeaderLease:
    """Returns the memory for this cycle. It is reset when the leader key was written again, perhaps on another lease."""
    lease = view.recall(LeaderLease)
    leader = view.cluster.leader if was_read(view) else None
    if leader is None or leader.revision == lease.revision:
        return lease
    return LeaderLease(leader.revision)
