"""This module delays a failover when the leader lock vanishes before its lease can have ended. It does no I/O.

The fence stops a primary by the deadline that the DCS has granted. If the DCS drops the lease earlier, the missing lock does
not prove that the primary has stopped. etcd before 3.4.31 and 3.5.13 drops every lease when its leader wakes from a stalled
disk. An operator's `etcdctl lease revoke` or `etcdctl del` has the same effect. A leader whose agent works notices that at
once, but a frozen or partitioned leader continues to accept writes.

So a standby asks the DCS now and then how long the leader's lease will last at least. If the lock is gone before that time,
the lease may have been renewed until a moment ago, and no member is promoted for one TTL. The wait ends earlier if:

* the former leader's agent answers that it has noticed, or that its server is a primary, for which the election waits;
* the former leader's server is known to be stopped, as it is whenever the leader releases the lock itself; or
* the former leader cannot commit without this member, which is the proof of fast failover (`sync.host_loss`).

The TTL is the one that the former leader may still use (`vacancy.former_ttl`). The premises: the DCS can say how long a
lease lasts, which only etcd v3 does, and this agent has run since before the lock vanished.
"""

from typing import NamedTuple

from pgctl.ha import vacancy
from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import ReadLeaderLease
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.failover import fast_failover
from pgctl.model.members.member import DOWN_STATES, State
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.units import Instant

_SPARE_TIME = 1.0
"""The lease must be known to last this many seconds beyond the next cycle. Otherwise the DCS is asked again."""
_NOT_WRITABLE = (State.STOPPING, *DOWN_STATES)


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


def former_leader_to_ask(view: ReadView) -> str | None:
    """Returns the former leader if its lock has vanished early. Its answer can end the wait, so it must be asked."""
    vanished_early = view.recall(LeaderLease).vanished_at is not None
    return view.recall(Vacancy).former_leader if vanished_early else None


def time_to_wait(view: View) -> float:
    """Returns the seconds for which the former leader may still accept writes because its lock has vanished early."""
    vanished_at = view.recall(LeaderLease).vanished_at
    former_leader = view.recall(Vacancy).former_leader
    if not was_read(view) or vanished_at is None or former_leader in (None, view.me):
        return 0.0
    if answers_or_has_stopped(view, former_leader) or _is_fenced_by_synchronous_commit(view, former_leader):
        return 0.0
    return max(0.0, vanished_at + vacancy.former_ttl(view) - view.now)


def answers_or_has_stopped(view: ReadView, former_leader: str) -> bool:
    """Returns whether the former leader's agent rules out unnoticed writes, or its server is known to be stopped.

    If its server is still a primary, the election waits for that (rule race.60).
    """
    member = view.cluster.member(former_leader)
    if member is not None and member.state in _NOT_WRITABLE:
        return True
    answer = next((peer for peer in view.peers or () if peer.name == former_leader), None)
    if answer is None:
        return False
    if answer.unserved:
        # Its host is up, but no agent listens. If its server had stopped, the host would have closed the WAL stream.
        return view.server.replication_state != "streaming"
    if answer.reachable and answer.primary:
        return True
    # An agent that lacks the DCS still believes in its lease, and lets a start or a promotion go on.
    has_noticed = answer.report.cluster_unlocked is not False
    return (answer.reachable or answer.has_probed) and (has_noticed or answer.state in _NOT_WRITABLE)


def _is_fenced_by_synchronous_commit(view: ReadView, former_leader: str) -> bool:
    """Returns whether the former leader cannot acknowledge a commit without this member."""
    is_its_synchronous_standby = view.cluster.sync.leads(former_leader) and view.cluster.sync.is_standby(view.me)
    return is_its_synchronous_standby and fast_failover.obstacle(view.cluster) is None
