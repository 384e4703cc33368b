"""Holds what this agent knows of its lease, as one value that the loop shares with the thread that renews the lease.

All keys of this process are attached to one lease in the DCS, so the lease is renewed in every role. It has two deadlines,
which both count from before the request was sent:

* `session` is until when the DCS keeps this agent's keys, such as the member key.
* The `Lease` is until when this agent is the leader, if the leader key is among those keys. Views and the fence use it.

Invariant: a reply that was in flight while the cycle acquired or released the leader lock must not undo that. So the
renewing thread takes a *token* before it sends, and the reply counts only if the token is still valid. Only one thread
renews, so replies arrive in order. The last one counts even if it is shorter, because the TTL may have been lowered.

A renewal never revives a leader lock whose deadline has passed. The DCS may have dropped the leader key, and the renewal may
be that of a new lease with only the member key. So a cycle must read the leader key and acquire it again.

In failsafe mode, leadership rests on the members' promises (`prolong`), and the DCS may have dropped the lease by now. So
until the leader key is acquired again, a renewal or its refusal changes only `session`, and not the leadership.

A `margin` is the number of seconds before the deadline at which the fence begins to stop the primary.
"""

import threading
from dataclasses import replace

from pgctl.ha.types.view import Lease
from pgctl.primitives.units import Instant

NO_LEASE = Lease()


class SharedLease:
    """Holds the lease for both threads. Readers take no lock, and writers hold it only to compare and assign."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lease = NO_LEASE
        self._session = Instant(0)  # 0 means that the DCS is not known to have a lease of this agent
        self._token = 0
        """Raising this number invalidates the tokens that were taken, and so voids the reply to a renewal in flight."""

    def read(self) -> Lease:
        return self._lease

    @property
    def session(self) -> Instant:
        """The DCS keeps this member's keys until this time, according to its last answer. It is 0 without an answer."""
        return self._session

    def token(self) -> int:
        """Returns the token that a renewal takes before it is sent, and passes to `extend` or `lose` with its reply."""
        return self._token

    def note_key_attached(self, deadline: Instant) -> None:
        """Notes that the DCS has attached a key to the lease, which lasts until `deadline`.

        A `session` that is known already stays, because renewals keep it more exact.
        """
        with self._lock:
            self._session = self._session or deadline

    def hold(self, deadline: Instant, margin: float | None = None) -> Lease:
        """Notes that this member holds the leader key. `margin` belongs to the TTL that was granted."""
        with self._lock:
            self._token += 1
            self._session = deadline
            self._lease = Lease(held=True, deadline=deadline, margin=margin)
            return self._lease

    def limit(self, deadline: Instant, margin: float | None = None) -> Lease | None:
        """Shortens leadership to `deadline`. Returns the lease if it changed, else None.

        A renewal with a lowered TTL calls this before it is sent, because the DCS may apply it although its reply is lost.
        """
        with self._lock:
            if not self._lease.held or deadline >= self._lease.deadline:
                return None
            self._session = min(self._session, deadline)
            # Only in failsafe mode does a `Lease` carry the session, because only then do the two deadlines differ.
            session = self._session if self._lease.failsafe else None
            self._lease = replace(self._lease, deadline=deadline, margin=margin, session=session)
            return self._lease

    def extend(self, token: int, deadline: Instant, now: Instant, margin: float | None = None) -> Lease:
        """Notes a renewal whose reply arrived `now`, and returns the resulting lease.

        With an outdated token nothing changes. Otherwise `session` moves to `deadline`. Leadership that rests on the DCS
        is extended too, or ends if it expired before the reply came. Leadership by failsafe promises keeps its deadline.
        """
        with self._lock:
            if token != self._token:
                return self._lease
            self._session = deadline
            if self._lease.failsafe:
                self._lease = replace(self._lease, session=deadline)
            elif self._lease.held and now >= self._lease.deadline:  # the reply came too late
                self._lease = NO_LEASE
                self._token += 1
            elif self._lease.held:
                self._lease = Lease(held=True, deadline=deadline, margin=margin)
            return self._lease

    def lose(self, token: int) -> bool:
        """Notes that the DCS has dropped the lease.

        Returns False, and changes nothing, if the cycle has acquired or released the leader lock since `token` was taken.
        """
        with self._lock:
            if token != self._token:
                return False
            self._token += 1
            self._session = Instant(0)
            self._lease = replace(self._lease, session=None) if self._lease.failsafe else NO_LEASE
            return True

    def prolong(self, deadline: Instant, now: Instant, margin: float) -> Lease | None:
        """Extends leadership in failsafe mode to `deadline`, until which all members have promised not to take over.

        Returns the new lease, or None if the present one is within its margin, so that the fence has already begun to act.
        """
        with self._lock:
            last = self._lease
            last_margin = margin if last.margin is None else last.margin
            if last.seconds_left(now) < last_margin:
                return None
            self._token += 1
            self._lease = Lease(
                held=True, deadline=max(deadline, last.deadline), margin=margin, failsafe=True, session=self._session or None
            )
            return self._lease

    def hold_without_dcs(self, deadline: Instant, margin: float, *, inherited: bool = False) -> None:
        """Begins a leadership in failsafe mode, which does not continue a lease of this agent (`ha.outage.resumption`)."""
        with self._lock:
            self._token += 1
            session = self._session or None
            self._lease = Lease(
                held=True, deadline=deadline, margin=margin, failsafe=True, session=session, inherited=inherited
            )

    def give_up(self) -> None:
        """Notes that this member has given up the leader key. The member key stays on the lease."""
        with self._lock:
            self._token += 1
            self._lease = NO_LEASE
