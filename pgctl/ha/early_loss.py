"""A leader lock that vanishes before its lease can have ended. Pure.

The fence stops a primary by the deadline that the DCS has granted. If the DCS drops the lease earlier, the end of the lock
proves nothing. etcd before 3.4.31 and 3.5.13 does that to every lease when its leader wakes from a stalled disk, and so does
an operator's `etcdctl lease revoke` or `del`. A leader whose agent works notices it at once, but one that is frozen or
partitioned continues.

So a standby asks the DCS now and then how long the leader's lease lasts at least. If the lock is gone before that time, the
lease may have been renewed until a moment ago, and no member is promoted for a TTL. The wait ends earlier if the former
leader answers or is known to be stopped, as after every release, and where the proof of fast failover holds
(`sync.host_loss`).
"""

from typing import NamedTuple

from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import ReadLeaderLease
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model import fast_failover
from pgctl.model.cluster import Revision
from pgctl.model.member import State
from pgctl.primitives.units import Instant

_AHEAD = 1.0
"""Seconds by which what is known of the lease must outlast the next cycle."""
_NOT_WRITABLE = (State.STOPPING, State.STOPPED, State.CRASHED, State.START_FAILED)


class LeaderLease(NamedTuple):
    """What is known of the lease of another member's leader key, at that revision."""

    revision: Revision = Revision(0)
    lasts_until: Instant | None = None
    asked_at: Instant | None = None
    vanished_at: Instant | None = None
    """When the key was found gone, if that was before `lasts_until`."""


def question(view: View) -> ReadLeaderLease | None:
    """Asks for the leader's lease if the last answer would run out before the next cycle, once in a cycle of `loop_wait`."""
    if not was_read(view) or not view.another_leads or view.cluster.leader_name in host_loss.suspected(view):
        return None
    known = view.recall(LeaderLease)
    if known.asked_at is not None and view.since(known.asked_at) < view.settings.loop_wait / 2:
        return None
    enough = known.lasts_until is not None and known.lasts_until > view.now + view.settings.loop_wait + _AHEAD
    return None if enough else ReadLeaderLease()


def with_answer(view: View, lasts_until: Instant | None) -> LeaderLease:
    """Returns the memory with the answer to `question`. Without one, the earlier answer still holds."""
    known = view.recall(LeaderLease)
    return known._replace(lasts_until=lasts_until or known.lasts_until, asked_at=view.now)


def just_vanished(view: View) -> bool:
    """Whether this reading is the first without a leader key whose lease was known."""
    return was_read(view) and view.cluster.leader is None and view.recall(LeaderLease).lasts_until is not None


def after_vanishing(view: View, now: Instant) -> LeaderLease:
    """Returns the memory for a view in which the key has `just_vanished`. `now` is a time after that reading."""
    lasts_until = view.recall(LeaderLease).lasts_until
    return LeaderLease(vanished_at=now if lasts_until is not None and now < lasts_until else None)


def observe(view: View) -> LeaderLease:
    """A key that was written again may be on another lease."""
    known = view.recall(LeaderLease)
    leader = view.cluster.leader if was_read(view) else None
    return known if leader is None or leader.revision == known.revision else LeaderLease(leader.revision)


def doubted(view: ReadView) -> str | None:
    """Returns the former leader if its lock has vanished early. Its answer can end the wait, so it must be asked."""
    return view.recall(Vacancy).former_leader if view.recall(LeaderLease).vanished_at is not None else None


def time_to_wait(view: View) -> float:
    """Seconds for which the former leader may still accept writes because its lock has vanished early."""
    vanished_at = view.recall(LeaderLease).vanished_at
    former = view.recall(Vacancy).former_leader
    if not was_read(view) or vanished_at is None or former in (None, view.me):
        return 0.0
    if _accounted_for(view, former) or _fenced_by_synchronous_commit(view, former):
        return 0.0
    return max(0.0, vanished_at + view.settings.ttl - view.now)


def _accounted_for(view: ReadView, former: str) -> bool:
    """Whether the former leader's agent answers, or its server is known to be stopped.

    An agent that answers says whether its server is still a primary, and the election waits for that (rule race.60).
    """
    key = view.cluster.member(former)
    if key is not None and key.state in _NOT_WRITABLE:
        return True
    answer = next((peer for peer in view.peers or () if peer.name == former), None)
    if answer is not None and answer.unserved:  # its host is up, and would have closed the stream of a stopped server
        return view.server.replication_state != "streaming"
    return answer is not None and (answer.reachable or bool(answer.state))


def _fenced_by_synchronous_commit(view: ReadView, former: str) -> bool:
    listed = view.cluster.sync.leads(former) and view.cluster.sync.is_standby(view.me)
    return listed and fast_failover.obstacle(view.cluster) is None
