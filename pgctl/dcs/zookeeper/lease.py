"""The lease of one process in ZooKeeper: a session of its own, which owns its keys as ephemeral nodes.

Claim: no other member holds a key before the deadline that its holder relies on. Only the ensemble's leader ends a session.
It does so when it has heard nothing from it for the session's timeout, rounded up to a *tick*, ZooKeeper's unit of time.
In the proof, "the leader" is the ensemble's. Suppose a renewal is sent at the time p.

1. *A renewal is an empty transaction.* Only a majority can commit it, so a majority had it after p. A deposed leader that
   has not noticed gets no majority, although it would answer a `sync`. A later leader needs one member of that majority. So
   it begins after p, and then gives every session its whole timeout.
2. *The leader hears of a request late.* At first only the server that we are connected to knows that the session is alive.
   It tells the leader with the next heartbeat, up to half a tick later, unless it loses contact with the leader before.
   The renewal shows that our server still had contact at p. So the leader has heard of every request that was answered half
   a tick before p. The deadline therefore counts from the last such request, not from the renewal itself.
   To keep that request recent, a thread sends a *ping*, a request without effect, twice a second. The deadline may also
   count from our last new connection, because a server tells the leader of a connection before accepting it.
3. *The answer must come in time.* An answer after the last deadline proves nothing, because the session may be about to end.
   The session then counts as ended.

The premises are those in `dcs.store`, and that a tick is at most two seconds (`_REPORTED_WITHIN`). A client cannot see that.

Sources: SessionTrackerImpl, LearnerHandler and Leader.startZkServer of ZooKeeper 3.9; ZooKeeper Internals.

kazoo keeps a session alive as long as its process lives, even if the agent is stuck. So the thread that pings watches
the deadline. If it passes without a renewal, the thread ends the session, and with it the keys.
"""

import math
import threading
from collections.abc import Mapping
from typing import Any

from pgctl.dcs.leases import Grant, GrantedLease
from pgctl.dcs.zookeeper.session import ZookeeperSession
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds, show_duration

_REPORTED_WITHIN = 1.0
"""Seconds within which a server reports a session's sign of life to the ensemble's leader."""
_PING_EVERY = 0.5
_MAX_PING_AGE = 2.0
"""Seconds. A deadline counts from a ping (point 2 above), which is normally at most this much older than the renewal."""
_LONG_TTL = 20.0
"""Seconds. A ttl of this length or more can afford to lose `_MAX_PING_AGE`."""


class ZookeeperLease(GrantedLease[ZookeeperSession]):
    """A lease whose id is the ZooKeeper session that owns its keys."""

    def __init__(self, options: Mapping[str, Any], clock: Clock) -> None:
        super().__init__(clock)
        self._options = options
        self.timeout_limit = math.inf
        """The timeout of the last session, if the server has granted less than its ttl."""

    def owners(self) -> frozenset[int]:
        """Returns the ids of this process's sessions. A node that one of them owns is ours."""
        return frozenset(session.id for session in self.ids())

    def log_in_with(self, options: Mapping[str, Any]) -> None:
        """Reconnects with these credentials. The sessions and their keys stay."""
        self._options = options
        for session in self.ids():
            session.log_in_with(options)

    def close(self) -> None:
        """Closes the connections of all sessions, and leaves the sessions to expire."""
        for grant in self._grants:
            self._forget(grant.id)
            grant.id.abandon()

    def why_ttl_differs(self, ttl: Seconds, end: Instant) -> str | None:
        """Opens a session for `ttl`, which expires unused. Returns a sentence if the server has granted another timeout."""
        session = self._grant(ttl, end).id
        granted_s = session.granted_timeout
        session.abandon()
        granted = show_duration(granted_s)
        if granted_s < ttl:
            return f"ZooKeeper ends a session after {granted}. Raise maxSessionTimeout on its servers"
        if granted_s > _session_timeout(ttl):
            return f"ZooKeeper keeps a lost leader's lock for {granted}. Lower minSessionTimeout on its servers"
        return None

    def _live_grants(self) -> tuple[Grant[ZookeeperSession], ...]:
        now = self._clock.now()
        return tuple(grant for grant in self._grants if not grant.id.lost and now < grant.deadline)

    def _add_grant(self, ttl: Seconds, end: Instant) -> Grant[ZookeeperSession]:
        grant = super()._add_grant(ttl, end)
        threading.Thread(target=self._ping_until_deadline, args=(grant.id,), name="zookeeper-lease", daemon=True).start()
        return grant

    def _grant(self, ttl: Seconds, end: Instant) -> Grant[ZookeeperSession]:
        sent_at = self._clock.now()
        session = ZookeeperSession(self._options, _session_timeout(ttl), self._clock, reopens=False)
        try:
            session.wait_connected(end)
        except StoreUnreachable:
            session.abandon()
            raise
        self._note_timeout(session, ttl)
        return Grant(session, ttl, Instant(sent_at + min(ttl, session.granted_timeout)))

    def _note_timeout(self, session: ZookeeperSession, ttl: Seconds) -> None:
        self.timeout_limit = session.granted_timeout if session.granted_timeout < ttl else math.inf

    def _renew(self, grant: Grant[ZookeeperSession], ttl: Seconds, end: Instant) -> Seconds | None:
        """Returns for how long the session is certain to last, counted from before this call; None if it has expired."""
        session = grant.id
        sent_at = self._clock.now()
        try:
            session.catch_up(end)  # the empty transaction of point 1
        except StoreUnreachable:
            if not session.lost:  # a lost session is reported below, as None
                raise
        self._note_timeout(session, ttl)  # each server that the session connects to grants it anew
        heard_by_leader_at = session.last_heard(answered_by=Instant(sent_at - _REPORTED_WITHIN))  # point 2
        expires_at = heard_by_leader_at + session.granted_timeout
        return None if session.lost else Seconds(min(ttl, expires_at - sent_at))

    def _is_renewal_in_time(self, grant: Grant[ZookeeperSession]) -> bool:
        return self._clock.now() < grant.deadline  # point 3

    def _give_up(self, lease: ZookeeperSession, end: Instant) -> None:
        lease.abandon()

    def _ping_until_deadline(self, session: ZookeeperSession) -> None:
        """Pings in a thread of its own, and ends the session if its deadline passes. It exits with the session."""
        with self._changed:
            while (grant := self._find_grant(session)) and not session.lost:
                remaining_s = grant.deadline - self._clock.now()
                if remaining_s <= 0:
                    break
                session.ping()
                self._changed.wait(min(remaining_s, _PING_EVERY))
            self._forget(session)
        if grant is None:  # another thread has given the lease up: only the connection is closed, and the session expires
            session.abandon()
        else:  # the deadline has passed, or the server has reported the session's expiry
            session.end()

    def _find_grant(self, session: ZookeeperSession) -> Grant[ZookeeperSession] | None:
        return next((grant for grant in self._grants if grant.id is session), None)


def _session_timeout(ttl: Seconds) -> Seconds:
    """Returns the session timeout to request. That is `ttl`, so that the keys of a lost member expire in time.

    The deadline counts from a ping, and so comes up to `_MAX_PING_AGE` early. A short `ttl` cannot afford that loss, so its
    session is made longer by that time, but not longer than `_LONG_TTL`.
    """
    if ttl >= _LONG_TTL:
        return ttl
    return Seconds(min(ttl + _MAX_PING_AGE, _LONG_TTL))
